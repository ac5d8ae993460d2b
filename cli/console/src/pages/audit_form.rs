//! The filters of the audit page: their form, their meaning, and the command that does the same.

use maud::{Html, html};
use symbolon_monitor::command::Command;
use symbolon_monitor::search::{Filter, Query, action_names};
use symbolon_monitor::text::parse_past;
use symbolon_wire::path::{Path, SpiffeId};

use crate::urls::Url;
use crate::widgets::{number, select_field, text_field};

/// The number of requests that a search shows by default, as `audit search` does.
const DEFAULT_LIMIT: usize = 100;
/// The number of requests that a grouped search counts by default, as `audit search --by-purpose` does.
const GROUPED_LIMIT: usize = 100_000;
/// The maximum number of requests that the page shows one by one.
const LIMIT_MAX: usize = 1_000;

/// The parameters that correspond to options of `audit search`.
const OPTIONS: [(&str, &str); 8] = [
    ("agent", "--agent"),
    ("action", "--action"),
    ("decision", "--decision"),
    ("purpose", "--purpose"),
    ("since", "--since"),
    ("until", "--until"),
    ("node", "--node"),
    ("limit", "--limit"),
];

pub(super) fn form(url: &Url) -> Html {
    let decisions = [("", "Any"), ("allowed", "Allowed"), ("refused", "Not allowed")];
    html! {
        form.card.filters action="/audit" {
            (text_field(url, "agent", "Agent", "Name or id"))
            (text_field(url, "path", "Secret or folder", "prod/stripe"))
            label {
                "Actions"
                input name="action" value=(url.get("action")) list="actions" placeholder="read,write" spellcheck="false";
            }
            datalist #actions { @for name in action_names() { option value=(name) {} } }
            (select_field(url, "decision", "Decision", &decisions))
            (text_field(url, "purpose", "Purpose contains", ""))
            (text_field(url, "since", "Since", "7d or 2027-01-15"))
            (text_field(url, "until", "Until", "1h or 2027-01-16"))
            (text_field(url, "node", "Node", "All"))
            (text_field(url, "limit", "Limit", "100"))
            (select_field(url, "group", "Show", &[("", "Each request"), ("purpose", "Counts by purpose")]))
            button { "Search" }
            a href="/audit" { "Clear" }
        }
    }
}

/// Returns the address with the path and the agent written as the logs write them. Pages show a SPIFFE ID without its
/// scheme, so users copy it that way.
fn normalize(url: &Url) -> Url {
    let agent = url.get("agent").trim();
    let spiffe_id = SpiffeId::parse(&format!("spiffe://{agent}"));
    let path = url.get("path").trim().trim_matches('/').to_lowercase();
    let url = url
        .clone()
        .with("agent", spiffe_id.as_ref().map_or(agent, SpiffeId::as_str));
    if Path::parse(&path).is_ok() {
        url.with("path", path)
    } else {
        url
    }
}

/// Returns the search that the parameters describe, or what is wrong with them. `nodes` are the cluster's nodes.
pub(crate) fn parse(url: &Url, nodes: &[u16]) -> Result<Query, String> {
    let url = &normalize(url);
    let text = |name: &str| url.trimmed(name).map(str::to_owned);
    let filter = Filter {
        path: text("path"),
        is_exact_path: false,
        agent: text("agent"),
        actions: actions(url),
        allowed: match url.trimmed("decision") {
            None => None,
            Some("allowed") => Some(true),
            Some("refused") => Some(false),
            Some(_) => return Err("Decision: choose one from the list.".to_owned()),
        },
        purpose: text("purpose"),
    };
    let describe =
        |error: symbolon_monitor::Error| format!("Actions: {}; {}.", error.message, error.because.join("; "));
    filter.check().map_err(describe)?;

    let time = |name: &str, label: &str| {
        let time_ms = url.trimmed(name).map(parse_past).transpose();
        time_ms.map_err(|_| format!("{label}: enter an age such as 15m or 7d, a date such as 2027-01-15, or a time such as 2027-01-15T10:00Z."))
    };
    let (since_ms, until_ms) = (time("since", "Since")?, time("until", "Until")?);
    if since_ms
        .zip(until_ms)
        .is_some_and(|(since_ms, until_ms)| since_ms >= until_ms)
    {
        return Err("Since must be earlier than Until. A date means the start of that day, so for one day, enter the next date as Until.".to_owned());
    }
    let node = url.trimmed("node").map(|node| {
        let names: Vec<String> = nodes.iter().map(u16::to_string).collect();
        let node = node.parse().ok().filter(|node| nodes.contains(node));
        node.ok_or_else(|| format!("Node: enter one of {}.", names.join(", ")))
    });
    let is_grouped = url.trimmed("group").is_some();
    Ok(Query {
        filter,
        since_ms,
        until_ms,
        node: node.transpose()?,
        limit: limit(url, is_grouped)?,
        is_grouped,
    })
}

fn actions(url: &Url) -> Vec<String> {
    let names = url.get("action").split([',', ' ']).filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}

fn limit(url: &Url, is_grouped: bool) -> Result<usize, String> {
    let (default, maximum) = if is_grouped {
        (GROUPED_LIMIT, GROUPED_LIMIT)
    } else {
        (DEFAULT_LIMIT, LIMIT_MAX)
    };
    let limit = url.trimmed("limit").map_or(Ok(default), str::parse);
    let limit = limit.ok().filter(|limit| (1..=maximum).contains(limit));
    limit.ok_or_else(|| {
        format!(
            "Limit: enter a number from 1 to {}. The download holds more.",
            number(maximum)
        )
    })
}

/// Returns the command that runs the same search.
pub(crate) fn command(url: &Url) -> Command {
    let url = normalize(url).with("action", actions(url).join(","));
    let mut command = Command::new("audit search");
    if let Some(path) = url.trimmed("path") {
        command = command.operand(path);
    }
    for (parameter, option) in OPTIONS {
        if let Some(value) = url.trimmed(parameter) {
            command = command.option(option, value);
        }
    }
    if url.trimmed("group").is_some() {
        command.flag("--by-purpose")
    } else {
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_filter_becomes_an_option_of_the_command() {
        let query = "path=prod&agent=+bot+&action=read,+list&decision=refused&purpose=INC+7&since=7d&until=1h&node=2&\
                     limit=5&group=purpose";
        let url = Url::parse("/audit", query);
        assert_eq!(
            command(&url).to_string(),
            "symbolon audit search prod --agent bot --action read,list --decision refused --purpose 'INC 7' --since 7d \
             --until 1h --node 2 --limit 5 --by-purpose"
        );
        let query = parse(&url, &[1, 2, 3]).unwrap();
        assert_eq!(query.filter.actions, ["read", "list"]);
        assert_eq!((query.node, query.limit, query.is_grouped), (Some(2), 5, true));
    }

    #[test]
    fn an_invalid_filter_is_named_instead_of_matching_nothing() {
        for (query, field) in [
            ("action=reed", "Actions"),
            ("decision=maybe", "Decision"),
            ("since=yesterdy", "Since"),
            ("until=2027-13-01", "Until"),
            ("since=1h&until=1d", "Since"),
            ("node=9", "Node"),
            ("limit=0", "Limit"),
            ("limit=1001", "Limit"),
        ] {
            let problem = parse(&Url::parse("/audit", query), &[1, 2, 3]).unwrap_err();
            assert!(problem.starts_with(field), "{query}: {problem}");
        }
    }
}
