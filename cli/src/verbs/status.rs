//! `status`: shows what each node reports, side by side, and then what needs attention.

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::{Record, printable, say, say_next};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_short_time, now_ms, timestamp_json};
use symbolon_client::{Client, Code};
use symbolon_monitor::nodes::{Answer, identity_rejection, lost_nodes, serving_count};
use symbolon_monitor::restore::describe_backups;
use symbolon_monitor::{Monitor, ReadOnly, Snapshot, attention, unseal_keys};
use symbolon_wire::codes::Exit;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  symbolon status\n  symbolon status --wide\n  symbolon status -o json")]
pub(crate) struct Status {
    /// Show all columns, as -o json does
    #[arg(long)]
    wide: bool,
}

/// Runs `status`.
pub(crate) async fn status(status: &Status, settings: &Settings) -> Result<u8, Error> {
    let client = connect(settings).await?;
    let answers = while_waiting("querying every node", client.status()).await;
    if let Some(error) = identity_rejection(&answers) {
        return Err(error.clone());
    }
    let mut repairable = answers.clone();
    let mut lost_paths = super::lost_versions::leave_out(&client, &mut repairable).await;
    print_table(&answers, status.wide, settings)?;
    print_node_warnings(&client, &repairable)?;
    // A person gets a new key automatically, and the lost one must stay.
    lost_paths.retain(|path| symbolon_data::erase::values_folder_of_key(path).is_none());
    if !lost_paths.is_empty() {
        // A node lists only the first few thousand.
        let may_lack_more = repairable
            .iter()
            .flat_map(|(_, answer)| answer)
            .any(|status| status.fragments_missing > 0);
        let qualifier = if may_lack_more { "at least " } else { "" };
        print_warning(&format!(
            "too few nodes have their fragments of {qualifier}{}. If this lasts and no old disk has them, store each again that is \
             the latest and not deleted, and then destroy the lost one. Replace a key for tokens or certificates instead: \
             symbolon list --lost-fragments",
            symbolon_cli_common::output::format_count(lost_paths.len(), "version", "versions")
        ));
    }
    if let Some(backups) = describe_backups(&answers).filter(|_| settings.output.is_human_readable()) {
        say(&backups);
    }
    if serving_count(&answers) < usize::from(client.roster().threshold) {
        return Ok(Exit::Unavailable as u8);
    }
    let monitor = Monitor::new(ReadOnly::new(client));
    print_attention(&while_waiting("checking the cluster", monitor.check_once(answers)).await);
    Ok(DONE)
}

/// Prints what needs attention apart from the nodes, and names the checks that failed.
fn print_attention(snapshot: &Snapshot) {
    for (topic, error) in snapshot.failures() {
        // Not everybody who may see the nodes' status may see everything else.
        if error.code != Code::Denied {
            print_warning(&format!("cannot check {topic}: {}", error.message));
        }
    }
    for item in attention::services::items(snapshot) {
        print_warning(&item.to_string());
    }
    if let Some(activity) = snapshot.activity.value() {
        if let Some(since_ms) = activity.counted_since_ms {
            let since = format_short_time(since_ms, snapshot.now_ms);
            say(&format!(
                "note: denials and alerts were checked only since {since} UTC; symbolon console covers 15 minutes"
            ));
        }
        let has_answered = |node: &u16| {
            snapshot
                .answers()
                .iter()
                .any(|(other, answer)| other == node && answer.is_ok())
        };
        for (node, error) in activity.unread_logs.iter().filter(|(node, _)| has_answered(node)) {
            print_warning(&format!("cannot check the audit log of node {node}: {}", error.message));
        }
    }
    let (shown, omitted) = attention::shortlist(attention::agents::items(snapshot));
    for item in shown {
        say(&printable(&format!("note: {item}")));
        if let Some(command) = &item.command {
            say_next(&[printable(&command.to_string())]);
        }
    }
    if !omitted.is_empty() {
        say(&format!("note: {} more; symbolon console shows all", omitted.len()));
    }
}

fn print_warning(warning: &str) {
    // Some warnings have several lines.
    let lines: Vec<String> = warning.lines().map(printable).collect();
    say(&format!("warning: {}", lines.join("\n")));
}

/// Prints warnings about the unseal keys, after a command that changed operators or keys.
pub(crate) async fn print_unseal_warnings(client: &Client) -> Result<(), Error> {
    let answers = client.status().await;
    if unseal_keys::are_in_use(&answers) {
        for warning in unseal_keys::check(&answers, &client.operators().await?) {
            print_warning(&warning);
        }
    }
    Ok(())
}

/// Prints the status table and the warnings about nodes. Returns the number of nodes that are serving.
pub(crate) fn show(client: &Client, answers: &[Answer], wide: bool, settings: &Settings) -> Result<usize, Error> {
    print_table(answers, wide, settings)?;
    print_node_warnings(client, answers)?;
    Ok(serving_count(answers))
}

