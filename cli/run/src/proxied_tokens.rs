//! `run --proxy API=token:AUDIENCE`: the proxy sends a JWT, or exchanges it for a platform's credentials and sends
//! those. The command gets neither.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use futures::future::{Fuse, FusedFuture as _};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::printable;
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::renewal::{Outcome, RETRY_PAUSE, Renewal, backoff};
use symbolon_client::voucher::marked;
use symbolon_client::{Client, IssuedToken};
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::apis::KeyPlacement;
use symbolon_proxy::bound_service::{BlockReason, BoundService};
use symbolon_proxy::host::{HTTPS_PORT, Host, Target};
use symbolon_proxy::token_service::post;
use symbolon_proxy::upstream::Upstream;
use symbolon_token::exchange::{Credentials, describe_rejection};
use symbolon_token::platforms::Platform;
use symbolon_wire::rights::RENEWAL_MARK;
use symbolon_wire::{Code, v1};

use crate::Run;
use crate::child::print_or_defer;
use crate::proxy::{Api, ProxiedKey, host_rules, system_roots};
use crate::renew::{block, denial_reason, outage_reason};

/// The pauses before the first exchange is repeated. AWS rejects a valid token if it fails to fetch the issuer's keys.
const FIRST_EXCHANGE_PAUSES: [Duration; 2] = [Duration::from_millis(300), Duration::from_secs(1)];

/// The audience from which the proxy gets the keys for one API.
pub(super) struct TokenSource {
    /// The token with which the run started. Its successors must be for the same person and platform.
    first_token: IssuedToken,
    first_period: Period,
    /// Where tokens are exchanged, or `None` if the proxy sends them as they are.
    token_service: Option<(Target, Arc<Upstream>)>,
}

/// The period in which the proxy uses one key, by this machine's wall clock.
#[derive(Clone, Copy)]
struct Period {
    renewal: SystemTime,
    end: SystemTime,
}

impl Period {
    fn from_now(lifetime: Duration) -> Self {
        let now = SystemTime::now();
        Self {
            renewal: now + lifetime / 2,
            end: now + lifetime,
        }
    }

    fn time_until_renewal(self) -> Duration {
        self.renewal.duration_since(SystemTime::now()).unwrap_or_default()
    }

    /// Returns the longest pause before the next token is needed.
    fn pause(self) -> Duration {
        self.time_until_renewal().max(RETRY_PAUSE)
    }

    fn is_over(self) -> bool {
        SystemTime::now() >= self.end
    }
}

/// Gets the first key for `api` from `audience`. With a `person`, the tokens are for that person.
pub(super) async fn bind(
    client: &Client,
    run: &Run,
    mut api: Api,
    (audience, person): (&str, Option<&str>),
) -> Result<ProxiedKey, Error> {
    if run.given.tokens.iter().any(|request| request.audience == audience) {
        let message = format!("--token would give the command the token for {audience} that --proxy keeps from it");
        return Err(usage(message).next("remove one of the two options"));
    }
    let token = symbolon_token::issue(client, audience, person, run.waiting, &api.purpose).await?;
    let platform = Platform::of(&token.audience)?;
    check_suits(&api, &token.audience, platform)?;
    let mut token_service = None;
    if let Some(request) = platform.and_then(|platform| platform.exchange_request(&token)) {
        // A host after `@` stands in for the whole platform.
        let target = match api.service.primary_target().filter(|_| api.has_explicit_host) {
            Some(target) => target,
            None => Target::parse(&request.host, HTTPS_PORT).map_err(|error| local(error.to_string()))?,
        };
        let user_hosts = host_rules(&api.service).filter(|_| api.has_explicit_host);
        let upstream = run.proxied.upstream(&system_roots()?, user_hosts.collect());
        token_service = Some((target, Arc::new(upstream)));
    }
    if matches!(platform, Some(Platform::Anthropic { .. })) {
        for site in &mut api.service.sites {
            site.placement = KeyPlacement::AnthropicAccessToken;
        }
    }

    let exchange = async {
        for pause in FIRST_EXCHANGE_PAUSES {
            match credentials_for(&token, token_service.as_ref(), client).await {
                Ok(credentials) => return Ok(credentials),
                Err(_) => tokio::time::sleep(pause).await,
            }
        }
        credentials_for(&token, token_service.as_ref(), client).await
    };
    let credentials = while_waiting("exchanging the token", exchange).await?;
    let key = run.proxied.bind(api, &credentials.key)?;
    let marked_as_short_lived = key.bound.renew_short_lived(&credentials.key);
    marked_as_short_lived.map_err(|error| local(format!("the key for {audience} cannot be sent: {error}")))?;
    Ok(ProxiedKey {
        token_source: Some(TokenSource {
            first_token: token,
            first_period: Period::from_now(credentials.lifetime),
            token_service,
        }),
        ..key
    })
}

