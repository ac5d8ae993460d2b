//! Applies a rule set to a proxied API: tokenizes its responses, and turns stand-ins in requests back.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header, request, response};
use parking_lot::Mutex;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::json::Members;
use symbolon_proxy::data_filter::{BodyFilter, DataFilter, DataRefusal, FilteredRequest};
use symbolon_proxy::host::{HTTPS_PORT, Target};
use symbolon_proxy::rules::AllowRule;
use symbolon_tokenizer::{Format, IssuedStandIns, RecordReader};
use symbolon_wire::Code;

use crate::Session;
use crate::session::{is_outage, refused};

/// The response headers that pass, apart from links, the content type and rate limits.
const PASSED_HEADERS: [HeaderName; 3] = [header::DATE, header::ETAG, header::RETRY_AFTER];
/// The request headers with which some servers change the method.
const METHOD_HEADERS: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];
/// The relations of a `Link` header that pass.
const LINK_RELATIONS: [&str; 6] = ["next", "prev", "previous", "first", "last", "self"];

/// The rule set of one API.
pub struct ApiFilter {
    session: Arc<Session>,
    issued: Mutex<IssuedStandIns>,
}

pub(crate) fn refusal(status: StatusCode, reason: impl Into<String>) -> DataRefusal {
    DataRefusal {
        status,
        reason: reason.into(),
    }
}

/// Converts `error`. If the input is at fault, the response has the status `for_bad_input`.
pub(crate) fn refusal_for(error: &Error, for_bad_input: StatusCode) -> DataRefusal {
    let status = match error.code {
        Code::Usage => for_bad_input,
        _ if is_outage(error) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::FORBIDDEN,
    };
    refusal(status, error.message.clone())
}

fn bad_request(error: symbolon_tokenizer::Error) -> DataRefusal {
    refusal(StatusCode::BAD_REQUEST, error.to_string())
}

/// Returns the media type of a message, in lower case and without parameters.
fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    value
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase()
}

impl ApiFilter {
    /// Creates the filter. It turns back only the stand-ins from its own API.
    pub fn new(session: Arc<Session>) -> Self {
        Self {
            session,
            issued: Mutex::default(),
        }
    }

    /// Checks that a request only reads, or that the rules allow it.
    fn check_allowed(&self, method: &Method, path: &str) -> Result<(), String> {
        let covers = |pattern: &String| pattern.parse().is_ok_and(|rule: AllowRule| rule.covers(method, path));
        match matches!(*method, Method::GET | Method::HEAD)
            || self.session.with_rules(|rules| rules.allow.iter().any(covers))
        {
            true => Ok(()),
            false => Err(format!(
                "the rules of {} allow only GET and HEAD, and the requests under 'allow'",
                self.session.rule_set()
            )),
        }
    }

    fn restore_request(
        &self,
        target: &Target,
        head: &mut request::Parts,
        body: Bytes,
    ) -> Result<FilteredRequest, DataRefusal> {
        self.session
            .check_open()
            .map_err(|error| refusal_for(&error, StatusCode::FORBIDDEN))?;
        let query = head.uri.query().unwrap_or_default();
        if overrides_method(head, &body) {
            return Err(refusal(StatusCode::FORBIDDEN, "a request must not override its method"));
        }
        let issued = self.issued.lock();
        let link = issued.link(head.uri.path().rsplit('/').next().unwrap_or_default());
        let query = issued.restore_form(query).map_err(bad_request)?;
        let uri = match link {
            Some(link) => follow_link(link, &query, target)?,
            None => join_query(&issued.restore_path(head.uri.path()).map_err(bad_request)?, &query),
        };
        let uri: Uri = uri
            .parse()
            .map_err(|_| refusal(StatusCode::BAD_REQUEST, "the request's address is not valid"))?;
        let own_path = link.is_none().then(|| head.uri.path());
        for path in own_path.into_iter().chain([uri.path()]) {
            self.check_allowed(&head.method, path)
                .map_err(|reason| refusal(StatusCode::FORBIDDEN, reason))?;
        }
        if !body.is_empty() && matches!(head.method, Method::GET | Method::HEAD) && !is_json(&media_type(&head.headers))
        {
            return Err(refusal(
                StatusCode::BAD_REQUEST,
                "the body of a GET request must be JSON",
            ));
        }
        let request = FilteredRequest {
            body: restore_body(&issued, &head.headers, body)?,
            follows_link: link.is_some(),
        };
        head.uri = uri;
        // A part of a document cannot be parsed.
        head.headers.remove(header::RANGE);
        Ok(request)
    }

