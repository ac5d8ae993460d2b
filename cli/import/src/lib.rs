//! Imports secrets from a `.env` file, Vault's JSON, a directory of files or another cluster. An import first shows what it
//! will do, and writes only what differs.
#![forbid(unsafe_code)]

mod access;
mod agents;
mod authorities;
pub mod batch;
mod cluster;
mod comparison;
mod differences;
mod env_text;
mod issuers;
mod json;
mod last_import;
mod loaders;
mod metadata;
mod missing_originals;
mod move_secrets;
mod origin;
mod other_files;
mod policies;
mod record_file;
mod removed_ids;
mod rollback;
mod source;
mod source_cluster;
mod versions;
mod visibility;
mod write_permissions;

use std::path::PathBuf;

use clap::Args;
use symbolon_cli_common::bulk_write::{Change, ImportItem, check, compare, write};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::{Record, format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::timestamp_json;
use symbolon_client::{Client, Code};
use symbolon_monitor::nodes::Answer;
use symbolon_monitor::restore::ClusterRestore;
use symbolon_recovery::revocation::{self, Revocation};

use access::AccessImport;
use comparison::Comparison;
use differences::Differences;
use last_import::LastImport;
use record_file::RecordFile;
use rollback::Position;

/// The arguments of `symbolon import`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  symbolon import .env --move --to prod/shop    # moves only the secrets; then use run --env-file
  symbolon import .env --to prod/shop           # stores every variable as a secret
  symbolon import /run/secrets --to prod/shop   # stores every file, byte for byte
  symbolon import --from old prod               # one folder from the context `old`
  symbolon import --from old --access           # everything, including policies and agents
  vault kv get -format=json secret/stripe | symbolon import - --to prod/stripe --yes

The command asks for confirmation before it writes anything. A repeated import writes only what has
changed. With --from, it also repeats the other cluster's deletions, erasures and revocations on
what it has imported before. It never removes anything else.")]
pub struct Import {
    /// A .env file, a JSON object, a directory of files, or - for stdin; with --from, a folder of that cluster [default
    /// with --from: everything]
    #[arg(required_unless_present = "from")]
    source: Option<PathBuf>,
    /// Folder in which to store the secrets [default with --from: their existing paths]
    #[arg(long, value_name = "FOLDER", required_unless_present_any = ["from", "undo"])]
    to: Option<String>,
    /// Move only the secrets of a .env file, and replace them with references
    #[arg(long = "move", conflicts_with = "from")]
    moves: bool,
    /// Leave this variable in the file (repeatable)
    #[arg(long, requires = "moves", value_name = "NAME")]
    keep: Vec<String>,
    /// Replace the references with their values again
    #[arg(long, conflicts_with_all = ["from", "to", "moves"])]
    undo: bool,
    /// Import from another cluster, including expiry and metadata
    #[arg(long, value_name = "CONTEXT")]
    from: Option<String>,
    /// Also import its policies and agents; the agents keep their identities
    #[arg(long, requires = "from")]
    access: bool,
    /// Import this agent or issuers/NAME, although a restore of that cluster may have undone its revocation (repeatable)
    #[arg(long, requires = "access", value_name = "NAME")]
    accept: Vec<String>,
    /// Import again what this cluster has lost in a restore; first repeat its lost revocations in the other one
    #[arg(long, requires = "from")]
    after_restore: bool,
    /// Do not compare policies and agents, even if an earlier import has brought them
    #[arg(long, requires = "from", conflicts_with = "access")]
    secrets_only: bool,
    /// Only show what would be written and revoked
    #[arg(long, conflicts_with_all = ["yes", "moves", "undo"])]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs `symbolon import`, and returns its exit code.
pub async fn import(import: &Import, settings: &Settings) -> Result<u8, Error> {
    match &import.source {
        Some(file) if import.moves => {
            return move_secrets::move_keys(import, file, settings).await.map(|()| DONE);
        }
        Some(file) if import.undo => {
            return move_secrets::undo(file, settings).await.map(|()| DONE);
        }
        _ => {}
    }
    let client = connect_without_deadline(settings).await?;
    let mut plan = match &import.from {
        Some(context) => plan_from_cluster(import, &client, &settings.for_context(context)?).await?,
        None => plan_from_files(import, &client).await?,
    };
    plan.show(settings)?;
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
    let result = execute(plan, &client).await;
    if let Some(mut position) = position {
        position.advance(&client).await;
        position.save();
    }
    result.map(|()| DONE)
}

/// Everything that an import will do.
#[derive(Default)]
struct Plan {
    items: Vec<ImportItem>,
    /// What writing each item changes.
    changes: Vec<Change>,
    access: Option<AccessImport>,
    /// The differences in policies, issuers and agents.
    access_differences: Differences,
    secret_differences: Differences,
    /// Why the secrets could not be read or compared. That holds back no revocation, and new policies may remove the cause.
    secrets_error: Option<Error>,
    /// Which writes the policies will deny.
    denial: Option<Error>,
    /// Whether the rule set of a key is among them.
    lacks_rule_set: bool,
    source_position: Option<Position>,
    /// It is `None` while a loss in this cluster holds the import back.
    own_position: Option<Position>,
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

async fn plan_from_files(import: &Import, client: &Client) -> Result<Plan, Error> {
    let source = import.source.as_deref().unwrap_or(std::path::Path::new("-"));
    let items = source::read(source, import.to.as_deref().unwrap_or_default())?;
    check(&items)?;
    Ok(Plan {
        changes: while_waiting("comparing", compare(client, &items)).await?,
        items,
        ..Plan::default()
    })
}

async fn plan_from_cluster(import: &Import, client: &Client, old_settings: &Settings) -> Result<Plan, Error> {
    let old = connect_without_deadline(old_settings).await?;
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
    let statuses = while_waiting("querying every node", old.status()).await;
    let restored_ms = require_finished_restore(&statuses)?;
    let record_file = |extension| RecordFile::of(&old, client, old_settings, extension);
    let mut position = Position::check(&old, &statuses, record_file("position.json")).await?;
    position.require_no_new_rollback(import.dry_run)?;
    let restored_ms = restored_ms.max(position.rolled_back_ms());
    visibility::warn_of_hidden_secrets(&old, folder).await?;
    let mut plan = Plan::default();
    let own_statuses = while_waiting("querying every node", client.status()).await;
    let own_position = Position::check(client, &own_statuses, record_file("own-position.json")).await?;
    match own_position.has_lost_changes() && !import.after_restore {
        true => plan.access_differences.permission_conflict(
            "this cluster was restored since the last import, which could now bring back what was revoked only here; \
             repeat in the other cluster each revocation that symbolon recover lists, and then add --after-restore",
        ),
        false => plan.own_position = Some(own_position),
    }
    let mut is_first = false;
    if !import.secrets_only && (import.access || old.roster().cluster != client.roster().cluster) {
        let mut last_import = LastImport::read(&old, client, old_settings)?;
        // Even without --access, no new value may reach an imported agent that has been revoked since.
        let has_record = last_import.has_any("");
        let was_imported =
            has_record || (!import.access || restored_ms.is_some()) && access::was_imported(&old, client).await?;
        last_import.note_restore(restored_ms.unwrap_or_default(), was_imported);
        if import.access || was_imported {
            is_first = client.policies().await?.version == 0;
            let (access, differences) = AccessImport::compare(Comparison {
                old: &old,
                new: client,
                may_add: import.access,
                is_held_back: false,
                may_have_lost_rekeys: plan.own_position.is_none(),
                may_have_forgotten: restored_ms.is_some() && !has_record && !is_first,
                accepted: &import.accept,
                now_ms: revocation::cluster_time_ms(client).await?,
                last_import,
                differences: std::mem::take(&mut plan.access_differences),
            })
            .await?;
            (plan.access, plan.access_differences) = (Some(access), differences);
        }
    }
    let mut read_error = None;
    let compare_secrets = async {
        let mut source = source_cluster::read(&old, (folder, to), restored_ms).await?;
        read_error = source.error.take();
        match (source.secrets.is_empty() && read_error.is_none(), import.access) {
            (true, false) => return Err(usage("there is nothing to import")),
            (true, true) if !folder.is_empty() => say("warning: the other cluster has no secret in this folder"),
            _ => {}
        }
        let (folder, differences) = (to.unwrap_or(folder), &mut plan.secret_differences);
        let readable_client = (!is_first).then_some(client);
        if let Some(client) = readable_client {
            missing_originals::report(client, folder, &source, differences).await?;
        }
        let is_held_back = read_error.is_some() || plan.access_differences.has_outdated_permissions;
        let mut writes = cluster::compare((&old, readable_client), source, is_held_back, differences).await?;
        let policies = plan.access.as_ref().and_then(|access| access.policies.as_ref());
        let count = writes.len();
        plan.denial = write_permissions::check(client, policies, &mut writes).await?;
        plan.lacks_rule_set = writes.len() < count;
        (plan.items, plan.changes) = writes.into_iter().unzip();
        Ok(())
    };
    let compared = compare_secrets.await;
    position.advance(&old).await;
    plan.source_position = Some(position);
    let has_restrictions = !plan.secret_differences.revocations.is_empty() || !plan.items.is_empty();
    match first_error(compared, read_error.map_or(Ok(()), Err)) {
        Err(error) if is_first || plan.access.is_none() && !has_restrictions => {
            return Err(error);
        }
        result => plan.secrets_error = result.err(),
    }
    Ok(plan)
}

/// Fails if the cluster to import from was restored, and operators have not repeated its lost revocations yet.
/// Otherwise, returns the time of its restore, if there was one.
fn require_finished_restore(statuses: &[Answer]) -> Result<Option<u64>, Error> {
    let restore = match ClusterRestore::of(statuses) {
        Some(restore) if !restore.is_confirmed => restore,
        restore => return Ok(restore.map(|restore| restore.time_ms)),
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
            "{advice}\nif you know that this is false, stop those nodes, and import again"
        )),
    })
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
    let (erasures, others): (Vec<_>, Vec<_>) = secret_revocations.partition(Revocation::hides_person);
    let erasure_result = revocation::apply_all(client, &erasures).await;
    // With a rule set, an agent would get the records of a person whose erasure is missing.
    let is_safe = |(item, _): &(ImportItem, Change)| erasure_result.is_ok() || !item.path.as_str().starts_with("data/");
    let (items, changes): (Vec<_>, Vec<_>) = plan.items.into_iter().zip(plan.changes).filter(is_safe).unzip();
    let erasure_result = erasure_result.map_err(|error| error.because("nothing in the folder data was imported"));
    let revocation_result = first_error(erasure_result, revocation::apply_all(client, &others).await);
    let write_result = match access_result {
        Ok(()) => {
            let result = write(client, &items, &changes).await;
            // A key gets its rule set a moment after its value, and no new agent may use it in between.
            let may_lack_rule_set = plan.lacks_rule_set || result.is_err() && items.iter().any(metadata::has_rule_set);
            match plan.access {
                Some(_) if may_lack_rule_set => {
                    say("warning: new agents and issuers wait until every key has its rule set");
                    result
                }
                Some(access) => first_error(result, access.finish(client).await),
                None => result,
            }
        }
        Err(error) => Err(error.because("no secret was written, because they must not meet outdated permissions")),
    };
    let revocation_result = revocation_result.map_err(|error| match write_result.is_ok() {
        true => error.because("everything else was imported"),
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

/// Returns the first of two errors, and prints the other.
fn first_error(first: Result<(), Error>, second: Result<(), Error>) -> Result<(), Error> {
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
