//! Plans an import from another cluster.

use std::collections::BTreeSet;

use symbolon_cli_common::bulk_write::{Change, ImportItem};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::suggestions;
use symbolon_client::{Client, Code};
use symbolon_monitor::nodes::{Answer, median};
use symbolon_monitor::restore::{ClusterRestore, last_loss_ms};
use symbolon_recovery::revocation::{self};

use crate::access::AccessImport;
use crate::comparison::Comparison;
use crate::differences::Differences;
use crate::hidden_copies;
use crate::last_import::LastImport;
use crate::origin::{KnownCopy, Origin};
use crate::outside_copies::OutsideCheck;
use crate::permissions::with_signature_advice;
use crate::plan::{Plan, first_error};
use crate::record_file::RecordFile;
use crate::restrictions::{defines_rule_set, is_personal, lacks_rule_set, rule_set_of_new_key};
use crate::rollback::Position;
use crate::source_cluster::{Source, in_other_cluster};
use crate::{
    Import, access, cluster, missing_originals, outside_copies, source_cluster, visibility, write_permissions,
};

pub(super) async fn make(import: &Import, client: &Client, old_settings: &Settings) -> Result<Plan, Error> {
    if let Some(context) = &old_settings.context {
        suggestions::select_source(context);
    }
    let old = connect_without_deadline(old_settings).await.map_err(in_other_cluster)?;
    let folder = import.source.as_deref().map(|folder| folder.to_string_lossy());
    let folder = folder.as_deref().unwrap_or_default().trim_matches('/');
    let to = import.to.as_deref().map(|to| to.trim_end_matches('/'));
    if old.roster().cluster == client.roster().cluster && to.is_none_or(|to| to == folder) {
        return Err(usage("--from names this cluster itself").next("check the two contexts in your configuration"));
    }
    if import.access && to.is_some_and(|to| to != folder) {
        return Err(usage("--access cannot be combined with --to")
            .because("policies and suspensions would still name the old paths")
            .next(
                "import the folder with --secrets-only, and apply policies for its new paths: symbolon policy apply",
            ));
    }
    if RecordFile::is_only_indirect(&old, client, old_settings) {
        let risk = "earlier imports went through a third cluster, so this one could bring back what was revoked there";
        if !import.secrets_only {
            return Err(Error::new(Code::Conflict, risk).next(
                "import through that cluster; if it is gone, repeat the changes of access by hand, and pass --secrets-only",
            ));
        }
        say(&format!("warning: {risk}; check each new value"));
    }
    let statuses = while_waiting("querying every node", old.status()).await;
    let restored_ms = require_finished_restore(&statuses)?;
    let record_file = |extension| RecordFile::of(&old, client, old_settings, extension);
    let mut position = Position::check(&old, &statuses, record_file("position.json")).await?;
    position.require_no_new_rollback(import.dry_run)?;
    let restored_ms = restored_ms.max(position.rolled_back_ms());
    visibility::warn_of_hidden_secrets(&old, folder)
        .await
        .map_err(in_other_cluster)?;
    let mut plan = Plan::default();
    let own_statuses = while_waiting("querying every node", client.status()).await;
    let mut own_position = Position::check(client, &own_statuses, record_file("own-position.json")).await?;
    // What was lost before the other cluster existed cannot have come from there.
    let created_ms = symbolon_audit::scan::known_rosters(&old)?.genesis().created_ms;
    own_position.ignore_restore_before(created_ms);
    let own_restored_ms = Some(own_position.last_loss_ms())
        .filter(|time_ms| *time_ms >= created_ms)
        .unwrap_or_default();
    if own_position.has_lost_changes() {
        hidden_copies::keep_only_paths(position.known_copies());
    }
    match own_position.has_lost_changes() && !import.after_restore {
        true => plan.access_differences.permission_conflict(
            "this cluster was restored, so an import could now bring back what was revoked only here; \
             repeat in the other cluster each lost revocation that it lacks, and then add --after-restore. \
             Versions have other numbers there, so follow docs/operations/move.md",
        ),
        false => plan.own_position = Some(own_position),
    }
    let planner = Planner {
        import,
        old: &old,
        client,
        restored_ms,
        own_restored_ms,
        feature_level: median(&own_statuses, |status| status.feature_level.into())
            .and_then(|level| level.try_into().ok())
            .unwrap_or_default(),
    };
    let mut is_first = false;
    if !import.secrets_only && (import.access || old.roster().cluster != client.roster().cluster) {
        let earlier_differences = plan.access_differences.clone();
        if import.access {
            planner.check_outside(folder, &mut position, &mut plan).await?;
        }
        is_first = planner.add_access(&mut plan, old_settings).await?;
        // Imported agents join groups even without --access.
        if !import.access
            && !to.unwrap_or(folder).is_empty()
            && plan.access.as_ref().is_some_and(AccessImport::may_add_readers)
        {
            plan.access_differences = earlier_differences;
            planner
                .check_outside(to.unwrap_or(folder), &mut position, &mut plan)
                .await?;
            planner.add_access(&mut plan, old_settings).await?;
        }
    }
    planner
        .add_secrets(&mut plan, &mut position, (folder, to), is_first)
        .await?;
    if plan.access.as_ref().is_some_and(AccessImport::has_additions)
        && client.operators().await?.identity_signatures > 1
    {
        let error = Error::new(
            Code::TooFewSignatures,
            "the new agents and issuers need more signatures than an import has",
        );
        plan.denial.get_or_insert(with_signature_advice(error));
    }
    position.advance(&old).await;
    let [.., revocation_count] = plan.counts();
    if position.has_lost_changes() && !is_first && revocation_count > 0 {
        plan.access_differences.note(
            "the other cluster was restored, so a suspension, expiry or deletion above may be one that had been lifted; \
             if so, do not confirm, lift it there, and import again",
        );
    }
    plan.source_position = Some(position);
    plan.source = Some(old);
    Ok(plan)
}

