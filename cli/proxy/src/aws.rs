//! Signs requests to AWS. The program has already signed them with its placeholder (Signature Version 4); its signature
//! names the service and the region. Requests that it signed with other credentials pass as they are.

use std::time::SystemTime;

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningParams, SigningSettings,
    UriPathNormalizationMode,
};
use aws_sigv4::sign::{v4, v4a};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, header};
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::Incoming;
use serde_json::Value;

use crate::host::Host;
use crate::limits::SIGNED_BYTES_MAX;
use crate::refusal::Refusal;

const CONTENT_HASH: &str = "x-amz-content-sha256";

const UNSIGNED_BODY: &str = "UNSIGNED-PAYLOAD";

/// The header fields of the AWS signature that the proxied program made with its placeholder. The proxy replaces them
/// when it signs with the real credentials.
const SIGNATURE_HEADERS: [&str; 4] = ["x-amz-date", "x-amz-security-token", "x-amz-region-set", CONTENT_HASH];

/// The query parameters that carry the signature of a presigned AWS URL.
const PRESIGNED_PARAMETERS: [&str; 11] = [
    "X-Amz-Algorithm",
    "X-Amz-Credential",
    "X-Amz-Date",
    "X-Amz-Expires",
    "X-Amz-SignedHeaders",
    "X-Amz-Signature",
    "X-Amz-Security-Token",
    "X-Amz-Region-Set",
    // The older form, which S3's clients still make.
    "AWSAccessKeyId",
    "Signature",
    "Expires",
];

/// Header fields that are set or changed after signing.
const UNSIGNED_HEADERS: [header::HeaderName; 4] = [
    header::ACCEPT_ENCODING,
    header::CONTENT_LENGTH,
    header::EXPECT,
    header::TE,
];

/// The AWS services whose signatures use the request path unchanged. For all others, the path is percent-encoded once
/// more.
const SINGLE_ENCODING_SERVICES: [&str; 4] = ["s3", "s3express", "s3-object-lambda", "s3-outposts"];

/// The STS actions that return credentials equivalent to the stored key, which the program could use outside
/// `symbolon run`.
const KEY_EXPORTING_ACTIONS: [&str; 2] = ["GetSessionToken", "GetFederationToken"];

/// Returns whether an AWS host has its own certificates or credentials, so that its connections pass unmodified. These
/// are Kubernetes APIs, container registries and IoT endpoints.
pub(crate) fn uses_other_credentials(host: &Host) -> bool {
    let markers = [".dkr.ecr.", "-ats.iot.", ".credentials.iot."];
    is_eks_cluster(host) || markers.iter().any(|part| host.as_str().contains(part))
}

/// Returns whether a host is the API of a Kubernetes cluster, which accepts presigned STS URLs as credentials.
pub(crate) fn is_eks_cluster(host: &Host) -> bool {
    host.as_str().contains(".eks.amazonaws.com")
}

/// The scope of an AWS signature: its regions, its service, and how it covers the body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Scope {
    regions: Regions,
    service: String,
    /// The value of `x-amz-content-sha256`: the hash of the body, or a keyword for a body that is unsigned or signed in
    /// chunks.
    content_hash: Option<String>,
    /// Whether the program signed its AWS request with a presigned URL. The proxy then removes the URL's signature
    /// parameters, and puts its own signature in a header field.
    is_presigned: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Regions {
    /// A single region, signed with `AWS4-HMAC-SHA256`.
    One(String),
    /// A set of regions, any of which may respond, signed with `AWS4-ECDSA-P256-SHA256`.
    Several(String),
}

