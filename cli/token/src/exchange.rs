//! The requests with which `run --proxy` exchanges a token for a platform's own credentials, and their responses.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use symbolon_cli_common::output::printable;
use symbolon_client::IssuedToken;
use symbolon_crypto::secret::SecretBytes;

use crate::platforms::{Platform, aws_session_name};

/// The lifetime of AWS credentials. It is the shortest that AWS allows.
const AWS_SESSION: Duration = Duration::from_secs(900);
/// The longest time for which other credentials are used, whatever their platform allows.
const LIFETIME_MAX: Duration = Duration::from_secs(3_600);
/// The room in a request for everything but the token.
const OTHER_FIELDS_BYTES_MAX: usize = 8 * 1024;
/// How many characters of a platform's error response are shown.
const ERROR_CHARS_MAX: usize = 400;

/// An HTTPS POST that exchanges a token.
pub struct ExchangeRequest {
    /// The platform's token service.
    pub host: String,
    /// The path of the URL.
    pub path: &'static str,
    /// The header fields.
    pub headers: &'static [(&'static str, &'static str)],
    /// The body, which contains the token.
    pub body: SecretBytes,
}

/// The credentials that a platform has given for a token.
pub struct Credentials {
    /// An access token, or `ID:SECRET:SESSION_TOKEN` for AWS.
    pub key: SecretBytes,
    /// How long they are valid.
    pub lifetime: Duration,
}

/// A successful response of an OAuth token endpoint (RFC 6749, section 5.1).
#[derive(Deserialize)]
struct OAuthResponse {
    access_token: String,
    expires_in: f64,
}

impl Platform<'_> {
    /// Returns the name under which `--proxy` knows the platform's API, or `None` if the proxy cannot exchange tokens
    /// there.
    pub fn proxied_api(self) -> Option<&'static str> {
        match self {
            Self::Aws { .. } => Some("aws"),
            Self::Anthropic { .. } => Some("anthropic"),
            Self::OpenAi { .. } => Some("openai"),
            Self::Google { .. } | Self::Azure { .. } => None,
        }
    }

    /// Returns the request that exchanges `token`, or `None` if there is no [`Self::proxied_api`].
    pub fn exchange_request(self, token: &IssuedToken) -> Option<ExchangeRequest> {
        const JSON: (&str, &str) = ("content-type", "application/json");
        let jwt = String::from_utf8_lossy(token.jwt.expose());
        // A buffer that grows would leave copies of the token in freed memory.
        let capacity = jwt.len() + OTHER_FIELDS_BYTES_MAX;
        let to_json = |fields: BTreeMap<&str, &str>| {
            let mut body = Vec::with_capacity(capacity);
            serde_json::to_writer(&mut body, &fields).ok()?;
            Some(body)
        };
        let (host, path, headers, body): (_, _, &[_], _) = match self {
            Self::Aws { role, partition, .. } => {
                let mut form = form_urlencoded::Serializer::new(String::with_capacity(capacity));
                form.extend_pairs([
                    ("Action", "AssumeRoleWithWebIdentity"),
                    ("Version", "2011-06-15"),
                    ("RoleArn", role),
                    ("RoleSessionName", &aws_session_name(&token.subject)),
                    ("DurationSeconds", &AWS_SESSION.as_secs().to_string()),
                    ("WebIdentityToken", &jwt),
                ]);
                let region = ["AWS_REGION", "AWS_DEFAULT_REGION"].map(|name| std::env::var(name).unwrap_or_default());
                let host = sts_host(partition, region.iter().find(|region| !region.is_empty()));
                (
                    host,
                    "/",
                    &[("content-type", "application/x-www-form-urlencoded")],
                    form.finish().into_bytes(),
                )
            }
            Self::Anthropic {
                organization,
                rule,
                account,
                workspace,
            } => {
                let mut fields = BTreeMap::from([
                    ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
                    ("assertion", &jwt),
                    ("organization_id", organization),
                    ("federation_rule_id", rule),
                    ("service_account_id", account),
                ]);
                fields.extend(workspace.map(|id| ("workspace_id", id)));
                let body = to_json(fields)?;
                let headers = &[JSON, ("anthropic-beta", "oauth-2025-04-20,oidc-federation-2026-04-01")];
                ("api.anthropic.com".to_owned(), "/v1/oauth/token", headers, body)
            }
            Self::OpenAi { provider, account } => {
                let body = to_json(BTreeMap::from([
                    ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
                    ("subject_token", &jwt),
                    ("subject_token_type", "urn:ietf:params:oauth:token-type:jwt"),
                    ("identity_provider_id", provider),
                    ("service_account_id", account),
                ]))?;
                ("auth.openai.com".to_owned(), "/oauth/token", &[JSON], body)
            }
            Self::Google { .. } | Self::Azure { .. } => return None,
        };
        Some(ExchangeRequest {
            host,
            path,
            headers,
            body: SecretBytes::from_vec(body),
        })
    }

    /// Reads the credentials from the body of a successful response. Returns `None` if it has none.
    pub fn parse_credentials(self, body: &[u8]) -> Option<Credentials> {
        let (key, lifetime) = if matches!(self, Self::Aws { .. }) {
            let xml = std::str::from_utf8(body).ok()?;
            let parts = ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| xml_element(xml, name));
            (parts.into_iter().collect::<Option<Vec<_>>>()?.join(":"), AWS_SESSION)
        } else {
            let response: OAuthResponse = serde_json::from_slice(body).ok()?;
            let lifetime = Duration::try_from_secs_f64(response.expires_in).ok()?;
            (response.access_token, lifetime.min(LIFETIME_MAX))
        };
        Some(Credentials {
            key: SecretBytes::from_vec(key.into_bytes()),
            lifetime,
        })
    }
}

