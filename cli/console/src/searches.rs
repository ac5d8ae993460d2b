//! Runs searches of the audit logs in the background, so that a page opens at once and gets its results later.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use symbolon_monitor::search::{Query, Results, Search};
use symbolon_monitor::{ReadOnly, Snapshot};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

use crate::urls::Url;

/// How long a request waits for its search before it shows the progress instead.
const PATIENCE: Duration = Duration::from_millis(400);
/// A search stops when no page has asked for it for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);
/// The maximum number of searches. Beyond it, the one that was asked for least recently stops.
const SEARCHES_MAX: usize = 16;

#[derive(Debug)]
struct Job {
    results: watch::Receiver<Results>,
    last_requested: Instant,
}

/// The searches whose results no page has received yet, by the page's address.
#[derive(Debug, Default)]
pub(crate) struct Searches(Rc<RefCell<BTreeMap<Url, Job>>>);

impl Searches {
    /// Returns the results so far of the search for the page at `url`. It starts the search if necessary.
    pub(crate) async fn results(&self, url: &Url, cluster: &ReadOnly, snapshot: &Snapshot, query: Query) -> Results {
        let mut receiver = {
            let mut jobs = self.0.borrow_mut();
            jobs.retain(|_, job| job.last_requested.elapsed() < ABANDONED_AFTER);
            if jobs.len() >= SEARCHES_MAX && !jobs.contains_key(url) {
                let oldest = jobs.values().map(|job| job.last_requested).min();
                jobs.retain(|_, job| Some(job.last_requested) != oldest);
            }
            let job = jobs.entry(url.clone());
            let job = job.or_insert_with(|| self.start(url.clone(), cluster.clone(), snapshot.clone(), query));
            job.last_requested = Instant::now();
            job.results.clone()
        };
        // If the search takes longer, the page shows its progress.
        drop(timeout(PATIENCE, receiver.wait_for(|results| results.is_finished)).await);
        let results = receiver.borrow().clone();
        if results.is_finished {
            self.0.borrow_mut().remove(url);
        }
        results
    }

    /// Forgets the search for a page, so that opening the page again starts a new one.
    pub(crate) fn forget(&self, url: &Url) {
        self.0.borrow_mut().remove(url);
    }

    fn start(&self, url: Url, cluster: ReadOnly, snapshot: Snapshot, query: Query) -> Job {
        let (sender, results) = watch::channel(Results::default());
        let jobs = Rc::clone(&self.0);
        let is_wanted = move || {
            let last_requested = jobs.borrow().get(&url).map(|job| job.last_requested);
            last_requested.is_some_and(|time| time.elapsed() < ABANDONED_AFTER)
        };
        spawn_local(async move {
            let mut search = Search::start(cluster, snapshot, query).await;
            while !search.results().is_finished && !sender.is_closed() && is_wanted() {
                search.advance().await;
                sender.send_replace(search.results().clone());
            }
        });
        Job {
            results,
            last_requested: Instant::now(),
        }
    }
}