impl Scope {
    /// Reads the scope, such as the region and the AWS service, from a request's AWS signature. The signature is in a
    /// header field or a presigned URL. Returns `None` unless the proxied program signed with `placeholder`.
    pub(crate) fn of(parts: &Parts, placeholder: &str) -> Option<Self> {
        let field = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
        let parameter = |name: &str| {
            let mut pairs = parts.uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
            let (_, value) = pairs.find(|(key, _)| *key == name)?;
            Some(value.replace("%2F", "/").replace("%2f", "/").replace("%2A", "*"))
        };
        if parameter("AWSAccessKeyId").is_some_and(|id| id == placeholder) {
            return Some(Self {
                regions: Regions::One(region(field("host")?).to_owned()),
                service: "s3".to_owned(),
                content_hash: Some(UNSIGNED_BODY.to_owned()),
                is_presigned: true,
            });
        }
        let credential = parameter("X-Amz-Credential");
        let is_presigned = credential.is_some();
        let (algorithm, credential, regions) = match credential {
            Some(credential) => (parameter("X-Amz-Algorithm")?, credential, parameter("X-Amz-Region-Set")),
            None => {
                let (algorithm, rest) = field("authorization")?.split_once(' ')?;
                let credential = rest.split_once("Credential=")?.1.split(',').next()?;
                let regions = field("x-amz-region-set").map(str::to_owned);
                (algorithm.to_owned(), credential.to_owned(), regions)
            }
        };
        let mut segments = credential
            .strip_prefix(placeholder)?
            .strip_prefix('/')?
            .split('/')
            .skip(1);
        let regions = match algorithm.as_str() {
            "AWS4-HMAC-SHA256" => Regions::One(segments.next()?.to_owned()),
            "AWS4-ECDSA-P256-SHA256" => Regions::Several(regions?),
            _ => return None,
        };
        let service = segments.next()?.to_owned();
        let content = match is_presigned && service == "s3" {
            true => Some(UNSIGNED_BODY.to_owned()),
            false => field(CONTENT_HASH).map(str::to_owned),
        };
        Some(Self {
            regions,
            service,
            content_hash: content,
            is_presigned,
        })
    }

    /// Returns whether a URL parameter belongs to the signature of a presigned URL.
    pub(crate) fn is_signature_parameter(&self, parameter: &str) -> bool {
        self.is_presigned && PRESIGNED_PARAMETERS.contains(&parameter)
    }
}

/// Returns the region in the name of an S3 host, such as `bucket.s3.eu-west-1.amazonaws.com`.
fn region(host: &str) -> &str {
    let after = host.rsplit_once("s3.").map_or("", |(_, after)| after);
    let region = after
        .trim_start_matches("dualstack.")
        .split('.')
        .next()
        .unwrap_or_default();
    match region {
        "amazonaws" | "" => "us-east-1",
        region => region,
    }
}

/// Reads credentials in the usual formats: the output of `aws sts`, lines of `~/.aws/credentials` or of a shell script,
/// `ID:SECRET`.
pub(crate) fn parse_credentials(text: &[u8]) -> Option<Credentials> {
    let text = std::str::from_utf8(text).ok()?;
    let [mut id, mut secret, mut token] = [const { None::<String> }; 3];
    let mut set = |name: &str, value: &str| {
        let name = name.to_ascii_lowercase().replace('_', "");
        let slot = match name.trim_start_matches("export ").trim().trim_start_matches("aws") {
            "accesskeyid" => &mut id,
            "secretaccesskey" => &mut secret,
            "sessiontoken" => &mut token,
            _ => return,
        };
        *slot = Some(value.trim().trim_matches(['"', '\'']).to_owned());
    };
    if let Ok(Value::Object(object)) = serde_json::from_str(text) {
        let object = object.get("Credentials").and_then(Value::as_object).unwrap_or(&object);
        object
            .iter()
            .for_each(|(name, value)| set(name, value.as_str().unwrap_or_default()));
    } else if text.contains('=') && text.to_ascii_lowercase().contains("secret_access_key") {
        text.lines()
            .filter_map(|line| line.split_once('='))
            .for_each(|(name, value)| set(name, value));
    } else {
        let names = ["accesskeyid", "secretaccesskey", "sessiontoken"];
        names
            .iter()
            .zip(text.trim().splitn(3, ':'))
            .for_each(|(name, value)| set(name, value));
    }
    Some(Credentials::new(id?, secret?, token, None, "symbolon"))
}

