//! `list`: lists the entries of a folder, or all secrets below it.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures::stream::{StreamExt, TryStreamExt, iter};
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::limits::{CLOCK_SKEW_FAIL, LIST_CONCURRENCY};
use symbolon_cli_common::output::{Record, format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, connect_without_deadline, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{ms, parse_past, timestamp_json};
use symbolon_client::{Client, Code};
use symbolon_data::erase::values_folder_of_key;
use symbolon_wire::limits::LIST_MAX;
use symbolon_wire::path::Path;

#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon list\n  symbolon list prod/stripe -o json\n  symbolon list prod --recursive\n  \
                  symbolon list --since 2d               # everything written in the last two days\n  \
                  symbolon list --unproven               # values to store again after a node was restored"
)]
pub(crate) struct List {
    /// Folder to list [default: the root]
    #[arg(default_value = "", hide_default_value = true)]
    folder: String,
    /// Start after this name
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAME")]
    after: String,
    /// Maximum number of entries
    #[arg(long, default_value_t = LIST_MAX, value_parser = clap::value_parser!(u32).range(1..), value_name = "N")]
    limit: u32,
    /// List all secrets below the folder, with their full paths
    #[arg(long, short, conflicts_with_all = ["after", "limit"])]
    recursive: bool,
    /// List versions below the folder that were written since this time, such as 2d or 2027-01-15T10:00
    #[arg(long, value_name = "TIME", value_parser = parse_past, conflicts_with_all = ["after", "limit"])]
    since: Option<u64>,
    /// List versions whose fragment a node has lost and not yet recovered
    #[arg(long, conflicts_with_all = ["after", "limit", "since", "folder"])]
    lost_fragments: bool,
    /// List versions with a repaired fragment that cannot be verified
    #[arg(long, conflicts_with_all = ["after", "limit", "since", "folder", "lost_fragments"])]
    unproven: bool,
}

const EMPTY_MESSAGE: &str = "nothing here that you may list";

/// Runs `symbolon list`, which lists the secrets in a folder. Returns the exit code.
pub(crate) async fn list(list: &List, settings: &Settings) -> Result<u8, Error> {
    let folder = list.folder.trim_end_matches('/');
    if !folder.is_empty() {
        secret_path(folder)?;
    }
    if list.lost_fragments || list.unproven {
        return list_damaged_fragments(settings, list.unproven).await;
    }
    if list.recursive || list.since.is_some() {
        let client = connect_without_deadline(settings).await?;
        let paths = while_waiting("listing", client.secrets_below(folder)).await?;
        let (records, empty_message) = match list.since {
            Some(since_ms) => {
                // After an outage, log time lags behind for up to a minute.
                let since_ms = since_ms.saturating_sub(ms(CLOCK_SKEW_FAIL));
                let records = while_waiting("checking each secret", written_since(&client, paths, since_ms));
                (records.await?, "nothing was written since then")
            }
            None => {
                let records = paths.iter().map(|path| Record::new().with("path", path.as_str()));
                (records.collect(), EMPTY_MESSAGE)
            }
        };
        settings.output.list(&records, empty_message)?;
        return Ok(DONE);
    }

    let client = connect(settings).await?;
    let mut entries = Vec::new();
    let mut after = list.after.clone();
    let mut remaining = list.limit;
    let mut has_more = true;
    while has_more && remaining > 0 {
        let page = client.list(folder, &after, remaining.min(LIST_MAX));
        let page = while_waiting("listing", page).await?;
        let Some(last) = page.entries.last() else {
            has_more = false;
            break;
        };
        after.clone_from(&last.name);
        has_more = page.more;
        remaining = remaining.saturating_sub(u32::try_from(page.entries.len()).unwrap_or(u32::MAX));
        entries.extend(page.entries);
    }

    let records: Vec<Record> = entries
        .iter()
        .map(|entry| {
            Record::new()
                .with("name", entry.name.as_str())
                .with("kind", if entry.folder { "folder" } else { "secret" })
        })
        .collect();
    settings.output.list(&records, EMPTY_MESSAGE)?;
    if has_more {
        say(&format!("more results: --after {after}"));
    }
    Ok(DONE)
}

