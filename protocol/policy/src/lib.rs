//! Cedar policies over Symbolon's schema: checks them, finds those that may apply to a request, decides and explains.
//!
//! Guarantees:
//!
//! - **Deny by default; `forbid` wins; any evaluation error denies.** Cedar itself skips a policy that fails.
//! - **Only checked policies decide.** Only [`PolicySet::compile`] and its variants make a [`PolicySet`]. They apply
//!   strict validation against [`SCHEMA_TEXT`], treat warnings as errors, and refuse templates, hidden characters and
//!   names that can never match.
//! - **The same decision on every node.** A decision depends only on the set and the request. Its cost depends on the
//!   number of matching policies, not on the size of the set.
//!
//! # Syntax
//!
//! ```cedar
//! @id("stripe-readers")
//! permit(
//!   principal in Group::"billing",
//!   action == Action::"read",
//!   resource in Folder::"prod/stripe"
//! );
//!
//! @id("office-hours") @note("allowed 07:00-19:00 UTC")
//! forbid(principal is Agent, action == Action::"read", resource in Folder::"prod")
//! unless { context.localHour >= 7 && context.localHour < 19 };
//! ```
//!
//! Entity ids are names: `Agent::"spiffe://acme/billing-bot"`, `Group::"billing"`, `Secret::"prod/stripe/key"` in
//! `Folder::"prod/stripe"` in `Folder::"prod"` in `Tenant::"acme"`. They are compared byte for byte, without wildcards.
//! Paths are relative to the tenant: each set belongs to one tenant.
//!
//! # Context
//!
//! Each action has its own type of context. Actions that all nodes decide from the log (`write`, `writeMetadata`,
//! `delete`, …) only get what the log contains, such as its time: with a node's own clock or the peer's address, honest
//! nodes would decide differently. A policy that uses `context.localHour` and may apply to a write is therefore refused
//! when it is stored. Actions that each node decides for itself (`read`, `list`, …) also get the local context. If the
//! caller provides none, a policy that uses it fails, which denies the request.
//!
//! This crate does no IO and reads no clock.
#![forbid(unsafe_code)]

mod access_change;
mod access_review;
mod access_state;
mod attributes;
mod claims;
mod compile;
mod decision;
mod digest;
mod error;
mod evaluate;
mod expiry;
mod index;
pub mod limits;
pub mod narrow;
mod position;
mod request;
mod scan;
mod schema;
mod set;

pub use access_change::{AccessChange, PrincipalAttributes, SecretScope};
pub use access_review::Rule;
pub use access_state::AccessState;
pub use decision::{Decision, DecisionError, Effect, Miss, NearMiss, PolicyRef, Reason};
pub use error::{CompileError, LiteralDefect, Problem, Problems, SourceNameDefect};
pub use position::SourcePosition;
pub use request::{
    Action, Approving, Context, InputDefect, Local, PathDefect, Principal, PrincipalKind, Request, Resource, Rights,
    Suspending,
};
pub use scan::is_deceptive;
pub use schema::{SCHEMA_TEXT, SCHEMA_VERSION};
pub use set::{Name, PolicySet, Source};
