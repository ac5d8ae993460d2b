//! Names the nodes that keep a new command from working.

use symbolon_cli_common::failure::Error;
use symbolon_client::Client;
use symbolon_wire::{Code, FEATURE_LEVEL};

/// `node 2 runs an earlier build`, unless the cluster knows all that this build does.
pub(crate) async fn lagging(client: &Client) -> Option<String> {
    let answers = client.status().await;
    let level = answers
        .iter()
        .filter_map(|(_, answer)| Some(answer.as_ref().ok()?.feature_level))
        .max()?;
    let late = answers.iter().filter_map(|(node, answer)| match answer {
        Ok(status) => (status.build_level < FEATURE_LEVEL).then(|| format!("node {node} runs an earlier build")),
        Err(_) => Some(format!("node {node} gives no answer")),
    });
    let first = format!("feature level {level} of {FEATURE_LEVEL} is in force");
    (level < FEATURE_LEVEL).then(|| Vec::from_iter([first].into_iter().chain(late)).join("; "))
}

/// Adds them to the errors with which nodes refuse what they do not know.
pub(crate) async fn explained<T>(client: &Client, done: Result<T, Error>) -> Result<T, Error> {
    match done {
        Err(error)
            if matches!(
                error.code,
                Code::UnknownVersion | Code::Malformed | Code::BadPolicy | Code::OutcomeUnknown | Code::NoQuorum
            ) =>
        {
            Err(match lagging(client).await {
                Some(late) if matches!(error.code, Code::OutcomeUnknown | Code::NoQuorum) => error.because(late),
                Some(late) => error
                    .because(late)
                    .next("upgrade these nodes, then try again: docs/operations/upgrade.md"),
                None => error,
            })
        }
        done => done,
    }
}
