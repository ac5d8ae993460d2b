//! What a page needs in order to render itself: the request, and the state of the cluster.

use std::time::Duration;

use maud::{Html, html};
use symbolon_monitor::attention::Item;
use symbolon_monitor::attention::agents::describe_duration;
use symbolon_monitor::command::Command;
use symbolon_monitor::search::{Query, Results};
use symbolon_monitor::text::{format_short_time, format_timestamp};
use symbolon_monitor::{Error, ReadOnly, Snapshot, Source};
use symbolon_wire::Code;
use tokio::time::timeout;

use crate::searches::Searches;
use crate::urls::Url;
use crate::widgets::{live, number, sentence};
use crate::{Connection, commands, text};

/// How long a page waits for the nodes to list a folder or to return metadata.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The part of a page that a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestedPart {
    /// The whole page, because the user has opened it.
    Whole,
    /// The parts that update themselves.
    Live,
    /// The same, and the results of a search that had not finished.
    LiveAndSearch,
}

/// The context in which one page is rendered.
#[derive(Debug)]
pub(crate) struct View<'a> {
    pub(crate) url: Url,
    pub(crate) part: RequestedPart,
    pub(crate) snapshot: Snapshot,
    /// All that needs attention in the snapshot.
    pub(crate) attention_items: Vec<Item>,
    pub(crate) connection: &'a Connection,
    pub(crate) cluster: &'a ReadOnly,
    pub(crate) searches: &'a Searches,
}

impl View<'_> {
    /// Returns whether the user has opened the page. Only then may it make requests that the nodes log.
    pub(crate) fn is_whole_page(&self) -> bool {
        self.part == RequestedPart::Whole
    }

    /// Returns the items that need attention and that `is_wanted` selects.
    pub(crate) fn select_attention_items(&self, is_wanted: impl Fn(&Item) -> bool) -> Vec<Item> {
        let items = self.attention_items.iter();
        items.filter(|item| is_wanted(item)).cloned().collect()
    }

    /// Runs a request that needs a quorum. It fails at once if there is none.
    pub(crate) async fn fetch<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        if self.snapshot.lacks_quorum() {
            return Err(Error::new(Code::Timeout, "too few nodes are serving"));
        }
        let result = timeout(REQUEST_TIMEOUT, request).await;
        result.unwrap_or_else(|_| Err(Error::new(Code::Timeout, "the nodes did not answer in time")))
    }

    /// Searches the audit logs, and renders the results. Until the search has finished, the script asks for them again.
    pub(crate) async fn search(&self, query: Query, render: impl FnOnce(&Results) -> Html) -> Html {
        match self.part {
            RequestedPart::Whole => self.searches.forget(&self.url),
            RequestedPart::Live => return html! {},
            RequestedPart::LiveAndSearch => {}
        }
        let results = match self.snapshot.activity.error() {
            // Searching would only add more denials to the logs.
            Some(denial) if self.snapshot.activity.is_denied() => Results {
                error: Some(denial.clone()),
                is_finished: true,
                ..Results::default()
            },
            _ => {
                self.searches
                    .results(&self.url, self.cluster, &self.snapshot, query)
                    .await
            }
        };
        let content = html! {
            @if let Some(error) = &results.error {
                (sentence(unavailable("the audit logs", "readAudit", error)))
            } @else {
                @if !results.is_finished {
                    div data-searching { (sentence(html! { "Searching… " (number(results.entries_read)) " entries read so far." })) }
                }
                (render(&results))
            }
        };
        live("results", content)
    }

    /// Renders a command, with the options that select this console's cluster.
    pub(crate) fn command(&self, command: Command) -> Html {
        commands::copy_button(command, &self.connection.options)
    }

    /// Renders a link to a principal's page, with its short name if that is unique.
    pub(crate) fn short_principal_link(&self, name: &str) -> Html {
        text::labelled_principal_link(name, self.snapshot.name_for_commands(name))
    }

    /// Renders a time in UTC. The date is left out if it is today's.
    pub(crate) fn time(&self, time_ms: u64) -> Html {
        match time_ms {
            0 => html! { span.quiet { "Never" } },
            _ => {
                html! { time datetime=(format_timestamp(time_ms)) { (format_short_time(time_ms, self.snapshot.now_ms)) } }
            }
        }
    }

    /// Describes a time relative to now, such as `in 3 days`.
    pub(crate) fn relative_time(&self, time_ms: u64) -> String {
        let duration = describe_duration(time_ms.abs_diff(self.snapshot.now_ms));
        match time_ms > self.snapshot.now_ms {
            true => format!("in {duration}"),
            false => format!("{duration} ago"),
        }
    }
}

/// Explains why something cannot be shown. `permission` is the policy action that it needs.
pub(crate) fn unavailable(what: &str, permission: &str, error: &Error) -> Html {
    html! {
        "Cannot show " (what) ". "
        @if error.code == Code::Denied {
            "Your identity lacks the permission " code { (permission) } ", which an operator can grant. "
            small { "The nodes say: " (text::message(&error.message)) " (" (error.code) ")." }
        } @else {
            (text::error(error))
        }
    }
}

/// Explains why a source has no value: its request has failed, or has not been answered yet.
pub(crate) fn missing<T>(what: &str, permission: &str, source: &Source<T>) -> Html {
    match source.error() {
        Some(error) => unavailable(what, permission, error),
        None => html! { "Waiting for the nodes to send " (what) "." },
    }
}