/// Signs a request with the real AWS credentials, and returns its body. All other header fields must already be final.
pub(crate) async fn sign(
    parts: &mut Parts,
    body: Incoming,
    credentials: &Credentials,
    scope: &Scope,
) -> Result<Either<Incoming, Full<Bytes>>, Refusal> {
    for name in SIGNATURE_HEADERS {
        parts.headers.remove(name);
    }
    let is_sts = scope.service == "sts";
    let (content, body) = match scope.content_hash.as_deref().filter(|_| !is_sts) {
        Some(UNSIGNED_BODY) => (SignableBody::UnsignedPayload, Either::Left(body)),
        Some("STREAMING-UNSIGNED-PAYLOAD-TRAILER") => {
            (SignableBody::StreamingUnsignedPayloadTrailer, Either::Left(body))
        }
        Some(hash) if hash.starts_with("STREAMING-") => {
            return Err(Refusal::NotSigned(
                "its body is signed in chunks; use a newer client, or HTTPS",
            ));
        }
        Some(hash) => (SignableBody::Precomputed(hash.to_owned()), Either::Left(body)),
        None => {
            let buffered = Limited::new(body, SIGNED_BYTES_MAX).collect().await;
            let buffered = buffered
                .map_err(|_| Refusal::NotSigned("its body is truncated, or is too long to be signed as a whole"))?;
            let buffered = buffered.to_bytes();
            (
                SignableBody::Bytes(&buffered.clone()),
                Either::Right(Full::new(buffered)),
            )
        }
    };
    if let (true, Either::Right(_), SignableBody::Bytes(text)) = (is_sts, &body, &content) {
        deny_key_export(parts.uri.query().unwrap_or_default().as_bytes())?;
        deny_key_export(text)?;
    }
    let signing_error = |_| Refusal::NotSigned("a header or its URL has a form that AWS does not accept");
    let identity = credentials.clone().into();
    const MISSING: Refusal = Refusal::NotSigned("its scope is missing");
    let now = SystemTime::now();
    let params: SigningParams<'_> = match &scope.regions {
        Regions::One(region) => {
            let params = v4::SigningParams::builder().identity(&identity).region(region);
            let params = params.name(&scope.service).time(now).settings(signing_settings(scope));
            params.build().map_err(|_| MISSING)?.into()
        }
        Regions::Several(regions) => {
            let params = v4a::SigningParams::builder().identity(&identity).region_set(regions);
            let params = params.name(&scope.service).time(now).settings(signing_settings(scope));
            params.build().map_err(|_| MISSING)?.into()
        }
    };
    let fields = parts
        .headers
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let request =
        SignableRequest::new(parts.method.as_str(), parts.uri.to_string(), fields, content).map_err(signing_error)?;
    let (signature, _) = aws_sigv4::http_request::sign(request, &params)
        .map_err(signing_error)?
        .into_parts();
    for (name, value) in signature.headers() {
        let mut value =
            HeaderValue::from_str(value).map_err(|_| Refusal::NotSigned("its signature is not a valid header"))?;
        value.set_sensitive(true);
        let name = header::HeaderName::from_bytes(name.as_bytes());
        parts.headers.insert(
            name.map_err(|_| Refusal::NotSigned("its signature is not a valid header"))?,
            value,
        );
    }
    Ok(body)
}

fn signing_settings(scope: &Scope) -> SigningSettings {
    let mut settings = SigningSettings::default();
    settings
        .excluded_headers
        .get_or_insert_default()
        .extend(UNSIGNED_HEADERS.iter().map(|name| name.as_str().to_owned().into()));
    if SINGLE_ENCODING_SERVICES.contains(&scope.service.as_str()) {
        settings.percent_encoding_mode = PercentEncodingMode::Single;
        settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
    }
    if scope.content_hash.is_some() {
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
    }
    settings
}

