//! OIDC issuers whose tokens jobs log in with, and the keys that sign these tokens. Operators add an issuer. Each node
//! reports the keys that the issuer publishes, and a key is trusted while t nodes report it. A single node therefore
//! cannot invent a key, and nodes that fetch at different moments of a rotation still agree on each key.

use crate::commands::{ApplyError, Refusal};
use crate::keys;
use crate::levels;
use crate::machine::{Effect, Machine};
use crate::query;
use crate::records::{IssuerRecord, KeysSeen, PublishedKey};
use crate::view::{Fault, Records, View, decode, load, store};
use prost::Message;
use std::collections::BTreeMap;
use symbolon_wire::limits::{ISSUER_KEY_BYTES_MAX, ISSUER_KEYS_MAX, ISSUER_WHO_MAX, ISSUERS_MAX, TEXT_BYTES_MAX};
use symbolon_wire::path::Path;
use symbolon_wire::roster::Roster;
use symbolon_wire::{Code, v1};

/// The maximum length of two lists in an OIDC issuer's settings: the claims that audit entries show, and the claim
/// values that identify jobs of outside contributors.
const LISTED_CLAIMS_MAX: usize = 16;

/// The current state of an OIDC issuer.
#[derive(Debug, Clone, PartialEq)]
pub struct Issuer {
    /// The configuration that operators last set.
    pub config: v1::SetIssuer,
    /// The revision of the configuration, starting at 1.
    pub revision: u64,
    /// Whether operators have removed the issuer.
    pub removed: bool,
    key_reports: Vec<KeysSeen>,
}

impl Issuer {
    fn from_record(record: IssuerRecord) -> Result<Self, Fault> {
        Ok(Self {
            config: v1::SetIssuer::decode(record.set).map_err(|_| Fault::Corrupt { kind: keys::ISSUER })?,
            revision: record.revision,
            removed: record.removed,
            key_reports: record.seen,
        })
    }

    /// Returns whether this issuer's OIDC tokens are accepted when they are signed with `key`. They are if operators
    /// have pinned the key, or if `threshold` nodes report that the issuer publishes it.
    #[must_use]
    pub fn trusts(&self, key: &v1::IssuerKey, threshold: u16) -> bool {
        let reports_key = |report: &&KeysSeen| {
            report
                .keys
                .iter()
                .any(|reported| reported.id == key.id && reported.jwk == key.jwk)
        };
        let reporting_nodes = self.key_reports.iter().filter(reports_key).count();
        let enough = reporting_nodes >= usize::from(threshold);
        #[cfg(feature = "sabotage")]
        let enough = enough || reporting_nodes > 0 && symbolon_sabotage::Bug::IssuerKeyByOneNode.on();
        !self.removed && (enough || self.config.keys.contains(key))
    }

    /// Returns the trusted signing keys of this OIDC issuer, in ascending order. A key is trusted if operators have
    /// pinned it, or if `threshold` nodes report that the issuer publishes it.
    #[must_use]
    pub fn trusted_keys(&self, threshold: u16) -> Vec<v1::IssuerKey> {
        let mut keys: Vec<v1::IssuerKey> = self.config.keys.clone();
        keys.extend(self.key_reports.iter().flat_map(|node| node.keys.iter().map(wire_key)));
        keys.sort_unstable_by(|a, b| (&a.id, &a.jwk).cmp(&(&b.id, &b.jwk)));
        keys.dedup();
        keys.retain(|key| self.trusts(key, threshold));
        keys
    }

    /// Returns the signing keys that this OIDC issuer publishes, according to the last report of `node`.
    #[must_use]
    pub fn keys_reported_by(&self, node: u16) -> Vec<v1::IssuerKey> {
        let node_report = self.key_reports.iter().find(|report| report.node == u32::from(node));
        node_report
            .map(|report| report.keys.iter().map(wire_key).collect())
            .unwrap_or_default()
    }
}

fn wire_key(key: &PublishedKey) -> v1::IssuerKey {
    v1::IssuerKey {
        id: key.id.clone(),
        jwk: key.jwk.clone(),
    }
}

/// Returns all OIDC issuers, including removed ones, in ascending order of id.
pub fn all(view: &(impl View + ?Sized)) -> Result<Vec<Issuer>, Fault> {
    let rows = view.scan(&[keys::ISSUER], None, usize::MAX)?;
    rows.into_iter()
        .map(|(key, value)| Issuer::from_record(decode(&key, value)?))
        .collect()
}

