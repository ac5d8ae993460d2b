//! Binds an API key to the hosts of its API, until the key is withdrawn.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use aws_credential_types::Credentials;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, header};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use symbolon_crypto::secret::SecretBytes;
use thiserror::Error;
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

use crate::apis::{KeyPlacement, Service, Site};
use crate::aws;
use crate::data_filter::DataFilter;
use crate::host::Target;
use crate::keys::replace_all;
use crate::mask::{MASKED_BYTES_MIN, Mask, MaskedValues};
use crate::refusal::Refusal;
use crate::rules::Rules;

/// How many parts of short-lived keys stay masked. A key has at most two parts, and is usually replaced after half its
/// lifetime.
const SHORT_LIVED_SECRETS_MAX: usize = 32;

/// The reason why a stored API key cannot be sent in an HTTP request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum BadKey {
    /// The API key is empty.
    #[error("it is empty")]
    Empty,
    /// The API key has several lines or control characters.
    #[error("it contains line breaks or control characters, which are not allowed in a header")]
    NotOneLine,
    /// The API key is not a pair of AWS credentials (an access key ID and a secret access key).
    #[error("AWS needs an access key and its ID: store ID:SECRET, or the output of `aws sts get-session-token`")]
    NotAwsCredentials,
}

/// The error for a text that contains an API key in an encoding such as base64, where it cannot be replaced with the
/// placeholder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("it holds the key in another form")]
pub struct EncodedKeyFound;

/// How a request that the proxy forwards carries the API key.
#[derive(Debug, Clone)]
pub(crate) enum AuthMethod {
    /// The API key is sent in the HTTP header field with this name and value.
    Field(HeaderName, HeaderValue),
    /// A signature made with these credentials.
    Aws(Credentials),
    /// The API key is sent only in place of the placeholder, wherever in the request the program has put that.
    InPlace,
}

/// The current API key of a service, ready to be sent, with the cancellation token that aborts its requests.
pub(crate) struct ActiveKey {
    pub(crate) key: SecretBytes,
    /// The secret parts of the API key. That is the whole key, except for AWS, where the access key id is left out.
    secrets: Vec<SecretBytes>,
    /// How requests carry the API key, for each of the API's hosts in the order of `Service::sites`.
    auth_methods: Vec<AuthMethod>,
    pub(crate) masked: Arc<MaskedValues>,
    pub(crate) withdrawn: CancellationToken,
}

/// Builds an HTTP header value that holds a secret, and marks it as sensitive. Its memory is wiped when the last
/// request that uses it is dropped.
pub(crate) fn secret_value(value: Zeroizing<Vec<u8>>) -> Result<HeaderValue, BadKey> {
    let value = HeaderValue::from_maybe_shared(Bytes::from_owner(value));
    let mut value = value.map_err(|_| BadKey::NotOneLine)?;
    value.set_sensitive(true);
    Ok(value)
}

impl ActiveKey {
    fn new(service: &Service, key: &SecretBytes, withdrawn: CancellationToken) -> Result<Self, BadKey> {
        // Values from files usually end with a newline.
        let key = key.expose().trim_ascii();
        if key.is_empty() {
            return Err(BadKey::Empty);
        }
        let field = |name: &HeaderName, value: Vec<u8>| {
            Ok(AuthMethod::Field(name.clone(), secret_value(Zeroizing::new(value))?))
        };
        let auth_method = |site: &Site| match &site.placement {
            KeyPlacement::Bearer | KeyPlacement::AnthropicAccessToken => {
                field(&header::AUTHORIZATION, [b"Bearer ", key].concat())
            }
            KeyPlacement::Header(name) => field(name, key.to_vec()),
            KeyPlacement::Basic(user) => {
                let pair = Zeroizing::new([user.as_bytes(), b":", key].concat());
                field(
                    &header::AUTHORIZATION,
                    format!("Basic {}", STANDARD.encode(&*pair)).into_bytes(),
                )
            }
            KeyPlacement::Aws => aws::parse_credentials(key)
                .map(AuthMethod::Aws)
                .ok_or(BadKey::NotAwsCredentials),
            KeyPlacement::Placeholder => Ok(AuthMethod::InPlace),
        };
        let auth_methods = service.sites.iter().map(auth_method).collect::<Result<Vec<_>, _>>()?;
        let secrets = secrets(service, key);
        Ok(Self {
            masked: Arc::new(MaskedValues::new(secrets.iter().map(SecretBytes::expose)).0),
            secrets,
            key: SecretBytes::copy_from(key),
            auth_methods,
            withdrawn,
        })
    }