/// Returns the text of an error response for the user. The command may read it, so it contains no part of `token`.
pub fn describe_rejection(body: &[u8], token: &SecretBytes) -> String {
    let body = String::from_utf8_lossy(body);
    let mut text = xml_element(&body, "Message").unwrap_or(&body).to_owned();
    for part in String::from_utf8_lossy(token.expose()).split('.') {
        text = text.replace(part, "***");
    }
    printable(&text.trim().chars().take(ERROR_CHARS_MAX).collect::<String>())
}

/// Returns the host of AWS's token service. Credentials from the global one do not work in opt-in regions.
fn sts_host(partition: &str, region: Option<&String>) -> String {
    let is_name = |region: &&str| region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let (default_region, domain) = match partition {
        "aws-cn" => ("cn-north-1", "amazonaws.com.cn"),
        "aws-eusc" => ("eusc-de-east-1", "amazonaws.eu"),
        "aws-us-gov" => ("us-gov-west-1", "amazonaws.com"),
        _ => ("us-east-1", "amazonaws.com"),
    };
    let region = region
        .map(String::as_str)
        .filter(|region| is_name(region) && *region != "aws-global");
    format!("sts.{}.{domain}", region.unwrap_or(default_region))
}

/// Returns the text of the first element `name`. AWS's credentials contain no characters that XML escapes.
fn xml_element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    let (text, _) = rest.split_once(&format!("</{name}>"))?;
    Some(text.trim()).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_service_is_in_the_partition_of_the_role_whatever_the_region_says() {
        let host = |partition, region: &str| sts_host(partition, Some(&region.to_owned()));
        assert_eq!(host("aws", "eu-west-1"), "sts.eu-west-1.amazonaws.com");
        assert_eq!(host("aws", "evil.example/"), "sts.us-east-1.amazonaws.com");
        assert_eq!(sts_host("aws-cn", None), "sts.cn-north-1.amazonaws.com.cn");
    }

    #[test]
    fn incomplete_credentials_are_not_used() {
        let aws = Platform::Aws {
            role: "",
            partition: "",
            account: "",
        };
        let key = |platform: Platform<'_>, body: &str| {
            let credentials = platform.parse_credentials(body.as_bytes())?;
            Some((credentials.key.expose().to_vec(), credentials.lifetime.as_secs()))
        };
        let pair = "<AccessKeyId>A</AccessKeyId><SecretAccessKey>s/+</SecretAccessKey>";
        assert_eq!(key(aws, pair), None);
        let complete = format!("{pair}<SessionToken>\n t= </SessionToken>");
        assert_eq!(key(aws, &complete), Some((b"A:s/+:t=".to_vec(), 900)));

        let openai = Platform::OpenAi {
            provider: "",
            account: "",
        };
        assert_eq!(key(openai, r#"{"access_token":"t","expires_in":-1}"#), None);
        assert_eq!(
            key(openai, r#"{"access_token":"t","expires_in":1e9}"#),
            Some((b"t".to_vec(), 3_600))
        );
    }

    #[test]
    fn a_rejection_does_not_repeat_the_token() {
        let token = SecretBytes::copy_from(b"header.claims.signature");
        let body = b"<Error><Message>not valid:\x1b header.claims.signature</Message></Error>";
        let text = describe_rejection(body, &token);
        assert!(
            text.starts_with("not valid:") && text.ends_with("***.***.***") && !text.contains('\x1b'),
            "{text}"
        );
    }
}