    /// Returns the headers that the program may see.
    fn filter_headers(&self, headers: &HeaderMap) -> Result<HeaderMap, Error> {
        let mut passed = HeaderMap::new();
        for (name, value) in headers {
            let text = value.to_str().unwrap_or_default();
            let is_rate_limit = name
                .as_str()
                .replace('-', "")
                .trim_start_matches('x')
                .starts_with("ratelimit");
            let text = match *name {
                header::LOCATION => self.session.tokenize_link(text, &self.issued)?,
                header::LINK => self.filter_links(text)?,
                _ if is_rate_limit || PASSED_HEADERS.contains(name) => text.to_owned(),
                _ => continue,
            };
            if let Some(value) = HeaderValue::from_str(&text).ok().filter(|value| !value.is_empty()) {
                passed.append(name, value);
            }
        }
        Ok(passed)
    }

    /// Returns the paging links of a `Link` header, without any other parameter.
    fn filter_links(&self, header: &str) -> Result<String, Error> {
        let mut links = Vec::new();
        for (link, parameters) in header.split('<').filter_map(|entry| entry.split_once('>')) {
            let relations = parameters
                .split(';')
                .find_map(|parameter| parameter.trim().strip_prefix("rel="));
            let mut relations = relations.unwrap_or_default().split(['"', ',', ' ']);
            if let Some(relation) = relations.find(|relation| LINK_RELATIONS.contains(relation)) {
                links.push(format!(
                    "<{}>; rel=\"{relation}\"",
                    self.session.tokenize_link(link, &self.issued)?
                ));
            }
        }
        Ok(links.join(", "))
    }
}

fn join_query(address: &str, query: &str) -> String {
    match (query, address.contains('?')) {
        ("", _) => address.to_owned(),
        (query, has_query) => format!("{address}{}{query}", if has_query { '&' } else { '?' }),
    }
}

/// Returns the path and the query of `link`, followed by the request's own `query`. The link must lead to `target`.
fn follow_link(link: &str, query: &str, target: &Target) -> Result<String, DataRefusal> {
    let link = link.split('#').next().unwrap_or_default().replace(' ', "%20");
    let path = match link.split_once("://").filter(|_| !link.starts_with('/')) {
        Some((scheme, rest)) => {
            let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            let default_port = if scheme == "http" { 80 } else { HTTPS_PORT };
            // Behind a load balancer, some servers name themselves with http.
            let is_target = |port| Target::parse(authority, port).as_ref() == Ok(target);
            Some(path).filter(|_| is_target(default_port) || is_target(HTTPS_PORT))
        }
        None => Some(link.as_str()),
    };
    match path.filter(|path| path.starts_with('/') && !path.starts_with("//")) {
        Some(path) => Ok(join_query(path, query)),
        None => Err(refusal(
            StatusCode::FORBIDDEN,
            "that link does not lead to a path of this API",
        )),
    }
}

/// Returns whether a request has a header or a parameter with which some servers change its method.
fn overrides_method(head: &request::Parts, body: &[u8]) -> bool {
    // Frameworks differ in punctuation and case: `_method`, `.method`, `_HttpMethod`, `$httpMethod`.
    let is_override = |name: &str| {
        let letters = name
            .replace(|sign: char| !sign.is_ascii_alphanumeric(), "")
            .to_ascii_lowercase();
        let has_prefix = !name.starts_with(|sign: char| sign.is_ascii_alphanumeric());
        // Without a prefix, these two are ordinary field names.
        has_prefix && matches!(&*letters, "method" | "httpmethod")
            || METHOD_HEADERS.iter().any(|header| header.replace('-', "") == letters)
    };
    // Some servers also separate parameters with semicolons.
    let form_has_override = |form: &[u8]| {
        let mut parameters = form.split(|byte| *byte == b';').flat_map(form_urlencoded::parse);
        parameters.any(|(name, _)| is_override(&name))
    };
    let body_has_override = match serde_json::from_slice::<Members<'_>>(body) {
        Ok(members) => members.0.iter().any(|(name, _)| is_override(name)),
        Err(_) => form_has_override(body),
    };
    METHOD_HEADERS.iter().any(|name| head.headers.contains_key(*name))
        || form_has_override(head.uri.query().unwrap_or_default().as_bytes())
        || body_has_override
}

/// Returns the `charset` parameter of a message's content type, with its semicolon, or an empty string.
fn charset_parameter(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let mut parameters = value
        .unwrap_or_default()
        .split(';')
        .map(|parameter| parameter.trim().to_ascii_lowercase());
    let charset = parameters.find(|parameter| parameter.starts_with("charset="));
    charset.map(|charset| format!("; {charset}")).unwrap_or_default()
}

fn is_json(media_type: &str) -> bool {
    media_type.ends_with("/json") || media_type.ends_with("+json")
}