    /// Returns how requests to one of the API's hosts carry the API key. `site` is an index into `Service::sites`.
    pub(crate) fn auth_method(&self, site: usize) -> Option<&AuthMethod> {
        self.auth_methods.get(site)
    }
}

/// Returns the secret parts of a stored API key. That is the whole key, except for AWS, where the access key id is left
/// out.
fn secrets(service: &Service, key: &[u8]) -> Vec<SecretBytes> {
    let is_aws = service.sites.iter().any(|site| site.placement == KeyPlacement::Aws);
    match aws::parse_credentials(key).filter(|_| is_aws) {
        Some(credentials) => [Some(credentials.secret_access_key()), credentials.session_token()]
            .into_iter()
            .flatten()
            .map(|secret| SecretBytes::copy_from(secret.as_bytes()))
            .collect(),
        None => vec![SecretBytes::copy_from(key)],
    }
}

/// An API that a program may use through the proxy, with its key and the placeholder that the program holds instead.
pub struct BoundService {
    /// The API's definition, including its hosts and the environment variables that its clients read.
    pub service: Service,
    /// The rules for which requests to the API are allowed.
    pub rules: Rules,
    /// The filter for the API's personal data, if it has rules for that.
    pub data_filter: Option<Arc<dyn DataFilter>>,
    /// The program's placeholder for the key.
    pub placeholder: String,
    active_key: ArcSwapOption<ActiveKey>,
    /// The reason why the proxy rejects requests to this API while its API key is withdrawn.
    block_reason: ArcSwap<BlockReason>,
    /// The secret parts of the keys from [`Self::renew_short_lived`], newest first. They are kept only for masking.
    short_lived_secrets: Mutex<Vec<SecretBytes>>,
}

/// The reason why the proxy rejects a program's requests to an API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlockReason {
    /// The nodes deny access to the secret that holds the API key.
    Denied(String),
    /// No node of the cluster responds, so access to the key cannot be confirmed.
    Offline(String),
}

impl BoundService {
    /// Creates the proxy's state for one API, so that requests to its hosts get the API key `key`.
    ///
    /// # Errors
    /// Fails if the key cannot be sent in a request.
    pub fn new(service: Service, key: &SecretBytes, rules: Rules) -> Result<Self, BadKey> {
        let active_key = ActiveKey::new(&service, key, CancellationToken::new())?;
        Ok(Self {
            placeholder: placeholder(&service, key),
            service,
            rules,
            data_filter: None,
            active_key: ArcSwapOption::from_pointee(active_key),
            block_reason: ArcSwap::from_pointee(BlockReason::Denied(String::new())),
            short_lived_secrets: Mutex::default(),
        })
    }

    /// Replaces the API key, and unblocks the API if it was blocked. Requests in flight continue.
    ///
    /// # Errors
    /// Fails if the key cannot be sent in a request. The previous key then stays in use.
    pub fn renew(&self, key: &SecretBytes) -> Result<(), BadKey> {
        let withdrawn = self.active_key().map(|active_key| active_key.withdrawn.clone());
        let active_key = ActiveKey::new(&self.service, key, withdrawn.unwrap_or_default())?;
        self.active_key.store(Some(Arc::new(active_key)));
        Ok(())
    }

    /// Like [`Self::renew`], for a key that stays valid for a while after it is replaced. It then remains masked in
    /// responses, even if the API was blocked in between.
    ///
    /// # Errors
    /// As [`Self::renew`].
    pub fn renew_short_lived(&self, key: &SecretBytes) -> Result<(), BadKey> {
        let withdrawn = self.active_key().map(|active_key| active_key.withdrawn.clone());
        let mut active_key = ActiveKey::new(&self.service, key, withdrawn.unwrap_or_default())?;
        let mut recent = self.short_lived_secrets.lock();
        recent.splice(..0, secrets(&self.service, active_key.key.expose()));
        recent.truncate(SHORT_LIVED_SECRETS_MAX);
        active_key.masked = Arc::new(MaskedValues::new(recent.iter().map(SecretBytes::expose)).0);
        self.active_key.store(Some(Arc::new(active_key)));
        Ok(())
    }

    /// Blocks the API: wipes its key, and aborts all requests in flight that use it. The proxied program gets `reason`
    /// as the error.
    pub fn close(&self, reason: BlockReason) {
        self.block_reason.store(Arc::new(reason));
        if let Some(active_key) = self.active_key.swap(None) {
            active_key.withdrawn.cancel();
        }
    }

