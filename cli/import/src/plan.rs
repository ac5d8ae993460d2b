//! Shows what an import will do, asks for confirmation, and carries it out in a safe order.

use std::collections::BTreeMap;

use symbolon_cli_common::bulk_write::{Change, ImportItem, write};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::{Record, format_count, say};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::timestamp_json;
use symbolon_client::{Client, Code};
use symbolon_recovery::revocation::{self, Revocation};

use crate::Import;
use crate::access::AccessImport;
use crate::differences::Differences;
use crate::restrictions::defines_rule_set;
use crate::rollback::Position;

/// Everything that an import will do.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) items: Vec<ImportItem>,
    /// What writing each item changes.
    pub(super) changes: Vec<Change>,
    pub(super) access: Option<AccessImport>,
    /// The differences in policies, issuers and agents.
    pub(super) access_differences: Differences,
    pub(super) secret_differences: Differences,
    /// Why the secrets could not be read or compared. That holds back no revocation, and new policies may remove the cause.
    pub(super) secrets_error: Option<Error>,
    /// Which writes the policies will deny.
    pub(super) denial: Option<Error>,
    /// Whether the rule set of a key is among them.
    pub(super) lacks_rule_set: bool,
    pub(super) source_position: Option<Position>,
    /// It is `None` while a loss in this cluster holds the import back.
    pub(super) own_position: Option<Position>,
}

impl Plan {
    /// Returns the numbers of secrets to write, of policy sets, issuers and agents to write, and of revocations.
    fn counts(&self) -> [usize; 3] {
        [
            self.changes.iter().filter(|change| **change != Change::None).count(),
            self.access.as_ref().map_or(0, AccessImport::count),
            self.access_differences.revocations.len() + self.secret_differences.revocations.len(),
        ]
    }

    /// Returns whether an agent that is already here may get access to a revoked value, or with outdated rules.
    fn may_grant_too_early(&self) -> bool {
        let mut writes = self.items.iter().zip(&self.changes);
        let restricts_data = !self.secret_differences.revocations.is_empty()
            || self.secret_differences.has_outdated_rules
            || writes.any(|(item, change)| change.writes_value() && defines_rule_set(item.path.as_str()));
        restricts_data
            && self
                .access
                .as_ref()
                .is_some_and(|access| access.may_widen(&self.access_differences))
    }

    fn show(&self, settings: &Settings) -> Result<(), Error> {
        let differences = [&self.access_differences, &self.secret_differences];
        let mut tables = vec![
            change_records(&self.items, &self.changes),
            self.access.iter().flat_map(AccessImport::records).collect(),
        ];
        tables.extend(differences.map(Differences::records));
        if settings.output.is_human_readable() {
            tables.retain(|table| !table.is_empty());
        } else {
            // `--field path` must not fail because a revocation has other fields.
            let is_wanted = |record: &Record| settings.output.field.as_ref().is_none_or(|field| record.has(field));
            let mut records = tables.concat();
            if self.items.is_empty() || records.iter().any(is_wanted) {
                records.retain(is_wanted);
            }
            tables = vec![records];
        }
        tables.iter().try_for_each(|table| settings.output.list(table, ""))?;
        differences.into_iter().for_each(Differences::print_notes);
        Ok(())
    }
}

/// Shows the plan, and carries it out unless this is a dry run. Returns the exit code.
pub(super) async fn run(mut plan: Plan, client: &Client, import: &Import, settings: &Settings) -> Result<u8, Error> {
    plan.show(settings)?;
    if plan.may_grant_too_early() {
        say(
            "warning: changed policies, groups and issuers apply before these revocations and rules, and even if those \
             fail; suspend here any imported agent that gains access, until an import has succeeded",
        );
    }
    if import.dry_run {
        say("nothing was changed, because of --dry-run");
        if plan.access_differences.has_conflicts() || plan.secret_differences.has_conflicts() {
            return Err(
                Error::new(Code::Conflict, "the import would leave conflicts").next("follow the warnings above")
            );
        }
        return plan.secrets_error.or(plan.denial).map_or(Ok(DONE), Err);
    }
    plan.source_position.iter().for_each(Position::save);
    let position = plan.own_position.take();
    confirm(&plan, import.yes)?;
    position.iter().for_each(Position::save);
    let result = execute(plan, client).await;
    if let Some(mut position) = position {
        position.advance(client).await;
        position.save();
    }
    result.map(|()| DONE)
}

/// Asks for confirmation, unless `is_confirmed` or there is nothing to do.
fn confirm(plan: &Plan, is_confirmed: bool) -> Result<(), Error> {
    let [write_count, access_count, revocation_count] = plan.counts();
    if is_confirmed || write_count + access_count + revocation_count == 0 {
        return Ok(());
    }
    let secrets = format_count(write_count, "secret", "secrets");
    let access = if access_count == 0 {
        ""
    } else {
        ", and policies and agents"
    };
    confirmation::confirm(&match revocation_count {
        0 => format!("Write {secrets}{access}?"),
        count => format!(
            "Write {secrets}{access}, and repeat {}?",
            format_count(count, "revocation", "revocations")
        ),
    })
}

