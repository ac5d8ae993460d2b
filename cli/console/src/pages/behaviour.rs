//! The part of an agent's page about its usual behaviour and its anomalies.

use maud::{Html, html};
use symbolon_monitor::attention::agents::explain_anomaly;
use symbolon_monitor::baselines::{Baseline, Status};
use symbolon_monitor::text::format_count;

use crate::text;
use crate::view::{View, missing};
use crate::widgets::{Label, Tone, card, inner, pill, sentence};

/// The number of anomalies that the page shows.
const ANOMALY_ROWS: usize = 10;

fn label(status: Status) -> Label {
    match status {
        Status::Learning => ("Learning", Tone::Quiet),
        Status::Roaming => ("Roaming", Tone::Info),
        Status::Irregular => ("Irregular", Tone::Info),
        Status::Steady => ("Steady", Tone::Good),
    }
}

pub(super) fn summary(view: &View<'_>, name: &str) -> Html {
    const TITLE: &str = "Usual behaviour";
    let snapshot = &view.snapshot;
    let Some(behaviour) = snapshot.behaviour.value() else {
        let explanation = match snapshot.activity.value() {
            Some(_) => missing("its usual behaviour", "readAudit", &snapshot.behaviour),
            None => missing("its usual behaviour", "readAudit", &snapshot.activity),
        };
        return card(TITLE, "", sentence(explanation));
    };
    if let Some(reached_ms) = behaviour.catching_up_ms {
        let progress =
            html! { "Learning from the audit logs" @if reached_ms > 0 { ", now at " (view.time(reached_ms)) } "." };
        return card(TITLE, "", sentence(progress));
    }
    let Some(baseline) = behaviour.baselines.get(name) else {
        return card(
            TITLE,
            "",
            sentence("Only a registered identity that has made requests has a baseline."),
        );
    };
    let anomalies = behaviour.anomalies.iter().rev().filter(|anomaly| anomaly.agent == name);
    let anomalies: Vec<_> = anomalies.take(ANOMALY_ROWS).collect();
    let body = html! {
        (inner(facts(baseline)))
        @if !anomalies.is_empty() {
            ul.feed {
                @for anomaly in anomalies {
                    li { span { "It " (text::message(&explain_anomaly(anomaly))) } (view.time(anomaly.time_ms)) }
                }
            }
        }
        @if let Some(warning) = &behaviour.warning { p.foot { small { "This may be incomplete: " (text::message(warning)) "." } } }
    };
    card(TITLE, pill(label(baseline.status)), body)
}

fn facts(baseline: &Baseline) -> Html {
    let list = |items: Vec<String>| {
        text::short(&if items.is_empty() {
            "None".to_owned()
        } else {
            items.join(", ")
        })
    };
    html! {
        dl {
            dt { "Networks" } dd { (list(baseline.places.keys().map(ToString::to_string).collect())) }
            dt { "Hours" } dd { (text::capitalized(&baseline.hours.to_string())) }
            dt { "Folders" } dd { (list(baseline.folders.iter().map(|folder| format!("{folder}/")).collect())) }
            dt { "Reads" } dd { "Up to " (format_count(baseline.secrets_max, "secret", "different secrets")) " in an hour" }
        }
        small { (baseline.status.consequence()) }
    }
}
