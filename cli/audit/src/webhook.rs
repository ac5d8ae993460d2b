//! Sends an event to Slack, to Teams, or as JSON.

use std::time::Duration;

use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::json;
use sha2::Sha256;
use symbolon_client::{Code, Error};
use symbolon_crypto::secret::SecretBytes;
use url::Url;

use crate::events::Event;

/// The host name suffixes of Teams workflows and connectors.
const TEAMS_HOSTS: [&str; 7] = [
    ".powerplatform.com",
    ".powerautomate.com",
    ".flow.microsoft.com",
    ".logic.azure.com",
    ".logic.azure.us",
    ".webhook.office.com",
    ".webhook.office365.us",
];
/// The text that precedes the real HTTP status in the body of a Teams connector's response. Connectors respond with 200
/// even after a failure.
const TEAMS_ERROR: &str = "Microsoft Teams endpoint returned HTTP error ";
/// The HTTP status codes with which a webhook's receiver, or its firewall, rejects the content of a message.
const REJECTION_STATUSES: [u16; 6] = [400, 403, 406, 413, 422, 451];
/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);

/// A failure to deliver an audit event to a webhook.
#[derive(Debug)]
pub struct DeliveryError {
    /// The error that prevented the delivery.
    pub error: Error,
    /// Whether the webhook's receiver may have rejected this message because of its content.
    pub is_rejected: bool,
    /// The time to wait before a retry, as requested by the receiver's `Retry-After` header.
    pub retry_after: Duration,
}

impl From<Error> for DeliveryError {
    fn from(error: Error) -> Self {
        Self {
            error,
            is_rejected: false,
            retry_after: Duration::ZERO,
        }
    }
}

impl DeliveryError {
    fn from_status(host: &str, status: u16, retry_after: Option<Duration>) -> Self {
        Self {
            error: Error::new(Code::Local, format!("{host} answers {status}")),
            is_rejected: REJECTION_STATUSES.contains(&status) && retry_after.is_none(),
            retry_after: retry_after.unwrap_or_default().min(RETRY_AFTER_MAX),
        }
    }
}

/// The message format that the receiver of a webhook expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// An incoming webhook of Slack.
    Slack,
    /// The message format for the webhook of a Microsoft Teams workflow.
    Teams,
    /// The event itself, as JSON.
    Json,
}

impl Format {
    fn from_host(host: &str) -> Self {
        let ends_with_any = |suffixes: &[&str]| suffixes.iter().any(|suffix| host.ends_with(suffix));
        match () {
            () if ends_with_any(&[".slack.com", ".slack-gov.com"]) => Self::Slack,
            () if ends_with_any(&TEAMS_HOSTS) => Self::Teams,
            () => Self::Json,
        }
    }

    fn body(self, event: &Event) -> serde_json::Value {
        match self {
            Self::Slack => json!({"text": event.text, "mrkdwn": false, "unfurl_links": false}),
            Self::Teams => {
                let text = json!({"type": "TextBlock", "text": event.text, "wrap": true});
                let card = json!({"type": "AdaptiveCard", "version": "1.2", "body": [text]});
                json!({"type": "message", "attachments": [{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}]})
            }
            Self::Json => json!(event),
        }
    }
}

/// A webhook that receives events. Its URL is a secret, so errors name only its host.
pub struct Webhook {
    url: Url,
    format: Format,
    key: Option<SecretBytes>,
}

impl Webhook {
    /// Creates a webhook, or returns `None` if `address` is not a usable URL. If `format` is `None`, it is inferred
    /// from the URL's host. If `key` is given, each request is signed with it.
    #[must_use]
    pub fn new(address: &SecretBytes, format: Option<Format>, key: Option<SecretBytes>) -> Option<Self> {
        let url = Url::parse(
            std::str::from_utf8(address.expose())
                .ok()?
                .trim_start_matches('\u{feff}'),
        )
        .ok()?;
        let host = url
            .host_str()
            .filter(|_| ["https", "http"].contains(&url.scheme()) && url.username().is_empty())?;
        Some(Self {
            format: format.unwrap_or(Format::from_host(host)),
            url,
            key,
        })
    }

    /// Returns the minimum interval between two messages. Slack accepts one per second, and Teams four.
    #[must_use]
    pub fn interval(&self) -> Duration {
        match self.format {
            Format::Slack => Duration::from_secs(1),
            Format::Teams => Duration::from_millis(250),
            Format::Json => Duration::ZERO,
        }
    }

    /// Sends one event.
    ///
    /// # Errors
    /// Fails if the receiver did not accept the event.
    pub async fn send(&self, event: &Event) -> Result<(), DeliveryError> {
        let local_error = |message: String| Error::new(Code::Local, message);
        let body = self.format.body(event).to_string();
        let mut headers = Vec::new();
        if let Some(key) = &self.key {
            let mac = Hmac::<Sha256>::new_from_slice(key.expose()).map_err(|error| local_error(error.to_string()))?;
            headers.push((
                "x-symbolon-signature",
                format!(
                    "sha256={}",
                    hex::encode(mac.chain_update(&body).finalize().into_bytes())
                ),
            ));
        }
        let host = self.url.host_str().unwrap_or_default();
        match symbolon_http::post(self.url.as_str(), body, &headers).await {
            Ok(response) => match status_in_body(&response) {
                Some(status) => Err(DeliveryError::from_status(host, status, None)),
                None => Ok(()),
            },
            Err(symbolon_http::RequestError::InvalidUrl(_)) => {
                Err(local_error("the webhook's address cannot be used".to_owned()).into())
            }
            // The error's own text would reveal the URL after a redirect.
            Err(symbolon_http::RequestError::Status {
                status, retry_after, ..
            }) => Err(DeliveryError::from_status(host, status.as_u16(), retry_after)),
            Err(error) => Err(local_error(error.to_string()).into()),
        }
    }
}

/// Returns the error status in the body of a webhook response, if there is one. Microsoft Teams reports some failures
/// in the body of a successful response.
fn status_in_body(body: &[u8]) -> Option<u16> {
    let (_, rest) = std::str::from_utf8(body).ok()?.split_once(TEAMS_ERROR)?;
    rest.get(..3)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn teams_is_recognized_by_its_hosts_and_its_failures_by_their_text() {
        for host in [
            "a.environment.api.powerplatform.com",
            "a.powerautomate.com",
            "emea.flow.microsoft.com",
        ] {
            assert_eq!(Format::from_host(host), Format::Teams);
        }
        let throttled = b"Webhook message delivery failed with error: Microsoft Teams endpoint returned HTTP error 429 with ContextId";
        assert_eq!([status_in_body(throttled), status_in_body(b"1")], [Some(429), None]);
    }
}
