//! The records of unexpired certificates, and their revocation (docs/specs/certificates.md).
//!
//! A registered principal records a certificate before the nodes sign it. A command that suspends, removes or rekeys
//! the principal can therefore revoke its certificates in the same log entry.

use crate::access::Subject;
use crate::ca_keys::{self, invalid_certificate};
use crate::commands::{ApplyError, Refusal, Success};
use crate::machine::Effect;
use crate::records::{CertificateCounters, RevocationRecord};
use crate::view::{Fault, Records, View, decode, load, store};
use crate::{keys, levels, query};
use bytes::Bytes;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_policy::PrincipalKind;
use symbolon_wire::certificates::{
    CERTIFICATES_MAX, CERTIFICATES_PER_HOLDER_MAX, EXPIRY_TOLERANCE_S, LISTED_AFTER_END_S, Serial, paths_for,
};
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::operators::Operators;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::x509::Revocation;
use symbolon_wire::{Code, v1};

/// How many seconds a certificate may start after log time. This limits how long its record is kept.
const START_AHEAD_S_MAX: u64 = 600;
/// The holder under which the totals of all holders are counted.
const ALL_HOLDERS: &[u8] = &[];

/// Returns the record of one unexpired certificate.
pub fn find(view: &(impl View + ?Sized), holder: &[u8], serial: &[u8]) -> Result<Option<v1::CertificateRecord>, Fault> {
    load(view, &keys::certificate(holder, serial))
}

/// Returns at most `limit` certificates of `holder`, or of everyone. `after` is the holder and serial number of the
/// previous page's last certificate, or empty.
pub fn list(
    view: &(impl View + ?Sized),
    holder: Option<PrincipalId>,
    after: &[u8],
    limit: usize,
) -> Result<Vec<v1::CertificateRecord>, Fault> {
    let prefix = keys::certificate(holder.as_ref().map_or(ALL_HOLDERS, |holder| holder.bytes()), &[]);
    let start = Some(keys::certificate(after, &[])).filter(|start| start.starts_with(&prefix));
    let page = view.scan(&prefix, start.as_deref(), limit)?;
    page.into_iter().map(|(key, record)| decode(&key, record)).collect()
}

/// Returns the entries of the revocation list of a CA key, ascending by serial number.
///
/// They include those of the other keys, because some verifiers read only one list, and compare only serial numbers.
pub fn revocations(view: &(impl View + ?Sized), key_id: &[u8]) -> Result<Vec<Revocation>, Fault> {
    let covers_all_keys = query::feature_level(view)? >= levels::LASTING_REVOCATIONS;
    let prefix = keys::revocation(if covers_all_keys { &[] } else { key_id }, &[]);
    let entries = view.scan(&prefix, None, CERTIFICATES_MAX as usize)?;
    let to_revocation = |(key, record): (Vec<u8>, Bytes)| {
        let serial: &Serial = key.last_chunk().ok_or(Fault::Corrupt { kind: keys::REVOCATION })?;
        Ok(Revocation {
            serial: *serial,
            time_s: decode::<RevocationRecord>(&key, record)?.revoked_ms / 1000,
        })
    };
    let mut revocations = entries
        .into_iter()
        .map(to_revocation)
        .collect::<Result<Vec<_>, Fault>>()?;
    revocations.sort_by_key(|revocation| revocation.serial);
    Ok(revocations)
}

/// Returns a number that grows with each change to a revocation list.
pub fn crl_revision(view: &(impl View + ?Sized)) -> Result<u64, Fault> {
    Ok(counters(view, ALL_HOLDERS)?.revision)
}

/// Makes holders fetch their revocation lists again, if there ever was an entry.
pub(crate) fn mark_lists_changed(records: &mut dyn Records) -> Result<(), Fault> {
    let mut totals = counters(records, ALL_HOLDERS)?;
    if totals.revision > 0 {
        totals.revision += 1;
        store(records, keys::certificate_counters(ALL_HOLDERS), &totals);
    }
    Ok(())
}

/// Returns a number that changes when a certificate of `holder` is revoked.
pub fn holder_revision(view: &(impl View + ?Sized), holder: PrincipalId) -> Result<u64, Fault> {
    Ok(counters(view, holder.bytes())?.revision)
}

