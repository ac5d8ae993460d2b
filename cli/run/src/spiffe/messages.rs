//! The messages of the SPIFFE Workload API, with the field numbers of its `workload.proto`. Fields that this server
//! never reads or sets are left out.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct X509SvidResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) svids: Vec<X509Svid>,
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub(super) crls: Vec<Vec<u8>>,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct X509Svid {
    #[prost(string, tag = "1")]
    pub(super) spiffe_id: String,
    /// The certificate and its chain, as concatenated DER.
    #[prost(bytes = "vec", tag = "2")]
    pub(super) chain: Vec<u8>,
    /// The private key, as PKCS #8.
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) key: Bytes,
    /// The root certificates, as concatenated DER.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) roots: Vec<u8>,
}

#[derive(Message)]
pub(super) struct X509BundlesResponse {
    #[prost(bytes = "vec", repeated, tag = "1")]
    pub(super) crls: Vec<Vec<u8>>,
    /// The root certificates, by the SPIFFE ID of their trust domain.
    #[prost(btree_map = "string, bytes", tag = "2")]
    pub(super) bundles: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
pub(super) struct JwtSvidRequest {
    #[prost(string, repeated, tag = "1")]
    pub(super) audiences: Vec<String>,
    #[prost(string, tag = "2")]
    pub(super) spiffe_id: String,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct JwtSvidResponse {
    #[prost(message, repeated, tag = "1")]
    pub(super) svids: Vec<JwtSvid>,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct JwtSvid {
    #[prost(string, tag = "1")]
    pub(super) spiffe_id: String,
    /// The JWT. It is a string in `workload.proto`, which has the same encoding.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) jwt: Bytes,
}

#[derive(Message)]
pub(super) struct JwtBundlesResponse {
    /// The key sets (JWKS), by the SPIFFE ID of their trust domain.
    #[prost(btree_map = "string, bytes", tag = "1")]
    pub(super) bundles: BTreeMap<String, Vec<u8>>,
}

#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct ValidationRequest {
    #[prost(string, tag = "1")]
    pub(super) audience: String,
    #[prost(string, tag = "2")]
    pub(super) jwt: String,
}

#[derive(Message)]
pub(super) struct ValidationResponse {
    #[prost(string, tag = "1")]
    pub(super) spiffe_id: String,
    #[prost(message, optional, tag = "2")]
    pub(super) claims: Option<prost_types::Struct>,
}
