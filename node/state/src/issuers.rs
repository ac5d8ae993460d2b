//! Platforms whose tokens jobs log in with, and the keys that sign these tokens. Operators add a platform. Each node
//! reports the keys that the platform publishes, and a key is trusted while t nodes report it. So a single node cannot
//! invent a key, and nodes that fetch at different moments of a rotation still agree on each key.

use crate::commands::Refusal;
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

/// Claims that audit entries show, and values by which outsiders' jobs are known.
const NOTED_MAX: usize = 16;

/// A platform, as it is in force.
#[derive(Debug, Clone, PartialEq)]
pub struct Issuer {
    /// As operators set it last.
    pub set: v1::SetIssuer,
    /// Counts its changes, from 1.
    pub revision: u64,
    /// Whether operators have removed it.
    pub removed: bool,
    seen: Vec<KeysSeen>,
}

impl Issuer {
    fn of(record: IssuerRecord) -> Result<Self, Fault> {
        Ok(Self {
            set: v1::SetIssuer::decode(record.set).map_err(|_| Fault::Corrupt { kind: keys::ISSUER })?,
            revision: record.revision,
            removed: record.removed,
            seen: record.seen,
        })
    }

    /// Whether its tokens count if this key signed them: operators vouch for the key, or `threshold` nodes see it.
    #[must_use]
    pub fn trusts(&self, key: &v1::IssuerKey, threshold: u16) -> bool {
        let seen = |node: &&KeysSeen| node.keys.iter().any(|one| one.id == key.id && one.jwk == key.jwk);
        let by = self.seen.iter().filter(seen).count();
        let enough = by >= usize::from(threshold);
        #[cfg(feature = "sabotage")]
        let enough = enough || by > 0 && symbolon_sabotage::Bug::IssuerKeyByOneNode.on();
        !self.removed && (enough || self.set.keys.contains(key))
    }

    /// All keys that count, ascending.
    #[must_use]
    pub fn trusted(&self, threshold: u16) -> Vec<v1::IssuerKey> {
        let mut all: Vec<v1::IssuerKey> = self.set.keys.clone();
        all.extend(self.seen.iter().flat_map(|node| node.keys.iter().map(wire_key)));
        all.sort_unstable_by(|one, other| (&one.id, &one.jwk).cmp(&(&other.id, &other.jwk)));
        all.dedup();
        all.retain(|key| self.trusts(key, threshold));
        all
    }

    /// The keys that `node` reported last.
    #[must_use]
    pub fn seen_by(&self, node: u16) -> Vec<v1::IssuerKey> {
        let own = self.seen.iter().find(|one| one.node == u32::from(node));
        own.map(|one| one.keys.iter().map(wire_key).collect())
            .unwrap_or_default()
    }
}

fn wire_key(key: &PublishedKey) -> v1::IssuerKey {
    v1::IssuerKey {
        id: key.id.clone(),
        jwk: key.jwk.clone(),
    }
}

/// All platforms, removed ones included, ascending by id.
pub fn all(view: &(impl View + ?Sized)) -> Result<Vec<Issuer>, Fault> {
    let found = view.scan(&[keys::ISSUER], None, usize::MAX)?;
    found
        .into_iter()
        .map(|(key, value)| Issuer::of(decode(&key, value)?))
        .collect()
}

/// The platform with this id.
pub fn issuer(view: &(impl View + ?Sized), id: &[u8]) -> Result<Option<Issuer>, Fault> {
    let Ok(id) = <&[u8; 16]>::try_from(id) else {
        return Ok(None);
    };
    load(view, &keys::issuer(id))?.map(Issuer::of).transpose()
}