struct Planner<'a> {
    import: &'a Import,
    old: &'a Client,
    client: &'a Client,
    /// When `old` was last restored or rolled back.
    restored_ms: Option<u64>,
    /// The same for this cluster, or 0.
    own_restored_ms: u64,
    /// The feature level of this cluster.
    feature_level: u32,
}

impl Planner<'_> {
    /// Adds a conflict if more access could expose something outside `folder`.
    async fn check_outside(&self, folder: &str, position: &mut Position, plan: &mut Plan) -> Result<(), Error> {
        if !folder.is_empty() && self.client.policies().await?.version > 0 {
            let check = OutsideCheck {
                folder: folder.to_owned(),
                restored_ms: self.restored_ms,
                known_paths: hidden_copies::known_paths(position.known_copies(), &self.import.accept),
            };
            check.run((self.old, self.client), &mut plan.access_differences).await;
            plan.outside_check = Some(check);
        }
        Ok(())
    }

    /// Adds the policies, issuers and agents. Returns whether they will be this cluster's first policies.
    async fn add_access(&self, plan: &mut Plan, old_settings: &Settings) -> Result<bool, Error> {
        let Self {
            import,
            old,
            client,
            restored_ms,
            ..
        } = *self;
        let now_ms = revocation::cluster_time_ms(client).await?;
        let mut last_import = LastImport::read(old, client, old_settings, now_ms)?;
        // Even without --access, no new value may reach an imported agent that has been revoked since.
        let has_record = last_import.exists;
        let was_imported =
            has_record || (!import.access || restored_ms.is_some()) && access::was_imported(old, client).await?;
        last_import.note_restore(restored_ms.unwrap_or_default(), was_imported);
        let is_new_loss = plan.own_position.as_ref().is_none_or(Position::has_lost_changes);
        last_import.note_own_restore(self.own_restored_ms, is_new_loss);
        if !import.access && !was_imported {
            return Ok(false);
        }
        let is_first = client.policies().await?.version == 0;
        let (access, differences) = AccessImport::compare(Comparison {
            old,
            new: client,
            feature_level: self.feature_level,
            may_add: import.access,
            is_held_back: false,
            may_have_lost_rekeys: plan.own_position.is_none(),
            may_have_forgotten: restored_ms.is_some() && !has_record && !is_first,
            accepted: &import.accept,
            now_ms,
            last_import,
            differences: std::mem::take(&mut plan.access_differences),
        })
        .await?;
        (plan.access, plan.access_differences) = (Some(access), differences);
        Ok(is_first)
    }

    /// Leaves out the new API keys through which agents could see an erased person, or more than the current rules show.
    async fn skip_keys_with_outdated_rules(
        &self,
        folder: &str,
        writes: &mut Vec<(ImportItem, Change)>,
        differences: &mut Differences,
    ) {
        let rule_set = |(item, change): &(ImportItem, Change)| rule_set_of_new_key(item, change).map(str::to_owned);
        for name in writes.iter().filter_map(rule_set).collect::<BTreeSet<_>>() {
            let is_left_behind = |part: &&str| {
                let path = format!("data/{name}/{part}");
                differences.changed_rules.contains(&path)
                    && !writes
                        .iter()
                        .any(|(item, change)| item.path.as_str() == path && change.writes_value())
            };
            let is_outdated = match folder.is_empty() {
                true => Ok(differences.has_outdated_rules && ["keys", "rules"].iter().any(is_left_behind)),
                false => outside_copies::has_outdated_rule_set((self.old, self.client), &name).await,
            };
            let reason = match is_outdated {
                Ok(false) => continue,
                Ok(true) => "may be outdated here; import the folder data until that succeeds, or if this cluster has its own, store the key here by hand".to_owned(),
                Err(error) => format!("cannot be compared: {}", error.message),
            };
            for (item, _) in writes.extract_if(.., |write| rule_set(write).as_ref() == Some(&name)) {
                differences.conflict(format!(
                    "{} is skipped, because its rule set {name} {reason}",
                    item.path
                ));
            }
        }
    }

    /// Adds the secrets in `folder`. An error only goes into the plan if there is something else to do.
    async fn add_secrets(
        &self,
        plan: &mut Plan,
        position: &mut Position,
        (folder, to): (&str, Option<&str>),
        is_first: bool,
    ) -> Result<(), Error> {
        let Self {
            import,
            old,
            client,
            restored_ms,
            ..
        } = *self;
        let mut read_error = None;
        let compare_secrets = async {
            let mut source = source_cluster::read(old, (folder, to), restored_ms).await?;
            read_error = source.error.take();
            match (source.secrets.is_empty() && read_error.is_none(), import.access) {
                (true, false) => {
                    return Err(usage("there is nothing to import")
                        .next("name a folder of the other cluster, not a single secret"));
                }
                (true, true) if !folder.is_empty() => say("warning: the other cluster has no secret in this folder"),
                _ => {}
            }
            if !folder.is_empty() {
                outside_copies::report_secret_at_folder((old, client), folder, &mut plan.secret_differences).await?;
                outside_copies::report_missing_rotations((old, client), (folder, to), &mut plan.secret_differences)
                    .await;
            }
            let (folder, differences) = (to.unwrap_or(folder), &mut plan.secret_differences);
            differences.known_copies = position.known_copies().clone();
            hidden_copies::forget(&mut differences.known_copies, &self.import.accept);
            if self.own_restored_ms > 0 {
                note_lost_copies(&source, differences);
            }
            position.skip_revived_values(&mut source, differences);
            let tokenized = source
                .secrets
                .iter()
                .filter(|secret| defines_rule_set(secret.target.as_str()) || lacks_rule_set(&secret.metadata, None));
            differences.tokenized_paths = folder
                .is_empty()
                .then(|| tokenized.map(|secret| secret.target.to_string()).collect());
            let readable_client = (!is_first).then_some(client);
            if let Some(client) = readable_client {
                missing_originals::report((old, client), folder, &source, differences).await?;
            }
            let is_held_back = read_error.is_some() || plan.access_differences.has_outdated_permissions;
            let mut writes = cluster::compare((old, readable_client), source, is_held_back, differences).await?;
            if !is_first {
                self.skip_keys_with_outdated_rules(folder, &mut writes, differences)
                    .await;
            }
            let policies = plan
                .access
                .as_ref()
                .and_then(|access| access.permissions.policies.as_ref());
            let count = writes.len();
            plan.denial = write_permissions::check(client, policies, &mut writes).await?;
            plan.lacks_rule_set = writes.len() < count;
            (plan.items, plan.changes) = writes.into_iter().unzip();
            Ok(())
        };
        let compared = compare_secrets.await;
        let differences = &mut plan.secret_differences;
        differences.spare_last_copies();
        if compared.is_err() {
            differences.metadata_restrictions = std::mem::take(&mut differences.restrictions_with_leaks);
        }
        let has_restrictions = !differences.revocations.is_empty()
            || !differences.metadata_restrictions.is_empty()
            || !plan.items.is_empty();
        match first_error(compared, read_error.map_or(Ok(()), Err)) {
            Err(error) if is_first || plan.access.is_none() && !has_restrictions => {
                return Err(error);
            }
            result => plan.secrets_error = result.err(),
        }
        Ok(())
    }
}

