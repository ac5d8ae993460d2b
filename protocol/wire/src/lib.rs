//! The code that both ends of a connection share: protobuf messages, ids, the path grammar, signed commands, node
//! statements, audit leaves and error codes. The encodings are versioned, and a snapshot test freezes each
//! (`tests/frozen.rs`).
//!
//! Signatures are over the bytes as received, and those bytes are kept: nothing here re-encodes what was signed.
//! No type here holds plaintext key material, except [`reply::ReleasedFragment`], which is redacted and wiped.
#![forbid(unsafe_code)]

pub mod audience;
pub mod audit;
pub mod audit_gaps;
pub mod certificates;
pub mod change;
pub mod codes;
pub mod command;
pub mod epochs;
pub mod frame;
pub mod framed;
pub mod ids;
pub mod jwt;
pub mod limits;
pub mod operators;
pub mod path;
pub mod peer_secrets;
pub mod reply;
mod restores;
pub mod rights;
pub mod roster;
pub mod rosters;
pub mod seats;
pub mod signing;
pub mod statements;
#[cfg(feature = "tls")]
pub mod tls;
pub mod unseal;
pub mod x509;

/// The generated messages (`proto/symbolon/v1/`).
#[expect(missing_docs, reason = "generated; the .proto file documents each field")]
#[expect(
    clippy::large_enum_variant,
    reason = "boxing the status reply would change a public type"
)]
pub mod v1 {
    include!(concat!(env!("OUT_DIR"), "/symbolon.v1.rs"));
}

pub use codes::Code;
pub use prost::Message;

/// The protocol version that this build speaks. Negotiated by ALPN ([`frame::ALPN_CLIENT`], [`frame::ALPN_PEER`]).
pub const PROTOCOL: u32 = 1;

/// The newest version of the data formats that a client of this build supports. Nodes use it to count the clients that
/// could not handle newer formats.
///
/// - 0: the original formats.
/// - 1: rosters after genesis, and versions that were reshared for their nodes.
/// - 2: the client deals values so that a node's lost fragment can be computed and proven.
/// - 3: a node that replaced another holds earlier fragments at that node's point, and watches continue when nodes are
///   replaced.
pub const CLIENT_FORMATS: u32 = 3;

impl From<v1::request::Kind> for v1::Request {
    /// Builds a request as a client of this build sends it.
    fn from(kind: v1::request::Kind) -> Self {
        Self {
            formats: CLIENT_FORMATS,
            kind: Some(kind),
        }
    }
}

/// The highest feature level that this build supports. A log entry raises the cluster's level once all nodes support
/// it, so that honest nodes apply the log identically during a rolling upgrade.
///
/// `docs/operations/upgrade.md` lists what each level adds.
pub const FEATURE_LEVEL: u32 = 19;

/// The feature level from which operators can block the ids and keys that another cluster has revoked.
pub const BLOCKED_IDS_LEVEL: u32 = 17;

/// The feature level from which operators can record gaps in audit logs.
pub const AUDIT_GAPS_LEVEL: u32 = 14;

/// The feature level from which policies can limit the lifetime of certificates, and can test `context.holderId`.
pub const LIMITED_PERMITS_LEVEL: u32 = 15;
