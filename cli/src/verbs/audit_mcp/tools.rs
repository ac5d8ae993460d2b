//! The answers of the tools of `audit mcp`. Every text from a log passes the [`TextFilter`].

use std::time::Duration;

use serde_json::{Map, Value, json};
use symbolon_audit::scan::Archives;
use symbolon_baseline::Anomaly;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_timestamp, parse_past};
use symbolon_client::{Client, Code};
use symbolon_monitor::access::{blocking_state, describe_condition, rules_with_actions};
use symbolon_monitor::attention::{self, Item, Kind, Part};
use symbolon_monitor::request::LoggedRequest;
use symbolon_monitor::search::{Filter, Query, Search};
use symbolon_monitor::{Monitor, Snapshot, Source};
use symbolon_policy::Action;
use symbolon_wire::ids::PrincipalKind;
use symbolon_wire::path::Path;
use symbolon_wire::v1::Principal;
use tokio::time::{Instant, sleep};

use super::catalog::Tool;
use super::text::TextFilter;
use crate::verbs::access_unused::propose;

/// The maximum number of rows in one answer.
const ROWS_MAX: usize = 100;
/// How long a tool waits for fresh data.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct Tools<'a> {
    pub(super) client: &'a Client,
    pub(super) monitor: &'a Monitor,
    pub(super) settings: &'a Settings,
    pub(super) with_agent_text: bool,
}

/// The checked arguments of a call.
struct Arguments(Map<String, Value>);

impl Arguments {
    fn parse(tool: &Tool, arguments: Option<&Value>) -> Result<Self, Error> {
        let mut arguments = arguments.and_then(Value::as_object).cloned().unwrap_or_default();
        arguments.retain(|_, value| !value.is_null() && value != "");
        let is_known = |(name, value): (&String, &Value)| {
            value.is_string() && tool.arguments.iter().any(|(known, _)| known == name)
        };
        if !arguments.iter().all(is_known) || !tool.required.iter().all(|name| arguments.contains_key(*name)) {
            let names: Vec<&str> = tool.arguments.iter().map(|(name, _)| *name).collect();
            return Err(usage(format!(
                "{} takes these strings: {}; it requires {:?}",
                tool.name,
                names.join(", "),
                tool.required
            )));
        }
        Ok(Self(arguments))
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    fn time(&self, name: &str) -> Result<Option<u64>, Error> {
        self.get(name)
            .map(parse_past)
            .transpose()
            .map_err(|problem| usage(format!("{name}: {problem}")))
    }

    fn since(&self, default: &str) -> Result<u64, Error> {
        self.time("since")?
            .map_or_else(|| parse_past(default).map_err(usage), Ok)
    }

    /// Returns the number in a cursor.
    fn cursor(&self) -> Result<Option<u64>, Error> {
        self.get("cursor")
            .map(str::parse)
            .transpose()
            .map_err(|_| usage("pass the next_cursor of the previous answer"))
    }
}

#[derive(Default)]
struct Answer {
    rows: Vec<Value>,
    notes: Vec<String>,
    next_cursor: Option<u64>,
}

impl Answer {
    /// Returns the page of `items` that the cursor selects.
    fn page<T>(
        items: impl IntoIterator<Item = T>,
        arguments: &Arguments,
        row: impl Fn(T) -> Value,
    ) -> Result<Self, Error> {
        let offset = arguments.cursor()?.unwrap_or(0);
        let mut items = items.into_iter().skip(usize::try_from(offset).unwrap_or(usize::MAX));
        Ok(Self {
            rows: items.by_ref().take(ROWS_MAX).map(row).collect(),
            notes: Vec::new(),
            next_cursor: items.next().map(|_| offset + ROWS_MAX as u64),
        })
    }
}

impl Tools<'_> {
    pub(super) async fn call(&self, tool: &Tool, arguments: Option<&Value>) -> Result<Value, Error> {
        let arguments = Arguments::parse(tool, arguments)?;
        let uses_baselines = matches!(tool.name, "attention" | "agents" | "unusual");
        let snapshot = self.snapshot(uses_baselines).await;
        let text = TextFilter::new(&snapshot);
        let mut answer = match tool.name {
            "attention" => Answer::page(attention::items(&snapshot), &arguments, |item| {
                attention_row(&item, &snapshot, &text)
            })?,
            "agents" => agents(&snapshot, &arguments)?,
            "rights" => rights(&snapshot, &arguments)?,
            "search_audit" => self.search(&snapshot, &arguments, &text).await?,
            "unusual" => unusual(&snapshot, &arguments, &text)?,
            _ => self.unused(&arguments).await?,
        };
        if uses_baselines {
            answer.notes.extend(limitations(&snapshot));
        }
        let mut result = Map::from_iter([
            ("rows".to_owned(), answer.rows.into()),
            ("notes".to_owned(), answer.notes.into()),
        ]);
        result.extend(
            answer
                .next_cursor
                .map(|cursor| ("next_cursor".to_owned(), cursor.to_string().into())),
        );
        result.extend(
            self.with_agent_text
                .then(|| ("untrusted".to_owned(), json!(text.into_withheld()))),
        );
        Ok(result.into())
    }

