//! The cluster's threshold signing keys (docs/specs/signing.md).
//!
//! One operator deals a key. It signs nothing until t nodes have confirmed their shares, and as many operators have
//! published it as must sign a change of identities.

use crate::access::Subject;
use crate::commands::{ApplyError, LogPosition, Refusal, Success};
use crate::machine::{Effect, Machine};
use crate::records::{VersionRecord, WrappedSeatSecrets};
use crate::view::{Fault, Records, View, load, store};
use crate::{audiences, carriers, issuers, keys, query};
use bytes::Bytes;
use std::collections::BTreeSet;
use symbolon_crypto::limits::TAG_BYTES;
use symbolon_wire::command::ParsedCommand;
use symbolon_wire::signing::{self, BadSetting, PUBLISHED_KEYS_MAX, TOKEN_MODULUS_BYTES, USAGE_TOKENS};
use symbolon_wire::{Code, jwt, v1};

/// Returns the issuer and the keys of tokens. The result is empty until an operator deals a key.
pub fn token_authority(view: &(impl View + ?Sized)) -> Result<v1::Authority, Fault> {
    Ok(load(view, &keys::authority(USAGE_TOKENS))?.unwrap_or_default())
}

/// Returns the carrier that holds the wrapped shares of `key`.
pub fn carrier(view: &(impl View + ?Sized), key: &v1::AuthorityKey) -> Result<VersionRecord, Fault> {
    carriers::find(view, &key.carrier).map(|(record, _)| record)
}

/// Returns the seats whose nodes have confirmed that they can unwrap their shares of `key`.
pub fn confirmed_seats(view: &(impl View + ?Sized), key: &v1::AuthorityKey) -> Result<Vec<u32>, Fault> {
    let (record, state) = carriers::find(view, &key.carrier)?;
    let confirmed = query::confirmed_holders(view, &state, u16::try_from(record.n).unwrap_or_default())?;
    let seats = key.key.iter().flat_map(|key| &key.seats).enumerate();
    let confirmed_seats = seats.filter(|(position, _)| confirmed & (1 << position) != 0);
    Ok(confirmed_seats.map(|(_, seat)| *seat).collect())
}

/// Applies the command with which an operator gives the nodes their shares of a new key for tokens.
pub(crate) fn deal(
    machine: &Machine,
    records: &mut dyn Records,
    position: LogPosition<'_>,
    signed_by: (&ParsedCommand, &Subject),
    deal: &v1::DealSigningKey,
) -> Result<Success, ApplyError> {
    check_usage(deal.usage)?;
    if deal.modulus.len() != TOKEN_MODULUS_BYTES || threshold_key(machine, deal).parse().is_err() {
        return Err(Refusal::new(Code::Malformed, "a token key needs an odd modulus of 2048 bits").into());
    }
    store_dealt_key(machine, records, position, signed_by, deal, None)
}

/// Returns the public key of `deal`, whose shares belong to the current nodes.
pub(crate) fn threshold_key(machine: &Machine, deal: &v1::DealSigningKey) -> v1::ThresholdKey {
    let nodes = machine.roster.indices();
    let seats = nodes.iter().filter_map(|node| machine.epochs.seats().seat(*node));
    v1::ThresholdKey {
        modulus: deal.modulus.clone(),
        threshold: machine.roster.threshold.into(),
        seats: seats.map(u32::from).collect(),
    }
}

/// Checks the shares of a new key whose usage and modulus are valid, and stores it in place of the unpublished one.
pub(crate) fn store_dealt_key(
    machine: &Machine,
    records: &mut dyn Records,
    position: LogPosition<'_>,
    (command, dealer): (&ParsedCommand, &Subject),
    deal: &v1::DealSigningKey,
    root: Option<v1::RootCertificate>,
) -> Result<Success, ApplyError> {
    let has_right_length = |share: &Bytes| share.len() == deal.modulus.len() + TAG_BYTES;
    let shares = &deal.wrapped_shares;
    let has_all_shares = shares.len() == machine.roster.nodes.len() && shares.iter().all(has_right_length);
    let Some(put) = deal.carrier.as_ref().filter(|_| has_all_shares) else {
        return Err(Refusal::new(
            Code::Malformed,
            "a key needs a carrier, and one wrapped share for each node",
        )
        .into());
    };
    let id = Bytes::copy_from_slice(&jwt::key_id(&deal.modulus));
    // Operators publish a key by its id. If it could be dealt again, one operator could swap in other shares meanwhile.
    if records.get(&keys::dealt_key(&id))?.is_some() {
        return Err(Refusal::new(Code::Exists, "this key has already been dealt").into());
    }

    let seat_secrets = WrappedSeatSecrets {
        key_id: id.clone(),
        wrapped: deal.wrapped_shares.clone(),
    };
    let dealt = carriers::create(machine, records, position, (command, dealer), put, seat_secrets)?;
    records.put(keys::dealt_key(&id), Bytes::new());
    let mut authority: v1::Authority = load(records, &keys::authority(deal.usage))?.unwrap_or_default();
    let mut effects = vec![dealt, Effect::Authorities];
    for replaced in authority.keys.extract_if(.., |key| key.published_ms == 0) {
        effects.extend(carriers::destroy(records, position.now_ms, &replaced.carrier)?);
    }
    authority.keys.push(v1::AuthorityKey {
        id,
        key: Some(threshold_key(machine, deal)),
        carrier: put.secret.clone(),
        dealer: dealer.record.name.clone(),
        root,
        ..v1::AuthorityKey::default()
    });
    store(records, keys::authority(deal.usage), &authority);
    Ok(Success {
        effects,
        ..Success::default()
    })
}

