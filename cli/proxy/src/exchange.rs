//! Tracks one request and its response: counts their bytes and logs the outcome.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, Incoming, SizeHint};

use crate::bound_service::BoundService;
use crate::journal::{Journal, RequestEnd};
use crate::refusal::Refusal;

/// One request and its response. It is dropped once both bodies are transferred, which logs the outcome.
pub(crate) struct Exchange {
    number: u64,
    started: Instant,
    services: Vec<Arc<BoundService>>,
    journal: Arc<dyn Journal>,
    /// The HTTP status, or 0 until the response arrives.
    status: AtomicU16,
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
}

impl Exchange {
    pub(crate) fn new(number: u64, services: Vec<Arc<BoundService>>, journal: &Arc<dyn Journal>) -> Arc<Self> {
        Arc::new(Self {
            number,
            started: Instant::now(),
            services,
            journal: Arc::clone(journal),
            status: AtomicU16::new(0),
            sent_bytes: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
        })
    }

    pub(crate) fn set_status(&self, status: http::StatusCode) {
        self.status.store(status.as_u16(), Ordering::Relaxed);
    }

    /// Reports to the user why the proxy aborts a response, because the proxied program cannot see the reason.
    pub(crate) fn report_abort(&self, refusal: Refusal) -> Refusal {
        self.journal.report_failure(&refusal);
        refusal
    }

    /// Adds `bytes` to the amount that this request has sent upstream. Fails if that exceeds the byte limit of one of
    /// the request's proxied APIs.
    pub(crate) fn count_sent(&self, bytes: usize) -> Result<(), Refusal> {
        self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.charge_limits(bytes)
    }

    /// Counts bytes received from the API. Fails if a service's byte limit is exceeded.
    pub(crate) fn count_received(&self, bytes: usize) -> Result<(), Refusal> {
        self.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.charge_limits(bytes)
    }

    /// Counts the bytes that were sent and received on a connection that the proxy forwarded unmodified.
    pub(crate) fn count_passthrough(&self, sent: u64, received: u64) {
        self.sent_bytes.fetch_add(sent, Ordering::Relaxed);
        self.received_bytes.fetch_add(received, Ordering::Relaxed);
    }

    fn charge_limits(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes == 0 {
            return Ok(());
        }
        let mut results = self
            .services
            .iter()
            .map(|bound| bound.rules.count_bytes(&bound.service.name, bytes));
        results.try_for_each(|result| result.inspect_err(|refusal| self.journal.report_failure(refusal)))
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let status = *self.status.get_mut();
        self.journal.log_end(&RequestEnd {
            number: self.number,
            status: (status != 0).then_some(status),
            sent_bytes: *self.sent_bytes.get_mut(),
            received_bytes: *self.received_bytes.get_mut(),
            duration: self.started.elapsed(),
        });
    }
}

/// The body of a request on its way to the API.
pub(crate) struct OutgoingBody {
    pub(crate) body: Either<Incoming, Full<Bytes>>,
    pub(crate) exchange: Arc<Exchange>,
}

impl OutgoingBody {
    /// Returns an empty request body that is counted and logged as part of the same HTTP request as this one.
    pub(crate) fn without_body(&self) -> Self {
        Self {
            body: Either::Right(Full::default()),
            exchange: Arc::clone(&self.exchange),
        }
    }
}

impl Body for OutgoingBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        let counted = frame.map(|frame| {
            let frame = frame?;
            if let Some(data) = frame.data_ref() {
                self.exchange.count_sent(data.len())?;
            }
            Ok(frame)
        });
        Poll::Ready(counted)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
