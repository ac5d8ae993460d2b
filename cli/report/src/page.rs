//! The page `index.html`: gaps and findings first, then figures and method. It runs no script and loads nothing.

use std::collections::BTreeMap;

use maud::{DOCTYPE, Html, html};
use symbolon_baseline::limits::DAY_MS;
use symbolon_cli_common::output::{printable, with_thousands_separators};

use crate::changes::{self, Changes};
use crate::create::Outcome;
use crate::manifest::{Period, format_day};
use crate::metrics::Metrics;

/// The number of changes that the page lists. `changes.csv` has all.
const CHANGE_ROWS: usize = 200;
/// The maximum number of bars in the chart. In a longer period, each stands for several days.
const BARS_MAX: u64 = 120;
/// The minimum number of bars in the chart.
const BARS_MIN: u64 = 14;
/// The height of the chart, in the units of its view box.
const CHART_HEIGHT: u64 = 100;

/// The numbers of allowed and of other requests, by the day's number since 1970.
pub(crate) type DailyRequests = BTreeMap<u64, [u64; 2]>;

pub(crate) struct Page<'a> {
    pub(crate) period: Period,
    pub(crate) now_ms: u64,
    pub(crate) author: &'a str,
    pub(crate) genesis: String,
    pub(crate) policy_hash: String,
    pub(crate) outcome: &'a Outcome,
    pub(crate) metrics: &'a Metrics,
    pub(crate) changes: &'a Changes,
    pub(crate) requests: &'a DailyRequests,
}