/// Applies the command with which a principal records a certificate that it is about to request.
///
/// The policies are not evaluated here, because they may depend on the client's connection. A record grants nothing,
/// and each node evaluates them before it signs.
pub(crate) fn record(
    records: &mut dyn Records,
    now_ms: u64,
    (command, holder): (&ParsedCommand, &Subject),
    certify: &v1::Certify,
) -> Result<Success, ApplyError> {
    let proposal = certify.proposal.clone().unwrap_or_default();
    proposal.check().map_err(invalid_certificate)?;
    if certify.purpose.len() > 2 * TEXT_BYTES_MAX {
        return Err(Refusal::new(Code::TooLarge, "the purpose is too long").into());
    }
    check_period_and_key(records, now_ms, &proposal)?;
    check_room(records, holder)?;
    let signer = command.signatures.first();
    let certificate = v1::CertificateRecord {
        serial: Bytes::copy_from_slice(&proposal.serial(holder.id)),
        holder: holder.record.id.clone(),
        holder_name: holder.record.name.clone(),
        hosts: proposal.hosts,
        start_s: proposal.start_s,
        end_s: proposal.end_s,
        key_id: proposal.key_id,
        client_key: signer.map_or_else(Bytes::new, |signer| Bytes::copy_from_slice(&signer.key)),
        revoked_ms: 0,
    };
    if !is_supported(&certificate, holder, now_ms) {
        let message = "the certificate would outlast the registration, or a suspension covers it";
        return Err(Refusal::new(Code::Denied, message).into());
    }
    let record_key = keys::certificate(&certificate.holder, &certificate.serial);
    // A second record would undo a revocation.
    if records.get(&record_key)?.is_some() {
        return Err(Refusal::new(Code::Exists, "this certificate is already recorded").into());
    }

    let drop_ms = (certificate.end_s + EXPIRY_TOLERANCE_S) * 1000;
    records.put(keys::expiry(drop_ms, &record_key), Bytes::new());
    store(records, record_key, &certificate);
    update_counters(records, &certificate.holder, |counters| counters.unexpired += 1)?;
    Ok(Success::default())
}

fn check_period_and_key(
    records: &dyn Records,
    now_ms: u64,
    proposal: &v1::CertificateProposal,
) -> Result<(), ApplyError> {
    let authority = ca_keys::authority(records)?;
    if authority.signing_key().is_none_or(|key| key.id != proposal.key_id) {
        let refusal = Refusal::new(Code::Conflict, "the certificate names a key that does not sign");
        return Err(refusal.next("try again").into());
    }
    let now_s = now_ms / 1000;
    let latest_end_s = proposal.start_s.saturating_add(authority.lifetime_s.into());
    // The end must be in the future for another reason too: the expiry index takes no entries in the past.
    if proposal.start_s > now_s + START_AHEAD_S_MAX || !(now_s + 1..=latest_end_s).contains(&proposal.end_s) {
        let message = format!(
            "a certificate must start by {} and end after {now_s}, and lasts at most {} s",
            now_s + START_AHEAD_S_MAX,
            authority.lifetime_s
        );
        let refusal = Refusal::new(Code::Conflict, message);
        return Err(refusal.next("compare the clocks: symbolon doctor").into());
    }
    Ok(())
}

fn check_room(records: &dyn Records, holder: &Subject) -> Result<(), ApplyError> {
    let limits = [
        (
            &holder.record.id[..],
            CERTIFICATES_PER_HOLDER_MAX,
            holder.record.name.as_str(),
        ),
        (ALL_HOLDERS, CERTIFICATES_MAX, "the cluster"),
    ];
    for (counted_holder, limit, name) in limits {
        if counters(records, counted_holder)?.unexpired >= limit {
            let refusal = Refusal::new(Code::TooLarge, format!("{name} has {limit} unexpired certificates"));
            return Err(refusal
                .next("use each certificate for longer: symbolon cert list")
                .into());
        }
    }
    Ok(())
}

/// Applies the command with which a certificate's holder or an operator revokes it.
pub(crate) fn revoke(
    records: &mut dyn Records,
    now_ms: u64,
    author: &Subject,
    revoke: &v1::RevokeCertificate,
) -> Result<Success, ApplyError> {
    if author.kind != PrincipalKind::Operator && author.record.id != revoke.holder {
        return Err(Refusal::new(Code::Denied, "only its holder or an operator can revoke a certificate").into());
    }
    let certificate = find(records, &revoke.holder, &revoke.serial)?;
    let Some(certificate) = certificate.filter(|certificate| certificate.serial == revoke.serial) else {
        let refusal = Refusal::new(Code::NotFound, "there is no such unexpired certificate");
        return Err(refusal.next("symbolon cert list").into());
    };
    if certificate.revoked_ms != 0 {
        return Ok(Success::default());
    }
    mark_revoked(records, now_ms, certificate)?;
    Ok(Success {
        effects: vec![Effect::Authorities],
        ..Success::default()
    })
}

