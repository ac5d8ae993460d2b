//! The client library, over QUIC: it writes and reads secrets, and verifies what nodes answer.
//!
//! The client checks every answer before it uses it: the node's identity (against a roster that matches the pinned
//! hash), its signature, the agreement of t nodes, and that the fragments give the committed key. If a fragment is
//! wrong, the error names the node and carries its signed reply as evidence. An honest node is never blamed. The client
//! encrypts, splits, seals and opens values itself, so no node learns a value (docs/specs/fragment.md,
//! docs/specs/release.md).
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::{path::Path, sync::Arc};
//! use symbolon_client::{Client, Endpoint, Identity, Options, PutOptions};
//!
//! let endpoint = Endpoint::parse(&std::fs::read_to_string("cluster.address")?)?;
//! let identity = Arc::new(Identity::load(Path::new("bot.identity"))?);
//! let client = Client::connect(endpoint, None, identity, Options::default()).await?;
//! client.put("prod/stripe/key", b"sk_live_...", PutOptions::default()).await?;
//! let opened = client.get("prod/stripe/key", None, "nightly invoices").await?;
//! assert_eq!(opened.value.expose(), b"sk_live_...");
//! # Ok(())
//! # }
//! ```
//!
//! Start reading at [`Client`], then continue with `read/mod.rs` and `write.rs`.
#![forbid(unsafe_code)]

mod approval_wait;
pub mod audit;
mod audit_page;
mod batch;
mod client;
mod clock;
mod command;
mod confirm;
mod dial;
mod endpoint;
mod error;
mod failure_summary;
mod hedging;
mod hello;
mod history;
mod identity;
mod invitation;
pub mod limits;
mod link;
mod list_recursive;
mod metadata;
mod moment;
mod node;
mod node_clocks;
mod passphrase;
mod query;
mod random;
mod read;
pub mod renewal;
mod reply;
mod resolve;
mod rights;
mod roster_chain;
mod round;
mod session;
mod signing;
#[cfg(feature = "simulation")]
pub mod simulation;
mod stalls;
mod submit;
mod successor;
pub mod tokens;
mod unseal;
pub mod voucher;
mod watch;
mod write;

pub use approval_wait::ApprovalWait;
pub use audit_page::{AuditPage, AuditRange};
pub use client::{Client, Options, later_rosters};
pub use command::{build_command, sign_command};
pub use endpoint::{BadEndpoint, Endpoint};
pub use error::{Culprit, Error, ErrorClass, Evidence, Misdeed, Report, Who};
pub use hello::{BadBoot, BadHello, Boot};
pub use identity::{Identity, IdentityError, Overwrite};
pub use invitation::{BadInvitation, Invitation};
pub use metadata::MetadataChange;
pub use moment::Moment;
#[cfg(feature = "evidence")]
pub use read::KeyMaterial;
pub use read::{Opened, Receipt};
pub use resolve::Intent;
pub use rights::Rights;
pub use signing::{CertificateRequest, IssuedCertificate, IssuedCrl, IssuedToken};
pub use submit::{Level, Submitted};
pub use symbolon_wire::change::ChangeKind;
pub use symbolon_wire::{Code, v1};
pub use unseal::{KeysSeen, Unsealer, Unsealing};
pub use watch::{Change, Watch};
pub use write::{Put, PutOptions};
