//! Applies a rule set to the requests to a proxied API: checks them, and turns their stand-ins back.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header, request};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::json::Members;
use symbolon_proxy::data_filter::{DataFilter, DataRefusal, FilteredRequest, parameters_of};
use symbolon_proxy::host::{HTTPS_PORT, Target};
use symbolon_proxy::rules::{AllowRule, is_ambiguous};
use symbolon_tokenizer::{IssuedStandIns, LINK_PARAMETER, Link, Rules, page_parameter};
use symbolon_wire::Code;

use crate::Origin;
use crate::api_response::ResponseTokenizer;
use crate::fhir_patches::selects_by_token;
use crate::replaced_members::{is_replaceable, is_unlisted_replacement, may_update};
use crate::stated_sources::{parameters_in_form, parameters_in_json};
use crate::{Session, SharedStandIns, named_people};

/// The request headers with which some servers change the method.
const METHOD_HEADERS: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// The header with the search that guards a conditional create in FHIR.
const IF_NONE_EXIST: &str = "if-none-exist";

/// The headers that mean something to HTTP itself, even if a field has the same name.
const PROTOCOL_HEADERS: [HeaderName; 10] = [
    header::AUTHORIZATION,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::COOKIE,
    header::DATE,
    header::HOST,
    header::ORIGIN,
    header::RANGE,
    header::REFERER,
    header::USER_AGENT,
];

/// The rule set of one API.
pub struct ApiFilter {
    session: Arc<Session>,
    issued: SharedStandIns,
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
        _ if error.is_temporary() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::FORBIDDEN,
    };
    refusal(status, error.message.clone())
}

fn bad_request(error: symbolon_tokenizer::Error) -> DataRefusal {
    refusal(StatusCode::BAD_REQUEST, error.to_string())
}

/// Returns the media type of a message, in lower case and without parameters.
pub(crate) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    value
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim()
        .to_ascii_lowercase()
}

/// Returns the `charset` parameter of a message's content type, with its semicolon, or an empty string.
pub(crate) fn charset_parameter(headers: &HeaderMap) -> String {
    let value = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let mut parameters = value
        .unwrap_or_default()
        .split(';')
        .map(|parameter| parameter.trim().to_ascii_lowercase());
    let charset = parameters.find(|parameter| parameter.starts_with("charset="));
    charset.map(|charset| format!("; {charset}")).unwrap_or_default()
}

impl ApiFilter {
    /// Creates the filter. It turns back only the stand-ins from its own API and from prompts.
    pub fn new(session: Arc<Session>) -> Self {
        Self {
            issued: session.new_stand_ins(),
            session,
        }
    }

