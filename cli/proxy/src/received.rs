//! The body of an answer on its way to the program: masked as it arrives, and cut off when the key is withdrawn.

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

use crate::bound::{Bound, Login, aborted};
use crate::exchange::Exchange;
use crate::limits::QUIET;
use crate::mask::{Mask, Stream};
use crate::refusal::Refusal;

/// Looks into an answer that an API compressed although the request asked for an uncompressed one, as some return files
/// in the form in which they were stored. The program gets it as it is, unless it holds the key.
pub(crate) enum Decoder {
    Gzip(MultiGzDecoder<Vec<u8>>),
    Deflate(ZlibDecoder<Vec<u8>>),
}

impl Decoder {
    /// The decoder that the answer needs, if any.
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
pub(crate) fn mask_fields(headers: &mut HeaderMap, logins: &[Arc<Login>]) {
    for login in logins {
        for value in headers.values_mut() {
            let shown = login.masked.whole(value.as_bytes(), Mask::EachByte);
            if shown != value.as_bytes() {
                *value = HeaderValue::from_bytes(&shown).unwrap_or(HeaderValue::from_static("***"));
            }
        }
    }
}

/// Completes once one of the keys is withdrawn; never without keys.
pub(crate) fn withdrawn(logins: &[Arc<Login>]) -> impl Future<Output = ()> + Send + use<> {
    let each: Vec<_> = logins
        .iter()
        .map(|login| Box::pin(login.withdrawn.clone().cancelled_owned()))
        .collect();
    async move {
        match each.is_empty() {
            true => std::future::pending().await,
            false => drop(select_all(each).await),
        }
    }
}

/// Masks several keys, one after the other, with a `*` for each byte.
pub(crate) struct Streams(Vec<Stream>);

impl Streams {
    pub(crate) fn of(logins: &[Arc<Login>]) -> Self {
        Self(logins.iter().map(|login| login.masked.stream(Mask::EachByte)).collect())
    }

    /// Takes bytes, and returns what may be shown.
    pub(crate) fn push(&mut self, data: Bytes) -> Bytes {
        self.0.iter_mut().fold(data, |data, mask| {
            let mut shown = Vec::with_capacity(data.len());
            mask.push(&data, &mut shown);
            shown.into()
        })
    }

    /// Returns the bytes held back that reveal nothing.
    pub(crate) fn pause(&mut self) -> Bytes {
        self.0.iter_mut().fold(Bytes::new(), |data, mask| {
            let mut shown = Vec::new();
            mask.push(&data, &mut shown);
            mask.pause(&mut shown);
            shown.into()
        })
    }

    /// Returns the rest.
    pub(crate) fn finish(self) -> Bytes {
        self.0.into_iter().fold(Bytes::new(), |data, mut mask| {
            let mut shown = Vec::new();
            mask.push(&data, &mut shown);
            mask.finish(&mut shown);
            shown.into()
        })
    }

    /// Whether something is held back.
    pub(crate) fn hold(&self) -> bool {
        self.0.iter().any(Stream::holds)
    }

    fn have_masked(&self) -> bool {
        self.0.iter().any(Stream::has_masked)
    }
}

/// The body of an answer.
pub(crate) struct Received {
    body: Incoming,
    decoder: Option<Decoder>,
    /// Compressed data whose content may begin a key.
    kept: Vec<u8>,
    logins: Vec<Arc<Login>>,
    /// `None` after the end of the body.
    masks: Option<Streams>,
    trailers: Option<HeaderMap>,
    quiet: Option<Pin<Box<Sleep>>>,
    withdrawn: BoxFuture<'static, ()>,
    exchange: Arc<Exchange>,
    bounds: Vec<Arc<Bound>>,
}

impl Received {
    pub(crate) fn new(
        body: Incoming,
        decoder: Option<Decoder>,
        bounds: Vec<Arc<Bound>>,
        logins: Vec<Arc<Login>>,
        exchange: Arc<Exchange>,
    ) -> Self {
        Self {
            body,
            decoder,
            kept: Vec::new(),
            masks: Some(Streams::of(&logins)),
            trailers: None,
            quiet: None,
            withdrawn: Box::pin(withdrawn(&logins)),
            logins,
            exchange,
            bounds,
        }
    }

    /// Takes bytes, and returns those that the program may see now.
    fn show(&mut self, data: Bytes) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
        self.exchange.receive(data.len())?;
        let Some(masks) = &mut self.masks else {
            return Ok(data);
        };
        let Some(decoder) = &mut self.decoder else {
            return Ok(masks.push(data));
        };
        masks.push(decoder.push(&data)?.into());
        self.kept.extend_from_slice(&data);
        masks.pause();
        if masks.have_masked() {
            return Err(self.exchange.breaks_off(Refusal::KeyInside).into());
        }
        Ok(match masks.hold() {
            true => Bytes::new(),
            false => std::mem::take(&mut self.kept).into(),
        })
    }

    /// Returns bytes that were held back, once the API pauses.
    fn pause(&mut self, cx: &mut Context<'_>) -> Bytes {
        let Some(masks) = self
            .masks
            .as_mut()
            .filter(|masks| masks.hold() && self.decoder.is_none())
        else {
            return Bytes::new();
        };
        let quiet = self.quiet.get_or_insert_with(|| Box::pin(sleep(QUIET)));
        match quiet.as_mut().poll(cx) {
            Poll::Ready(()) => masks.pause(),
            Poll::Pending => Bytes::new(),
        }
    }

    /// Returns the rest.
    fn finish(&mut self) -> Bytes {
        let rest = self.masks.take().map(Streams::finish).unwrap_or_default();
        match self.decoder {
            Some(_) => std::mem::take(&mut self.kept).into(),
            None => rest,
        }
    }
}

impl Body for Received {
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
                    let shown = self.pause(cx);
                    return if shown.is_empty() { Poll::Pending } else { data(shown) };
                }
            };
            self.quiet = None;
            let shown = match frame.map(Frame::into_data) {
                Some(Ok(bytes)) => self.show(bytes)?,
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
            if !shown.is_empty() {
                return data(shown);
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let held = self.masks.as_ref().is_some_and(Streams::hold) || !self.kept.is_empty();
        self.body.is_end_stream() && self.trailers.is_none() && !held
    }

    /// Masking keeps the length.
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
