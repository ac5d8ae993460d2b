//! The search field, which leads to agents, secrets and folders.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use maud::{Html, html};
use symbolon_monitor::secrets::PathIndex;
use symbolon_monitor::text::format_count;
use symbolon_wire::path::Path;
use tokio::time::Instant;

use super::{agents, folder};
use crate::layout::Page;
use crate::text;
use crate::urls::Url;
use crate::view::{View, missing};
use crate::widgets::{card, paginate, sentence};

/// How long a search lists folders. It then names what is missing.
const LISTING_TIME: Duration = Duration::from_millis(700);
/// How long the listed paths are reused. The nodes log each listing.
const INDEX_LIFETIME: Duration = Duration::from_secs(60);

/// The result of a search.
#[derive(Debug)]
pub(crate) enum FindResult {
    /// The text is the exact name of this page's subject.
    One(Url),
    /// The page that lists the matches.
    List(Page),
}

/// Finds agents and paths by a part of their name.
#[derive(Debug, Default)]
pub(crate) struct Finder {
    index: RefCell<Option<(Instant, Rc<PathIndex>)>>,
}

impl Finder {
    pub(crate) async fn find(&self, view: &View<'_>) -> FindResult {
        let page = |body| FindResult::List(Page::new(None, "Search results", body).without_updates());
        let Some(query) = view.url.trimmed("q").filter(|_| view.is_whole_page()) else {
            return page(html! { p { "Enter a part of an agent's name or of a secret's path in the search field." } });
        };
        if let Some(url) = exact_match(view, query).await {
            return FindResult::One(url);
        }
        let needle = query.to_lowercase();
        page(html! {
            p { "Matches for " (text::quote(query)) }
            (card("Agents", html! { small { "By name, owner, purpose, group or state" } }, agent_matches(view, &needle)))
            (card("Secrets and folders", "", self.path_matches(view, query, &needle).await))
        })
    }

    async fn index(&self, view: &View<'_>) -> Rc<PathIndex> {
        let cached = self.index.borrow().clone();
        if let Some((_, index)) = cached.filter(|(built, _)| built.elapsed() < INDEX_LIFETIME) {
            return index;
        }
        let index = Rc::new(PathIndex::build(view.cluster, LISTING_TIME).await);
        self.index.replace(Some((Instant::now(), Rc::clone(&index))));
        index
    }

    async fn path_matches(&self, view: &View<'_>, query: &str, needle: &str) -> Html {
        let index = self.index(view).await;
        let matches: Vec<&String> = index
            .paths
            .iter()
            .filter(|path| path.to_lowercase().contains(needle))
            .collect();
        let (matches, page_links) = paginate(&matches, &view.url, "paths");
        let path = query.trim_matches('/');
        html! {
            @if !matches.is_empty() {
                (folder::path_list(matches.iter().map(|path| ((*path).clone(), path.as_str()))))
            } @else if index.unlisted_folders == 0 {
                (sentence("No path contains this text."))
            }
            (page_links)
            @if index.unlisted_folders > 0 {
                p.foot { small {
                    (format_count(index.unlisted_folders, "folder was", "folders were")) " not searched. "
                    @match &index.error {
                        Some(error) => (text::error(error)),
                        None => "Listing everything would take too long.",
                    }
                    " A whole path always works."
                } }
                @if Path::parse(path).is_ok() {
                    p.foot { a href=(Url::folder(path)) { "Open it as a folder" } a href=(Url::secret(path)) { "Open it as a secret" } }
                }
            }
        }
    }
}

/// Returns the page of the agent, secret or folder whose whole name is `query`.
async fn exact_match(view: &View<'_>, query: &str) -> Option<Url> {
    let rows = agents::rows(&view.snapshot);
    let has_name = |name: &str| {
        let forms = [
            name,
            name.trim_start_matches("spiffe://"),
            view.snapshot.name_for_commands(name),
        ];
        forms.contains(&query)
    };
    if let Some(row) = rows.iter().find(|row| has_name(row.name)) {
        return Some(Url::agent(row.name));
    }
    // A single word is more likely a part of a name, and trying it would add denials to the logs.
    let path = Path::parse(query.trim_matches('/'))
        .ok()
        .filter(|_| query.contains('/'))?;
    let path = path.as_str();
    if !query.ends_with('/') && view.fetch(view.cluster.metadata(path)).await.is_ok() {
        return Some(Url::secret(path));
    }
    let listing = view.fetch(view.cluster.list(path, "", 1)).await;
    listing
        .is_ok_and(|listing| !listing.entries.is_empty())
        .then(|| Url::folder(path))
}

fn agent_matches(view: &View<'_>, needle: &str) -> Html {
    let mut rows = agents::rows(&view.snapshot);
    rows.retain(|row| row.matches(needle));
    let (rows, page_links) = paginate(&rows, &view.url, "agents");
    html! {
        @if !rows.is_empty() { (agents::activity_table(view, rows)) (page_links) }
        @if view.snapshot.principals.value().is_none() {
            (sentence(missing("the registered agents", "readPolicy", &view.snapshot.principals)))
        } @else if rows.is_empty() {
            (sentence("No name, owner, purpose or group contains this text."))
        }
    }
}