/// Checks that `api` is the service for which `audience` exists. Any other could reuse its tokens.
fn check_suits(api: &Api, audience: &v1::Audience, platform: Option<Platform<'_>>) -> Result<(), Error> {
    let (api_name, name) = (&api.service.name, &audience.name);
    let (message, next) = match platform.map(Platform::proxied_api) {
        None if api.has_user_hosts() => return Ok(()),
        Some(Some(platform_api)) if platform_api == api_name => return Ok(()),
        None => (
            format!("the audience {name} has no platform, so its tokens are not sent to {api_name}"),
            format!("name the host that accepts them: --proxy {name}=token:{name}@HOST"),
        ),
        Some(Some(platform_api)) => (
            format!("the audience {name} is for {platform_api}, so its tokens are not sent to {api_name}"),
            format!("--proxy {platform_api}=token:{name}"),
        ),
        Some(None) => (
            format!("the proxy cannot exchange tokens at {}", audience.platform),
            format!("let the command exchange them: --token {name}"),
        ),
    };
    Err(usage(message).next(next))
}

/// Returns what the proxy sends for `token`: the credentials from `token_service`, or else the token itself.
async fn credentials_for(
    token: &IssuedToken,
    token_service: Option<&(Target, Arc<Upstream>)>,
    client: &Client,
) -> Result<Credentials, Error> {
    let platform = Platform::of(&token.audience)?;
    let request = platform.and_then(|platform| platform.exchange_request(token));
    let (Some(platform), Some(request), Some((target, upstream))) = (platform, request, token_service) else {
        return Ok(Credentials {
            key: SecretBytes::copy_from(token.jwt.expose()),
            lifetime: Duration::from_secs(token.expires_s).saturating_sub(Duration::from_millis(client.now_ms())),
        });
    };
    let name = &token.audience.name;
    let response = post(upstream, (target, request.path), request.headers, &request.body).await;
    let (status, body) = response.map_err(|refusal| {
        Error::new(
            Code::Unreachable,
            format!("cannot exchange the token for {name}: {refusal}"),
        )
        .next("check the network, and HTTPS_PROXY")
    })?;
    if !status.is_success() {
        let (code, next) = match status.is_client_error() && status.as_u16() != 429 {
            true => (
                Code::Denied,
                format!(
                    "make it trust the subject {} and the aud {}",
                    token.subject, token.audience.aud
                ),
            ),
            false => (Code::Unreachable, "try again later".to_owned()),
        };
        let error = Error::new(code, format!("{target} answered the token for {name} with {status}"));
        return Err(error.because(describe_rejection(body.expose(), &token.jwt)).next(next));
    }
    let credentials = platform.parse_credentials(body.expose());
    credentials.ok_or_else(|| {
        local(format!(
            "{target} accepted the token for {name}, but sent no credentials"
        ))
    })
}

/// Returns the header of a JWT, which names its signing key.
fn header_of(token: &IssuedToken) -> Vec<u8> {
    token
        .jwt
        .expose()
        .iter()
        .copied()
        .take_while(|byte| *byte != b'.')
        .collect()
}

/// The key that the proxy currently sends, as far as it matters for its renewal.
struct KeyInUse {
    period: Period,
    /// The header and the audience of the token from which it came.
    origin: (Vec<u8>, v1::Audience),
    /// The number of renewals that have failed in a row.
    failures: u32,
}

impl TokenSource {
    /// Returns whether tokens are exchanged at `host`.
    pub(super) fn exchanges_at(&self, host: &Host) -> bool {
        self.token_service
            .as_ref()
            .is_some_and(|(target, _)| target.host == *host)
    }

