//! `symbolon ca` sets up the cluster as a certificate authority, and `symbolon cert` keeps a directory of certificate
//! files renewed (docs/certificates.md). `run --cert` uses the same [`Renewer`].
#![forbid(unsafe_code)]

pub mod ca;
pub mod chain;
mod command;
pub mod directory;
mod files;
mod inventory;
mod name_constraints;
mod renewer;
mod service;
mod verifiers;

use std::collections::BTreeMap;

use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::Client;
use symbolon_token::key_life::Stage;
use symbolon_wire::certificates::{CERTS_FOLDER, OWN_PATH, check_host};
use symbolon_wire::jwt::format_key_id;
use symbolon_wire::x509::Issuer;
use symbolon_wire::{Code, v1};

pub use command::{Cert, cert};
pub use files::Snapshot;
pub use inventory::overdue_renewals;
pub use renewer::{Holder, Renewer, Update};

/// The keys and settings of the cluster's CA.
pub struct CaSettings {
    authority: v1::Authority,
    /// A number that changes with the entries of the revocation lists.
    crl_revision: u64,
}

impl CaSettings {
    /// Fetches the settings. They are empty before `ca setup`.
    pub async fn fetch(client: &Client) -> Result<Self, Error> {
        let reply = client.ca().await?;
        Ok(Self {
            authority: reply.authority.unwrap_or_default(),
            crl_revision: reply.crl_revision,
        })
    }

    /// Fetches the settings, and fails if the cluster has no CA yet.
    pub async fn fetch_existing(client: &Client) -> Result<Self, Error> {
        let settings = Self::fetch(client).await?;
        match settings.is_set_up() {
            true => Ok(settings),
            false => Err(Error::new(Code::NotFound, "this cluster has no CA yet")
                .next("an operator can create it: symbolon ca setup")),
        }
    }

    /// Returns the trust domain, whose principals the CA certifies.
    pub fn trust_domain(&self) -> &str {
        &self.authority.trust_domain
    }

    /// Returns whether the CA has a key that signs.
    pub fn is_set_up(&self) -> bool {
        self.authority.signing_key().is_some()
    }

    /// Returns `valid`, `revoked` or `key destroyed` for an unexpired certificate.
    pub fn state_of(&self, certificate: &v1::CertificateRecord) -> &'static str {
        match self.authority.key(&certificate.key_id) {
            _ if certificate.revoked_ms != 0 => "revoked",
            None => "key destroyed",
            Some(_) => "valid",
        }
    }

    fn stage(&self, key: &v1::AuthorityKey, now_ms: u64) -> Stage {
        Stage::of(&self.authority, key, key.certificate_validity_ms(), now_ms)
    }

    /// Returns the keys that verifiers need at `now_ms`.
    fn needed_keys(&self, now_ms: u64) -> impl Iterator<Item = &v1::AuthorityKey> {
        let keys = self.authority.keys.iter();
        keys.filter(move |key| self.stage(key, now_ms).is_needed())
    }

    /// Returns the same keys in the order of `ca.crt` and `ca.crl`. The one that signs comes first, because some
    /// verifiers read no further.
    fn trusted_keys(&self, now_ms: u64) -> Vec<&v1::AuthorityKey> {
        let mut keys: Vec<_> = self.needed_keys(now_ms).collect();
        keys.sort_by_key(|key| key.id != self.authority.signing);
        keys
    }

    /// Returns the longest lifetime of a certificate, in seconds.
    pub fn lifetime_s(&self) -> u64 {
        self.authority.lifetime_s.into()
    }

    /// Returns the reasons why verifiers that trust only a company's CA would reject a certificate for `hosts`.
    pub fn chain_warnings(&self, hosts: &[String], now_ms: u64) -> Vec<String> {
        let key = self.authority.signing_key();
        key.map_or_else(Vec::new, |key| chain::warnings_for_hosts(&key.chain, hosts, now_ms))
    }

    /// Returns the root certificates that verifiers need at `now_ms`, as PEM.
    fn roots_pem(&self, now_ms: u64) -> Result<String, Error> {
        let issuers = self.trusted_keys(now_ms).into_iter().filter_map(Issuer::of);
        issuers
            .map(|issuer| to_pem("CERTIFICATE", &issuer.root_certificate()))
            .collect()
    }

    /// Returns the chains of the keys that are needed at `now_ms`, as PEM, by key id.
    fn chains_pem(&self, now_ms: u64) -> Result<BTreeMap<String, String>, Error> {
        let chain_pem = |key: &v1::AuthorityKey| {
            let blocks = key.chain.iter().map(|der| to_pem("CERTIFICATE", der));
            Ok((format_key_id(&key.id), blocks.collect::<Result<_, Error>>()?))
        };
        self.needed_keys(now_ms).map(chain_pem).collect()
    }
}

/// Returns the certificates of all registered principals. A cluster that is too old for a CA has none.
pub async fn recorded_certificates(client: &Client) -> Result<Vec<v1::CertificateRecord>, Error> {
    match client.certificates(false).await {
        Err(error) if error.is_unknown_request() => Ok(Vec::new()),
        result => result,
    }
}

/// Parses the value of `--host`. Names are not case-sensitive, and may end with a dot.
pub fn parse_host(text: &str) -> Result<String, String> {
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    check_host(&host).map_err(|error| error.to_string())?;
    Ok(host)
}

/// Returns whether `path` is that of a permission for certificates, or a folder of them. No secret needs to exist
/// there, but a host must have a certificate. Also returns `false` if the nodes cannot be asked.
pub async fn covers_certificates(client: &Client, path: &str) -> bool {
    let is_certificate_path = match path.split('/').collect::<Vec<_>>()[..] {
        [CERTS_FOLDER] | [CERTS_FOLDER, "hosts"] => true,
        [CERTS_FOLDER, "hosts", host] => {
            let certificates = while_waiting("fetching certificates", client.certificates(false)).await;
            let mut hosts = certificates.iter().flatten().flat_map(|certificate| &certificate.hosts);
            hosts.any(|certified_host| certified_host == host)
        }
        _ => path == OWN_PATH,
    };
    let settings = while_waiting("fetching the CA", CaSettings::fetch_existing(client));
    is_certificate_path && settings.await.is_ok()
}

fn to_pem(label: &str, der: &[u8]) -> Result<String, Error> {
    pem_rfc7468::encode_string(label, pem_rfc7468::LineEnding::LF, der)
        .map_err(|error| local(format!("cannot encode a {label} as PEM: {error}")))
}

/// Returns the DER of each block in `pem`, which this crate has written.
fn pem_blocks(pem: &str) -> Vec<Vec<u8>> {
    let blocks = x509_parser::pem::Pem::iter_from_buffer(pem.as_bytes());
    blocks.map_while(Result::ok).map(|block| block.contents).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_brought_into_its_one_spelling() {
        assert_eq!(parse_host("DB.Acme.example.").unwrap(), "db.acme.example");
        assert!(parse_host("db.acme.example..").is_err());
    }
}
