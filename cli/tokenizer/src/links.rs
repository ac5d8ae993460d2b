//! Replaces a link with a token that the proxy can follow.

use std::borrow::Cow;
use std::sync::Arc;

use crate::LINK_PARAMETER;
use crate::document::Field;
use crate::echoes::RestoredValue;
use crate::json::is_identifier;
use crate::keys::{KeyVersion, Person};
use crate::known_person::VALUE_CHARS_MIN;
use crate::rules::Kind;
use crate::stand_ins::StandInWriter;
use crate::text::{fold, words};
use crate::tokenizer::StandInKind;

/// The beginnings of the words in the names of the links that lead to a page of the same list.
const PAGE_LINK_WORDS: [&[u8; 4]; 5] = [b"next", b"prev", b"firs", b"last", b"self"];

/// Where the token of a link leads.
#[derive(Clone)]
pub struct Link {
    /// The address, with an absolute path.
    pub address: String,
    /// The request that the link continues, if it is a redirect or leads to another page.
    pub request: Option<Arc<ContinuedRequest>>,
}

/// What a request has said, and what its other pages may leave unsaid.
pub struct ContinuedRequest {
    /// The values that it had in place of stand-ins.
    pub restored: Vec<RestoredValue>,
    /// The ids of the people whom it named.
    pub named_people: Vec<String>,
    /// Its path.
    pub subject: String,
}

/// Returns whether a field of this name leads to a page of its list.
pub(crate) fn leads_to_page(field: &str) -> bool {
    let mut parts = field.as_bytes().windows(4);
    parts.any(|part| PAGE_LINK_WORDS.iter().any(|word| part.eq_ignore_ascii_case(*word)))
}

/// Returns the parameter of `link` that is like `page=2`.
pub fn page_parameter(link: &str) -> Option<&str> {
    const DIGITS_MAX: usize = 4;
    let is_counter = |number: &str| number.len() <= DIGITS_MAX && number.parse::<u16>().is_ok();
    let mut parameters = link.split_once('?')?.1.split(['&', '#']);
    parameters.find(|parameter| parameter.strip_prefix("page=").is_some_and(is_counter))
}

/// Returns the names at the end of a URI template (RFC 6570) such as `/patients{?name,page}`.
fn template_parameters(link: &str) -> Option<&str> {
    let names = link.strip_suffix('}')?.rsplit_once('{')?.1.strip_prefix(['?', '&'])?;
    let is_name = |name: &str| is_identifier(name.trim_end_matches('*'));
    names.split(',').all(is_name).then_some(names)
}