/// Returns the issuer with this id.
pub fn issuer(view: &(impl View + ?Sized), id: &[u8]) -> Result<Option<Issuer>, Fault> {
    let Ok(id) = <&[u8; 16]>::try_from(id) else {
        return Ok(None);
    };
    load(view, &keys::issuer(id))?.map(Issuer::from_record).transpose()
}

/// Adds or updates an OIDC issuer, and returns the new revision number of its configuration.
pub(crate) fn set_issuer(records: &mut (impl Records + ?Sized), command: &v1::SetIssuer) -> Result<u64, ApplyError> {
    let id = check_form(command)?;
    if crate::signing_keys::token_authority(records)?.issuer == command.url {
        let message = format!(
            "{} is this cluster's own issuer, whose tokens cannot log in",
            command.url
        );
        return Err(Refusal::new(Code::Exists, message).into());
    }
    let others = all(records)?;
    let name = &command.name;
    let mut same_name = others.iter().filter(|other| other.config.name == *name);
    // Policies refer to the issuer's jobs by this name. With another URL, they would allow somebody else's jobs.
    if let Some(other) =
        same_name.find(|other| other.config.url != command.url || !other.removed && other.config.id != command.id)
    {
        let message = format!("'{name}' stands for {}", other.config.url);
        return Err(Refusal::new(Code::Exists, message)
            .next("choose another name; a name never passes to another platform")
            .into());
    }
    let same_url = |other: &&Issuer| !other.removed && other.config.url == command.url && other.config.id != command.id;
    if let Some(other) = others.iter().find(same_url) {
        let message = format!("{} is set already, as '{}'", command.url, other.config.name);
        let next = "choose its name to change it; a second Kubernetes cluster needs its own --service-account-issuer";
        return Err(Refusal::new(Code::Exists, message).next(next).into());
    }

    let existing = others.iter().find(|other| other.config.id == command.id);
    if let Some(existing) =
        existing.filter(|existing| existing.config.name != *name || existing.config.url != command.url)
    {
        let message = format!("this id is that of '{}', {}", existing.config.name, existing.config.url);
        return Err(Refusal::new(Code::Exists, message)
            .next("a platform keeps its name and URL; add another")
            .into());
    }
    let revision = existing.map_or(0, |existing| existing.revision);
    if command.previous != revision {
        let message = format!("'{name}' was changed in the meantime");
        return Err(Refusal::new(Code::Conflict, message)
            .next("symbolon issuer list")
            .into());
    }
    if others.iter().filter(|other| !other.removed).count() >= ISSUERS_MAX
        && existing.is_none_or(|issuer| issuer.removed)
    {
        let message = format!("{ISSUERS_MAX} platforms are set already");
        return Err(Refusal::new(Code::TooLarge, message)
            .next("symbolon issuer remove")
            .into());
    }

    let record = IssuerRecord {
        set: command.encode_to_vec().into(),
        revision: revision + 1,
        removed: false,
        seen: match existing {
            Some(existing) if command.fetched => existing.key_reports.clone(),
            _ => Vec::new(),
        },
    };
    store(records, keys::issuer(&id), &record);
    Ok(revision + 1)
}

/// Removes an OIDC issuer, and returns the issuer's new revision number. Its OIDC tokens are no longer accepted, even
/// on open connections.
pub(crate) fn remove(records: &mut (impl Records + ?Sized), command: &v1::RemoveIssuer) -> Result<u64, ApplyError> {
    let key = <&[u8; 16]>::try_from(command.id.as_ref()).map(keys::issuer);
    let stored: Option<IssuerRecord> = key.as_ref().map_or(Ok(None), |key| load(records, key))?;
    let (Ok(key), Some(record)) = (key, stored.filter(|record| !record.removed)) else {
        return Err(Refusal::new(Code::NotFound, "no such platform")
            .next("symbolon issuer list")
            .into());
    };
    let record = IssuerRecord {
        revision: record.revision + 1,
        removed: true,
        seen: Vec::new(),
        ..record
    };
    store(records, key, &record);
    Ok(record.revision)
}

