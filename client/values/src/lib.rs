//! Turns secrets into what programs read: environment variables, and single parts of a value. The `symbolon` command
//! and the libraries share this crate.
#![forbid(unsafe_code)]

mod connection_string;
pub mod dotenv;
pub mod folder;
pub mod names;
pub mod parts;
mod prefixes;
pub mod references;
pub mod versions;