    /// Checks that a request only reads, or that the rules allow it.
    fn check_allowed(&self, method: &Method, path: &str, parameters: &str) -> Result<(), String> {
        let covers = |pattern: &String| {
            pattern
                .parse()
                .is_ok_and(|rule: AllowRule| rule.covers(method, path, parameters))
        };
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

    async fn restore_request(
        &self,
        target: &Target,
        head: &mut request::Parts,
        body: Bytes,
    ) -> Result<FilteredRequest, DataRefusal> {
        let forbidden = |error: Error| refusal_for(&error, StatusCode::FORBIDDEN);
        self.session.check_open().map_err(forbidden)?;
        if overrides_method(head, &body) {
            return Err(refusal(StatusCode::FORBIDDEN, "a request must not override its method"));
        }
        let mut origin = Origin::new(&self.issued, !matches!(head.method, Method::GET | Method::HEAD));
        origin.path = head.uri.path().to_owned();
        // Unlike POST, these methods never search.
        origin.unsafe_fields.notes.are_stored = matches!(head.method, Method::PUT | Method::PATCH);
        origin.unsafe_fields.merges_objects = media_type(&head.headers).ends_with("merge-patch+json");
        origin.unsafe_fields.is_certain_write = head.method != Method::POST;
        origin.unsafe_fields.selection.is_deletion = head.method == Method::DELETE;
        origin.unsafe_fields.may_update = head.method != Method::POST || may_update(&origin.path) || is_upsert(head);
        origin.unsafe_fields.replaces_shown_record =
            head.method == Method::PUT && selects_by_token(&head.uri.to_string());
        self.session.check_no_prompt(&origin.path, &body).map_err(forbidden)?;
        self.session.check_no_mcp(&body).map_err(forbidden)?;
        let (uri, link) = self.restore_address(target, head, &mut origin)?;
        origin.written_path = match link {
            Some(_) => self.session.without_values(uri.path()),
            None => origin.path.clone(),
        };
        self.session
            .check_parameters(&mut origin, head.uri.query().unwrap_or_default(), true);
        let follows_link = link.is_some();
        let parameters = parameters_of(head, Some(&body));
        // A value in place of a stand-in must not lead to another path.
        let is_own_path_enough = !follows_link && !is_ambiguous(uri.path());
        let path = if is_own_path_enough { &origin.path } else { uri.path() };
        self.check_allowed(&head.method, path, &parameters)
            .map_err(|reason| refusal(StatusCode::FORBIDDEN, reason))?;
        origin.unsafe_fields.is_replaceable = self.session.with_rules(|rules| is_replaceable(path, rules));
        let is_put = head.method == Method::PUT;
        origin.unsafe_fields.has_unlisted_replacement |= self
            .session
            .with_rules(|rules| is_unlisted_replacement(path, is_put, rules));
        if !body.is_empty() && !origin.may_write && !is_json(&media_type(&head.headers)) {
            return Err(refusal(
                StatusCode::BAD_REQUEST,
                "the body of a GET request must be JSON",
            ));
        }
        self.session
            .with_rules(|rules| origin.note_people_in_path(uri.path(), rules));
        self.note_people_in_form(uri.query().unwrap_or_default(), uri.path(), &mut origin);
        // The link to the next page may have nothing but a cursor.
        let first_request = link
            .and_then(|link| link.request)
            .filter(|_| origin.named_people.is_empty());
        origin
            .named_people
            .extend(first_request.iter().flat_map(|first| first.named_people.clone()));
        if follows_link {
            origin.restored_texts.extend(origin.named_people.iter().cloned());
        }
        origin.api_host = target.host.to_string();
        origin.api_path = uri.path().to_owned();
        self.restore_conditions(&mut head.headers, &mut origin)?;
        let body = self.restore_body(head, body, &mut origin)?;
        let all_parameters = || {
            let mut parameters = parameters_in_form(uri.query().unwrap_or_default().as_bytes());
            parameters.extend(match is_json(&media_type(&head.headers)) && !body.is_empty() {
                true => parameters_in_json(&String::from_utf8_lossy(&body)),
                false => parameters_in_form(&body),
            });
            parameters
        };
        self.session
            .apply_source(&mut origin, [uri.path(), head.uri.path()], all_parameters)
            .map_err(forbidden)?;
        self.note_people_in_headers(&head.headers, &mut origin);
        if origin.subject.is_empty() {
            origin.set_subject(first_request.as_ref().map_or(uri.path(), |first| &first.subject));
        }
        if origin.may_write {
            self.session.check_write(&origin).map_err(forbidden)?;
        }
        self.session.check_request(&origin).await.map_err(forbidden)?;
        head.uri = uri;
        // A part of a document cannot be parsed. Other units select records.
        if head
            .headers
            .get(header::RANGE)
            .is_some_and(|range| range.as_bytes().to_ascii_lowercase().starts_with(b"bytes"))
        {
            head.headers.remove(header::RANGE);
        }
        Ok(FilteredRequest {
            body,
            follows_link,
            parameters,
            response_filter: Some(Box::new(ResponseTokenizer::new(Arc::clone(&self.session), origin))),
        })
    }

    /// Returns the address that the API gets, and the link if the request follows one.
    fn restore_address(
        &self,
        target: &Target,
        head: &mut request::Parts,
        origin: &mut Origin,
    ) -> Result<(Uri, Option<Link>), DataRefusal> {
        let link_token = take_link_parameter(head)?;
        let (path, is_fhir) = (head.uri.path().to_owned(), self.session.with_rules(Rules::writes_fhir));
        let restore = |issued: &mut IssuedStandIns| {
            let token = link_token.as_deref().or(path.rsplit('/').next());
            let query = issued.restore_form(head.uri.query().unwrap_or_default(), is_fhir)?;
            match (issued.link(token.unwrap_or_default()), &link_token) {
                (Some(link), _) => Ok((
                    follow_link(&link.address, &without_page_of(link, &query), target),
                    Some(link.clone()),
                )),
                (None, Some(token)) => Err(symbolon_tokenizer::Error::UnknownToken(token.clone())),
                (None, None) => Ok((Ok(join_query(&issued.restore_path(&path)?, &query)), None)),
            }
        };
        let (address, link) = self.session.restore(origin, restore).map_err(bad_request)?;
        let address = parse_address(&address?)?;
        // The link to a record says whose it is.
        let token = link_token
            .as_deref()
            .or(path.rsplit('/').next())
            .filter(|_| link.is_some() && origin.may_write);
        if let Some(token) = token {
            origin
                .record_owners
                .insert(token, self.issued.lock().record_owners_of(token));
        }
        // This parameter is the link's, and not the program's own.
        if let Some(link) = &link {
            let query = without_page_of(link, head.uri.query().unwrap_or_default());
            head.uri = parse_address(&join_query(&path, &query))?;
        }
        // In `/watchlist/TKN-…`, the program has taken the end of a link for an id, and means another path.
        let (folder, token) = path.split_at(path.rfind('/').map_or(0, |position| position + 1));
        if link.is_some() && link_token.is_none() && !format!("{}/", address.path()).starts_with(folder) {
            return Err(bad_request(symbolon_tokenizer::Error::ExtendedLink(token.to_owned())));
        }
        Ok((address, link))
    }

    /// Turns back a cursor, a person's values, and the entity tag or the search that guards a write. A read loses its conditions, which would
    /// reveal real dates, and let a cache keep an erased person.
    fn restore_conditions(&self, headers: &mut HeaderMap, origin: &mut Origin) -> Result<(), DataRefusal> {
        if !origin.may_write {
            for name in [
                header::IF_MATCH,
                header::IF_NONE_MATCH,
                header::IF_MODIFIED_SINCE,
                header::IF_UNMODIFIED_SINCE,
            ] {
                headers.remove(name);
            }
        }
        if let Some(value) = headers.get_mut(IF_NONE_EXIST) {
            let invalid = || refusal(StatusCode::BAD_REQUEST, "If-None-Exist is not valid");
            let search = value.to_str().map_err(|_| invalid())?;
            let search = self.session.restore(origin, |issued| issued.restore_form(search, true));
            *value = search.map_err(bad_request)?.parse().map_err(|_| invalid())?;
        }
        for (name, value) in headers.iter_mut().filter(|(name, _)| {
            *name == header::IF_MATCH || is_about_pages(name) || self.has_person(name) || self.has_replaced_value(name)
        }) {
            let text = String::from_utf8_lossy(value.as_bytes()).into_owned();
            let restore = |issued: &mut IssuedStandIns| {
                let parts = text.split('"');
                parts.map(|part| issued.restore(part)).collect::<Result<Vec<_>, _>>()
            };
            let restored = self.session.restore(origin, restore).map_err(bad_request)?.join("\"");
            if restored != text {
                *value = HeaderValue::from_bytes(restored.as_bytes())
                    .map_err(|_| refusal(StatusCode::BAD_REQUEST, format!("{name} is not valid")))?;
            }
        }
        Ok(())
    }

    /// Returns whether a header is named after a person field, as `X-Patient-Id` is.
    fn has_person(&self, name: &HeaderName) -> bool {
        let field = name.as_str().strip_prefix("x-").unwrap_or(name.as_str());
        field.replace(['-', '_'], "").ends_with("patientid")
            || field != "id" && self.session.with_rules(|rules| rules.name_person(field))
    }

    /// Returns whether a header is named after another field that gets stand-ins, as `X-SSN` is.
    fn has_replaced_value(&self, name: &HeaderName) -> bool {
        let field = name.as_str().strip_prefix("x-").unwrap_or(name.as_str());
        let is_replaced = |rules: &Rules| rules.have_rule_for(field) && !rules.keep_wherever_ruled(field);
        !PROTOCOL_HEADERS.contains(name) && self.session.with_rules(is_replaced)
    }

    fn note_people_in_headers(&self, headers: &HeaderMap, origin: &mut Origin) {
        for (name, id) in headers.iter().filter(|(name, _)| self.has_person(name)) {
            let id = id.to_str().unwrap_or_default();
            let may_name_sender = ["client-id", "user-id", "user"].contains(&name.as_str().trim_start_matches("x-"));
            let is_new = !origin.named_people.iter().any(|named| named == id);
            if is_new && (!may_name_sender || origin.restored_texts.contains(id)) {
                named_people::add(id, &mut origin.named_people);
                // The API may ignore the header, and `--allow` cannot forbid it, so it must not decide whose a record is.
                named_people::add(named_people::OTHER_PEOPLE, &mut origin.named_people);
            }
        }
    }

    fn note_people_in_form(&self, form: &str, path: &str, origin: &mut Origin) {
        self.session.with_rules(|rules| {
            named_people::in_form(form, path, rules, &mut origin.named_people);
            origin.note_statements_in_form(form, rules);
            let mut parameters = form_urlencoded::parse(form.as_bytes());
            origin.has_other_key |= parameters.any(|(name, _)| named_people::is_other_key(&name, rules));
        });
    }

    fn restore_body(&self, head: &request::Parts, body: Bytes, origin: &mut Origin) -> Result<Bytes, DataRefusal> {
        let headers = &head.headers;
        let media_type = media_type(headers);
        let text = std::str::from_utf8(&body)
            .ok()
            .filter(|_| !headers.contains_key(header::CONTENT_ENCODING));
        let earlier_count = origin.restored.len();
        let restored = match text {
            _ if body.is_empty() => return Ok(body),
            Some(text) if is_json(&media_type) => self.session.restore_body(origin, head.uri.path(), text),
            Some(text) if media_type == "application/x-www-form-urlencoded" => {
                let is_fhir = self.session.with_rules(Rules::writes_fhir);
                let form = self
                    .session
                    .restore(origin, |issued| issued.restore_form(text, is_fhir));
                self.session.check_parameters(origin, text, false);
                form.inspect(|form| self.note_people_in_form(form, head.uri.path(), origin))
            }
            _ => {
                let reason = "a request's body must be JSON or a form, so that its data tokens can be turned back";
                return Err(refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
            }
        };
        let restored = restored.map_err(bad_request)?;
        let charset = charset_parameter(headers).replace(['-', '"'], "");
        let mut values = origin.restored.iter().skip(earlier_count);
        if !charset.is_empty() && !charset.ends_with("=utf8") && values.any(|restored| !restored.value().is_ascii()) {
            let reason = "a stand-in in the body stands for a value outside ASCII; send the body with charset=utf-8";
            return Err(refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
        }
        Ok(restored.into())
    }
}

/// Returns whether a POST asks PostgREST to update the rows that exist.
fn is_upsert(head: &request::Parts) -> bool {
    let mut preferences = head
        .headers
        .get_all("prefer")
        .iter()
        .filter_map(|value| value.to_str().ok());
    preferences.any(|preference| preference.contains("merge-duplicates"))
        || head.uri.query().is_some_and(|query| query.contains("on_conflict="))
}

/// Removes the parameter that repeats the token of a link from a request, and returns the token.
fn take_link_parameter(head: &mut request::Parts) -> Result<Option<String>, DataRefusal> {
    let token_in = |parameter: &str| Some(parameter.strip_prefix(LINK_PARAMETER)?.strip_prefix('=')?.to_owned());
    // A client may follow a template without expanding it.
    let query = head.uri.query().unwrap_or_default();
    let template = [("{&", "}"), ("%7B&", "%7D")]
        .into_iter()
        .find_map(|(start, end)| query.strip_suffix(end)?.rsplit_once(start));
    let parameters = || template.map_or(query, |(before, _)| before).split('&');
    let Some(token) = parameters().find_map(token_in) else {
        return Ok(None);
    };
    let others: Vec<&str> = parameters().filter(|parameter| token_in(parameter).is_none()).collect();
    head.uri = parse_address(&join_query(head.uri.path(), &others.join("&")))?;
    Ok(Some(token))
}

/// Returns `query` without the number of the page that `link` leads to anyway.
fn without_page_of(link: &Link, query: &str) -> String {
    let page = page_parameter(&link.address);
    let others = query.split('&').filter(|parameter| Some(*parameter) != page);
    others.collect::<Vec<_>>().join("&")
}

fn parse_address(address: &str) -> Result<Uri, DataRefusal> {
    address
        .parse()
        .map_err(|_| refusal(StatusCode::BAD_REQUEST, "the request's address is not valid"))
}

fn join_query(address: &str, query: &str) -> String {
    match (query, address.contains('?')) {
        ("", _) => address.to_owned(),
        (query, has_query) => format!("{address}{}{query}", if has_query { '&' } else { '?' }),
    }
}

/// Returns the path and the query of `link`, followed by the request's own `query`. The link must lead to `target`.
fn follow_link(link: &str, query: &str, target: &Target) -> Result<String, DataRefusal> {
    // The optional parameters of a template, as in `/patients/7{?projection}`, are the request's own.
    let link = ["#", "{?", "{&"]
        .iter()
        .fold(link, |link, end| link.split(end).next().unwrap_or(link));
    // Some servers do not escape the JSON in a query.
    let link = link.chars().fold(String::new(), |mut escaped, sign| {
        match sign.is_ascii_graphic() && !"\"<>`".contains(sign) {
            true => escaped.push(sign),
            false => escaped.extend(sign.to_string().bytes().map(|byte| format!("%{byte:02X}"))),
        }
        escaped
    });
    let link = link
        .strip_prefix("//")
        .map_or(link.clone(), |rest| format!("https://{rest}"));
    let path = match link.split_once("://").filter(|_| !link.starts_with('/')) {
        Some((scheme, rest)) => {
            let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            let path = if path.starts_with('/') {
                path.to_owned()
            } else {
                format!("/{path}")
            };
            let default_port = if scheme == "http" { 80 } else { HTTPS_PORT };
            // Behind a load balancer, some servers name themselves with http.
            let is_target = |port| Target::parse(authority, port).as_ref() == Ok(target);
            (is_target(default_port) || is_target(HTTPS_PORT)).then_some(path)
        }
        None => Some(link.clone()),
    };
    match path.filter(|path| path.starts_with('/') && !path.starts_with("//")) {
        Some(path) => Ok(join_query(&path, query)),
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
    // Some servers treat the underscores in a header's name as hyphens.
    (head.headers.keys()).any(|name| METHOD_HEADERS.contains(&&*name.as_str().replace('_', "-")))
        || form_has_override(head.uri.query().unwrap_or_default().as_bytes())
        || body_has_override
}

/// Returns whether a header has a cursor, a page or a number of records, as `X-Next-Page` and `x-ms-continuation` do.
pub(crate) fn is_about_pages(name: &HeaderName) -> bool {
    // Without such a header, the first page would pass for the whole list.
    let leads_to_page = |word: &str| {
        word.starts_with("next") && word != "nextjs"
            || ["continuation", "cursor", "locator", "pagination"].contains(&word)
    };
    name.as_str().split('-').any(leads_to_page) || has_only_page_words(name)
}

/// Returns whether all words in the name of a header are about paging, so that it cannot mean a person's id.
pub(crate) fn has_only_page_words(name: &HeaderName) -> bool {
    const PAGE_WORDS: [&str; 9] = [
        "next",
        "prev",
        "page",
        "pages",
        "totalpages",
        "cursor",
        "continuation",
        "total",
        "more",
    ];
    const OTHER_WORDS: [&str; 12] = [
        "x",
        "current",
        "last",
        "ms",
        "wp",
        "pagination",
        "per",
        "has",
        "token",
        "count",
        "records",
        "objects",
    ];
    let words = || name.as_str().split('-');
    words().any(|word| PAGE_WORDS.contains(&word))
        && words().all(|word| PAGE_WORDS.contains(&word) || OTHER_WORDS.contains(&word))
}

pub(crate) fn is_json(media_type: &str) -> bool {
    media_type.ends_with("/json") || media_type.ends_with("+json")
}

impl DataFilter for ApiFilter {
    fn rule_set(&self) -> String {
        self.session.rule_set().to_string()
    }

    fn filter_request<'a>(
        self: Arc<Self>,
        target: &'a Target,
        head: &'a mut request::Parts,
        body: Bytes,
    ) -> BoxFuture<'a, Result<FilteredRequest, DataRefusal>> {
        Box::pin(async move { self.restore_request(target, head, body).await })
    }
}
