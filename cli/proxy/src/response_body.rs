//! The body of a response on its way to the program. It is masked as it arrives, and cut off when the key is withdrawn.

use std::future::Future;
use std::io::Write;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::write::{MultiGzDecoder, ZlibDecoder};
use futures::future::{BoxFuture, select_all};
use http::{HeaderMap, HeaderValue, header};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::bound_service::{ActiveKey, BoundService, abort_refusal};
use crate::exchange::Exchange;
use crate::limits::FLUSH_DELAY;
use crate::mask::{Mask, Stream};
use crate::refusal::Refusal;

/// A decompressor with which the proxy searches a compressed response for the real API key. Some APIs compress stored
/// files even if the request asked for no compression. The proxied program gets the compressed response unchanged,
/// unless it contains the API key.
pub(crate) enum Decoder {
    Gzip(MultiGzDecoder<Vec<u8>>),
    Deflate(ZlibDecoder<Vec<u8>>),
}

impl Decoder {
    /// Returns the decoder that decompresses a response with these headers, or `None` if the response needs none.
    pub(crate) fn for_response(headers: &HeaderMap) -> Result<Option<Self>, Refusal> {
        let mut methods = headers.get_all(header::CONTENT_ENCODING).iter();
        let (Some(method), None) = (methods.next(), methods.next()) else {
            return match headers.contains_key(header::CONTENT_ENCODING) {
                true => Err(Refusal::UnsupportedCompression("several".to_owned())),
                false => Ok(None),
            };
        };
        let method = String::from_utf8_lossy(method.as_bytes()).trim().to_ascii_lowercase();
        match method.as_str() {
            "identity" | "" => Ok(None),
            "gzip" | "x-gzip" => Ok(Some(Self::Gzip(MultiGzDecoder::new(Vec::new())))),
            "deflate" => Ok(Some(Self::Deflate(ZlibDecoder::new(Vec::new())))),
            _ => Err(Refusal::UnsupportedCompression(method)),
        }
    }

    /// Fails if the compressed data is incomplete, or its checksum is wrong.
    pub(crate) fn finish(&mut self) -> std::io::Result<()> {
        match self {
            Self::Gzip(decoder) => decoder.try_finish(),
            Self::Deflate(decoder) => decoder.try_finish(),
        }
    }

    pub(crate) fn push(&mut self, data: &[u8]) -> std::io::Result<Vec<u8>> {
        let out = match self {
            Self::Gzip(decoder) => {
                decoder.write_all(data)?;
                decoder.flush()?;
                decoder.get_mut()
            }
            Self::Deflate(decoder) => {
                decoder.write_all(data)?;
                decoder.flush()?;
                decoder.get_mut()
            }
        };
        Ok(std::mem::take(out))
    }
}

/// Masks the real API keys in the header fields of a response, so that the proxied program does not see them.
pub(crate) fn mask_headers(headers: &mut HeaderMap, active_keys: &[Arc<ActiveKey>]) {
    for key in active_keys {
        for value in headers.values_mut() {
            let output = key.masked.mask_text(value.as_bytes(), Mask::EachByte);
            if output != value.as_bytes() {
                *value = HeaderValue::from_bytes(&output).unwrap_or(HeaderValue::from_static("***"));
            }
        }
    }
}

/// Returns a future that completes once the proxy may no longer use one of these API keys. It never completes if the
/// list is empty.
pub(crate) fn wait_for_withdrawal(active_keys: &[Arc<ActiveKey>]) -> impl Future<Output = ()> + Send + use<> {
    let cancellations: Vec<_> = active_keys
        .iter()
        .map(|key| Box::pin(key.withdrawn.clone().cancelled_owned()))
        .collect();
    async move {
        match cancellations.is_empty() {
            true => std::future::pending().await,
            false => drop(select_all(cancellations).await),
        }
    }
}

/// The filters that hide API keys in a response body, by replacing each byte of a key with `*`. There is one filter for
/// each key, and the body passes through all of them in turn.
pub(crate) struct KeyMasks(Vec<Stream>);

impl KeyMasks {
    pub(crate) fn new(active_keys: &[Arc<ActiveKey>]) -> Self {
        Self(
            active_keys
                .iter()
                .map(|key| key.masked.stream(Mask::EachByte))
                .collect(),
        )
    }

    /// Masks the real API keys in a chunk of data, and returns the bytes that can be passed on now. Bytes that could be
    /// the start of a key are held back.
    pub(crate) fn push(&mut self, data: Bytes) -> Bytes {
        self.0.iter_mut().fold(data, |data, mask| {
            let mut output = Vec::with_capacity(data.len());
            mask.push(&data, &mut output);
            output.into()
        })
    }

    /// Flushes output when the response body pauses. Bytes are held back while they could be the start of an API key.
    /// This returns those that are too few to reveal anything about the key.
    pub(crate) fn pause(&mut self) -> Bytes {
        self.0.iter_mut().fold(Bytes::new(), |data, mask| {
            let mut output = Vec::new();
            mask.push(&data, &mut output);
            mask.pause(&mut output);
            output.into()
        })
    }