/// Sets a platform, and returns its revision.
pub(crate) fn set(
    records: &mut (impl Records + ?Sized),
    command: &v1::SetIssuer,
) -> Result<Result<u64, Refusal>, Fault> {
    let id = match check_form(command) {
        Ok(id) => id,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let others = all(records)?;
    let name = &command.name;
    let mut named = others.iter().filter(|other| other.set.name == *name);
    // Policies name the platform's jobs by it. Under another URL, they would allow somebody else's jobs.
    if let Some(other) =
        named.find(|other| other.set.url != command.url || !other.removed && other.set.id != command.id)
    {
        let told = format!("'{name}' stands for {}", other.set.url);
        return Ok(Err(
            Refusal::new(Code::Exists, told).next("choose another name; a name never passes to another platform")
        ));
    }
    let same_url = |other: &&Issuer| !other.removed && other.set.url == command.url && other.set.id != command.id;
    if let Some(other) = others.iter().find(same_url) {
        let told = format!("{} is set already, as '{}'", command.url, other.set.name);
        let next = "choose its name to change it; a second Kubernetes cluster needs its own --service-account-issuer";
        return Ok(Err(Refusal::new(Code::Exists, told).next(next)));
    }
    let present = others.iter().find(|other| other.set.id == command.id);
    if let Some(present) = present.filter(|present| present.set.name != *name || present.set.url != command.url) {
        let told = format!("this id is that of '{}', {}", present.set.name, present.set.url);
        return Ok(Err(
            Refusal::new(Code::Exists, told).next("a platform keeps its name and URL; add another")
        ));
    }
    let revision = present.map_or(0, |present| present.revision);
    if command.previous != revision {
        let told = format!("'{name}' was changed in the meantime");
        return Ok(Err(Refusal::new(Code::Conflict, told).next("symbolon issuer list")));
    }
    if others.iter().filter(|other| !other.removed).count() >= ISSUERS_MAX && present.is_none_or(|one| one.removed) {
        let told = format!("{ISSUERS_MAX} platforms are set already");
        return Ok(Err(Refusal::new(Code::TooLarge, told).next("symbolon issuer remove")));
    }
    let record = IssuerRecord {
        set: command.encode_to_vec().into(),
        revision: revision + 1,
        removed: false,
        seen: match present {
            Some(present) if command.fetched => present.seen.clone(),
            _ => Vec::new(),
        },
    };
    store(records, keys::issuer(&id), &record);
    Ok(Ok(revision + 1))
}

/// Removes a platform, and returns its revision. Its tokens count no more, also on open connections.
pub(crate) fn remove(
    records: &mut (impl Records + ?Sized),
    command: &v1::RemoveIssuer,
) -> Result<Result<u64, Refusal>, Fault> {
    let key = <&[u8; 16]>::try_from(command.id.as_ref()).map(keys::issuer);
    let found: Option<IssuerRecord> = key.as_ref().map_or(Ok(None), |key| load(records, key))?;
    let (Ok(key), Some(record)) = (key, found.filter(|record| !record.removed)) else {
        return Ok(Err(
            Refusal::new(Code::NotFound, "no such platform").next("symbolon issuer list")
        ));
    };
    let record = IssuerRecord {
        revision: record.revision + 1,
        removed: true,
        seen: Vec::new(),
        ..record
    };
    store(records, key, &record);
    Ok(Ok(record.revision))
}

fn check_form(command: &v1::SetIssuer) -> Result<[u8; 16], Refusal> {
    let malformed = |what: &str| Refusal::new(Code::Malformed, what);
    let id = <[u8; 16]>::try_from(command.id.as_ref()).map_err(|_| malformed("an issuer's id has 16 bytes"))?;
    let name = Path::parse(&command.name).map_err(|bad| Refusal::new(Code::BadPath, format!("name: {bad}")))?;
    if name.as_str().contains('/') {
        return Err(Refusal::new(Code::BadPath, "name: it has no '/'"));
    }
    let plain = |text: &String| {
        !text.is_empty() && text.len() <= TEXT_BYTES_MAX && !text.chars().any(|c| c.is_control() || c.is_whitespace())
    };
    let secure = command.url.starts_with("https://") || command.inner && command.url.starts_with("http://");
    if !plain(&command.url) || !secure {
        return Err(malformed("the issuer's URL begins with https://").next("for a test on a private network: --inner"));
    }
    let outside: Vec<String> = command.outside.iter().map(|one| one.claim.clone()).collect();
    let claims = [&command.who, &command.noted, &outside];
    if !claims.into_iter().flatten().all(plain) || !(1..=ISSUER_WHO_MAX).contains(&command.who.len()) {
        let told = format!("1 to {ISSUER_WHO_MAX} claims say who a job is; names of claims have no spaces");
        return Err(malformed(&told));
    }
    if command.noted.len() > NOTED_MAX || outside.len() > NOTED_MAX || command.named.len() > TEXT_BYTES_MAX {
        return Err(Refusal::new(Code::TooLarge, "too many claims"));
    }
    if !has_form(&command.keys) {
        return Err(malformed("the keys are not in the form that nodes store"));
    }
    if !command.fetched && command.keys.is_empty() {
        return Err(malformed(
            "there is no key, and the nodes are not to fetch any: no job could log in",
        ));
    }
    Ok(id)
}

/// Few and small enough, ascending, none twice.
fn has_form(keys: &[v1::IssuerKey]) -> bool {
    let ascending = keys.is_sorted_by(|one, next| (&one.id, &one.jwk) < (&next.id, &next.jwk));
    let fits = |key: &v1::IssuerKey| key.id.len() + key.jwk.len() <= ISSUER_KEY_BYTES_MAX;
    ascending && keys.len() <= ISSUER_KEYS_MAX && keys.iter().all(fits)
}

/// Drops what nodes outside the roster have seen platforms publish: it would count for ever.
pub(crate) fn forget_others(records: &mut dyn Records, roster: &Roster) -> Result<(), Fault> {
    for (key, value) in records.scan(&[keys::ISSUER], None, usize::MAX)? {
        let mut issuer: IssuerRecord = decode(&key, value)?;
        let before = issuer.seen.len();
        let there = |by: &KeysSeen| roster.nodes.iter().any(|node| u32::from(node.index) == by.node);
        issuer.seen.retain(there);
        if issuer.seen.len() != before {
            store(records, key, &issuer);
        }
    }
    Ok(())
}

impl Machine {
    /// Keeps which keys a node has seen a platform publish. Anything that is not in form, not signed, or about an earlier
    /// revision is a no-op.
    pub(crate) fn issuer_keys(
        &mut self,
        records: &mut dyn Records,
        message: &v1::IssuerKeys,
    ) -> Result<Vec<Effect>, Fault> {
        if query::feature_level(records)? < levels::LOGINS || !has_form(&message.keys) {
            return Ok(Vec::new());
        }
        let Some(signer) = self.node_signer(message.node, message.boot_counter) else {
            return Ok(Vec::new());
        };
        let statement = signer.issuer_keys(&message.issuer, message.revision, &message.keys);
        if !self.signed_by(&signer, &statement, &message.signature) {
            return Ok(Vec::new());
        }
        let Some(issuer) = issuer(records, &message.issuer)? else {
            return Ok(Vec::new());
        };
        let key = <&[u8; 16]>::try_from(message.issuer.as_ref()).map(keys::issuer);
        let (Ok(key), true) = (
            key,
            issuer.revision == message.revision && !issuer.removed && issuer.set.fetched,
        ) else {
            return Ok(Vec::new());
        };
        let mut seen: BTreeMap<u32, KeysSeen> = issuer.seen.into_iter().map(|one| (one.node, one)).collect();
        let published = message.keys.iter().map(|key| PublishedKey {
            id: key.id.clone(),
            jwk: key.jwk.clone(),
        });
        let by = KeysSeen {
            node: message.node,
            keys: published.collect(),
        };
        seen.insert(message.node, by);
        let record = IssuerRecord {
            set: issuer.set.encode_to_vec().into(),
            revision: issuer.revision,
            removed: false,
            seen: seen.into_values().collect(),
        };
        store(records, key, &record);
        Ok(vec![Effect::IssuerKeys])
    }
}
