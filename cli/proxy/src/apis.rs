//! The known APIs: their hosts, where requests carry the key, and the variables that clients read. The built-in table
//! is `apis.toml`, and a user can add entries of the same form.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::LazyLock;

use http::HeaderName;
use serde::Deserialize;
use thiserror::Error;

use crate::aws;
use crate::host::{HTTPS, Host, Target};

/// The built-in table of APIs, as TOML.
const BUILT_IN_APIS: &str = include_str!("apis.toml");

/// The minimum number of characters after a key's prefix. A shorter placeholder could occur in other text.
const KEY_CHARS_MIN: usize = 16;

/// Length of a placeholder for an API whose keys have no known form.
const PLACEHOLDER_CHARS: usize = 40;

/// Where a request carries the key, unless the program has put the placeholder elsewhere.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyPlacement {
    /// `Authorization: Bearer KEY`.
    Bearer,
    /// A separate header field.
    Header(HeaderName),
    /// `Authorization: Basic`, with the key as the password of this user.
    Basic(String),
    /// An AWS signature, if the program has signed the request with the placeholder.
    Aws,
    /// Only where the program has put the placeholder, because such hosts also accept other credentials.
    Placeholder,
}

/// One or more hosts that expect the key in the same place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Site {
    /// A host name, or `*.domain`.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The position of the key in a request.
    pub place: KeyPlacement,
}

impl Site {
    /// Returns whether the target is one of these hosts.
    #[must_use]
    pub fn covers(&self, target: &Target) -> bool {
        let is_excluded = self.place == KeyPlacement::Aws && aws::uses_other_credentials(&target.host);
        self.port == target.port && target.host.is_in(&self.host) && !is_excluded
    }
}

/// Parses `host`, `host:port` or `*.domain`. If the key is not a bearer token, `,header=NAME`, `,user=NAME`,
/// `,sign=aws` or `,placeholder` follows.
impl FromStr for Site {
    type Err = BadService;

    fn from_str(text: &str) -> Result<Self, BadService> {
        let (host, place) = match text.split_once(',') {
            Some((host, place)) => (host, Some(place.split_once('=').unwrap_or((place, "")))),
            None => (text, None),
        };
        let (wildcard, name) = host.strip_prefix("*.").map_or(("", host), |name| ("*.", name));
        let target = Target::parse(name, HTTPS).map_err(|_| BadService::Host)?;
        let place = match place {
            None => KeyPlacement::Bearer,
            Some(("header", name)) => KeyPlacement::Header(name.parse().map_err(|_| BadService::Place)?),
            Some(("user", user)) if !user.is_empty() && !user.contains(':') => KeyPlacement::Basic(user.to_owned()),
            Some(("sign", "aws")) => KeyPlacement::Aws,
            Some(("placeholder", "")) => KeyPlacement::Placeholder,
            Some(_) => return Err(BadService::Place),
        };
        Ok(Self {
            host: format!("{wildcard}{}", target.host.as_str()),
            port: target.port,
            place,
        })
    }
}

/// The description of one API, as it is written in `apis.toml` or in a configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The API's hosts, each with the placement of the key ([`Site`]).
    #[serde(default)]
    pub hosts: Vec<String>,
    /// An example host, if each customer has a separate one.
    #[serde(default)]
    pub own_host: Option<String>,
    /// The variables in which the API's clients look for a key.
    #[serde(default)]
    pub variables: Vec<String>,
    /// Variables to remove, because they would make clients use another key or host.
    #[serde(default)]
    pub unset: Vec<String>,
    /// The URL parameters in which the API also accepts a key.
    #[serde(default)]
    pub key_parameters: Vec<String>,
    /// The variable in which clients look for a base URL, and the path that they expect in it.
    #[serde(default)]
    pub base_url: Option<(String, String)>,
    /// The user name with which git sends the key.
    #[serde(default)]
    pub git_user: Option<String>,
    /// The key formats, each as a prefix and the number of characters after it. Some clients check the format.
    #[serde(default)]
    pub key_forms: Vec<(String, usize)>,
    /// The web page on which users replace a key.
    pub renew: Option<String>,
}

