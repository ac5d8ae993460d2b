//! Tokenizes one response of a proxied API.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header, response};
use symbolon_cli_common::failure::Error;
use symbolon_proxy::data_filter::{DataRefusal, ResponseFilter};
use symbolon_tokenizer::{Format, RecordReader};

use crate::Origin;
use crate::Session;
use crate::api::{charset_parameter, has_only_page_words, is_about_pages, is_json, media_type, refusal_for};
use crate::session::refused;

/// The header that names the fields whose values the response lacks.
const REMOVED_FIELDS_HEADER: HeaderName = HeaderName::from_static("symbolon-removed-fields");
/// The maximum size of that header. Clients limit the size of a response's head.
const REMOVED_FIELDS_BYTES_MAX: usize = 2_000;
/// The response headers that pass, apart from links, the entity tag, the content type and rate limits.
const PASSED_HEADERS: [HeaderName; 2] = [header::DATE, header::RETRY_AFTER];
/// The most digits with which a counter equals an id by chance.
const COUNTER_DIGITS_MAX: usize = 8;
/// The relations of a `Link` header that pass.
const LINK_RELATIONS: [&str; 6] = ["next", "prev", "previous", "first", "last", "self"];

/// The filter for the response to one request.
pub(crate) struct ResponseTokenizer {
    session: Arc<Session>,
    origin: Origin,
    /// The reader, if the content type is supported.
    reader: Option<RecordReader>,
    is_one_document: bool,
    is_redirect: bool,
    is_live: bool,
    failure_status: StatusCode,
    /// The status with which the API has accepted a request that can write.
    write_status: Option<StatusCode>,
    removed_fields: BTreeSet<String>,
}

impl ResponseTokenizer {
    pub(crate) fn new(session: Arc<Session>, origin: Origin) -> Self {
        Self {
            session,
            origin,
            reader: None,
            is_one_document: false,
            is_redirect: false,
            is_live: false,
            failure_status: StatusCode::BAD_GATEWAY,
            write_status: None,
            removed_fields: BTreeSet::new(),
        }
    }

    async fn tokenize(&mut self, bytes: &[u8], is_last: bool) -> Result<Vec<u8>, Error> {
        const INPUT: &str = "the API's response";
        let Some(reader) = &mut self.reader else {
            let error = symbolon_tokenizer::Error::UnknownFormat("of another content type");
            return if bytes.is_empty() || self.is_redirect {
                Ok(Vec::new())
            } else {
                Err(refused(INPUT, &error))
            };
        };
        reader.push(bytes, is_last).map_err(|error| refused(INPUT, &error))?;
        let mut batch = self.session.tokenize_records(reader, INPUT, &self.origin).await?;
        self.session.report_notices();
        self.session.report_denials(&batch.refusals);
        if self.is_one_document && !batch.bytes.is_empty() {
            self.session.report_short_lists(&batch.refusals);
        }
        if !self.is_live {
            self.removed_fields.append(&mut batch.removed_fields);
        }
        match batch.refusals.pop() {
            Some(refusal) if self.is_one_document && batch.bytes.is_empty() => Err(refusal),
            _ => Ok(batch.bytes),
        }
    }

    /// Returns the refusal for the body. It must not make the program repeat a request that has created something.
    fn refuse_body(&self, error: &Error) -> DataRefusal {
        let mut refusal = refusal_for(error, self.failure_status);
        if self.origin.has_failed {
            refusal.status = self.failure_status;
        }
        if let Some(status) = self.write_status {
            refusal.reason = format!("the API has accepted the request with {status}, but {}", refusal.reason);
            // With 200, it could be a search, whose refusal must not pass for a result.
            refusal.status = match status {
                StatusCode::OK if refusal.status.is_server_error() => StatusCode::UNPROCESSABLE_ENTITY,
                StatusCode::OK => refusal.status,
                status => status,
            };
        }
        refusal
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
                header::LOCATION => self.session.tokenize_link(text, &self.origin)?,
                header::CONTENT_RANGE if is_range_of_records(text) => self.hide_echoes(text),
                header::ETAG => self.session.tokenize_tag(text, true, &self.origin),
                header::LINK => self.filter_links(text)?,
                _ if is_about_pages(name) && (text.starts_with('/') || text.contains("://")) => {
                    self.session.tokenize_link(text, &self.origin)?
                }
                _ if is_about_pages(name) && is_flag(name, text) => text.to_owned(),
                _ if is_about_pages(name) => {
                    // A cursor can be the id of the last person on the page.
                    let has = |word| name.as_str().contains(word);
                    let may_be_counter =
                        has_only_page_words(name) && (has("page") || has("total")) && !has("token") && !has("cursor");
                    self.hide_echoes(&self.session.tokenize_tag(text, may_be_counter, &self.origin))
                }
                _ if is_rate_limit || PASSED_HEADERS.contains(name) => self.hide_echoes(text),
                _ => continue,
            };
            if let Some(value) = HeaderValue::from_str(&text).ok().filter(|value| !value.is_empty()) {
                passed.append(name, value);
            }
        }
        Ok(passed)
    }

    /// Returns the value of a header, unless it repeats a value that was turned back. A date is left alone, and so is a
    /// counter that only equals the id of an earlier request.
    fn hide_echoes(&self, text: &str) -> String {
        let is_date = text.len() == "Mon, 04 Jan 2027 12:00:00 GMT".len() && text.ends_with(" GMT");
        let is_counter = text.len() <= COUNTER_DIGITS_MAX && text.bytes().all(|byte| byte.is_ascii_digit());
        if is_date || is_counter && !self.origin.restored_texts.contains(text) {
            return text.to_owned();
        }
        Some(self.session.hide_echoes(text))
            .filter(|hidden| hidden == text)
            .unwrap_or_default()
    }

    /// Returns the paging links of a `Link` header, without any parameter that could have a value.
    fn filter_links(&self, header: &str) -> Result<String, Error> {
        let mut links = Vec::new();
        for (link, parameters) in header.split('<').filter_map(|entry| entry.split_once('>')) {
            let parameters = parameters.to_ascii_lowercase();
            let relations = parameters
                .split(';')
                .find_map(|parameter| parameter.trim().strip_prefix("rel="));
            let relations = relations.unwrap_or_default().split(['"', ',', ' ']);
            let relations: Vec<&str> = relations.filter(|relation| LINK_RELATIONS.contains(relation)).collect();
            // Sentry always has a next page, and says whether that is empty.
            let mut flags = ["; results=\"true\"", "; results=\"false\""].into_iter();
            let flag = flags.find(|flag| parameters.contains(flag)).unwrap_or_default();
            if !relations.is_empty() {
                let link = self.session.tokenize_link(link, &self.origin)?;
                links.push(format!("<{link}>; rel=\"{}\"{flag}", relations.join(" ")));
            }
        }
        Ok(links.join(", "))
    }
}