/// Denies an AWS STS request that would give the proxied program credentials equivalent to the stored AWS key.
fn deny_key_export(parameters: &[u8]) -> Result<(), Refusal> {
    let mut actions = form_urlencoded::parse(parameters).filter(|(name, _)| name == "Action");
    match actions.find_map(|(_, action)| KEY_EXPORTING_ACTIONS.into_iter().find(|name| action == *name)) {
        Some(action) => Err(Refusal::EquivalentCredentials(action)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aws_credentials_parse_in_common_formats() {
        for text in [
            r#"{"Credentials": {"AccessKeyId": "AKIA1", "SecretAccessKey": "s/1", "SessionToken": "t", "Expiration": "x"}}"#,
            r#"{"AccessKeyId": "AKIA1", "SecretAccessKey": "s/1", "SessionToken": "t"}"#,
            "[default]\r\naws_access_key_id = AKIA1\r\naws_secret_access_key = s/1\r\naws_session_token = t\r\n",
            "export AWS_ACCESS_KEY_ID=\"AKIA1\"\nexport AWS_SECRET_ACCESS_KEY='s/1'\nexport AWS_SESSION_TOKEN=t\n",
            "AKIA1:s/1:t\n",
        ] {
            let parsed = parse_credentials(text.as_bytes()).unwrap();
            let parsed = (
                parsed.access_key_id(),
                parsed.secret_access_key(),
                parsed.session_token(),
            );
            assert_eq!(parsed, ("AKIA1", "s/1", Some("t")), "{text}");
        }
        assert!(parse_credentials(b"AKIA1").is_none() && parse_credentials(b"{}").is_none());
    }

    fn scope(uri: &str, fields: &[(&str, &str)]) -> Option<Scope> {
        let request = fields.iter().fold(http::Request::get(uri), |request, (name, value)| {
            request.header(*name, *value)
        });
        Scope::of(&request.body(()).unwrap().into_parts().0, "AKIAPLACE")
    }

    #[test]
    fn region_and_service_come_from_the_signature_and_other_credentials_are_left_alone() {
        let authorization = |algorithm: &str, credential: &str| {
            format!("{algorithm} Credential={credential}/aws4_request, SignedHeaders=host, Signature=0")
        };
        let single_region = authorization("AWS4-HMAC-SHA256", "AKIAPLACE/20261221/eu-west-1/dynamodb");
        let parsed = scope("/", &[("authorization", &single_region)]).unwrap();
        assert_eq!(parsed.regions, Regions::One("eu-west-1".to_owned()));
        assert_eq!((parsed.service.as_str(), parsed.content_hash), ("dynamodb", None));
        let multi_region = authorization("AWS4-ECDSA-P256-SHA256", "AKIAPLACE/20261221/s3");
        let parsed = scope("/", &[("authorization", &multi_region), ("x-amz-region-set", "*")]).unwrap();
        assert_eq!(parsed.regions, Regions::Several("*".to_owned()));
        let link = "/a?x=1&X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIAPLACE%2F20261221%2Feu-west-1%2Fs3%2Faws4_request";
        assert_eq!(scope(link, &[]).unwrap().service, "s3");
        let old = "/k?AWSAccessKeyId=AKIAPLACE&Signature=x&Expires=1";
        for (host, region) in [
            ("b.s3.amazonaws.com", "us-east-1"),
            ("s3.eu-west-1.amazonaws.com", "eu-west-1"),
        ] {
            let parsed = scope(old, &[("host", host)]).unwrap();
            assert_eq!(parsed.regions, Regions::One(region.to_owned()));
            assert!(parsed.is_signature_parameter("Expires") && !parsed.is_signature_parameter("versionId"));
        }

        let other = authorization("AWS4-HMAC-SHA256", "ASIAOTHER/20261221/eu-west-1/dynamodb");
        for header in [other.as_str(), "Bearer AKIAPLACE", "Basic QVdTOnRva2Vu"] {
            assert_eq!(scope("/", &[("authorization", header)]), None, "{header}");
        }
        assert_eq!(scope("/", &[]), None);
    }

    #[test]
    fn the_same_key_in_another_form_is_refused() {
        for text in [
            "Action=GetSessionToken&Version=2011-06-15",
            "Version=2011-06-15&Action=GetFederationToken",
            "%41ction=GetSession%54oken",
        ] {
            assert!(deny_key_export(text.as_bytes()).is_err(), "{text}");
        }
        deny_key_export(b"Action=AssumeRole&RoleArn=arn").unwrap();
    }

    #[test]
    fn hosts_of_aws_with_other_logins_are_left_alone() {
        let is_passed_through = |host: &str| uses_other_credentials(&host.parse().unwrap());
        assert!(
            is_passed_through("0123.gr7.eu-west-1.eks.amazonaws.com")
                && is_passed_through("1.dkr.ecr.eu-west-1.amazonaws.com")
        );
        for service in ["s3", "eks", "api.ecr", "iot"] {
            assert!(
                !is_passed_through(&format!("{service}.eu-west-1.amazonaws.com")),
                "{service}"
            );
        }
    }
}