/// An API that the proxy can serve, with its hosts and the variables of its clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// The API's name on the command line and in logs.
    pub name: String,
    /// The API's hosts. A base URL leads to the first.
    pub sites: Vec<Site>,
    /// URL parameters in which the API also accepts a key; the proxy removes them.
    pub key_parameters: Vec<String>,
    /// The variables in which the API's clients look for a key.
    pub key_variables: Vec<String>,
    /// Variables that would make its clients use another key.
    pub other_variables: Vec<String>,
    /// The variable for the clients' base URL, and the path that they expect in it. It is set only if the API is not at
    /// its usual host, because some clients behave differently once they find the variable.
    pub url_variable: Option<(String, String)>,
    /// The user name with which git sends the key.
    pub git_user: Option<String>,
    /// The key formats, each as a prefix and the number of characters after it. The usual format comes first.
    pub key_forms: Vec<(String, usize)>,
}

/// Why a value of `--proxy`, or an entry of the table, is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BadService {
    /// The argument has no `=`, and so no path.
    #[error("write it as SERVICE=path/of/secret, or NAME=path/of/secret@host")]
    NoPath,
    /// An invalid service name.
    #[error("a service's name has small letters, digits and '-'")]
    Name,
    /// An unknown service without a host.
    #[error("'{0}' is not one of {1}; for another API write {0}=path/of/secret@host")]
    Unknown(String, String),
    /// No valid host after the `@`.
    #[error("after '@' write a host, such as api.example.com or localhost:8000, without http://")]
    Host,
    /// An invalid option after the host.
    #[error("only ',header=NAME' or ',user=NAME' may follow the host")]
    Place,
    /// A variable name that shells do not accept.
    #[error("'{0}' is not a valid variable name: use letters, digits and _")]
    Variable(String),
    /// Placeholders of this form would be too short to be found.
    #[error("keys of the form '{0}' are too short: at least {KEY_CHARS_MIN} characters must follow the prefix")]
    Form(String),
    /// An entry without a host.
    #[error("'{0}' has no hosts")]
    NoHosts(String),
    /// Each customer of this API has a host of their own.
    #[error("{0} has a host for each customer; write {0}=path/of/secret@{1}")]
    OwnHost(String, String),
}

/// All APIs that `--proxy` knows by name.
#[derive(Debug, Clone)]
pub struct Apis(BTreeMap<String, Entry>);

impl Apis {
    pub(crate) fn entries(&self) -> &BTreeMap<String, Entry> {
        &self.0
    }

    /// Returns the built-in APIs.
    #[must_use]
    pub fn known() -> &'static Self {
        // A unit test reads the table; a mistake in it would leave it empty.
        static KNOWN: LazyLock<Apis> = LazyLock::new(|| Apis(toml::from_str(BUILT_IN_APIS).unwrap_or_default()));
        &KNOWN
    }

    /// Returns these APIs plus the user's entries. An entry replaces an earlier one of the same name.
    ///
    /// # Errors
    /// Returns the name of an invalid entry, with the reason.
    pub fn with(&self, user_entries: BTreeMap<String, Entry>) -> Result<Self, (String, BadService)> {
        let mut entries = self.0.clone();
        for (name, entry) in user_entries {
            service(&name, &entry).map_err(|error| (name.clone(), error))?;
            entries.insert(name, entry);
        }
        Ok(Self(entries))
    }

    /// Returns whether the user has defined or overridden this API.
    #[must_use]
    pub fn is_own(&self, name: &str) -> bool {
        self.0.get(name) != Self::known().0.get(name)
    }

    /// Returns the names of the APIs.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Looks up the API that a `--proxy` argument names, and applies the argument's host.
    ///
    /// # Errors
    /// The name is unknown, and no host was given.
    pub fn find(&self, spec: &ApiSpec) -> Result<Service, BadService> {
        let entry = self.0.get(&spec.name);
        let mut api = match entry {
            Some(entry) => service(&spec.name, entry)?,
            None if spec.site.is_some() => Service::unknown(&spec.name),
            None => {
                let names: Vec<&str> = self.names().collect();
                return Err(BadService::Unknown(spec.name.clone(), names.join(", ")));
            }
        };
        let own_host = entry.and_then(|entry| entry.own_host.as_ref());
        if let (Some(example), None) = (own_host, &spec.site) {
            let host = example.split(',').next().unwrap_or_default();
            return Err(BadService::OwnHost(spec.name.clone(), host.to_owned()));
        }
        if let Some((site, has_placement)) = &spec.site {
            let mut site = site.clone();
            if let (false, Some(usual)) = (has_placement, api.sites.first()) {
                site.place = usual.place.clone();
            }
            api.sites = vec![site];
        }
        let usual = Self::known().0.get(&spec.name).and_then(|entry| entry.hosts.first());
        let usual: Option<Site> = usual.and_then(|host| host.parse().ok());
        if usual.map(|site| site.host) != api.sites.first().map(|site| site.host.clone()) {
            api.url_variable = entry.and_then(|entry| entry.base_url.clone());
        }
        Ok(api)
    }
}

