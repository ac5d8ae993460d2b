//! Lets a program use keys that it never sees.
//!
//! [`proxy::Proxy`] listens on loopback while one program runs. It adds the key to the requests for each
//! [`Bound`](bound::Bound) API, and masks the key in responses ([`mask`]).
//!
//! ```text
//! program ── HTTPS_PROXY ──► CONNECT api.openai.com:443 ─► TLS with a certificate of this run ─┐
//!         ── base URL ─────► http://127.0.0.1:PORT/TOKEN/openai/v1/… ──────────────────────────┤
//!                                                       checks, rules, record, key ─► TLS ─► API
//!         ◄───────────────────────────────── masked, as it comes ◄─────────────────────────────┘
//! ```
#![forbid(unsafe_code)]

pub mod apis;
pub mod authority;
mod aws;
pub mod bound;
pub mod clients;
mod exchange;
pub mod forms;
mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod host;
pub mod journal;
mod keys;
mod limits;
mod listeners;
pub mod mask;
mod names;
mod peer;
mod plain;
pub mod proxy;
mod received;
pub mod refusal;
mod request;
pub mod roots;
pub mod rules;
pub mod trial;
mod tunnel;
pub mod upstream;
mod websocket;

pub use symbolon_http::address;
