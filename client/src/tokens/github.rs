//! OIDC tokens from GitHub Actions. A job gets two environment variables with which it can request tokens, if its
//! workflow says `id-token: write`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::Deserialize;
use symbolon_http::{GetRequest, get};
use symbolon_wire::Code;
use tokio::sync::Mutex;
use tokio::time::Instant;
use zeroize::{Zeroize, Zeroizing};

use super::{PlatformToken, Tokens, Wanted};
use crate::error::Error;

pub(super) const URL_VARIABLE: &str = "ACTIONS_ID_TOKEN_REQUEST_URL";
pub(super) const TOKEN_VARIABLE: &str = "ACTIONS_ID_TOKEN_REQUEST_TOKEN";

/// How long an OIDC token from GitHub is reused for connections to further nodes. The token itself is valid for five
/// minutes.
const TOKEN_REUSE_TIME: Duration = Duration::from_secs(60);
/// The maximum size of GitHub's answer, in bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// A token source that requests OIDC tokens from GitHub Actions.
pub(super) struct Github {
    url: String,
    authorization: Zeroizing<String>,
    cache: Mutex<Option<CachedToken>>,
}

struct CachedToken {
    audience: String,
    fetched_at: Instant,
    token: Arc<PlatformToken>,
}

#[derive(Deserialize)]
struct TokenResponse {
    value: String,
}

impl std::fmt::Debug for Github {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Github")
    }
}

impl Github {
    pub(super) fn new(url: String, token: &str) -> Self {
        Self {
            url,
            authorization: Zeroizing::new(format!("bearer {token}")),
            cache: Mutex::new(None),
        }
    }

    async fn fetch(&self, audience: &str) -> Result<PlatformToken, Error> {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        let url = format!("{}{separator}audience={}", self.url, audience.replace(':', "%3A"));
        let to_error = |reason: String| {
            Error::new(Code::Local, "GitHub did not issue an OIDC token for this job")
                .because(reason)
                .next("the workflow's job needs: permissions: {id-token: write, contents: read}")
        };
        let request = get(GetRequest {
            url: &url,
            authorization: Some(&self.authorization),
            // A company's own GitHub server is on its internal network.
            allow_internal: true,
            bytes_max: ANSWER_BYTES_MAX,
        });
        let body = request.await.map_err(|error| to_error(error.to_string()))?;
        let mut answer: TokenResponse =
            serde_json::from_slice(&body).map_err(|_| to_error("its response contains no token".to_owned()))?;
        let token = PlatformToken::new(&answer.value);
        answer.value.zeroize();
        Ok(token)
    }
}

impl Tokens for Github {
    fn token<'a>(&'a self, wanted: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>> {
        Box::pin(async move {
            let mut cache = self.cache.lock().await;
            let is_reusable = |cached: &&CachedToken| {
                cached.audience == wanted.audience && cached.fetched_at.elapsed() < TOKEN_REUSE_TIME
            };
            if let Some(cached) = cache.as_ref().filter(is_reusable) {
                return Ok(PlatformToken::new(cached.token.expose()));
            }
            let token = Arc::new(self.fetch(wanted.audience).await?);
            *cache = Some(CachedToken {
                audience: wanted.audience.to_owned(),
                fetched_at: Instant::now(),
                token: Arc::clone(&token),
            });
            Ok(PlatformToken::new(token.expose()))
        })
    }

    fn name(&self) -> &'static str {
        "GitHub Actions"
    }
}