impl StandInWriter<'_> {
    /// Returns whether the host of `link` is named after `person`, as `annlee.example.org` is.
    pub(crate) fn has_personal_host(&self, link: &str, person: &Person) -> bool {
        self.other_host_in(link).is_some_and(|host| {
            let known_values = &self.tokenizer.known_values;
            known_values.has_name_inside(person.token(), host)
                || !known_values
                    .find_for_person(person.token(), host, Kind::Label)
                    .is_empty()
        })
    }

    /// Returns whether the field at `position` is a link outside any record whose host has a word of a name near it.
    pub(crate) fn has_host_of_neighbour(&self, position: usize) -> bool {
        const NEIGHBOURS: usize = 1_000;
        const NAMES_MAX: usize = 8;
        let (before, after) = self.fields.split_at(position);
        let link = after.first().filter(|field| {
            field.kind == Kind::Link && field.person.is_none() && !field.is_page_link && !field.is_fhir
        });
        let Some(host) = link
            .and_then(|link| self.other_host_in(link.value.canonical()))
            .map(fold)
        else {
            return false;
        };
        let is_name = |field: &&Field| field.kind == Kind::Name && field.person.is_none();
        let earlier = before.iter().rev().take(NEIGHBOURS).filter(is_name).take(NAMES_MAX);
        let mut names = earlier.chain(after.iter().take(NEIGHBOURS).filter(is_name).take(NAMES_MAX));
        names.any(|name| {
            words(&fold(name.value.canonical())).any(|word| word.len() >= VALUE_CHARS_MIN && host.contains(word))
        })
    }

    /// Returns the host of `link`, unless that is the API's.
    fn other_host_in<'l>(&self, link: &'l str) -> Option<&'l str> {
        let host = link.split_once("://")?.1.split(['/', ':', '?', '#']).next();
        host.filter(|host| !host.eq_ignore_ascii_case(&self.lookups.api_host))
    }

    /// Returns a link with a token in place of its path and its query. Clients check that a link begins with their base
    /// URL, so it keeps the segments that the program has sent itself.
    pub(crate) fn link(&mut self, written: &str, continues_request: bool) -> String {
        let link = &*resolve(written, &self.lookups.api_path);
        let token = self.tokenizer.keys.identifier(link);
        let target = Link {
            address: link.to_owned(),
            request: self.lookups.request.clone().filter(|_| continues_request),
        };
        let token = self.give_out(token, written, StandInKind::Link(target));
        let address = link.split(['?', '#']).next().unwrap_or_default();
        let (origin, path) = match address.split_once("://") {
            Some((scheme @ ("http" | "https"), rest)) => {
                let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                let host = authority.rsplit('@').next().unwrap_or_default();
                let is_host = host
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
                let is_own = host
                    .split(':')
                    .next()
                    .is_some_and(|name| name.eq_ignore_ascii_case(&self.lookups.api_host));
                let host = if is_own {
                    Some(host.to_owned())
                } else {
                    self.hide_echoes(host).ok()
                }
                .filter(|_| is_host);
                (format!("{scheme}://{}", host.as_deref().unwrap_or("invalid")), path)
            }
            _ => (String::new(), address),
        };
        let pairs = path.split('/').zip(self.lookups.request_path.split('/'));
        let common = pairs
            .take_while(|(segment, own)| segment == own)
            .map(|(segment, _)| segment);
        let base: String = common
            .filter(|segment| !segment.is_empty())
            .flat_map(|segment| ["/", segment])
            .collect();
        // Some clients take only the query from the link to the next page.
        let shown = match link.contains('?') && !self.lookups.request_path.is_empty() {
            // Others take only the number of the page.
            true => match page_parameter(link)
                .filter(|_| continues_request && self.tokenizer.keys.version() == KeyVersion::Two)
            {
                Some(page) => format!("{origin}{base}/{token}?{page}&{LINK_PARAMETER}={token}"),
                None => format!("{origin}{base}/{token}?{LINK_PARAMETER}={token}"),
            },
            false => format!("{origin}{base}/{token}"),
        };
        // A path would take the place of the proxy's own, which the program's base URL has.
        let shown = match shown.find('?').filter(|_| written.starts_with('?')) {
            Some(start) if self.tokenizer.keys.version() == KeyVersion::Two => shown[start..].to_owned(),
            _ => shown,
        };
        let is_relative =
            !written.starts_with(['/', '?']) && origin.is_empty() && self.tokenizer.keys.version() == KeyVersion::Two;
        let shown = match shown
            .strip_prefix(&format!("{base}/"))
            .filter(|rest| is_relative && rest.contains('?'))
        {
            Some(rest) => rest.to_owned(),
            None => shown,
        };
        match template_parameters(link)
            .filter(|_| shown.contains('?') && self.tokenizer.keys.version() == KeyVersion::Two)
        {
            Some(names) => format!("{shown}{{&{}}}", self.hide_echoes(names).unwrap_or_default()),
            None => shown,
        }
    }
}

/// Returns `link` with an absolute path, if it is relative to `base_path`.
fn resolve<'a>(link: &'a str, base_path: &str) -> Cow<'a, str> {
    let address = link.split(['?', '#']).next().unwrap_or_default();
    match base_path.rsplit_once('/') {
        Some(_) if address.is_empty() => format!("{base_path}{link}").into(),
        Some((directory, _)) if !address.starts_with('/') && !address.contains(':') => {
            let (mut directory, mut link) = (directory, link.trim_start_matches("./"));
            while let Some(rest) = link.strip_prefix("../") {
                (directory, link) = (directory.rsplit_once('/').unwrap_or_default().0, rest);
            }
            format!("{directory}/{link}").into()
        }
        _ => link.into(),
    }
}