impl Page<'_> {
    pub(crate) fn render(&self) -> String {
        let list = |items: &[String]| html! { ul { @for item in items { li { (printable(item)) } } } };
        let Outcome { gaps, findings, .. } = self.outcome;
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width";
                    meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                    title { "Symbolon audit report, " (self.period) }
                    style { (Html::from_already_escaped_const(include_str!("page.css"))) }
                }
                body { main {
                    h1 { "Symbolon audit report" }
                    p.quiet { (self.period) ". Made on " (format_day(self.now_ms)) " by " (printable(self.author)) "." }
                    @if !gaps.is_empty() {
                        section.incomplete { p { b { "This report is incomplete." } } (list(gaps)) }
                    }
                    h2 { "Findings" }
                    @if findings.is_empty() { p { "None of the checks below has found anything." } } @else { (list(findings)) }
                    h2 { "Requests over time" }
                    (self.chart())
                    h2 { "Figures" }
                    (self.figures())
                    h2 { "Files" }
                    (files())
                    h2 { "Method" }
                    (self.method())
                    h2 { "Signed changes" }
                    (self.change_table())
                } }
            }
        };
        page.into_string()
    }

    fn chart(&self) -> Html {
        let (Some((first_day, _)), Some((last_day, _))) =
            (self.requests.first_key_value(), self.requests.last_key_value())
        else {
            return html! { p { "There was no request for a secret in this period." } };
        };
        // A few days would otherwise become very wide bars.
        let first_day = last_day.saturating_sub(BARS_MIN - 1).min(*first_day);
        let days_per_bar = (last_day - first_day) / BARS_MAX + 1;
        let mut bars: DailyRequests = BTreeMap::new();
        for (day, [allowed, others]) in self.requests {
            let bar = bars.entry((day - first_day) / days_per_bar).or_default();
            *bar = [bar[0] + allowed, bar[1] + others];
        }
        let highest = bars
            .values()
            .map(|[allowed, others]| allowed + others)
            .max()
            .unwrap_or(0)
            .max(1);
        let height = |count: u64| (count * (CHART_HEIGHT - 2)).div_ceil(highest);
        let [allowed_total, other_total] =
            [0, 1].map(|kind| bars.values().filter_map(|bar| bar.get(kind)).sum::<u64>());
        let unit = if days_per_bar == 1 {
            "one day".to_owned()
        } else {
            format!("{days_per_bar} days")
        };
        let caption = format!(
            "Requests: about {} allowed (light), and {} not (dark). Each bar is {unit}, and the highest has {}.",
            with_thousands_separators(allowed_total),
            with_thousands_separators(other_total),
            with_thousands_separators(highest)
        );
        let slots = (last_day - first_day) / days_per_bar + 1;
        html! {
            figure {
                svg viewBox={ "0 0 " (slots * 10) " " (CHART_HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(caption) {
                    @for (position, [allowed, others]) in &bars {
                        @let top = CHART_HEIGHT.saturating_sub(height(*allowed));
                        rect.allowed x=(position * 10) y=(top) width="8" height=(height(*allowed)) {}
                        rect.refused x=(position * 10) y=(top.saturating_sub(height(*others))) width="8" height=(height(*others)) {}
                    }
                }
                div.axis {
                    span { (format_day(first_day * DAY_MS)) }
                    span { (format_day(last_day * DAY_MS)) }
                }
                figcaption { (caption) }
            }
        }
    }

    fn figures(&self) -> Html {
        let Metrics {
            sprawl,
            rotation,
            coverage,
        } = self.metrics;
        let number = |count: usize| with_thousands_separators(count as u64);
        let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "not known".to_owned());
        let percent = |share: Option<f64>| or_unknown(share.map(|share| format!("{} %", (share * 100.0).floor())));
        let days = |days: Option<u64>| or_unknown(days.map(|days| format!("{days} days")));
        let rows = [
            ("Secrets", number(sprawl.secrets)),
            (
                "Keys that a scan has found outside the cluster",
                or_unknown(sprawl.keys_outside_the_cluster.map(number)),
            ),
            (
                "Older secrets with no read in the logs of the period",
                number(sprawl.unread_secrets),
            ),
            (
                "Secrets with more than five readers",
                number(sprawl.secrets_with_over_five_readers),
            ),
            ("Median age of the values", days(rotation.median_age_days)),
            ("Highest age of a value", days(rotation.highest_age_days)),
            (
                "Secrets that are rotated automatically",
                percent(rotation.share_rotated_automatically),
            ),
            ("Rotations that are overdue or blocked", number(rotation.overdue)),
            ("Rotations whose state is unknown", number(rotation.unknown)),
            (
                "Leaked secrets that were not replaced",
                number(rotation.leaked_and_not_replaced),
            ),
            (
                "Part of the period with all logs",
                percent(coverage.share_of_period_with_all_logs),
            ),
            (
                "Agents whose behaviour is steady",
                percent(coverage.share_of_steady_agents),
            ),
        ];
        html! { table { @for (label, value) in rows { tr { th scope="row" { (label) } td.short { (value) } } } } }
    }

    fn method(&self) -> Html {
        html! {
            p {
                "Each node records its decisions in a log of its own and signs it, and the other nodes cosign it. A secret is \
                 released only by several nodes together, so no single node can hide a read. To check the logs and the \
                 two tables that follow from them, without any connection:"
            }
            p { code { "symbolon audit report --dir . --genesis " (self.genesis) } }
            p {
                "Get that hash from somebody else than this report's author. The check does not cover this page, nor the \
                 files that describe the day of the report. The policies of that day have the hash " code { (self.policy_hash) } "."
            }
            p {
                "Entries have no request id, so the numbers of requests are estimates. Purposes are the callers' own words. \
                 The logs show that a key was read, not what was done with it. The findings check for leaked secrets, \
                 overdue rotations, policy changes with one signature, unused permissions, and changes that too few logs have."
            }
        }
    }

    fn change_table(&self) -> Html {
        let count = self.changes.within(self.period).count();
        html! {
            @if count == 0 { p { "There was none in this period." } } @else {
                @if count > CHANGE_ROWS { p { "These are the latest " (CHANGE_ROWS) " of " (count) "." } }
                table {
                    thead { tr { @for name in changes::COLUMNS.iter().take(5) { th { (name) } } } }
                    @for (change, entries) in self.changes.within(self.period).rev().take(CHANGE_ROWS) {
                        @let [time, action, subject, details, signers, ..] = changes::cells(change, entries);
                        tr {
                            td.short { (format!("{time:.16}").replace('T', "\u{a0}")) }
                            td.short { (printable(&action)) }
                            @for text in [subject, details, signers] { td { (printable(&text)) } }
                        }
                    }
                }
            }
        }
    }
}

fn files() -> Html {
    let files = [
        (
            "use.csv",
            "Who used which secret on each day, for what purpose, and who had allowed it",
            true,
        ),
        (
            "changes.csv",
            "Changes of policies and identities, approvals and suspensions, with their signers",
            true,
        ),
        ("logs/", "The log of each node, with the other nodes' proof of it", true),
        (
            "access.csv",
            "Who may do what today, by which policy, and its last use in the period",
            false,
        ),
        ("secrets.csv", "The age, rotation and readers of each secret", false),
        ("certificates.csv", "The certificates that have not expired", false),
        ("metrics.json", "The figures above", false),
        ("active-policies/", "The text of today's policies", false),
    ];
    html! {
        table {
            thead { tr { th { "file" } th { "content" } th { "can be verified offline" } } }
            @for (name, content, is_verifiable) in files {
                tr { td.short { a href=(name) { (name) } } td { (content) } td.short { (if is_verifiable { "yes" } else { "no" }) } }
            }
        }
    }
}