async fn execute(mut plan: Plan, client: &Client) -> Result<(), Error> {
    let differences = [&plan.access_differences, &plan.secret_differences];
    let denial = || plan.denial.clone().map_or(Ok(()), Err);
    let require_no_conflicts = || match &plan.secrets_error {
        Some(error) => Err(error
            .clone()
            .because("no value was written; if this import has changed the policies, run it again")),
        None => first_error(
            denial(),
            differences.into_iter().try_for_each(Differences::require_no_conflicts),
        ),
    };

    let [write_count, access_count, revocation_count] = plan.counts();
    if write_count + access_count + revocation_count == 0 {
        if let Some(access) = plan.access {
            access.finish(client).await?;
        }
        require_no_conflicts()?;
        say(match differences.into_iter().all(Differences::is_empty) {
            true => "nothing to write: the cluster is already up to date",
            false => "nothing to write: the cluster is already up to date, apart from the differences above",
        });
        return Ok(());
    }
    let secrets = format_count(write_count, "secret", "secrets");
    let revocations = format_count(revocation_count, "revocation", "revocations");

    // Policies come before secrets, because they decide who may read and write.
    let access_result = match &mut plan.access {
        Some(access) => access.write(client, &plan.access_differences).await,
        None => Ok(()),
    };
    // No failure may keep a secret from being revoked, and no such revocation keeps other secrets from being imported.
    let secret_revocations = plan.secret_differences.revocations.iter().cloned();
    let (erasures, mut others): (Vec<_>, Vec<_>) = secret_revocations.partition(Revocation::hides_person);
    let erasure_result = revocation::apply_all(client, &erasures).await;
    // With a rule set, an agent would get the records of a person whose erasure is missing.
    let is_safe = |(item, _): &(ImportItem, Change)| erasure_result.is_ok() || !item.path.as_str().starts_with("data/");
    let (items, changes): (Vec<_>, Vec<_>) = plan.items.into_iter().zip(plan.changes).filter(is_safe).unzip();
    let erasure_result = erasure_result.map_err(|error| error.because("nothing in the folder data was imported"));
    let after_writes = split_off_replaced(&mut others, &items, &changes);
    let revocation_result = first_error(erasure_result, revocation::apply_all(client, &others).await);
    let access = plan.access.filter(|_| access_result.is_ok());
    let mut write_result = match access_result {
        Ok(()) => write(client, &items, &changes).await,
        Err(error) => Err(error.because("no secret was written, because they must not meet outdated permissions")),
    };
    let revocation_result = first_error(revocation_result, revocation::apply_all(client, &after_writes).await);
    if let Some(access) = access {
        let may_lack_rule_set = plan.lacks_rule_set
            || plan.secret_differences.has_outdated_rules && access.count() > 0
            || write_result.is_err()
                && items
                    .iter()
                    .any(|item| item.rule_set().is_some() || defines_rule_set(item.path.as_str()));
        write_result = first_error(
            write_result,
            finish_access(client, access, may_lack_rule_set, &revocation_result).await,
        );
    }
    let revocation_result = revocation_result.map_err(|error| match write_result.is_ok() {
        true => error.because("the other secrets were imported"),
        false => error,
    });
    first_error(write_result, revocation_result).or_else(|error| first_error(Err(error), denial()))?;
    let mut summary = format!("{secrets} written, {} unchanged", items.len() - write_count);
    if revocation_count > 0 {
        summary += &format!("; {revocations} repeated");
    }
    say(&summary);
    require_no_conflicts()
}

/// Takes the versions that `items` replace out of `revocations`. Programs must find the new value before the old one goes.
fn split_off_replaced(revocations: &mut [Revocation], items: &[ImportItem], changes: &[Change]) -> Vec<Revocation> {
    let writes = items.iter().zip(changes).filter(|(_, change)| change.writes_value());
    let replaced: BTreeMap<&str, u64> = writes
        .filter_map(|(item, _)| Some((item.path.as_str(), item.expected_version?)))
        .collect();
    let split = |revocation: &mut Revocation| revocation.split_off(*replaced.get(revocation.subject.as_str())?);
    revocations.iter_mut().filter_map(split).collect()
}

/// Adds the new agents and issuers, unless they could get a revoked value, or a key without its rule set.
async fn finish_access(
    client: &Client,
    access: AccessImport,
    may_lack_rule_set: bool,
    revocation_result: &Result<(), Error>,
) -> Result<(), Error> {
    if may_lack_rule_set {
        say("warning: new agents and issuers wait until every key has its rule set, with the current rules");
        return Ok(());
    }
    match revocation_result {
        Err(error) if access.count() > 0 => {
            say("warning: new agents and issuers wait until the revoked values are revoked here too");
            match error.code {
                Code::ApprovalMissing => access.register_people(client).await,
                _ => Ok(()),
            }
        }
        _ => access.finish(client).await,
    }
}

/// Returns the first of two errors, and prints the other.
pub(super) fn first_error(first: Result<(), Error>, second: Result<(), Error>) -> Result<(), Error> {
    if let (Err(_), Err(error)) = (&first, &second) {
        symbolon_cli_common::failure::show(error);
    }
    first.and(second)
}

fn change_records(items: &[ImportItem], changes: &[Change]) -> Vec<Record> {
    items
        .iter()
        .zip(changes)
        .map(|(item, change)| {
            Record::new()
                .with("path", item.path.as_str())
                .with("change", change.label())
                .with("bytes", item.value.len())
                .with("expires", timestamp_json(item.expires_ms))
        })
        .collect()
}
