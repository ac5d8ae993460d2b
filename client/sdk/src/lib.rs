//! The library for programs. It finds the cluster and the identity as the `symbolon` command does: on a laptop, in a CI
//! job and in a pod (docs/sdk/README.md). Values are decrypted only in the caller's process.
//!
//! ```no_run
//! # async fn example() -> Result<(), symbolon_sdk::Error> {
//! let client = symbolon_sdk::connect().await?;
//! let key = client.get("prod/stripe/key").await?;
//! let header = format!("Bearer {}", key.expose()?);
//! # Ok(())
//! # }
//! ```
//!
//! The packages for Python and Node.js use this crate through [`host`].
#![forbid(unsafe_code)]

mod advice;
mod cache;
mod client;
mod config;
mod connection;
pub mod host;
mod lease;
mod metadata;
mod secret;
mod watch;

pub use client::{Access, Client, ReadOptions, WriteOptions};
pub use config::{Config, NoticeHandler};
pub use lease::Lease;
pub use metadata::{Metadata, Version};
pub use secret::Secret;
pub use symbolon_client::tokens::Environment;
pub use symbolon_client::{Change, ChangeKind, Code, Error, IssuedToken, MetadataChange};
pub use watch::Watch;

/// Connects with the settings and the identity that the `symbolon` command would use.
pub async fn connect() -> Result<Client, Error> {
    let client = Client::new(Config::default())?;
    client.connect().await?;
    Ok(client)
}
