//! What needs attention about certificates: servers that lack a valid one, and permissions for long-lived ones.

use std::collections::{BTreeMap, BTreeSet};

use symbolon_cli_common::times::format_timestamp;
use symbolon_policy::{Action, Effect, PolicySet, Resource, Rule};
use symbolon_wire::certificates::{OWN_PATH, SHORT_LIFETIME_S, host_path};
use symbolon_wire::{LIMITED_PERMITS_LEVEL, v1};

use super::agents::EXPIRES_SOON_MS;
use super::{Item, Kind};
use crate::access::{TENANT, applicable_rules, blocking_state};
use crate::command::Command;
use crate::snapshot::{Certificates, Snapshot};

/// The number of policy files that one item names.
const NAMED_FILES_MAX: usize = 5;

/// Returns the items about certificates.
pub(super) fn items(snapshot: &Snapshot, certificates: &Certificates) -> Vec<Item> {
    let mut items = Vec::new();
    for (host, certificate) in certificates.overdue(snapshot.now_ms) {
        let end_ms = certificate.end_s.saturating_mul(1000);
        let item = Item::new(Kind::Certificate)
            .text("the certificate of ")
            .principal(&certificate.holder_name)
            .report(format!(" for {host} expires at {}", format_timestamp(end_ms)))
            .text(", and has not been renewed; check that symbolon cert runs there, and that its registration lasts longer");
        items.push(item.time(end_ms).command(Command::new("cert list")));
    }
    if let Some(permits) = Permits::of(snapshot).filter(|_| certificates.lifetime_s > 0) {
        items.extend(permits.hosts_without_certificate(certificates));
        items.extend(permits.expiring_for_hosts(certificates));
        items.extend(permits.unlimited_lifetimes(certificates));
    }
    items
}

/// The permits for certificates that registered principals can use now, without an approval.
struct Permits<'a> {
    snapshot: &'a Snapshot,
    set: &'a PolicySet,
    sources: &'a [v1::PolicySource],
}

impl<'a> Permits<'a> {
    fn of(snapshot: &'a Snapshot) -> Option<Self> {
        let policies = snapshot.policies.value()?;
        Some(Self {
            snapshot,
            set: policies.compiled.as_ref().ok()?,
            sources: &policies.reply.sources,
        })
    }

    /// Returns each principal that is permitted `path`, with its permit.
    fn for_path(&self, path: &str) -> Vec<(&'a v1::Principal, Rule)> {
        let mut permits = self.including_expired(path);
        permits.retain(|(principal, _)| blocking_state(principal, path, self.snapshot.now_ms).is_none());
        permits
    }

    /// Like [`Self::for_path`], but includes the principals whose registration has expired.
    fn including_expired(&self, path: &str) -> Vec<(&'a v1::Principal, Rule)> {
        let now_ms = self.snapshot.now_ms;
        let resource = Resource::Secret { tenant: TENANT, path };
        let principals = self.snapshot.principals.value().into_iter().flat_map(|all| all.iter());
        let mut permits = Vec::new();
        for principal in principals.filter(|principal| blocking_state(principal, path, now_ms) != Some("suspended")) {
            // Nodes deny a request for which a policy cannot be evaluated.
            let mut rules = applicable_rules(self.set, principal, Action::Issue, Some(resource)).unwrap_or_default();
            rules.retain(|rule| !rule.is_expired(now_ms) && !self.is_for_namesake(rule, principal));
            let needs_approval = |rule: &Rule| self.set.asking_for_approvals().any(|policy| *policy == rule.policy);
            let forbids =
                |rule: &Rule| rule.policy.effect == Effect::Forbid && (!rule.conditional || needs_approval(rule));
            if !rules.iter().any(forbids) {
                rules.retain(|rule| rule.policy.effect == Effect::Permit && !needs_approval(rule));
                permits.extend(rules.into_iter().map(|rule| (principal, rule)));
            }
        }
        permits
    }

    /// Returns whether the rule's file is about a removed principal that had the same name.
    fn is_for_namesake(&self, rule: &Rule, principal: &v1::Principal) -> bool {
        let source = self.sources.iter().find(|source| source.name == *rule.policy.file);
        source.is_some_and(|source| {
            source.text.starts_with("// Made by: ") && !source.text.contains(&hex::encode(&principal.id))
        })
    }