    /// Blocks the API because `symbolon run` is finishing: wipes its key, and aborts the requests that use it.
    pub fn withdraw(&self) {
        self.close(BlockReason::Denied("the run has ended".to_owned()));
    }

    /// Returns whether the API is already blocked, with the same variant of [`BlockReason`] as `reason`.
    #[must_use]
    pub fn is_closed_for_same_reason(&self, reason: &BlockReason) -> bool {
        !self.is_open() && std::mem::discriminant(reason) == std::mem::discriminant(&**self.block_reason.load())
    }

    /// Returns whether the proxy currently holds the API key, which means that the API is not blocked.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.active_key.load().is_some()
    }

    /// Replaces the API key with the placeholder in a text that the proxied program will see. Returns `None` if the
    /// text does not contain the key.
    ///
    /// # Errors
    /// Fails if the text contains the key in another encoding, such as base64.
    pub fn replace_key_with_placeholder(&self, text: &[u8]) -> Result<Option<Zeroizing<Vec<u8>>>, EncodedKeyFound> {
        let Some(active_key) = self.active_key() else {
            return Ok(None);
        };
        let mut result: Option<Zeroizing<Vec<u8>>> = None;
        for secret in active_key
            .secrets
            .iter()
            .filter(|secret| secret.len() >= MASKED_BYTES_MIN)
        {
            let current = result.as_ref().map_or(text, |result| result.as_slice());
            result = replace_all(current, secret.expose(), self.placeholder.as_bytes()).or(result);
        }
        let mut search = active_key.masked.stream(Mask::Short);
        search.push(
            result.as_ref().map_or(text, |result| result.as_slice()),
            &mut Vec::new(),
        );
        match search.has_masked() {
            true => Err(EncodedKeyFound),
            false => Ok(result),
        }
    }

    pub(crate) fn active_key(&self) -> Option<Arc<ActiveKey>> {
        self.active_key.load_full()
    }

    /// Returns the error with which the proxy rejects requests to this API while the API's key is withdrawn.
    pub(crate) fn refusal(&self) -> Refusal {
        let service = self.service.name.clone();
        match BlockReason::clone(&self.block_reason.load()) {
            BlockReason::Denied(reason) => Refusal::Withdrawn { service, reason },
            BlockReason::Offline(reason) => Refusal::Offline { service, reason },
        }
    }

    /// Returns the index in `Service::sites` of the API's host that matches `target`, if there is one.
    pub(crate) fn site_index(&self, target: &Target) -> Option<usize> {
        self.service.sites.iter().position(|site| site.covers(target))
    }
}

/// Returns the error for a request that the proxy aborted because it may no longer use the API key of one of
/// `services`, the proxied APIs.
pub(crate) fn abort_refusal(services: &[Arc<BoundService>]) -> Refusal {
    let blocked = services.iter().find(|bound| !bound.is_open());
    blocked.map_or(Refusal::Ambiguous("its key was withdrawn in the meantime"), |bound| {
        bound.refusal()
    })
}

