//! The keys of the cluster's certificate authority (docs/specs/certificates.md). They are dealt and published like the
//! [keys for tokens](crate::signing_keys), and each has a root certificate.

use crate::access::Subject;
use crate::commands::{ApplyError, LogPosition, Refusal, Success};
use crate::machine::Machine;
use crate::signing_keys::{KeyChoice, store_dealt_key, threshold_key};
use crate::view::{Fault, Records, View, load};
use crate::{keys, levels, query};
use symbolon_wire::certificates::{
    BadCertificate, CA_MODULUS_BYTES, DESTROYED_ISSUERS_MAX, LIFETIMES_S, USAGE_CERTIFICATES, check_trust_domain,
};
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::x509::Issuer;
use symbolon_wire::{Code, v1};

/// How many seconds the start of a new root certificate may differ from log time.
const ROOT_START_TOLERANCE_S: u64 = 86_400;

/// Returns the CA's keys and settings. The result is empty until an operator deals a key.
pub fn authority(view: &(impl View + ?Sized)) -> Result<v1::Authority, Fault> {
    Ok(load(view, &keys::authority(USAGE_CERTIFICATES))?.unwrap_or_default())
}

/// Applies the command with which an operator gives the nodes their shares of a new CA key.
///
/// The command has only the signature of the root certificate. Everyone builds the rest from the key, so the operator
/// cannot make verifiers trust another key, or a root with other extensions.
pub(crate) fn deal(
    machine: &Machine,
    records: &mut dyn Records,
    position: LogPosition<'_>,
    signed_by: (&ParsedCommand, &Subject),
    deal: &v1::DealCaKey,
) -> Result<Success, ApplyError> {
    let malformed = |message: &str| ApplyError::from(Refusal::new(Code::Malformed, message));
    let is_ca_key =
        |key: &&v1::DealSigningKey| key.usage == USAGE_CERTIFICATES && key.modulus.len() == CA_MODULUS_BYTES;
    let Some((key, root)) = deal.key.as_ref().filter(is_ca_key).zip(deal.root.as_ref()) else {
        return Err(malformed(
            "a CA key needs a modulus of 3072 bits, and a root certificate",
        ));
    };
    check_trust_domain(&root.trust_domain).map_err(invalid_certificate)?;
    if root.start_s.abs_diff(position.now_ms / 1000) > ROOT_START_TOLERANCE_S {
        let refusal = Refusal::new(
            Code::Malformed,
            "a root certificate must start within a day of log time",
        );
        return Err(refusal.next("compare the clocks: symbolon doctor").into());
    }
    let issuer = Issuer {
        modulus: &key.modulus,
        root,
    };
    let public_key = threshold_key(machine, key).parse();
    let is_signed = |message: &[u8], signature| public_key.as_ref().is_ok_and(|key| key.verify(message, signature));
    if !is_signed(&issuer.unsigned_root(), &root.signature) {
        return Err(malformed("the root certificate's signature is wrong"));
    }
    if !is_signed(&issuer.unsigned_request(), &root.request_signature) {
        return Err(malformed("the signature of the certificate signing request is wrong"));
    }
    store_dealt_key(machine, records, position, signed_by, key, Some(root.clone()))
}

/// Applies the command with which operators publish CA keys, choose the one that signs, and destroy the others.
pub(crate) fn set(records: &mut dyn Records, now_ms: u64, set: &v1::SetCaKeys) -> Result<Success, ApplyError> {
    let mut authority = authority(records)?;
    let choice = KeyChoice {
        usage: USAGE_CERTIFICATES,
        previous: set.previous,
        published: &set.published,
        signing: &set.signing,
        list_command: "symbolon ca keys",
    };
    choice.check_revision(&authority)?;
    choice.check_keys(records, &authority)?;
    if !LIFETIMES_S.contains(&set.lifetime_s) {
        return Err(invalid_certificate(BadCertificate::Lifetime).into());
    }
    let roots = set.published.iter().filter_map(|id| authority.key(id)?.root.as_ref());
    let mut trust_domains: Vec<String> = roots.map(|root| root.trust_domain.clone()).collect();
    trust_domains.dedup();
    let Ok([trust_domain]) = <[String; 1]>::try_from(trust_domains) else {
        return Err(Refusal::new(Code::Conflict, "all published keys must have the same trust domain").into());
    };

    authority.trust_domain = trust_domain;
    authority.lifetime_s = set.lifetime_s;
    if let Some(key) = authority.keys.iter_mut().find(|key| key.id == set.signing) {
        key.longest_lifetime_s = key.longest_lifetime_s.max(set.lifetime_s);
    }
    if let Some(chain) = &set.chain {
        set_chain(&mut authority, chain)?;
    }
    if query::feature_level(records)? >= levels::LASTING_REVOCATIONS {
        remember_destroyed_keys(&mut authority, &choice);
    }
    choice.apply(records, now_ms, authority)
}

/// Records the names of the keys that `choice` destroys, so that clients can tell them from the keys of other clusters.
fn remember_destroyed_keys(authority: &mut v1::Authority, choice: &KeyChoice<'_>) {
    let destroyed = authority.keys.iter().filter(|key| choice.destroys(key));
    let names = &mut authority.destroyed_issuers;
    names.extend(destroyed.filter_map(Issuer::of).map(|issuer| issuer.name().into()));
    names.drain(..names.len().saturating_sub(DESTROYED_ISSUERS_MAX));
}

/// Stores the certificates that holders send after their own. Nodes do not parse them: a wrong chain cannot make a
/// verifier trust anything, and clients check it before operators sign.
fn set_chain(authority: &mut v1::Authority, chain: &v1::CaChain) -> Result<(), Refusal> {
    if chain.size() > v1::CaChain::BYTES_MAX || chain.certificates.iter().any(|der| der.is_empty()) {
        let message = format!(
            "a chain has at most {} bytes, and no empty entry",
            v1::CaChain::BYTES_MAX
        );
        return Err(Refusal::new(Code::TooLarge, message));
    }
    let key = authority.keys.iter_mut().find(|key| key.id == chain.key_id);
    let key = key.ok_or_else(|| Refusal::new(Code::NotFound, "the chain is for an unknown key"))?;
    key.chain.clone_from(&chain.certificates);
    Ok(())
}

/// Converts an invalid certificate or setting into the refusal of its command.
pub(crate) fn invalid_certificate(error: BadCertificate) -> Refusal {
    Refusal::new(Code::Malformed, error.to_string())
}