/// Returns an output row for each version of the secrets at `paths` that was written since `since_ms`. The versions
/// come from the replicated state, so none is missing for a secret that the caller may list.
async fn written_since(client: &Client, paths: Vec<Path>, since_ms: u64) -> Result<Vec<Record>, Error> {
    let lookups = iter(paths).map(|path| async move {
        match client.metadata(path.as_str()).await {
            Ok(metadata) => Ok(Some((metadata, path))),
            Err(error) if error.code == Code::Denied => Ok(None),
            Err(error) => Err(error),
        }
    });
    let lookups: Vec<_> = lookups.buffered(LIST_CONCURRENCY).try_collect().await?;
    let denied_count = lookups.iter().filter(|lookup| lookup.is_none()).count();
    if denied_count > 0 {
        let secrets = format_count(denied_count, "secret", "secrets");
        say(&format!("warning: {secrets} omitted: you may not read their metadata"));
    }
    let records_for_secret = |(metadata, path): &(symbolon_client::v1::MetadataReply, Path)| {
        let recent_versions = metadata
            .versions
            .iter()
            .filter(|version| version.created_ms >= since_ms);
        let record = |version: &symbolon_client::v1::VersionInfo| {
            Record::new()
                .with("path", path.as_str())
                .with("version", version.version)
                .with("written", timestamp_json(version.created_ms))
                .with("author", version.author_name.as_str())
        };
        recent_versions.map(record).collect::<Vec<_>>()
    };
    Ok(lookups.iter().flatten().flat_map(records_for_secret).collect())
}

/// Lists the secret versions for which a node has lost its fragment. With `unproven`, lists those for which a node has
/// a repaired fragment that cannot be checked against the dealing's hashes.
async fn list_damaged_fragments(settings: &Settings, unproven: bool) -> Result<u8, Error> {
    let client = connect(settings).await?;
    let request = async {
        match unproven {
            true => client.unproven_fragments().await,
            false => client.lost_fragments().await,
        }
    };
    let statuses = while_waiting("querying every node", client.status()).await;
    let counting = statuses
        .iter()
        .filter(|(_, status)| status.as_ref().is_ok_and(|status| status.counting));
    let counting: Vec<u16> = counting.map(|(node, _)| *node).collect();
    for node in &counting {
        say(&format!(
            "warning: node {node} is still counting its fragments, so it may lack more"
        ));
    }
    let answers = while_waiting("querying every node", request).await;
    let mut versions: BTreeMap<(String, u64), Vec<u16>> = BTreeMap::new();
    let (mut last_error, mut any_answered) = (None, false);
    for (node, answer) in answers {
        match answer {
            Ok(answer) => {
                any_answered = true;
                let listed_count = answer.versions.len() as u64;
                if listed_count < answer.count {
                    say(&format!(
                        "note: node {node} lists only the first {listed_count} of {}; \
                         it lists the rest once these are repaired or destroyed",
                        answer.count
                    ));
                }
                for fragment in answer.versions {
                    versions
                        .entry((fragment.path, fragment.version))
                        .or_default()
                        .push(node);
                }
            }
            Err(error) => {
                say(&format!("warning: could not query node {node}: {}", error.message));
                last_error = Some(error);
            }
        }
    }
    let is_incomplete = last_error.is_some() || !counting.is_empty();
    if let (false, Some(error)) = (any_answered, last_error) {
        return Err(error);
    }

    let tolerated_losses = super::lost_versions::tolerated_losses(&client, &statuses);
    let unreadable_count = versions.values().filter(|nodes| nodes.len() > tolerated_losses).count();
    let unreadable = versions.iter().filter(|(_, nodes)| nodes.len() > tolerated_losses);
    let repairs: BTreeSet<String> = unreadable
        .filter_map(|((path, _), _)| super::lost_versions::describe_repair(path))
        .collect();
    let has_person_key = versions.keys().any(|(path, _)| values_folder_of_key(path).is_some());
    let records: Vec<Record> = versions
        .into_iter()
        .map(|((path, version), nodes)| {
            let record = Record::new().with("path", path).with("version", version);
            record.with(if unproven { "unproven_on_nodes" } else { "lost_by_nodes" }, nodes)
        })
        .collect();
    let empty_message = match unproven {
        _ if is_incomplete => "none is known so far",
        true => "each node can prove its fragments",
        false => "each node has its fragment of every version",
    };
    settings.output.list(&records, empty_message)?;
    if !records.is_empty() && !unproven {
        match symbolon_monitor::nodes::frozen_nodes(&statuses).first() {
            Some(node) => say(&format!(
                "warning: the repair may need the frozen node {node}, so keep its disk: docs/operations/frozen-node.md"
            )),
            None if unreadable_count == records.len() => {}
            None => say("the other nodes repair these fragments automatically; symbolon status shows the progress"),
        }
        if unreadable_count > 0 {
            let values = format_count(unreadable_count, "version", "versions");
            say(&format!(
                "warning: too few nodes have their fragments of {values}, which can no longer be read"
            ));
            repairs.iter().for_each(|repair| say(&printable(repair)));
            if has_person_key {
                say(
                    "warning: do not destroy a version in data/NAME/people, because that erases the person; the next \
                     symbolon data hide gives them a new key",
                );
            }
        }
    } else if !records.is_empty() {
        say(
            "next: store each latest value again (symbolon get PATH | symbolon put PATH -), then symbolon destroy PATH --version N",
        );
    }
    Ok(DONE)
}
