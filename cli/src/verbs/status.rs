//! `status`: shows what each node reports, side by side, and warns about anything that does not match.

use std::collections::BTreeSet;

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{now_ms, timestamp_json};
use symbolon_client::{Client, Code};
use symbolon_gateway::overdue::{OverdueReport, restored_ms};
use symbolon_wire::codes::Exit;
use symbolon_wire::v1::StatusReply;

use crate::verbs::unseal_keys;
use crate::verbs::warnings::warnings;

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  symbolon status\n  symbolon status --wide\n  symbolon status -o json")]
pub(crate) struct Status {
    /// Show all columns, as -o json does
    #[arg(long)]
    wide: bool,
}

/// A node's number, with its status or the error that its request returned.
pub(crate) type Answer = (u16, Result<StatusReply, Error>);

/// Runs `status`.
pub(crate) async fn status(status: &Status, settings: &Settings) -> Result<u8, Error> {
    let client = connect(settings).await?;
    let answers = while_waiting("querying every node", client.status()).await;
    // These nodes are not down: they do not know the caller's key.
    let is_unknown_key = |answer: &Answer| matches!(answer, (_, Err(error)) if error.code == Code::UnknownKey);
    if let (true, Some((_, Err(error)))) = (answers.iter().all(is_unknown_key), answers.first()) {
        return Err(error.clone());
    }
    let serving = show(&client, &answers, status.wide, settings)?;
    if serving < usize::from(client.roster().threshold) {
        return Ok(Exit::Unavailable as u8);
    }
    match unseal_keys::check(&client, &answers).await {
        Ok(warnings) => warnings.iter().for_each(|warning| say(&format!("warning: {warning}"))),
        Err(error) => say(&format!(
            "warning: cannot check whether operators can unseal the nodes: {}",
            error.message
        )),
    }
    match OverdueReport::read(&client).await {
        Ok(overdue) => {
            for warning in overdue.warnings(client.now_ms(), restored_ms(&answers)) {
                say(&format!(
                    "warning: {}",
                    symbolon_cli_common::output::printable(&warning)
                ));
            }
        }
        // Not everybody who may see the nodes' status may see rotations.
        Err(error) if error.code == Code::Denied => {}
        Err(error) => say(&format!(
            "warning: cannot check whether passwords are overdue: {}",
            error.message
        )),
    }
    tokio::join!(
        warn_operators(&client, "the keys for tokens", symbolon_token::keys::warnings(&client)),
        warn_operators(&client, "the certificates", symbolon_cert::ca::warnings(&client)),
    );
    Ok(DONE)
}

/// Prints the warnings that `check` finds about `topic`, if the caller is an operator.
async fn warn_operators(client: &Client, topic: &str, check: impl Future<Output = Result<Vec<String>, Error>>) {
    let warnings = async {
        let operators = client.operators().await?.list;
        match operators
            .iter()
            .any(|operator| operator.id == client.identity().principal())
        {
            true => check.await,
            false => Ok(Vec::new()),
        }
    };
    let warnings = warnings.await.unwrap_or_else(|error| match error.code {
        // Nodes of an earlier build issue no tokens or certificates.
        Code::UnknownVersion | Code::Malformed => Vec::new(),
        _ => vec![format!("cannot check {topic}: {}", error.message)],
    });
    for warning in warnings {
        say(&format!(
            "warning: {}",
            symbolon_cli_common::output::printable(&warning)
        ));
    }
}

/// Prints the status table and the warnings. Returns the number of nodes that are serving.
pub(crate) fn show(client: &Client, answers: &[Answer], wide: bool, settings: &Settings) -> Result<usize, Error> {
    let is_narrow = settings.output.is_human_readable() && !wide;
    let lost = lost_nodes(answers);
    let records = answers.iter().map(|answer| record(answer, lost.contains(&answer.0)));
    let records: Vec<Record> = records
        .map(|row| if is_narrow { narrow_columns(row) } else { row })
        .collect();
    settings.output.list(&records, "the roster has no nodes")?;
    for warning in warnings(answers, now_ms()?) {
        say(&format!("warning: {warning}"));
    }
    let serving = answers
        .iter()
        .filter(|(_, answer)| matches!(answer, Ok(status) if status.state == "serving"))
        .count();
    let threshold = usize::from(client.roster().threshold);
    if serving < threshold {
        say(&format!(
            "warning: {serving} of {} nodes serve, {threshold} are needed: nothing can be read or written",
            answers.len()
        ));
    }
    if let Some(failure_margin) = failure_margin(serving, answers.len(), threshold) {
        say(&format!("warning: {failure_margin}"));
    }
    Ok(serving)
}

/// Returns a message that says how many more nodes may fail before the cluster stops serving. It applies only when some
/// nodes are already down.
fn failure_margin(serving: usize, nodes: usize, threshold: usize) -> Option<String> {
    if serving == nodes {
        return None;
    }
    let outlook = match serving.checked_sub(threshold)? {
        0 => "if one more fails, reads and writes stop".to_owned(),
        1 => "one more may fail".to_owned(),
        spare => format!("{spare} more may fail"),
    };
    Some(format!("{serving} of {nodes} nodes serve: {outlook}"))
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
            .with("reason", status.reason.as_str()),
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
                false => ("no answer", error.message.as_str()),
            };
            let record = Record::new().with("node", *node).with("state", state);
            let record = empty_columns
                .iter()
                .fold(record, |record, name| record.with(name, null()));
            record.with("reason", reason)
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

/// Returns the nodes that operators declared lost. At least t nodes must report this, because a single node may lie.
pub(crate) fn lost_nodes(answers: &[Answer]) -> BTreeSet<u16> {
    let threshold = answers.len() / 2 + 1;
    let is_declared_lost = |node: u16| {
        let statuses = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let reporting = statuses.filter(|status| status.lost.contains(&u32::from(node)));
        reporting.count() >= threshold
    };
    answers
        .iter()
        .map(|(node, _)| *node)
        .filter(|node| is_declared_lost(*node))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serving(applied: u64) -> StatusReply {
        StatusReply {
            state: "serving".into(),
            leader: 1,
            applied,
            ..StatusReply::default()
        }
    }

    #[test]
    fn the_margin_is_told_once_a_node_is_missing() {
        assert_eq!(failure_margin(3, 3, 2), None);
        assert_eq!(
            failure_margin(2, 3, 2).as_deref(),
            Some("2 of 3 nodes serve: if one more fails, reads and writes stop")
        );
        assert_eq!(
            failure_margin(4, 5, 3).as_deref(),
            Some("4 of 5 nodes serve: one more may fail")
        );
        assert_eq!(
            failure_margin(1, 3, 2),
            None,
            "another warning says that nothing can be read"
        );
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
