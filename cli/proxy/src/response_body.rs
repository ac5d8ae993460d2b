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

use crate::bound_service::{ActiveKey, Bound, aborted};
use crate::exchange::Exchange;
use crate::limits::FLUSH_DELAY;
use crate::mask::{Mask, Stream};
use crate::refusal::Refusal;

/// A decompressor for a response that an API compressed although the request asked for none, as some do for stored
/// files. The program gets the compressed response unchanged, unless it contains the key.
pub(crate) enum Decoder {
    Gzip(MultiGzDecoder<Vec<u8>>),
    Deflate(ZlibDecoder<Vec<u8>>),
}

impl Decoder {
    /// Returns the decoder that the response needs, if any.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Option<Self>, Refusal> {
        let mut methods = headers.get_all(header::CONTENT_ENCODING).iter();
        let (Some(method), None) = (methods.next(), methods.next()) else {
            return match headers.contains_key(header::CONTENT_ENCODING) {
                true => Err(Refusal::Compressed("several".to_owned())),
                false => Ok(None),
            };
        };
        let method = String::from_utf8_lossy(method.as_bytes()).trim().to_ascii_lowercase();
        match method.as_str() {
            "identity" | "" => Ok(None),
            "gzip" | "x-gzip" => Ok(Some(Self::Gzip(MultiGzDecoder::new(Vec::new())))),
            "deflate" => Ok(Some(Self::Deflate(ZlibDecoder::new(Vec::new())))),
            _ => Err(Refusal::Compressed(method)),
        }
    }

    fn push(&mut self, data: &[u8]) -> std::io::Result<Vec<u8>> {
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

/// Masks the key in the header fields of an answer.
pub(crate) fn mask_fields(headers: &mut HeaderMap, logins: &[Arc<ActiveKey>]) {
    for login in logins {
        for value in headers.values_mut() {
            let output = login.masked.whole(value.as_bytes(), Mask::EachByte);
            if output != value.as_bytes() {
                *value = HeaderValue::from_bytes(&output).unwrap_or(HeaderValue::from_static("***"));
            }
        }
    }
}

/// Completes once one of the keys is withdrawn; never without keys.
pub(crate) fn withdrawn(logins: &[Arc<ActiveKey>]) -> impl Future<Output = ()> + Send + use<> {
    let cancellations: Vec<_> = logins
        .iter()
        .map(|login| Box::pin(login.withdrawn.clone().cancelled_owned()))
        .collect();
    async move {
        match cancellations.is_empty() {
            true => std::future::pending().await,
            false => drop(select_all(cancellations).await),
        }
    }
}

/// Masks several keys, one after the other, with a `*` for each byte.
pub(crate) struct KeyMasks(Vec<Stream>);

impl KeyMasks {
    pub(crate) fn of(logins: &[Arc<ActiveKey>]) -> Self {
        Self(logins.iter().map(|login| login.masked.stream(Mask::EachByte)).collect())
    }

    /// Takes bytes, and returns what may be shown.
    pub(crate) fn push(&mut self, data: Bytes) -> Bytes {
        self.0.iter_mut().fold(data, |data, mask| {
            let mut output = Vec::with_capacity(data.len());
            mask.push(&data, &mut output);
            output.into()
        })
    }

    /// Returns the bytes held back that reveal nothing.
    pub(crate) fn pause(&mut self) -> Bytes {
        self.0.iter_mut().fold(Bytes::new(), |data, mask| {
            let mut output = Vec::new();
            mask.push(&data, &mut output);
            mask.pause(&mut output);
            output.into()
        })
    }

    /// Ends the streams, and returns the bytes that were held back.
    pub(crate) fn finish(self) -> Bytes {
        self.0.into_iter().fold(Bytes::new(), |data, mut mask| {
            let mut output = Vec::new();
            mask.push(&data, &mut output);
            mask.finish(&mut output);
            output.into()
        })
    }

    /// Returns whether any bytes are held back.
    pub(crate) fn holds_back(&self) -> bool {
        self.0.iter().any(Stream::holds)
    }

    fn have_masked(&self) -> bool {
        self.0.iter().any(Stream::has_masked)
    }
}

/// A response body in which the keys are masked.
pub(crate) struct MaskedBody {
    body: Incoming,
    decoder: Option<Decoder>,
    /// Compressed data that is held back, because its content may be the start of a key.
    withheld: Vec<u8>,
    logins: Vec<Arc<ActiveKey>>,
    /// The masking streams, or `None` after the end of the body.
    masks: Option<KeyMasks>,
    trailers: Option<HeaderMap>,
    flush_timer: Option<Pin<Box<Sleep>>>,
    withdrawn: BoxFuture<'static, ()>,
    exchange: Arc<Exchange>,
    bounds: Vec<Arc<Bound>>,
}

impl MaskedBody {
    pub(crate) fn new(
        body: Incoming,
        decoder: Option<Decoder>,
        bounds: Vec<Arc<Bound>>,
        logins: Vec<Arc<ActiveKey>>,
        exchange: Arc<Exchange>,
    ) -> Self {
        Self {
            body,
            decoder,
            withheld: Vec::new(),
            masks: Some(KeyMasks::of(&logins)),
            trailers: None,
            flush_timer: None,
            withdrawn: Box::pin(withdrawn(&logins)),
            logins,
            exchange,
            bounds,
        }
    }

    /// Takes bytes, and returns those that the program may see now.
    fn process_chunk(&mut self, data: Bytes) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        self.exchange.receive(data.len())?;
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
            return Err(self.exchange.report_abort(Refusal::KeyInside).into());
        }
        Ok(match masks.holds_back() {
            true => Bytes::new(),
            false => std::mem::take(&mut self.withheld).into(),
        })
    }

    /// Returns bytes that were held back, once the API pauses.
    fn pause(&mut self, cx: &mut Context<'_>) -> Bytes {
        let Some(masks) = self
            .masks
            .as_mut()
            .filter(|masks| masks.holds_back() && self.decoder.is_none())
        else {
            return Bytes::new();
        };
        let flush_timer = self.flush_timer.get_or_insert_with(|| Box::pin(sleep(FLUSH_DELAY)));
        match flush_timer.as_mut().poll(cx) {
            Poll::Ready(()) => masks.pause(),
            Poll::Pending => Bytes::new(),
        }
    }

    /// Ends the masking, and returns the bytes that were held back.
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
        if self.withdrawn.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Some(Err(aborted(&self.bounds).into())));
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
                            mask_fields(&mut trailers, &self.logins);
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
        let held = self.masks.as_ref().is_some_and(KeyMasks::holds_back) || !self.withheld.is_empty();
        self.body.is_end_stream() && self.trailers.is_none() && !held
    }

    /// Masking keeps the length.
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