    /// Asks the nodes for a token whenever `checks` says so, and blocks the API if they deny it or stay unreachable.
    /// Replaces the key after half its lifetime. A slow platform does not delay those checks.
    pub(super) async fn keep_renewed(
        &self,
        client: &Client,
        mut checks: Renewal,
        bound: &BoundService,
        purpose: &str,
    ) -> Infallible {
        let purpose = marked(purpose, RENEWAL_MARK);
        let mut key = KeyInUse {
            period: self.first_period,
            origin: (header_of(&self.first_token), self.first_token.audience.clone()),
            failures: 0,
        };
        let exchange = async |token: IssuedToken| {
            let credentials = credentials_for(&token, self.token_service.as_ref(), client).await;
            (token, credentials)
        };
        let mut pending_exchange = pin!(Fuse::terminated());
        checks.set_pause(key.period.pause());
        loop {
            let outcome = {
                let mut check = pin!(checks.next(self.next_token(client, &purpose)));
                loop {
                    tokio::select! {
                        outcome = &mut check => break outcome,
                        (token, credentials) = &mut pending_exchange, if !pending_exchange.is_terminated() => {
                            key.replace(bound, &token, credentials);
                        }
                    }
                }
            };
            let block_reason = match outcome {
                Outcome::Renewed(token) => {
                    if pending_exchange.is_terminated() && (key.is_outdated_by(&token) || !bound.is_open()) {
                        pending_exchange.set(exchange(token).fuse());
                    }
                    checks.set_pause(key.period.pause());
                    continue;
                }
                Outcome::Denied(error) => denial_reason(&error),
                Outcome::Failed(_) if !key.period.is_over() => continue,
                Outcome::Failed(_) | Outcome::Lapsed(_) => outage_reason("the nodes have signed no token", &checks),
            };
            // Credentials that are still on their way must not unblock the API.
            pending_exchange.set(Fuse::terminated());
            block(bound, block_reason, checks.pause());
        }
    }

    async fn next_token(&self, client: &Client, purpose: &str) -> Result<IssuedToken, Error> {
        let token = symbolon_token::reissue(client, &self.first_token, purpose).await?;
        let (audience, first) = (&token.audience, &self.first_token.audience);
        if (&audience.platform, &audience.aud) != (&first.platform, &first.aud) {
            let message = format!("the audience {} is for another service", audience.name);
            return Err(Error::new(Code::Denied, message));
        }
        Ok(token)
    }
}

impl KeyInUse {
    /// Returns whether the key should be replaced by one that comes from `token`.
    fn is_outdated_by(&self, token: &IssuedToken) -> bool {
        self.period.time_until_renewal().is_zero() || self.origin != (header_of(token), token.audience.clone())
    }

    /// Makes the proxy use the `credentials` for `token`. If there are none, the old ones stay until they expire.
    fn replace(&mut self, bound: &BoundService, token: &IssuedToken, credentials: Result<Credentials, Error>) {
        let (name, was_open) = (&bound.service.name, bound.is_open());
        let result = credentials.and_then(|credentials| {
            let renewed = bound.renew_short_lived(&credentials.key);
            renewed.map_err(|error| local(format!("its new key cannot be sent: {error}")))?;
            Ok(credentials.lifetime)
        });
        match result {
            Ok(lifetime) => {
                if !was_open || self.failures > 0 {
                    print_or_defer(&format!("symbolon restored access to {name}"));
                }
                *self = Self {
                    period: Period::from_now(lifetime),
                    origin: (header_of(token), token.audience.clone()),
                    failures: 0,
                };
            }
            Err(error) => {
                let reason = printable(&error.in_one_line());
                let pause = backoff(self.failures);
                self.period.renewal = SystemTime::now() + pause;
                self.failures += 1;
                if self.period.is_over() || !was_open {
                    block(bound, BlockReason::Offline(reason), pause);
                } else if self.failures == 1 {
                    print_or_defer(&format!(
                        "symbolon cannot renew its key for {name}, and keeps trying: {reason}"
                    ));
                }
            }
        }
    }
}