/// Notes that a restore of this cluster may have lost the copies that this machine does not remember.
fn note_lost_copies(source: &Source, differences: &mut Differences) {
    let copies = &mut differences.known_copies;
    for secret in source
        .secrets
        .iter()
        .filter(|secret| !is_personal(secret.target.as_str()))
    {
        let key = Origin::of(None, &secret.metadata).copy_key(secret.target.as_str());
        copies.entry(key).or_insert(KnownCopy::LOST);
    }
}

/// Fails if the cluster to import from was restored, and operators have not repeated its lost revocations yet.
/// Otherwise, returns the time of its restore, if there was one.
fn require_finished_restore(statuses: &[Answer]) -> Result<Option<u64>, Error> {
    let restore = match ClusterRestore::of(statuses) {
        Some(restore) if !restore.is_confirmed => restore,
        _ => return Ok(last_loss_ms(statuses)),
    };
    let error = Error::new(
        Code::Conflict,
        "the other cluster was restored, and may have agents and values that were revoked",
    );
    let advice = "first do the steps that this lists: symbolon --context OLD status";
    Err(match restore.is_agreed {
        true => error.next(advice),
        // A single node must not keep operators from moving away from it.
        false => error.because("only some of its nodes say so").next(format!(
            "{advice}\nif you know that this is false, stop the node that the journals name first in \"reports a restore\", \
             and run: symbolon --context OLD recover --done"
        )),
    })
}