/// Applies the command with which operators publish keys for tokens, choose the one that signs, and destroy the others.
pub(crate) fn set(records: &mut dyn Records, now_ms: u64, set: &v1::SetSigningKeys) -> Result<Success, ApplyError> {
    check_usage(set.usage)?;
    let mut authority = token_authority(records)?;
    let choice = KeyChoice {
        usage: set.usage,
        previous: set.previous,
        published: &set.published,
        signing: &set.signing,
        list_command: "symbolon token keys",
    };
    choice.check_revision(&authority)?;
    check_issuer(records, &authority, set)?;
    choice.check_keys(records, &authority)?;
    authority.issuer.clone_from(&set.issuer);
    authority.trust_domain.clone_from(&set.trust_domain);
    choice.apply(records, now_ms, authority)
}

/// The operators' choice of the published keys of one usage, and of the key that signs.
pub(crate) struct KeyChoice<'a> {
    pub(crate) usage: u32,
    /// The revision that this choice follows.
    pub(crate) previous: u64,
    pub(crate) published: &'a [Bytes],
    pub(crate) signing: &'a Bytes,
    /// The command that lists the keys, for the advice in refusals.
    pub(crate) list_command: &'static str,
}

impl KeyChoice<'_> {
    pub(crate) fn check_revision(&self, authority: &v1::Authority) -> Result<(), Refusal> {
        let conflict = || Refusal::new(Code::Conflict, "the signing keys were changed in the meantime");
        match self.previous == authority.revision {
            true => Ok(()),
            false => Err(conflict().next(self.list_command)),
        }
    }

    /// Checks that the chosen keys exist, and that t nodes can sign with each.
    pub(crate) fn check_keys(&self, records: &dyn Records, authority: &v1::Authority) -> Result<(), ApplyError> {
        let distinct_ids = BTreeSet::from_iter(self.published);
        let is_valid_list = distinct_ids.len() == self.published.len() && distinct_ids.len() <= PUBLISHED_KEYS_MAX;
        if !is_valid_list || !distinct_ids.contains(self.signing) {
            let message = format!("1 to {PUBLISHED_KEYS_MAX} different keys are published, and one of them signs");
            return Err(Refusal::new(Code::Malformed, message).into());
        }
        for id in self.published {
            let Some(key) = authority.key(id) else {
                let refusal = Refusal::new(Code::NotFound, "a key in this command does not exist, or was replaced");
                return Err(refusal.next(self.list_command).into());
            };
            let confirmations = confirmed_seats(records, key)?.len();
            let needed = key.key.as_ref().map_or(usize::MAX, |key| key.threshold as usize);
            if confirmations < needed {
                let message =
                    format!("{confirmations} of the {needed} nodes needed have confirmed their shares of the key");
                return Err(Refusal::new(Code::Conflict, message).next("symbolon status").into());
            }
        }
        Ok(())
    }

    /// Stores `authority` with the chosen keys, and destroys the other published keys.
    pub(crate) fn apply(
        &self,
        records: &mut dyn Records,
        now_ms: u64,
        mut authority: v1::Authority,
    ) -> Result<Success, ApplyError> {
        let mut effects = vec![Effect::Authorities];
        for dropped in authority.keys.extract_if(.., |key| self.destroys(key)) {
            effects.extend(carriers::destroy(records, now_ms, &dropped.carrier)?);
        }
        for key in authority.keys.iter_mut().filter(|key| self.published.contains(&key.id)) {
            if key.published_ms == 0 {
                key.published_ms = now_ms.max(1);
            }
            if key.id == *self.signing {
                key.retired_ms = 0;
            } else if key.id == authority.signing {
                key.retired_ms = now_ms.max(1);
            }
        }
        authority.revision += 1;
        authority.signing = self.signing.clone();
        store(records, keys::authority(self.usage), &authority);
        Ok(Success {
            version: authority.revision,
            effects,
            ..Success::default()
        })
    }

    /// Returns whether `key` is published now, and would not be afterwards.
    pub(crate) fn destroys(&self, key: &v1::AuthorityKey) -> bool {
        key.published_ms != 0 && !self.published.contains(&key.id)
    }
}

/// Converts an invalid setting into the refusal of its command.
pub(crate) fn invalid_setting(error: BadSetting) -> Refusal {
    Refusal::new(Code::Malformed, error.to_string())
}

fn check_usage(usage: u32) -> Result<(), Refusal> {
    match usage {
        USAGE_TOKENS => Ok(()),
        _ => Err(Refusal::new(Code::Malformed, format!("unknown key usage {usage}"))),
    }
}

fn check_issuer(records: &dyn Records, authority: &v1::Authority, set: &v1::SetSigningKeys) -> Result<(), ApplyError> {
    signing::check_issuer(&set.issuer).map_err(invalid_setting)?;
    signing::check_trust_domain(&set.trust_domain).map_err(invalid_setting)?;
    if set.issuer == authority.issuer && set.trust_domain == authority.trust_domain {
        return Ok(());
    }
    if !audiences::all(records)?.audiences.is_empty() {
        let message = format!(
            "the audiences trust the issuer {}, so it cannot change",
            authority.issuer
        );
        let refusal = Refusal::new(Code::Conflict, message);
        return Err(refusal.next("remove them first: symbolon token list").into());
    }
    let is_own_url = |issuer: &issuers::Issuer| !issuer.removed && issuer.config.url == set.issuer;
    if issuers::all(records)?.iter().any(is_own_url) {
        let message = format!("jobs log in with the tokens of {}", set.issuer);
        let refusal = Refusal::new(Code::Exists, message);
        return Err(refusal.next("choose a URL that only this cluster uses").into());
    }
    Ok(())
}