    /// Finishes masking at the end of the response. Returns the bytes that were held back because they might have been
    /// the start of an API key.
    pub(crate) fn finish(self) -> Bytes {
        self.0.into_iter().fold(Bytes::new(), |data, mut mask| {
            let mut output = Vec::new();
            mask.push(&data, &mut output);
            mask.finish(&mut output);
            output.into()
        })
    }

    /// Returns whether any response bytes are not forwarded yet, because they may be the start of an API key that must
    /// be masked.
    pub(crate) fn is_holding_back(&self) -> bool {
        self.0.iter().any(Stream::is_holding_back)
    }

    fn have_masked(&self) -> bool {
        self.0.iter().any(Stream::has_masked)
    }
}

/// An HTTP response body in which the proxy masks the real API keys.
pub(crate) struct MaskedBody {
    body: Incoming,
    decoder: Option<Decoder>,
    /// Compressed response data that is not forwarded yet, because its content may be the start of an API key that must
    /// be masked.
    withheld: Vec<u8>,
    active_keys: Vec<Arc<ActiveKey>>,
    /// The streaming filters that mask API keys in the response body, or `None` after the end of the body.
    masks: Option<KeyMasks>,
    trailers: Option<HeaderMap>,
    flush_timer: Option<Pin<Box<Sleep>>>,
    withdrawal: BoxFuture<'static, ()>,
    exchange: Arc<Exchange>,
    services: Vec<Arc<BoundService>>,
}

impl MaskedBody {
    pub(crate) fn new(
        body: Incoming,
        decoder: Option<Decoder>,
        services: Vec<Arc<BoundService>>,
        active_keys: Vec<Arc<ActiveKey>>,
        exchange: Arc<Exchange>,
    ) -> Self {
        Self {
            body,
            decoder,
            withheld: Vec::new(),
            masks: Some(KeyMasks::new(&active_keys)),
            trailers: None,
            flush_timer: None,
            withdrawal: Box::pin(wait_for_withdrawal(&active_keys)),
            active_keys,
            exchange,
            services,
        }
    }

    /// Counts the bytes of a chunk of the response, and masks the real API keys in it. Returns the bytes that the
    /// proxied program may see now.
    fn process_chunk(&mut self, data: Bytes) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        self.exchange.count_received(data.len())?;
        let Some(masks) = &mut self.masks else {
            return Ok(data);
        };
        let Some(decoder) = &mut self.decoder else {
            return Ok(masks.push(data));
        };
        masks.push(decoder.push(&data)?.into());
        self.withheld.extend_from_slice(&data);
        masks.pause();
        if masks.have_masked() {
            return Err(self.exchange.report_abort(Refusal::KeyInCompressedResponse).into());
        }
        Ok(match masks.is_holding_back() {
            true => Bytes::new(),
            false => std::mem::take(&mut self.withheld).into(),
        })
    }

    /// Handles a pause in the response. The proxy holds back bytes that could be the start of an API key. Once the API
    /// has sent nothing for [`FLUSH_DELAY`], this returns those held-back bytes that reveal nothing about a key.
    fn pause(&mut self, cx: &mut Context<'_>) -> Bytes {
        let Some(masks) = self
            .masks
            .as_mut()
            .filter(|masks| masks.is_holding_back() && self.decoder.is_none())
        else {
            return Bytes::new();
        };
        let flush_timer = self.flush_timer.get_or_insert_with(|| Box::pin(sleep(FLUSH_DELAY)));
        match flush_timer.as_mut().poll(cx) {
            Poll::Ready(()) => masks.pause(),
            Poll::Pending => Bytes::new(),
        }
    }

    /// Finishes masking at the end of the response body. Returns the bytes that were held back because they might have
    /// been the start of an API key.
    fn finish(&mut self) -> Bytes {
        let rest = self.masks.take().map(KeyMasks::finish).unwrap_or_default();
        match self.decoder {
            Some(_) => std::mem::take(&mut self.withheld).into(),
            None => rest,
        }
    }
}

impl Body for MaskedBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let data = |bytes: Bytes| Poll::Ready(Some(Ok(Frame::data(bytes))));
        if self.withdrawal.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Some(Err(abort_refusal(&self.services).into())));
        }
        loop {
            if let Some(trailers) = self.trailers.take() {
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            }
            let frame = match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(Some(frame)) => Some(frame?),
                Poll::Ready(None) => None,
                Poll::Pending => {
                    let output = self.pause(cx);
                    return if output.is_empty() { Poll::Pending } else { data(output) };
                }
            };
            self.flush_timer = None;
            let output = match frame.map(Frame::into_data) {
                Some(Ok(bytes)) => self.process_chunk(bytes)?,
                end => {
                    let rest = self.finish();
                    if let Some(Err(frame)) = end {
                        self.trailers = frame.into_trailers().ok().map(|mut trailers| {
                            mask_headers(&mut trailers, &self.active_keys);
                            trailers
                        });
                    } else if rest.is_empty() {
                        return Poll::Ready(None);
                    }
                    rest
                }
            };
            if !output.is_empty() {
                return data(output);
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let is_holding_back = self.masks.as_ref().is_some_and(KeyMasks::is_holding_back) || !self.withheld.is_empty();
        self.body.is_end_stream() && self.trailers.is_none() && !is_holding_back
    }

    /// Returns the size of the original body, because masking does not change the length.
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
