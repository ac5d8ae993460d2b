//! Copies a WebSocket connection in both directions, and masks the key on the way to the program.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::time::timeout;

use crate::bound_service::ActiveKey;
use crate::exchange::Exchange;
use crate::limits::{COPY_BYTES, FLUSH_DELAY};
use crate::response_body::{KeyMasks, wait_for_withdrawal};

/// Copies WebSocket data between the proxied program and the API, until either side closes or one of the API keys in
/// `active_keys` is withdrawn.
pub(crate) async fn copy(client: OnUpgrade, api: OnUpgrade, active_keys: Vec<Arc<ActiveKey>>, exchange: Arc<Exchange>) {
    let (Ok(client), Ok(api)) = tokio::join!(client, api) else {
        return;
    };
    let (from_client, mut to_client) = split(TokioIo::new(client));
    let (from_api, mut to_api) = split(TokioIo::new(api));
    tokio::select! {
        _ = copy_to_api(from_client, &mut to_api, &exchange) => {}
        _ = copy_to_client(from_api, &mut to_client, &active_keys, &exchange) => {}
        () = wait_for_withdrawal(&active_keys) => {}
    }
    // Closes both sides properly. An error means that one is already gone.
    let _ = tokio::join!(to_client.shutdown(), to_api.shutdown());
}

async fn copy_to_api(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    exchange: &Exchange,
) -> io::Result<()> {
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        let read = from.read(&mut buffer).await?;
        let data = buffer.get(..read).unwrap_or_default();
        if data.is_empty() {
            return Ok(());
        }
        exchange.count_sent(read).map_err(io::Error::other)?;
        to.write_all(data).await?;
        to.flush().await?;
    }
}

async fn copy_to_client(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    active_keys: &[Arc<ActiveKey>],
    exchange: &Exchange,
) -> io::Result<()> {
    // Frames carry their length, so the masks must be as long as the keys.
    let mut masks = KeyMasks::new(active_keys);
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        let read = if masks.is_holding_back() {
            timeout(FLUSH_DELAY, from.read(&mut buffer)).await.ok()
        } else {
            Some(from.read(&mut buffer).await)
        };
        let output = match read {
            None => masks.pause(),
            Some(Ok(0) | Err(_)) => return to.write_all(&masks.finish()).await,
            Some(Ok(read)) => {
                exchange.count_received(read).map_err(io::Error::other)?;
                masks.push(Bytes::copy_from_slice(buffer.get(..read).unwrap_or_default()))
            }
        };
        to.write_all(&output).await?;
        to.flush().await?;
    }
}