/// Returns the placeholder for an API key. It contains `symbolon`, and imitates the key's format because some programs
/// check the format. The placeholder is the same on each start of `symbolon run`, because some programs ask their user
/// about each new key.
fn placeholder(service: &Service, key: &SecretBytes) -> String {
    let forms = || service.key_forms.iter();
    let matching = forms().find(|(prefix, _)| key.expose().starts_with(prefix.as_bytes()));
    let Some((prefix, length)) = matching.or(forms().next()) else {
        return String::new();
    };
    let filler = format!("symbolon{}", hex::encode(Sha256::digest(service.name.as_bytes())));
    let letters: String = filler.chars().cycle().take(*length).collect();
    // Keys whose prefix has only capital letters, like those of AWS, have no lower-case letters.
    match !prefix.is_empty() && prefix.chars().all(|letter| letter.is_ascii_uppercase()) {
        true => format!("{prefix}{}", letters.to_ascii_uppercase()),
        false => format!("{prefix}{letters}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apis::Apis;

    fn bound(spec: &str, key: &str) -> Result<BoundService, BadKey> {
        let service = Apis::known().find(&spec.parse().unwrap()).unwrap();
        BoundService::new(service, &SecretBytes::from_vec(key.into()), Rules::default())
    }

    fn value(bound: &BoundService, site: usize) -> String {
        match bound.active_key().unwrap().auth_method(site).unwrap() {
            AuthMethod::Field(_, value) => value.to_str().unwrap().to_owned(),
            _ => panic!("a field carries this key"),
        }
    }

    #[test]
    fn each_site_takes_the_key_in_its_place() {
        let github = bound("github=a", "ghp_key\n").unwrap();
        let field = |host: &str| {
            let site = github.site_index(&Target::parse(host, 443).unwrap()).unwrap();
            value(&github, site)
        };
        assert_eq!(field("api.github.com"), "Bearer ghp_key");
        assert_eq!(
            field("github.com"),
            format!("Basic {}", STANDARD.encode("x-access-token:ghp_key"))
        );
        assert_eq!(github.site_index(&Target::parse("github.com:80", 443).unwrap()), None);
    }

    #[test]
    fn a_key_that_no_request_could_carry_is_refused() {
        assert_eq!(bound("openai=a", " \n").err(), Some(BadKey::Empty));
        assert_eq!(bound("openai=a", "one\ntwo").err(), Some(BadKey::NotOneLine));
    }

    #[test]
    fn a_text_for_the_program_holds_the_placeholder_in_place_of_the_key() {
        let openai = bound("openai=a", "sk-real/0123\n").unwrap();
        let filtered = |text: &str| {
            openai
                .replace_key_with_placeholder(text.as_bytes())
                .map(|filtered| filtered.map(|filtered| filtered.to_vec()))
        };
        let expected = format!("https://x:{}@h", openai.placeholder);
        assert_eq!(filtered("https://x:sk-real/0123@h"), Ok(Some(expected.into_bytes())));
        assert_eq!(filtered("another value"), Ok(None));
        assert_eq!(filtered(&STANDARD.encode("user:sk-real/0123")), Err(EncodedKeyFound));
        let aws = bound("aws=a", "AKIA1:the/secret").unwrap();
        assert_eq!(aws.replace_key_with_placeholder(b"AKIA1").unwrap(), None);
        assert_eq!(
            aws.replace_key_with_placeholder(b"the/secret")
                .unwrap()
                .unwrap()
                .as_slice(),
            aws.placeholder.as_bytes()
        );
    }

    #[test]
    fn closing_a_service_aborts_requests_and_a_new_key_opens_it_again() {
        let openai = bound("openai=a", "one").unwrap();
        let first_key = openai.active_key().unwrap();
        openai.renew(&SecretBytes::from_vec(b"two".to_vec())).unwrap();
        assert!(!first_key.withdrawn.is_cancelled());
        assert_eq!(value(&openai, 0), "Bearer two");
        openai.close(BlockReason::Denied("bot is suspended".to_owned()));
        assert!(first_key.withdrawn.is_cancelled() && !openai.is_open());
        assert!(openai.refusal().to_string().contains("bot is suspended"));
        openai.renew(&SecretBytes::from_vec(b"three".to_vec())).unwrap();
        assert!(openai.is_open() && !openai.active_key().unwrap().withdrawn.is_cancelled());
    }

    #[test]
    fn a_replaced_short_lived_key_stays_masked() {
        let crm = bound("crm=a@crm.example", "the-first-token").unwrap();
        crm.renew_short_lived(&SecretBytes::copy_from(b"the-first-token"))
            .unwrap();
        crm.close(BlockReason::Denied(String::new()));
        crm.renew_short_lived(&SecretBytes::copy_from(b"the-second-token"))
            .unwrap();
        assert_eq!(value(&crm, 0), "Bearer the-second-token");
        let mut masked = Vec::new();
        let active_key = crm.active_key().unwrap();
        let mut stream = active_key.masked.stream(Mask::Short);
        stream.push(b"you sent the-first-token earlier", &mut masked);
        assert!(stream.has_masked());
    }

    #[test]
    fn a_placeholder_looks_like_a_key_says_what_it_is_and_stays_the_same() {
        let placeholder = |spec: &str| bound(spec, "AKIA1:key").unwrap().placeholder;
        let stripe = placeholder("stripe=a");
        assert!(stripe.starts_with("sk_test_symbolon"), "{stripe}");
        let live = bound("stripe=a", "sk_live_1").unwrap().placeholder;
        assert!(live.starts_with("sk_live_symbolon"), "{live}");
        assert_eq!(stripe, placeholder("stripe=b"));
        let aws = placeholder("aws=a");
        assert!(aws.starts_with("AKIASYMBOLON") && aws.len() == 20, "{aws}");
        assert_ne!(placeholder("one=a@a.example"), placeholder("two=a@a.example"));
    }
}