impl ResponseFilter for ResponseTokenizer {
    fn filter_head(&mut self, head: &mut response::Parts) -> Result<(), DataRefusal> {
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
        self.is_live =
            (has_lines || format == Some(Format::Events)) && !head.headers.contains_key(header::CONTENT_LENGTH);
        let media_type = self.session.hide_echoes(&media_type);
        let content_type = match format {
            // A table keeps its encoding.
            Some(Format::Csv) => {
                HeaderValue::from_str(&format!("{media_type}{}", charset_parameter(&head.headers))).ok()
            }
            Some(_) => HeaderValue::from_str(&media_type).ok(),
            None => None,
        };
        // The program must still learn that its request has failed, and how.
        if head.status.as_u16() >= 400 {
            (self.failure_status, self.origin.has_failed) = (head.status, true);
        }
        // A guessed id must not get a key. Any other error can describe its person, as a conflict does.
        if head.status == StatusCode::NOT_FOUND {
            self.origin.named_people.clear();
        }
        let charset = charset_parameter(&head.headers);
        head.headers = self
            .filter_headers(&head.headers)
            .map_err(|error| refusal_for(&error, self.failure_status))?;
        head.headers
            .extend(content_type.map(|value| (header::CONTENT_TYPE, value)));
        self.reader = format.map(|format| RecordReader::new(Some(format)));
        if let Some((reader, (_, name))) = self.reader.as_mut().zip(charset.split_once('=')) {
            reader.declare_charset(name.trim_matches('"'));
        }
        self.write_status = Some(head.status).filter(|status| self.origin.may_write && status.is_success());
        self.is_one_document = is_json(&media_type) && !has_lines;
        self.is_redirect = head.status.is_redirection();
        Ok(())
    }

    fn is_live(&self) -> bool {
        self.is_live
    }

    fn push<'a>(&'a mut self, bytes: &'a [u8], is_last: bool) -> BoxFuture<'a, Result<Vec<u8>, DataRefusal>> {
        Box::pin(async move {
            let result = self.tokenize(bytes, is_last).await;
            result.map_err(|error| self.refuse_body(&error))
        })
    }

    fn write_status(&self) -> Option<StatusCode> {
        self.write_status
    }

    fn body_headers(&self) -> HeaderMap {
        let mut names = Vec::new();
        let mut length = 0;
        for name in &self.removed_fields {
            let name: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
            let name = name.replace("%28", "(").replace("%29", ")");
            length += name.len() + 2;
            names.extend((length <= REMOVED_FIELDS_BYTES_MAX).then_some(name));
        }
        let value = HeaderValue::from_str(&names.join(", "))
            .ok()
            .filter(|value| !value.is_empty());
        value.map(|value| (REMOVED_FIELDS_HEADER, value)).into_iter().collect()
    }
}

/// Returns whether a header for paging only says whether another page follows.
fn is_flag(name: &HeaderName, text: &str) -> bool {
    ["true", "false", "null", "none", "0", "-1"]
        .iter()
        .any(|flag| flag.eq_ignore_ascii_case(text))
        || text == "1" && name.as_str().split('-').any(|word| word == "has" || word == "more")
}

/// Returns whether a `Content-Range` counts records, as `patients 0-24/319` does.
fn is_range_of_records(text: &str) -> bool {
    let (unit, range) = text.split_once(' ').unwrap_or(("", text));
    unit != "bytes"
        && unit
            .chars()
            .all(|sign| sign.is_ascii_lowercase() || "_-".contains(sign))
        && range.chars().all(|sign| "0123456789-/*".contains(sign))
}