    /// Returns an item for each host that a policy names, and each of its holders whose certificates are all revoked or
    /// gone. Nodes forget a certificate soon after it expires, so only the policies still know the server.
    fn hosts_without_certificate(&self, certificates: &Certificates) -> Vec<Item> {
        let prefix = host_path("");
        let names = self.set.names().filter(|name| name.kind == "Secret");
        let hosts: BTreeSet<String> = names
            .filter_map(|name| Some(name.id.strip_prefix(&prefix)?.to_owned()))
            .collect();
        let mut missing = BTreeSet::new();
        for host in &hosts {
            let path = host_path(host);
            let permits = self.including_expired(&path).into_iter();
            let exact = permits.filter(|(_, rule)| rule.resource == format!("Secret::{path:?}"));
            missing.extend(exact.map(|(holder, _)| (host, &holder.name)));
        }
        let records = certificates.records.iter().zip(&certificates.states);
        for (record, _) in records.filter(|(_, state)| **state == "valid") {
            for host in &record.hosts {
                missing.remove(&(host, &record.holder_name));
            }
        }
        let to_item = |(host, holder): (&String, &String)| {
            let item = Item::new(Kind::Certificate)
                .principal(holder)
                .report(format!(" has no valid certificate for {host}"))
                .text("; check that symbolon cert runs there and that its registration has not expired, or remove the policy if the server is gone");
            item.command(Command::new("cert list"))
        };
        missing.into_iter().map(to_item).collect()
    }

    /// Returns an item for each certified host whose holder's permission ends soon, or has just ended. The holder then
    /// revokes its certificate. Nothing is reported if the registration ends first, because that has its own item.
    fn expiring_for_hosts(&self, certificates: &Certificates) -> Vec<Item> {
        let now_ms = self.snapshot.now_ms;
        let records = certificates.records.iter();
        let holders_and_hosts: BTreeSet<_> = records
            .flat_map(|record| record.hosts.iter().map(|host| (&record.holder_name, host)))
            .collect();
        let to_item = |(name, host): (&String, &String)| {
            let holder = self
                .snapshot
                .principals
                .value()?
                .iter()
                .find(|holder| holder.name == *name)?;
            let path = &host_path(host);
            let resource = Resource::Secret { tenant: TENANT, path };
            let rules = applicable_rules(self.set, holder, Action::Issue, Some(resource)).ok()?;
            let permits = rules
                .iter()
                .filter(|rule| rule.policy.effect == Effect::Permit && !self.is_for_namesake(rule, holder));
            let end_ms = permits.map(|permit| permit.expiry_ms.unwrap_or(u64::MAX)).max()?;
            let is_registered_longer = holder.expires_ms == 0 || holder.expires_ms > end_ms;
            if end_ms.abs_diff(now_ms) >= EXPIRES_SOON_MS || !is_registered_longer || holder.suspended {
                return None;
            }
            let verb = if end_ms > now_ms { "expires" } else { "expired" };
            let item = Item::new(Kind::Certificate)
                .text("the permission of ")
                .principal(name)
                .report(format!(" for {host} {verb} at {}", format_timestamp(end_ms)))
                .text("; a running symbolon cert then revokes its certificate. Repeat the symbolon allow in the first line of its policy");
            Some(item.time(end_ms).command(Command::new("policy show --text")))
        };
        holders_and_hosts.into_iter().filter_map(to_item).collect()
    }

    /// Returns an item that names the policies which do not limit the lifetime of certificates without hosts.
    fn unlimited_lifetimes(&self, certificates: &Certificates) -> Option<Item> {
        let mut statuses = self
            .snapshot
            .answers()
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok());
        let heeds_limits = statuses.any(|status| status.feature_level >= LIMITED_PERMITS_LEVEL);
        if !heeds_limits || certificates.lifetime_s <= SHORT_LIFETIME_S {
            return None;
        }
        let permits = self.for_path(OWN_PATH).into_iter().map(|(_, rule)| rule.policy);
        let unlimited = permits.filter(|permit| self.set.certificate_minutes(permit).is_none());
        let files: BTreeMap<_, _> = unlimited.map(|permit| (permit.file, permit.line)).collect();
        let mut places: Vec<String> = files.iter().map(|(file, line)| format!("{file}:{line}")).collect();
        if places.len() > NAMED_FILES_MAX {
            let others = places.split_off(NAMED_FILES_MAX);
            places.push(format!("{} more", others.len()));
        }
        let item = Item::new(Kind::Certificate)
            .text("these policies permit long-lived certificates without a host, which SPIFFE peers accept even after a suspension: ")
            .report(places.join(", "))
            .text(
                "; repeat their symbolon allow with --for 1h, or with --for 30d for a server or a timer. In your own policies, \
                 add @certificateMinutes(\"60\")",
            );
        (!files.is_empty()).then(|| item.command(Command::new("policy show")))
    }
}
