//! The state of one comparison of two clusters' policies, issuers and agents.

use std::collections::BTreeSet;

use bytes::Bytes;
use symbolon_cli_common::failure::Error;
use symbolon_client::Client;
use symbolon_wire::ids::PrincipalId;

use crate::differences::Differences;
use crate::last_import::LastImport;

/// What the comparisons of policies, issuers and agents share.
#[derive(Clone)]
pub(super) struct Comparison<'a> {
    /// The cluster to import from.
    pub(super) old: &'a Client,
    pub(super) new: &'a Client,
    /// The feature level of `new`.
    pub(super) feature_level: u32,
    /// Whether the user has asked for policies, and for the issuers and agents that `new` lacks.
    pub(super) may_add: bool,
    /// Whether permissions are in conflict. Every change that could grant something then waits, because what limits it in
    /// `old` may be missing in `new`.
    pub(super) is_held_back: bool,
    /// Whether `new` was restored, and may have forgotten that it has replaced keys which `old` still has.
    pub(super) may_have_lost_rekeys: bool,
    /// Whether `old` was restored and there is no record of earlier imports, so that any agent or issuer of `new` may be
    /// one that it has removed and forgotten.
    pub(super) may_have_forgotten: bool,
    /// The agents and issuers that the user wants, even if a restore of `old` may have brought them back.
    pub(super) accepted: &'a [String],
    pub(super) now_ms: u64,
    pub(super) last_import: LastImport,
    pub(super) differences: Differences,
}

impl Comparison<'_> {
    /// Returns whether the agent or issuer `name`, which `new` lacks, may be added. If not, this says why. An import records
    /// it under `subject`.
    pub(super) fn may_add(&mut self, name: &str, subject: &str) -> bool {
        if !self.may_add {
            self.differences.note(format!(
                "{name} exists only in the other cluster; to import it: --access"
            ));
            return false;
        }
        let short_name = short_name(name);
        if self.is_accepted(name) {
            self.last_import.accept(subject);
        } else if self.last_import.may_be_restored(subject) {
            self.differences.conflict(format!(
                "{name} is skipped, because the other cluster may have lost its revocation in a restore; revoke it there \
                 again, or add --accept {short_name}"
            ));
            return false;
        } else if self.last_import.has_had_counterpart(subject) {
            self.differences.conflict(format!(
                "{name} is skipped, because this cluster has removed its own agent of that name; remove it there too, or \
                 add --accept {short_name}"
            ));
            return false;
        }
        self.may_grant(&format!("the import of {name}"))
    }

    /// Returns whether `old` may have removed and forgotten an agent or issuer that only `new` has. That stays so until the
    /// user accepts it.
    pub(super) fn may_have_lost_removal(&mut self, name: &str, subject: &str) -> bool {
        if self.is_accepted(name) {
            self.last_import.accept(subject);
        } else if self.may_have_forgotten {
            self.last_import.note_unchecked(subject);
        }
        self.last_import.may_be_restored(subject)
    }

    /// Returns whether the user has passed the agent or issuer `name` to `--accept`.
    pub(super) fn is_accepted(&self, name: &str) -> bool {
        self.accepted
            .iter()
            .any(|accepted| accepted == name || accepted == short_name(name))
    }

    /// Returns whether `change`, which could grant access, may be applied. If not, this says why.
    pub(super) fn may_grant(&mut self, change: &str) -> bool {
        if self.is_held_back {
            self.differences
                .note(format!("{change} waits until the conflicts are resolved"));
        }
        !self.is_held_back
    }
}

/// Returns a name without its trust domain.
pub(super) fn short_name(name: &str) -> &str {
    let path = name.strip_prefix("spiffe://").and_then(|rest| rest.split_once('/'));
    path.map_or(name, |(_, path)| path)
}

/// Returns those of `ids` that a cluster has revoked, or `None` if its nodes run a build that cannot tell.
pub(super) async fn revoked(client: &Client, ids: Vec<Bytes>) -> Result<Option<BTreeSet<Bytes>>, Error> {
    match client.revoked(&ids).await {
        Err(error) if error.is_unknown_request() => Ok(None),
        result => result.map(Some),
    }
}

/// Returns the strings in a cluster's policies that have the form of a principal's id.
pub(super) async fn ids_in_policies(client: &Client) -> Result<BTreeSet<Bytes>, Error> {
    let files = client.policies().await?.sources;
    let strings = files.iter().flat_map(|file| file.text.split('"'));
    let ids = strings
        .filter_map(|text| hex::decode(text).ok())
        .filter(|id| PrincipalId::parse(id).is_ok());
    Ok(ids.map(Bytes::from).collect())
}