fn print_table(answers: &[Answer], wide: bool, settings: &Settings) -> Result<(), Error> {
    let is_narrow = settings.output.is_human_readable() && !wide;
    let lost = lost_nodes(answers);
    let records = answers.iter().map(|answer| record(answer, lost.contains(&answer.0)));
    let records: Vec<Record> = records
        .map(|row| if is_narrow { narrow_columns(row) } else { row })
        .collect();
    settings.output.list(&records, "the roster has no nodes")
}

fn print_node_warnings(client: &Client, answers: &[Answer]) -> Result<(), Error> {
    for item in attention::nodes::items(answers, client.roster().threshold.into(), now_ms()?) {
        print_warning(&item.to_string());
    }
    Ok(())
}

/// Returns the table row for a node's status, with empty columns if the node did not answer.
fn record((node, answer): &Answer, lost: bool) -> Record {
    match answer {
        Ok(status) => Record::new()
            .with("node", *node)
            .with("state", if lost { "lost" } else { status.state.as_str() })
            .with("leader", (status.leader != 0).then_some(status.leader))
            .with("term", status.term)
            .with("applied", status.applied)
            .with("log_time", timestamp_json(status.log_time_ms))
            .with("tls_group", status.tls_group.as_str())
            .with("token", status.token.as_str())
            .with("boot", status.boot_counter)
            .with("roster", status.roster_version)
            .with("policies", status.policy_version)
            .with("audit_size", status.audit_size)
            .with("audit_cosigned", status.audit_cosigned)
            .with("audit_anchored", status.audit_anchored)
            .with("software", status.software.as_str())
            .with("level", status.feature_level)
            .with("build_level", status.build_level)
            .with("mark", status.mark)
            .with("fragments_missing", status.fragments_missing)
            .with("fragments_unproven", status.fragments_unproven)
            .with("reason", status.reason.as_str())
            .with("backed_up", timestamp_json(status.backed_up_ms))
            .with("audit_gaps", status.audit_gaps),
        Err(error) => {
            let null = || serde_json::Value::Null;
            let empty_columns = [
                "leader",
                "term",
                "applied",
                "log_time",
                "tls_group",
                "token",
                "boot",
                "roster",
                "policies",
                "audit_size",
                "audit_cosigned",
                "audit_anchored",
                "software",
                "level",
                "build_level",
                "mark",
                "fragments_missing",
                "fragments_unproven",
            ];
            let (state, reason) = match lost {
                true => ("lost", "operators declared it lost"),
                false if error.code == Code::Sealed => ("sealed", error.message.as_str()),
                false if error.code == Code::Frozen => ("frozen", error.message.as_str()),
                false => ("no answer", error.message.as_str()),
            };
            let record = Record::new().with("node", *node).with("state", state);
            let record = empty_columns
                .iter()
                .fold(record, |record, name| record.with(name, null()));
            record
                .with("reason", reason)
                .with("backed_up", null())
                .with("audit_gaps", null())
        }
    }
}

/// Keeps only the columns that fit into 80 characters. If nodes differ in the other columns, a warning reports it.
fn narrow_columns(record: Record) -> Record {
    record.only(&[
        "node",
        "state",
        "leader",
        "term",
        "applied",
        "tls_group",
        "policies",
        "audit_size",
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_wire::v1::StatusReply;

    fn serving(applied: u64) -> StatusReply {
        StatusReply {
            state: "serving".into(),
            leader: 1,
            applied,
            ..StatusReply::default()
        }
    }

    #[test]
    fn the_short_table_fits_80_columns_and_shows_the_key_exchange() {
        let mut status = serving(123_456_789);
        status.tls_group = symbolon_wire::tls::GROUP.to_owned();
        (status.term, status.policy_version, status.audit_size) = (12_345, 1_234, 12_345_678);
        let unreachable = (2, Err(Error::new(Code::Timeout, "no answer in time")));
        let rows: Vec<Record> = [(1, Ok(status)), unreachable]
            .iter()
            .map(|answer| narrow_columns(record(answer, false)))
            .collect();
        let text = symbolon_cli_common::output::table(&rows);
        assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
        assert!(text.contains("X25519MLKEM768"), "{text}");
    }

    #[test]
    fn a_node_without_an_answer_has_the_same_columns() {
        let unreachable = record(&(2, Err(Error::new(Code::Timeout, "no answer in time"))), false);
        let names = |record: &Record| {
            serde_json::to_value(record)
                .unwrap()
                .as_object()
                .unwrap()
                .keys()
                .cloned()
                .collect::<Vec<_>>()
        };
        assert_eq!(names(&unreachable), names(&record(&(1, Ok(serving(1))), false)));
    }
}
