//! GitHub Actions gives a job two variables with which it can ask for tokens, if its workflow says `id-token: write`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use serde::Deserialize;
use symbolon_http::{Get, get};
use symbolon_wire::Code;
use tokio::sync::Mutex;
use tokio::time::Instant;
use zeroize::{Zeroize, Zeroizing};

use super::{PlatformToken, Tokens, Wanted};
use crate::error::Error;

pub(super) const URL: &str = "ACTIONS_ID_TOKEN_REQUEST_URL";
pub(super) const TOKEN: &str = "ACTIONS_ID_TOKEN_REQUEST_TOKEN";

/// The nodes that are dialled within this time see the same token. It lives for five minutes.
const SHARED_FOR: Duration = Duration::from_secs(60);
/// Largest answer, bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024;

/// See the module.
pub(super) struct Github {
    url: String,
    authorization: Zeroizing<String>,
    last: Mutex<Option<Shared>>,
}

struct Shared {
    audience: String,
    at: Instant,
    token: Arc<PlatformToken>,
}

#[derive(Deserialize)]
struct Answer {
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
            last: Mutex::new(None),
        }
    }

    async fn fetch(&self, audience: &str) -> Result<PlatformToken, Error> {
        let with = if self.url.contains('?') { '&' } else { '?' };
        let url = format!("{}{with}audience={}", self.url, audience.replace(':', "%3A"));
        let failed = |why: String| {
            Error::new(Code::Local, "GitHub gives this job no token")
                .because(why)
                .next("the workflow's job needs: permissions: {id-token: write, contents: read}")
        };
        let fetched = get(Get {
            url: &url,
            authorization: Some(&self.authorization),
            // A company's own GitHub is on its own network.
            inner: true,
            bytes_max: ANSWER_BYTES_MAX,
        });
        let fetched = fetched.await.map_err(|error| failed(error.to_string()))?;
        let mut answer: Answer =
            serde_json::from_slice(&fetched).map_err(|_| failed("its answer holds none".to_owned()))?;
        let token = PlatformToken::new(&answer.value);
        answer.value.zeroize();
        Ok(token)
    }
}

impl Tokens for Github {
    fn token<'a>(&'a self, wanted: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>> {
        Box::pin(async move {
            let mut last = self.last.lock().await;
            let fits = |shared: &&Shared| shared.audience == wanted.audience && shared.at.elapsed() < SHARED_FOR;
            if let Some(shared) = last.as_ref().filter(fits) {
                return Ok(PlatformToken::new(shared.token.expose()));
            }
            let token = Arc::new(self.fetch(wanted.audience).await?);
            *last = Some(Shared {
                audience: wanted.audience.to_owned(),
                at: Instant::now(),
                token: Arc::clone(&token),
            });
            Ok(PlatformToken::new(token.expose()))
        })
    }

    fn name(&self) -> &'static str {
        "GitHub Actions"
    }
}