    async fn snapshot(&self, needs_baselines: bool) -> Snapshot {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let snapshot = self.monitor.snapshot(true, PATIENCE).await;
            let behaviour = snapshot.behaviour.value();
            let is_learned = behaviour.is_some_and(|behaviour| behaviour.catching_up_ms.is_none())
                || snapshot.behaviour.error().is_some();
            if !needs_baselines || is_learned || Instant::now() > deadline {
                return snapshot;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn search(&self, snapshot: &Snapshot, arguments: &Arguments, text: &TextFilter<'_>) -> Result<Answer, Error> {
        let actions = arguments.get("action").into_iter().flat_map(|list| list.split(','));
        let filter = Filter {
            path: arguments.get("path").map(|path| path.trim_matches('/').to_owned()),
            agent: arguments.get("agent").map(str::to_owned),
            actions: actions.map(|action| action.trim().to_owned()).collect(),
            allowed: match arguments.get("decision") {
                None => None,
                Some(decision @ ("allowed" | "refused")) => Some(decision == "allowed"),
                Some(_) => return Err(usage("decision is allowed or refused")),
            },
            ..Filter::default()
        };
        filter.check()?;
        let query = Query {
            filter,
            since_ms: Some(arguments.since("7d")?),
            until_ms: arguments.cursor()?.or(arguments.time("until")?),
            limit: ROWS_MAX,
            ..Query::default()
        };
        let mut search = Search::start(self.monitor.cluster().clone(), snapshot.clone(), query).await;
        while !search.results().is_finished {
            search.advance().await;
        }
        let results = search.results();
        if let Some(error) = &results.error {
            return Err(error.clone());
        }
        let unread = results.gaps.iter().map(|(node, _)| node).chain(&results.replaced_nodes);
        let mut notes: Vec<String> = unread
            .map(|node| format!("The log of node {node} was not searched completely."))
            .chain(results.losses.iter().cloned())
            .collect();
        let mut requests = &results.requests[..];
        let mut next_cursor = None;
        if let Some(oldest_ms) = requests
            .last()
            .filter(|_| results.has_more)
            .map(|request| request.earliest_ms)
        {
            // The oldest millisecond may have further requests, so all of it goes to the next page.
            let newer = requests.get(..requests.partition_point(|request| request.earliest_ms > oldest_ms));
            match newer.filter(|newer| !newer.is_empty()) {
                Some(newer) => (requests, next_cursor) = (newer, Some(oldest_ms)),
                None => {
                    notes.push("Further requests of this millisecond are left out.".to_owned());
                    next_cursor = Some(oldest_ms.saturating_sub(1));
                }
            }
        }
        Ok(Answer {
            rows: requests.iter().map(|request| request_row(request, text)).collect(),
            notes,
            next_cursor,
        })
    }

    async fn unused(&self, arguments: &Arguments) -> Result<Answer, Error> {
        let (proposal, first_ms) = propose(
            self.client,
            arguments.since("90d")?,
            &Archives::default(),
            self.settings,
        )
        .await?;
        let names = |actions: &[Action]| actions.iter().map(|action| action.name()).collect::<Vec<_>>();
        // The folder is left out, because it may come from requests for secrets that do not exist.
        let mut answer = Answer::page(&proposal.narrowings, arguments, |narrowing| {
            json!({
                "policy": narrowing.policy.to_string(),
                "unused": names(&narrowing.unused_actions),
                "used": names(&narrowing.moved_actions),
                "only_in": narrowing.folder.as_ref().map(|_| "a part of the permitted folders; symbolon access --unused names it"),
            })
        })?;
        answer.notes.push(format!(
            "This rests on the logs since {}. A job that runs more rarely, or a new permission, looks unused too.",
            format_timestamp(first_ms)
        ));
        Ok(answer)
    }
}

/// Returns the notes about what a snapshot lacks.
fn limitations(snapshot: &Snapshot) -> Vec<String> {
    let failures = snapshot.failures().into_iter();
    let mut notes: Vec<String> = failures
        .map(|(topic, error)| format!("Not checked ({}): {topic}.", error.code))
        .collect();
    match snapshot.behaviour.value() {
        Some(behaviour) if behaviour.catching_up_ms.is_none() => {
            notes.extend(
                behaviour
                    .warning
                    .as_ref()
                    .map(|_| "Some audit entries could not be read.".to_owned()),
            );
        }
        _ => notes.push("Baselines are still being learned, so anomalies are missing. Ask again soon.".to_owned()),
    }
    notes
}

fn required<T>(source: &Source<T>) -> Result<&T, Error> {
    let no_answer = || Error::new(Code::Timeout, "the nodes have not answered yet");
    source
        .value()
        .ok_or_else(|| source.error().cloned().unwrap_or_else(no_answer))
}

fn find_agent<'a>(snapshot: &'a Snapshot, name: &str) -> Result<&'a Principal, Error> {
    let mut principals = required(&snapshot.principals)?.iter();
    let found =
        principals.find(|principal| principal.name == name || snapshot.name_for_commands(&principal.name) == name);
    found.ok_or_else(|| {
        Error::new(
            Code::NotFound,
            "no single identity has this name; the tool agents lists the full names",
        )
    })
}