/// Returns the principals that may lose certificates through this command. `operators` are those before the command.
pub(crate) fn affected_holders(payload: &Payload, operators: &Operators) -> Vec<PrincipalId> {
    let id = match payload {
        Payload::Remove(v1::RemovePrincipal { id, .. })
        | Payload::Rekey(v1::RekeyPrincipal { id, .. })
        | Payload::Suspend(v1::SuspendPrincipal { id, .. })
        | Payload::Change(v1::ChangePrincipal { id, .. })
        | Payload::Limit(v1::LimitPrincipal { id, .. }) => id,
        Payload::SetOperators(_) => return operators.list.iter().map(|operator| operator.id).collect(),
        _ => return Vec::new(),
    };
    PrincipalId::parse(id).into_iter().collect()
}

/// Revokes the certificates of `holder` that its registration no longer supports.
pub(crate) fn revoke_unsupported(records: &mut dyn Records, now_ms: u64, holder: PrincipalId) -> Result<(), Fault> {
    let certificates = list(records, Some(holder), &[], CERTIFICATES_PER_HOLDER_MAX as usize)?;
    let subject = query::live_principal(records, holder, now_ms)?;
    for certificate in certificates {
        let stays_valid = |subject: &Subject| is_supported(&certificate, subject, now_ms);
        if certificate.revoked_ms == 0 && !subject.as_ref().is_some_and(stays_valid) {
            mark_revoked(records, now_ms, certificate)?;
        }
    }
    Ok(())
}

/// Returns whether `holder` still has the key that requested the certificate, is registered until the certificate's
/// end, and is not suspended from any of its paths.
fn is_supported(certificate: &v1::CertificateRecord, holder: &Subject, now_ms: u64) -> bool {
    let mut keys = holder
        .record
        .keys
        .iter()
        .filter_map(|key| VerifyingKey::parse(key).ok());
    let has_key = keys.any(|key| certificate.client_key == key.fingerprint().as_slice());
    let expires_ms = holder.record.expires_ms;
    let is_suspended = |path: &String| holder.suspension(path, now_ms).is_some();
    has_key
        && (expires_ms == 0 || certificate.end_s <= expires_ms / 1000)
        && !paths_for(&certificate.hosts).iter().any(is_suspended)
}

fn mark_revoked(records: &mut dyn Records, now_ms: u64, mut certificate: v1::CertificateRecord) -> Result<(), Fault> {
    let revoked_ms = now_ms.max(1);
    certificate.revoked_ms = revoked_ms;
    let v1::CertificateRecord {
        holder, serial, key_id, ..
    } = &certificate;
    store(records, keys::certificate(holder, serial), &certificate);
    store(
        records,
        keys::revocation(key_id, serial),
        &RevocationRecord { revoked_ms },
    );
    // After a restore, a plain count would repeat the revision of a lost list, which servers would then keep.
    let is_spread = query::feature_level(records)? >= levels::LASTING_REVOCATIONS;
    let spread = serial
        .last_chunk()
        .filter(|_| is_spread)
        .map_or(0, |end| u16::from_be_bytes(*end));
    update_counters(records, holder, |counters| counters.revision += 1 + u64::from(spread))
}

/// Removes the expired certificate whose record has this key, also from the revocation lists. A revoked one waits
/// until [`LISTED_AFTER_END_S`].
pub(crate) fn drop_expired(records: &mut dyn Records, now_ms: u64, record_key: &[u8]) -> Result<(), Fault> {
    let certificate: v1::CertificateRecord = load(records, record_key)?.ok_or(Fault::InvariantViolated {
        rule: "a certificate is recorded until it expires",
    })?;
    let is_revoked = certificate.revoked_ms != 0;
    let unlist_ms = (certificate.end_s + LISTED_AFTER_END_S) * 1000;
    if is_revoked && now_ms < unlist_ms && query::feature_level(records)? >= levels::LASTING_REVOCATIONS {
        records.put(keys::expiry(unlist_ms, record_key), Bytes::new());
        return Ok(());
    }
    records.delete(record_key.to_vec());
    if is_revoked {
        records.delete(keys::revocation(&certificate.key_id, &certificate.serial));
    }
    update_counters(records, &certificate.holder, |counters| {
        counters.unexpired = counters.unexpired.saturating_sub(1);
        counters.revision += u64::from(is_revoked);
    })
}

fn counters(view: &(impl View + ?Sized), holder: &[u8]) -> Result<CertificateCounters, Fault> {
    Ok(load(view, &keys::certificate_counters(holder))?.unwrap_or_default())
}

/// Changes both the counters of `holder` and the totals.
fn update_counters(
    records: &mut dyn Records,
    holder: &[u8],
    update: impl Fn(&mut CertificateCounters),
) -> Result<(), Fault> {
    for counted_holder in [holder, ALL_HOLDERS] {
        let mut counters = counters(records, counted_holder)?;
        update(&mut counters);
        store(records, keys::certificate_counters(counted_holder), &counters);
    }
    Ok(())
}
