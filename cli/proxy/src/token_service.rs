//! Calls a platform's token service. The request takes the same way as those that the proxy forwards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use symbolon_crypto::secret::SecretBytes;
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::host::Target;
use crate::refusal::Refusal;
use crate::upstream::{Connector, Upstream};

/// The time limit for one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a response's body.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Sends a POST to `path` at `target`, and returns the response's status and body. Redirects are not followed.
///
/// # Errors
/// The reason why there is no complete response.
pub async fn post(
    upstream: &Arc<Upstream>,
    (target, path): (&Target, &str),
    headers: &[(&str, &str)],
    body: &SecretBytes,
) -> Result<(StatusCode, SecretBytes), Refusal> {
    let no_response = |error: &dyn std::fmt::Display| Refusal::NoResponse {
        target: target.clone(),
        error: error.to_string(),
    };
    let mut request = Request::post(format!("https://{target}{path}"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let body = Bytes::from_owner(Zeroizing::new(body.expose().to_vec()));
    let request = request.body(Full::new(body)).map_err(|error| no_response(&error))?;
    let connector = Connector::new(upstream, &[b"http/1.1"]).map_err(|error| no_response(&error))?;
    let client = Client::builder(TokioExecutor::new())
        .pool_max_idle_per_host(0)
        .build(connector);
    let call = async {
        let response = client.request(request).await;
        let response =
            response.map_err(|error| Refusal::find_in(&error).cloned().unwrap_or_else(|| no_response(&error)))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| no_response(&error))?.to_bytes();
        Ok((status, SecretBytes::copy_from(&body)))
    };
    timeout(CALL_TIMEOUT, call)
        .await
        .unwrap_or_else(|error| Err(no_response(&error)))
}
