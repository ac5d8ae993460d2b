//! Pipelines appends to one member: a request may be sent before earlier ones are answered. Otherwise a member in
//! another region would get only one request per round trip. Nearby members answer before the next request is due, and
//! get all new entries in one request.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use futures::stream::{Fuse, FuturesOrdered, Stream, StreamExt};
use futures::{FutureExt, select_biased};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};

use crate::entry::kind_and_bytes;
use crate::network::Peer;
use crate::types::TypeConfig;

/// The maximum time for which an append request to a follower is held back while the previous one is unanswered.
const SEND_DELAY_MAX: Duration = Duration::from_millis(3);
/// The maximum number of Raft requests that have been sent but not yet answered. Each may be as large as the largest
/// message (frame).
const IN_FLIGHT_MAX: usize = 16;

type Answer = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;
type PendingAnswer<'a> = Pin<Box<dyn Future<Output = Answer> + Send + 'a>>;

/// The stream of append requests to one member, and the requests that it has not answered yet.
pub(crate) struct Pipeline<'a, S> {
    peer: &'a Peer,
    requests: Fuse<S>,
    in_flight: FuturesOrdered<PendingAnswer<'a>>,
    /// The size of the entries in each of those requests.
    sizes: VecDeque<usize>,
}

impl<'a, S> Pipeline<'a, S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'a,
{
    /// Sends the requests and returns their replies in the same order, up to the first error.
    pub(crate) fn reply_stream(peer: &'a Peer, requests: S) -> impl Stream<Item = Answer> + Send + 'a {
        let pipeline = Self {
            peer,
            requests: requests.fuse(),
            in_flight: FuturesOrdered::new(),
            sizes: VecDeque::new(),
        };
        futures::stream::unfold(Some(pipeline), |pipeline| async {
            let mut pipeline = pipeline?;
            let answer = pipeline.next_answer().await?;
            pipeline.sizes.pop_front();
            let succeeded = matches!(answer, Ok(Ok(_)));
            Some((answer, succeeded.then_some(pipeline)))
        })
    }

    async fn next_answer(&mut self) -> Option<Answer> {
        loop {
            if self.in_flight.is_empty() {
                let request = self.requests.next().await?;
                self.send(request);
            }
            let mut send_delay = std::pin::pin!(tokio::time::sleep(SEND_DELAY_MAX).fuse());
            select_biased! {
                answer = self.in_flight.next() => return answer,
                () = send_delay => {}
            }
            let is_window_full = self.sizes.iter().sum::<usize>() >= self.peer.window.bytes();
            if is_window_full || self.in_flight.len() >= IN_FLIGHT_MAX || self.requests.is_done() {
                return self.in_flight.next().await;
            }
            select_biased! {
                answer = self.in_flight.next() => return answer,
                request = self.requests.next() => if let Some(request) = request {
                    self.send(request);
                },
            }
        }
    }

    fn send(&mut self, request: AppendEntriesRequest<TypeConfig>) {
        let size = request
            .entries
            .iter()
            .map(|entry| kind_and_bytes(&entry.payload).1.len())
            .sum();
        self.sizes.push_back(size);
        let peer = self.peer;
        // Light traffic says nothing about the link's bandwidth.
        let tests_link = self.sizes.iter().sum::<usize>() >= peer.window.bytes() / 2;
        self.in_flight.push_back(Box::pin(async move {
            let start = tokio::time::Instant::now();
            let answer = peer.append(request).await;
            if !matches!(answer, Ok(Ok(_))) || start.elapsed() >= peer.call_timeout / 2 {
                peer.window.reset();
            } else if tests_link {
                peer.window.grow(size);
            }
            answer
        }));
    }
}
