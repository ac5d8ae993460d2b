//! Sends an event to Slack, to Teams, or as JSON.

use hmac::{Hmac, KeyInit as _, Mac as _};
use serde_json::json;
use sha2::Sha256;
use symbolon_client::{Code, Error};
use symbolon_crypto::secret::SecretBytes;
use url::Url;

use crate::events::Event;

/// What a receiver takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// An incoming webhook of Slack.
    Slack,
    /// A workflow of Teams.
    Teams,
    /// The event as it is.
    Json,
}

impl Format {
    fn of_host(host: &str) -> Self {
        let is_among = |all: &[&str]| all.iter().any(|end| host.ends_with(end));
        match () {
            () if is_among(&[".slack.com", ".slack-gov.com"]) => Self::Slack,
            () if is_among(&[".powerplatform.com", ".logic.azure.com", ".webhook.office.com"]) => Self::Teams,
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

/// A receiver. Its address is a secret, so errors name only its host.
pub struct Webhook {
    url: Url,
    format: Format,
    key: Option<SecretBytes>,
}

impl Webhook {
    /// Without a format, the host tells it. With a key, each request is signed. `None` if the value is no URL.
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
            format: format.unwrap_or(Format::of_host(host)),
            url,
            key,
        })
    }

    /// Sends one event.
    ///
    /// # Errors
    /// The receiver has not taken it.
    pub async fn send(&self, event: &Event) -> Result<(), Error> {
        let failed = |why: String| Error::new(Code::Local, why);
        let body = self.format.body(event).to_string();
        let mut headers = Vec::new();
        if let Some(key) = &self.key {
            let mac = Hmac::<Sha256>::new_from_slice(key.expose()).map_err(|bad| failed(bad.to_string()))?;
            headers.push((
                "x-symbolon-signature",
                format!(
                    "sha256={}",
                    hex::encode(mac.chain_update(&body).finalize().into_bytes())
                ),
            ));
        }
        symbolon_web::post(self.url.as_str(), body, &headers)
            .await
            .map_err(|error| match error {
                symbolon_web::Failed::Url(_) => failed("the webhook's address cannot be used".to_owned()),
                // A redirection would repeat the address.
                symbolon_web::Failed::Status { host, status, .. } => failed(format!("{host} answers {status}")),
                error => failed(error.to_string()),
            })
    }
}
