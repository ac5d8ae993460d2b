//! Shows what an import will do, and asks for confirmation.

use symbolon_cli_common::bulk_write::{Change, ImportItem, fetch_metadata};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::timestamp_json;
use symbolon_client::{Client, Code};
use symbolon_recovery::revocation::Revocation;

use crate::Import;
use crate::access::AccessImport;
use crate::differences::Differences;
use crate::execution::execute;
use crate::outside_copies::OutsideCheck;
use crate::rollback::Position;
use crate::{late_revocations, protection};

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
    /// The check of the other secrets, if only a folder is imported.
    pub(super) outside_check: Option<OutsideCheck>,
    /// The cluster to import from.
    pub(super) source: Option<Client>,
    pub(super) source_position: Option<Position>,
    /// It is `None` while a loss in this cluster holds the import back.
    pub(super) own_position: Option<Position>,
}

impl Plan {
    /// Returns the numbers of secrets to write, of policy sets, issuers and agents to write, and of revocations.
    pub(super) fn counts(&self) -> [usize; 3] {
        [
            self.changes.iter().filter(|change| **change != Change::None).count(),
            self.access.as_ref().map_or(0, AccessImport::count),
            self.access_differences.records().len()
                + self.secret_differences.records().len()
                + self.restriction_records().len(),
        ]
    }

    /// Lists the restrictions of metadata that no write includes, because the comparison has failed.
    fn restriction_records(&self) -> Vec<Record> {
        let restrictions = self.secret_differences.metadata_restrictions.iter();
        restrictions
            .filter(|_| self.secrets_error.is_some() && self.items.is_empty())
            .map(|(path, _)| {
                Record::new()
                    .with("revoke", path.as_str())
                    .with("action", "restrict its metadata")
            })
            .collect()
    }

    /// Fails if the import leaves something undone.
    pub(super) fn require_no_conflicts(&self) -> Result<(), Error> {
        if let Some(error) = self.secrets_error.clone() {
            return Err(error.because("no value was written; if this import has changed the policies, run it again"));
        }
        let conflicts = self.access_differences.require_no_conflicts();
        first_error(
            self.denial.clone().map_or(Ok(()), Err),
            conflicts.and(self.secret_differences.require_no_conflicts()),
        )
    }

    /// Returns the secrets that lose versions, and that may have got another version or other metadata since the comparison.
    async fn changed_paths(&self, client: &Client) -> Vec<String> {
        let compared = &self.secret_differences.compared_versions;
        let paths: Vec<&str> = compared.keys().map(String::as_str).collect();
        let current = compared.iter().zip(fetch_metadata(client, &paths).await);
        let changed = current.filter(|((_, versions), stored)| {
            !stored
                .as_ref()
                .is_ok_and(|stored| (stored.latest, stored.metadata_version) == **versions)
        });
        changed.map(|((path, _), _)| path.clone()).collect()
    }

    fn show(&self, settings: &Settings) -> Result<(), Error> {
        let differences = [&self.access_differences, &self.secret_differences];
        let mut tables = vec![
            change_records(&self.items, &self.changes),
            self.access.iter().flat_map(AccessImport::records).collect(),
        ];
        tables.extend(differences.map(Differences::records));
        tables.push(self.restriction_records());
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

/// Shows the plan, and carries it out unless this is a dry run. Returns the exit code, or `None` if the plan has become
/// outdated and `may_retry`.
pub(super) async fn run(
    mut plan: Plan,
    client: &Client,
    import: &Import,
    settings: &Settings,
    may_retry: bool,
) -> Result<Option<u8>, Error> {
    plan.show(settings)?;
    if let Some(access) = &plan.access {
        protection::announce(&plan, &access.permissions.effect);
    }
    if import.dry_run {
        say("nothing was changed, because of --dry-run");
        if plan.access_differences.has_conflicts() || plan.secret_differences.has_conflicts() {
            return Err(
                Error::new(Code::Conflict, "the import would leave conflicts").next("follow the warnings above")
            );
        }
        return plan.secrets_error.or(plan.denial).map_or(Ok(Some(DONE)), Err);
    }
    plan.source_position.iter().for_each(Position::save);
    let position = plan.own_position.take();
    for error in plan.secrets_error.iter().chain(&plan.denial) {
        say(&format!(
            "warning: {}; any revocation that is listed above still applies, even if nothing replaces its value",
            printable(&error.message)
        ));
    }
    confirm(&plan, import.yes)?;
    if plan.counts() != [0; 3]
        && let Some(old) = plan.source.take()
        && !late_revocations::check((&old, client), &mut plan, may_retry).await
    {
        say("note: the other cluster has restricted something meanwhile, so the import compares the clusters again");
        return Ok(None);
    }
    for path in plan.changed_paths(client).await {
        if may_retry {
            say(&format!(
                "note: {path} may have changed here meanwhile, so the import compares the clusters again"
            ));
            return Ok(None);
        }
        let text = format!(
            "{path} may have changed here meanwhile, so its versions are only deleted until the next import; check that no \
             new version has such a value"
        );
        let revocations = plan.secret_differences.revocations.iter_mut();
        revocations
            .filter(|revocation| revocation.subject == path)
            .for_each(Revocation::make_reversible);
        say(&format!("warning: {text}"));
        plan.secret_differences.restriction_conflict(&path, text);
    }
    position.iter().for_each(Position::save);
    if let Some(source) = &mut plan.source_position {
        source.known_copies().append(&mut plan.secret_differences.known_copies);
        source.save();
    }
    let result = execute(plan, client).await;
    if let Some(mut position) = position {
        position.advance(client).await;
        position.save();
    }
    result.map(|()| Some(DONE))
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
