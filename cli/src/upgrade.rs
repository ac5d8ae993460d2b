//! Explains failures that occur because some nodes have not been upgraded yet.

use symbolon_cli_common::failure::Error;
use symbolon_client::Client;
use symbolon_wire::{Code, FEATURE_LEVEL};

/// Returns the cluster's feature level, as the nodes that answer report it.
pub(crate) async fn active_level(client: &Client) -> u32 {
    let answers = client.status().await.into_iter();
    let levels = answers.filter_map(|(_, answer)| Some(answer.ok()?.feature_level));
    levels.max().unwrap_or(FEATURE_LEVEL)
}

/// Describes the nodes that keep the feature level from rising, such as `node 2 runs an earlier build`. Returns `None`
/// if the cluster supports everything that this version of the CLI does.
pub(crate) async fn describe_outdated_nodes(client: &Client) -> Option<String> {
    let answers = client.status().await;
    let level = answers
        .iter()
        .filter_map(|(_, answer)| Some(answer.as_ref().ok()?.feature_level))
        .max()?;
    let outdated = answers.iter().filter_map(|(node, answer)| match answer {
        Ok(status) => (status.build_level < FEATURE_LEVEL).then(|| format!("node {node} runs an earlier build")),
        Err(_) => Some(format!("node {node} gives no answer")),
    });
    let summary = format!("feature level {level} of {FEATURE_LEVEL} is active");
    (level < FEATURE_LEVEL).then(|| [summary].into_iter().chain(outdated).collect::<Vec<_>>().join("; "))
}

/// Adds the list of outdated nodes to an error if the error could be caused by nodes that do not support the request.
/// Returns other results unchanged.
pub(crate) async fn explain_outdated_nodes<T>(client: &Client, result: Result<T, Error>) -> Result<T, Error> {
    match result {
        Err(error)
            if matches!(
                error.code,
                Code::UnknownVersion | Code::Malformed | Code::BadPolicy | Code::OutcomeUnknown | Code::NoQuorum
            ) =>
        {
            Err(match describe_outdated_nodes(client).await {
                Some(outdated) if matches!(error.code, Code::OutcomeUnknown | Code::NoQuorum) => {
                    error.because(outdated)
                }
                Some(outdated) => error
                    .because(outdated)
                    .next("upgrade these nodes, then try again: docs/operations/upgrade.md"),
                None => error,
            })
        }
        result => result,
    }
}
