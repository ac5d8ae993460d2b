//! The tests of this crate as one program, because each program is linked with everything below it.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "tests fail by panicking"
)]

mod common;

mod compiling;
mod deciding;
mod jobs;
mod names;
mod slicing;
