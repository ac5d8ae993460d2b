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

mod absolute_url;
pub mod apis;
pub mod authority;
mod aws;
pub mod bound_service;
pub mod clients;
pub mod data_filter;
mod dns;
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
pub mod mock_api;
pub mod mutual_tls;
mod peer;
pub mod proxy;
pub mod refusal;
mod request;
mod response_body;
pub mod roots;
pub mod rules;
pub mod token_service;
mod tunnel;
pub mod upstream;
mod websocket;

pub use symbolon_http::address;