fn attention_row(item: &Item, snapshot: &Snapshot, text: &TextFilter<'_>) -> Value {
    // These reports quote databases, requested host names or paths.
    let quotes_others = matches!(item.kind, Kind::Gateway | Kind::Rotation | Kind::Certificate);
    let describe = |part: &Part| match part {
        Part::Report(_) if item.kind == Kind::Anomaly => {
            " has deviated from its baseline; the tool unusual says how.".to_owned()
        }
        Part::Text(words) => (*words).to_owned(),
        Part::Report(words) if !quotes_others => words.clone(),
        Part::Principal(name) => text.name(name),
        Part::Report(words) | Part::Path(words) | Part::Quote(words) => text.handle(words),
    };
    let has_safe_command = item.subject().is_none_or(|name| snapshot.principal(name).is_some());
    json!({
        "kind": format!("{:?}", item.kind),
        "agent": item.subject().map(|name| text.name(name)),
        "time": item.time_ms.map(format_timestamp),
        "description": item.parts.iter().map(describe).collect::<String>(),
        "command": item.command.as_ref().filter(|_| has_safe_command).map(ToString::to_string),
    })
}

fn agents(snapshot: &Snapshot, arguments: &Arguments) -> Result<Answer, Error> {
    let part = arguments.get("contains").unwrap_or_default();
    let principals = required(&snapshot.principals)?
        .iter()
        .filter(|principal| principal.name.contains(part));
    Answer::page(principals, arguments, |principal| {
        let baseline = snapshot
            .behaviour
            .value()
            .and_then(|behaviour| behaviour.baselines.get(&principal.name));
        let counts = snapshot
            .activity_of(&principal.name)
            .map(|activity| activity.total())
            .unwrap_or_default();
        json!({
            "agent": principal.name,
            "kind": PrincipalKind::from_number(principal.kind).map(PrincipalKind::name),
            "owner": principal.owner,
            "groups": principal.groups,
            "expires": (principal.expires_ms != 0).then(|| format_timestamp(principal.expires_ms)),
            "state": blocking_state(principal, "", snapshot.now_ms).unwrap_or("active"),
            "baseline": baseline.map(|baseline| baseline.status.to_string()),
            "usual_networks": baseline.map(|baseline| baseline.places.keys().map(ToString::to_string).collect::<Vec<_>>()),
            "requests": counts.requests,
            "denied": counts.denied,
        })
    })
}

fn rights(snapshot: &Snapshot, arguments: &Arguments) -> Result<Answer, Error> {
    let principal = find_agent(snapshot, arguments.get("agent").unwrap_or_default())?;
    let policies = required(&snapshot.policies)?.compiled.as_ref().map_err(Error::clone)?;
    Answer::page(
        rules_with_actions(policies, principal)?,
        arguments,
        |(rule, actions)| {
            json!({
                "effect": rule.policy.effect.to_string(),
                "actions": actions,
                "resource": rule.resource,
                "condition": describe_condition(&rule, policies, snapshot.now_ms),
                "policy": rule.policy.to_string(),
            })
        },
    )
}

fn request_row(request: &LoggedRequest, text: &TextFilter<'_>) -> Value {
    json!({
        "time": format_timestamp(request.time_ms),
        "agent": text.name(&request.principal),
        "source": text.address(&request.source),
        "action": text.action(&request.action),
        "resource": text.resource(request),
        "purpose": text.handle(&request.purpose),
        "outcome": format!("{:?}", request.outcome()).to_lowercase(),
        "decided_by": request.policies.iter().map(|line| text.decider(line)).collect::<Vec<_>>(),
        "entries": request.positions(),
    })
}

fn unusual(snapshot: &Snapshot, arguments: &Arguments, text: &TextFilter<'_>) -> Result<Answer, Error> {
    let agent = arguments
        .get("agent")
        .map(|name| find_agent(snapshot, name))
        .transpose()?;
    let anomalies = snapshot
        .behaviour
        .value()
        .into_iter()
        .flat_map(|behaviour| behaviour.anomalies.iter().rev());
    let is_selected = |anomaly: &&Anomaly| agent.is_none_or(|agent| agent.name == anomaly.agent);
    Answer::page(anomalies.filter(is_selected), arguments, |anomaly| {
        // An allowed read shows that its path exists.
        let is_real_path = |words: &str| {
            anomaly.is_confirmed
                && anomaly.is_allowed
                && anomaly.action == "read"
                && words == anomaly.resource
                && Path::parse(words).is_ok()
        };
        let explanation = anomaly.explain(|words| {
            if is_real_path(words) {
                words.to_owned()
            } else {
                text.action(words)
            }
        });
        json!({
            "time": format_timestamp(anomaly.time_ms),
            "agent": text.name(&anomaly.agent),
            "rule": anomaly.signal.name(),
            "description": format!("It {explanation}"),
            "confirmed": anomaly.is_confirmed,
            "entries": [format!("{}:{}", anomaly.entry.0, anomaly.entry.1)],
        })
    })
}