fn check_name(name: &str) -> Result<(), BadService> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    match !name.is_empty() && name.bytes().all(is_allowed) {
        true => Ok(()),
        false => Err(BadService::Name),
    }
}

fn service(name: &str, entry: &Entry) -> Result<Service, BadService> {
    check_name(name)?;
    let valid =
        |name: &&String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') && !name.is_empty();
    if let Some(variable) = entry.variables.iter().find(|name| !valid(name)) {
        return Err(BadService::Variable(variable.clone()));
    }
    if let Some((prefix, _)) = entry.key_forms.iter().find(|(_, length)| *length < KEY_CHARS_MIN) {
        return Err(BadService::Form(prefix.clone()));
    }
    let hosts = entry.hosts.iter().chain(&entry.own_host);
    let sites = hosts.map(|host| host.parse()).collect::<Result<Vec<_>, _>>()?;
    if sites.is_empty() {
        return Err(BadService::NoHosts(name.to_owned()));
    }
    let defaults = Service::unknown(name);
    Ok(Service {
        sites,
        key_parameters: entry.key_parameters.clone(),
        key_variables: match entry.variables.is_empty() {
            true => defaults.key_variables,
            false => entry.variables.clone(),
        },
        other_variables: entry.unset.clone(),
        git_user: entry.git_user.clone(),
        key_forms: match entry.key_forms.is_empty() {
            true => defaults.key_forms,
            false => entry.key_forms.clone(),
        },
        name: defaults.name,
        url_variable: None,
    })
}

/// An argument of `--proxy`: `SERVICE=path`, or `NAME=path@host[:port][,header=NAME|,user=NAME]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiSpec {
    /// The API's name.
    pub name: String,
    /// The path of the secret that holds its key.
    pub path: String,
    /// The host that the argument names, and whether the argument also sets the key's placement.
    pub site: Option<(Site, bool)>,
}

impl FromStr for ApiSpec {
    type Err = BadService;

    fn from_str(text: &str) -> Result<Self, BadService> {
        let (name, rest) = text.split_once('=').ok_or(BadService::NoPath)?;
        check_name(name)?;
        let (path, site) = match rest.split_once('@') {
            Some((path, at)) => (path, Some((at.parse()?, at.contains(',')))),
            None => (rest, None),
        };
        if site
            .as_ref()
            .is_some_and(|(site, _): &(Site, bool)| site.host.starts_with('*'))
        {
            return Err(BadService::Host);
        }
        Ok(Self {
            name: name.to_owned(),
            path: path.to_owned(),
            site,
        })
    }
}

impl Service {
    /// Returns the host to which the API's base URL leads.
    #[must_use]
    pub fn main(&self) -> Option<Target> {
        let site = self.sites.first()?;
        let host: Host = site.host.parse().ok()?;
        Some(Target { host, port: site.port })
    }