fn restore_body(issued: &IssuedStandIns, headers: &HeaderMap, body: Bytes) -> Result<Bytes, DataRefusal> {
    let media_type = media_type(headers);
    let text = std::str::from_utf8(&body)
        .ok()
        .filter(|_| !headers.contains_key(header::CONTENT_ENCODING));
    let restored = match text {
        _ if body.is_empty() => return Ok(body),
        Some(text) if is_json(&media_type) => issued.restore_json(text),
        Some(text) if media_type == "application/x-www-form-urlencoded" => issued.restore_form(text),
        _ => {
            let reason = "a request's body must be JSON or a form, so that its data tokens can be turned back";
            return Err(refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
        }
    };
    restored.map(Bytes::from).map_err(bad_request)
}

impl DataFilter for ApiFilter {
    fn filter_request<'a>(
        &'a self,
        target: &'a Target,
        head: &'a mut request::Parts,
        body: Bytes,
    ) -> BoxFuture<'a, Result<FilteredRequest, DataRefusal>> {
        Box::pin(async move { self.restore_request(target, head, body) })
    }

    fn filter_response(
        self: Arc<Self>,
        head: &mut response::Parts,
    ) -> Result<Option<Box<dyn BodyFilter>>, DataRefusal> {
        let media_type = media_type(&head.headers);
        let has_lines = ["ndjson", "jsonl", "jsonlines", "json-seq"]
            .iter()
            .any(|name| media_type.ends_with(name));
        let format = match media_type.as_str() {
            _ if has_lines || is_json(&media_type) => Some(Format::Json),
            "text/event-stream" => Some(Format::Events),
            "text/csv" | "application/csv" | "text/tab-separated-values" => Some(Format::Csv),
            _ => None,
        };
        let is_live =
            (has_lines || format == Some(Format::Events)) && !head.headers.contains_key(header::CONTENT_LENGTH);
        let content_type = match format {
            // A table keeps its encoding.
            Some(Format::Csv) => {
                HeaderValue::from_str(&format!("{media_type}{}", charset_parameter(&head.headers))).ok()
            }
            Some(_) => HeaderValue::from_str(&media_type).ok(),
            None => None,
        };
        // The program must still learn that its request has failed, and how.
        let failure_status = Some(head.status)
            .filter(|status| status.as_u16() >= 400)
            .unwrap_or(StatusCode::BAD_GATEWAY);
        head.headers = self
            .filter_headers(&head.headers)
            .map_err(|error| refusal_for(&error, failure_status))?;
        head.headers
            .extend(content_type.map(|value| (header::CONTENT_TYPE, value)));
        Ok(Some(Box::new(ResponseTokenizer {
            api: self,
            reader: format.map(|format| RecordReader::new(Some(format))),
            is_one_document: is_json(&media_type) && !has_lines,
            is_redirect: head.status.is_redirection(),
            is_live,
            failure_status,
        })))
    }
}

/// Tokenizes the body of one response.
struct ResponseTokenizer {
    api: Arc<ApiFilter>,
    /// The reader, if the content type is supported.
    reader: Option<RecordReader>,
    is_one_document: bool,
    is_redirect: bool,
    is_live: bool,
    failure_status: StatusCode,
}

impl ResponseTokenizer {
    async fn tokenize(&mut self, bytes: &[u8], is_last: bool) -> Result<Vec<u8>, Error> {
        const INPUT: &str = "the API's response";
        let session = &self.api.session;
        let Some(reader) = &mut self.reader else {
            let error = symbolon_tokenizer::Error::UnknownFormat("of another content type");
            return if bytes.is_empty() || self.is_redirect {
                Ok(Vec::new())
            } else {
                Err(refused(INPUT, &error))
            };
        };
        reader.push(bytes, is_last).map_err(|error| refused(INPUT, &error))?;
        let mut batch = session.tokenize_records(reader, INPUT, Some(&self.api.issued)).await?;
        session.report_notices();
        session.report_denials(&batch.refusals);
        match batch.refusals.pop() {
            Some(refusal) if self.is_one_document && batch.bytes.is_empty() => Err(refusal),
            _ => Ok(batch.bytes),
        }
    }
}

impl BodyFilter for ResponseTokenizer {
    fn is_live(&self) -> bool {
        self.is_live
    }

    fn push<'a>(&'a mut self, bytes: &'a [u8], is_last: bool) -> BoxFuture<'a, Result<Vec<u8>, DataRefusal>> {
        Box::pin(async move {
            let result = self.tokenize(bytes, is_last).await;
            result.map_err(|error| refusal_for(&error, self.failure_status))
        })
    }
}