fn check_form(command: &v1::SetIssuer) -> Result<[u8; 16], Refusal> {
    let malformed = |message: &str| Refusal::new(Code::Malformed, message);
    let id = <[u8; 16]>::try_from(command.id.as_ref()).map_err(|_| malformed("an issuer's id has 16 bytes"))?;
    let name = Path::parse(&command.name).map_err(|error| Refusal::new(Code::BadPath, format!("name: {error}")))?;
    if name.as_str().contains('/') {
        return Err(Refusal::new(Code::BadPath, "name: it has no '/'"));
    }
    let is_plain_text = |text: &String| {
        !text.is_empty() && text.len() <= TEXT_BYTES_MAX && !text.chars().any(|c| c.is_control() || c.is_whitespace())
    };
    let secure = command.url.starts_with("https://") || command.inner && command.url.starts_with("http://");
    if !is_plain_text(&command.url) || !secure {
        return Err(malformed("the issuer's URL begins with https://").next("for a test on a private network: --inner"));
    }
    let outside: Vec<String> = command.outside.iter().map(|rule| rule.claim.clone()).collect();
    let claims = [&command.who, &command.noted, &outside];
    if !claims.into_iter().flatten().all(is_plain_text) || !(1..=ISSUER_WHO_MAX).contains(&command.who.len()) {
        let message = format!("1 to {ISSUER_WHO_MAX} claims say who a job is; names of claims have no spaces");
        return Err(malformed(&message));
    }
    if command.noted.len() > LISTED_CLAIMS_MAX
        || outside.len() > LISTED_CLAIMS_MAX
        || command.named.len() > TEXT_BYTES_MAX
    {
        return Err(Refusal::new(Code::TooLarge, "too many claims"));
    }
    if !are_keys_well_formed(&command.keys) {
        return Err(malformed("the keys are not in the form that nodes store"));
    }
    if !command.fetched && command.keys.is_empty() {
        return Err(malformed(
            "there is no key, and the nodes are not to fetch any: no job could log in",
        ));
    }
    Ok(id)
}

/// Returns whether an OIDC issuer's signing keys are within the limits on number and size, sorted, and free of
/// duplicates.
fn are_keys_well_formed(keys: &[v1::IssuerKey]) -> bool {
    let ascending = keys.is_sorted_by(|previous, next| (&previous.id, &previous.jwk) < (&next.id, &next.jwk));
    let fits = |key: &v1::IssuerKey| key.id.len() + key.jwk.len() <= ISSUER_KEY_BYTES_MAX;
    ascending && keys.len() <= ISSUER_KEYS_MAX && keys.iter().all(fits)
}

/// Forgets which OIDC signing keys were reported by nodes that are no longer in the roster. Their reports would
/// otherwise count forever toward trusting a key.
pub(crate) fn drop_reports_of_former_nodes(records: &mut dyn Records, roster: &Roster) -> Result<(), Fault> {
    for (key, value) in records.scan(&[keys::ISSUER], None, usize::MAX)? {
        let mut issuer: IssuerRecord = decode(&key, value)?;
        let before = issuer.seen.len();
        let in_roster = |report: &KeysSeen| roster.nodes.iter().any(|node| u32::from(node.index) == report.node);
        issuer.seen.retain(in_roster);
        if issuer.seen.len() != before {
            store(records, key, &issuer);
        }
    }
    Ok(())
}

impl Machine {
    /// Records a node's report of the signing keys that an OIDC issuer publishes. The report is ignored if it is
    /// malformed, is not validly signed, or refers to an earlier revision of the issuer's settings.
    pub(crate) fn apply_issuer_keys(
        &mut self,
        records: &mut dyn Records,
        message: &v1::IssuerKeys,
    ) -> Result<Vec<Effect>, Fault> {
        if query::feature_level(records)? < levels::LOGINS || !are_keys_well_formed(&message.keys) {
            return Ok(Vec::new());
        }
        let Some(signer) = self.node_signer(message.node, message.boot_counter) else {
            return Ok(Vec::new());
        };
        let statement = signer.issuer_keys(&message.issuer, message.revision, &message.keys);
        if !self.is_signed_by(&signer, &statement, &message.signature) {
            return Ok(Vec::new());
        }
        let Some(issuer) = issuer(records, &message.issuer)? else {
            return Ok(Vec::new());
        };
        let key = <&[u8; 16]>::try_from(message.issuer.as_ref()).map(keys::issuer);
        let (Ok(key), true) = (
            key,
            issuer.revision == message.revision && !issuer.removed && issuer.config.fetched,
        ) else {
            return Ok(Vec::new());
        };
        let mut reports: BTreeMap<u32, KeysSeen> = issuer
            .key_reports
            .into_iter()
            .map(|existing| (existing.node, existing))
            .collect();
        let published = message.keys.iter().map(|key| PublishedKey {
            id: key.id.clone(),
            jwk: key.jwk.clone(),
        });
        let report = KeysSeen {
            node: message.node,
            keys: published.collect(),
        };
        reports.insert(message.node, report);
        let record = IssuerRecord {
            set: issuer.config.encode_to_vec().into(),
            revision: issuer.revision,
            removed: false,
            seen: reports.into_values().collect(),
        };
        store(records, key, &record);
        Ok(vec![Effect::IssuerKeys])
    }
}