    /// Returns the defaults for an API that is not in the table. Most APIs accept a bearer token, so that is assumed.
    fn unknown(name: &str) -> Self {
        let variable = name.to_ascii_uppercase().replace('-', "_");
        Self {
            name: name.to_owned(),
            sites: Vec::new(),
            key_parameters: Vec::new(),
            key_variables: vec![format!("{variable}_API_KEY"), format!("{variable}_TOKEN")],
            other_variables: Vec::new(),
            url_variable: None,
            git_user: None,
            key_forms: vec![(String::new(), PLACEHOLDER_CHARS)],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Result<Service, BadService> {
        Apis::known().find(&text.parse()?)
    }

    #[test]
    fn each_entry_of_the_table_is_valid() {
        let table: BTreeMap<String, Entry> = toml::from_str(BUILT_IN_APIS).unwrap();
        assert!(table.len() > 10);
        for (name, entry) in &table {
            service(name, entry).unwrap();
        }
    }

    #[test]
    fn a_known_service_needs_its_name_alone() {
        let service = found("anthropic=prod/anthropic/key").unwrap();
        let site = &service.sites[0];
        assert_eq!((site.host.as_str(), site.port), ("api.anthropic.com", 443));
        assert_eq!(site.place, KeyPlacement::Header(HeaderName::from_static("x-api-key")));
        assert_eq!(service.url_variable, None);
    }

    #[test]
    fn a_custom_host_follows_the_path() {
        let service = found("jira=prod/jira@Corp.Atlassian.net:8443,user=me@example.com").unwrap();
        let [site] = service.sites.as_slice() else {
            panic!("one host")
        };
        assert_eq!((site.host.as_str(), site.port), ("corp.atlassian.net", 8443));
        assert_eq!(site.place, KeyPlacement::Basic("me@example.com".to_owned()));
        assert_eq!(service.key_variables, ["JIRA_API_KEY", "JIRA_TOKEN"]);
        // A known service keeps its key placement and variables on another host.
        let service = found("anthropic=prod/key@gateway.corp").unwrap();
        let [site] = service.sites.as_slice() else {
            panic!("one host")
        };
        assert_eq!(site.place, KeyPlacement::Header(HeaderName::from_static("x-api-key")));
        assert!(service.url_variable.is_some());
    }

    #[test]
    fn a_user_adds_an_api_or_replaces_one() {
        let own =
            "[acme]\nhosts = ['*.acme.example,header=X-Acme']\nvariables = ['ACME']\n[openai]\nhosts = ['llm.corp']";
        let apis = Apis::known().with(toml::from_str(own).unwrap()).unwrap();
        let acme = apis.find(&"acme=prod/acme".parse().unwrap()).unwrap();
        assert_eq!(
            (acme.sites[0].host.as_str(), &*acme.key_variables),
            ("*.acme.example", &["ACME".to_owned()][..])
        );
        let openai = apis.find(&"openai=prod/openai".parse().unwrap()).unwrap();
        assert_eq!(openai.sites[0].host, "llm.corp");
        for bad in [
            "[acme]",
            "[acme]\nhosts = ['a b']",
            "[Acme]\nhosts = ['a.example']",
            "[acme]\nhosts = ['a.example']\nkey_forms = [['', 0]]",
            "[acme]\nhosts = ['a.example']\nvariables = ['ACME-KEY']",
        ] {
            assert!(Apis::known().with(toml::from_str(bad).unwrap()).is_err(), "{bad}");
        }
    }

    #[test]
    fn invalid_services_get_a_helpful_error() {
        for (text, part) in [
            ("openai", "SERVICE=path"),
            ("OpenAI=prod/key", "small letters"),
            ("acme=prod/key", "acme=path/of/secret@host"),
            ("azure-openai=prod/key", "@RESOURCE.openai.azure.com"),
            ("acme=prod/key@a b", "write a host"),
            ("acme=prod/key@*.a.example", "write a host"),
            ("acme=prod/key@a.com,body=x", "may follow the host"),
            ("acme=prod/key@a.com,user=a:b", "may follow the host"),
        ] {
            let message = found(text).unwrap_err().to_string();
            assert!(message.contains(part), "{text}: {message}");
        }
    }
}
