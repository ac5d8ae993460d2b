//! The environment variables through which clients find the proxy, trust it, and get a placeholder that looks like a
//! key.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use http::Uri;

use crate::bound::Bound;
use crate::host::{HTTPS, Host, Target};
use crate::proxy::Proxy;

/// Clients look for the proxy here. curl reads only the lower-case `http_proxy`.
const PROXY: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"];

/// Clients look here first. These are only needed if the user's settings name another proxy: a sandbox within the run may
/// change the variables above, and not these.
const PROXY_FIRST: [&str; 2] = ["CARGO_HTTP_PROXY", "npm_config_https_proxy"];

/// Clients look for certificates here. Most ignore all other sources once the variable is set.
const CERTIFICATES: [&str; 15] = [
    "SSL_CERT_FILE",
    "NODE_EXTRA_CA_CERTS",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "GIT_SSL_CAINFO",
    "AWS_CA_BUNDLE",
    "PIP_CERT",
    "npm_config_cafile",
    "CARGO_HTTP_CAINFO",
    "CODEX_CA_CERTIFICATE",
    "DENO_CERT",
    "NIX_SSL_CERT_FILE",
    "CLOUDSDK_CORE_CUSTOM_CA_CERTS_FILE",
    "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH",
    "HTTPLIB2_CA_CERTS",
];

/// Hosts that clients reach without the proxy, since these names mean the client's own machine. Not `::1`: some clients take it
/// for a host with a port, and fail. The proxy passes that on.
const LOOPBACK: &str = "localhost,127.0.0.1";

/// Files to which the variables point.
#[derive(Debug, Clone)]
pub struct Files {
    /// Certificates as PEM.
    pub pem: PathBuf,
    /// The same certificates as a Java key store.
    pub java: PathBuf,
    /// The settings of wget, which looks for certificates nowhere else ([`wget`]).
    pub wget: PathBuf,
    /// Whether settings of git, npm or cargo name a proxy.
    pub other_proxy: bool,
    /// The user's settings of npm, with its placeholder ([`npm`]).
    pub npm: Option<PathBuf>,
    /// The script [`NODE`].
    pub node: PathBuf,
    /// A folder with the module [`PYTHON`].
    pub python: PathBuf,
}

/// A script that each Node process runs before its program. It leads connections to APIs to the proxy, because many clients
/// ignore proxy variables.
pub const NODE: &str = include_str!("preloaded/node.cjs");

/// The same for Python, which runs a module of this name before each program. It expects the run's own certificate beside
/// it, as `authority.pem`.
pub const PYTHON: (&str, &str) = ("sitecustomize.py", include_str!("preloaded/sitecustomize.py"));

/// Tells the preloaded modules where the proxy is and which hosts lead there: `127.0.0.1:8080 api.openai.com:443`. It also
/// marks the environment of a run.
pub const MARK: &str = "SYMBOLON_RUN";

/// The user's settings of wget, plus the certificates that it must trust.
#[must_use]
pub fn wget(given: &str, pem: &Path) -> String {
    format!("{given}\nca_certificate = {}\n", pem.display())
}

/// The user's settings of npm, with a token for its registry; `None` without a key for it. A variable cannot hold the token:
/// its name would have characters that some shells drop.
#[must_use]
pub fn npm(given: &str, proxy: &Proxy) -> Option<String> {
    const REGISTRY: &str = "registry.npmjs.org";
    let bound = proxy.bound().iter();
    let mut bound = bound.filter(|bound| bound.service.sites.iter().any(|site| site.host == REGISTRY));
    let placeholder = &bound.next()?.placeholder;
    Some(format!("{given}\n//{REGISTRY}/:_authToken={placeholder}\n"))
}

/// All variables for the program. `given` reads the environment that it would have without them.
#[must_use]
pub fn variables(proxy: &Proxy, files: &Files, given: impl Fn(&str) -> Option<OsString>) -> Vec<(String, OsString)> {
    let text = |name: &str| given(name).and_then(|value| value.into_string().ok());
    let url = proxy.url();
    let mut all: Vec<(String, OsString)> = Vec::new();
    let mut set = |name: &str, value: OsString| all.push((name.to_owned(), value));
    let first = PROXY_FIRST.iter().filter(|_| files.other_proxy);
    for name in PROXY.iter().chain(first) {
        set(name, url.clone().into());
    }
    let direct = text("NO_PROXY").or_else(|| text("no_proxy")).unwrap_or_default();
    let direct = no_proxy(
        &direct,
        proxy
            .bound()
            .iter()
            .flat_map(|bound| &bound.service.sites)
            .map(|site| &*site.host),
    );
    for name in ["NO_PROXY", "no_proxy"] {
        set(name, direct.clone().into());
    }
    for name in CERTIFICATES {
        set(name, files.pem.clone().into());
    }
    set("WGETRC", files.wget.clone().into());
    if let Some(npm) = &files.npm {
        set("npm_config_userconfig", npm.clone().into());
    }
    set("NODE_USE_ENV_PROXY", "1".into());
    let sites = proxy.bound().iter().flat_map(|bound| &bound.service.sites);
    let led = sites.flat_map(|site| {
        let names = match Host::THIS_MACHINE.contains(&&*site.host) {
            true => Host::THIS_MACHINE.to_vec(),
            false => vec![&*site.host],
        };
        names.into_iter().map(|host| format!(" {host}:{}", site.port))
    });
    set(MARK, format!("{}{}", proxy.address(), led.collect::<String>()).into());
    let python = [files.python.clone().into_os_string()].into_iter();
    let python = python.chain(given("PYTHONPATH").filter(|path| !path.is_empty()));
    set("PYTHONPATH", python.collect::<Vec<_>>().join(":".as_ref()));
    let node = text("NODE_OPTIONS")
        .into_iter()
        .chain([format!("--require \"{}\"", files.node.display())]);
    set("NODE_OPTIONS", node.collect::<Vec<_>>().join(" ").into());
    set(
        "JAVA_TOOL_OPTIONS",
        java(proxy, &files.java, text("JAVA_TOOL_OPTIONS")).into(),
    );
    for (name, value) in git(proxy, files.other_proxy, text("GIT_CONFIG_COUNT")) {
        set(&name, value.into());
    }
    for bound in proxy.bound() {
        for name in &bound.service.key_variables {
            set(name, bound.placeholder.clone().into());
        }
        if let Some((name, value)) = base_url(proxy, bound, text) {
            set(&name, value.into());
        }
        if bound.service.main().is_some() {
            let name = bound.service.name.to_ascii_uppercase().replace('-', "_");
            set(
                &format!("SYMBOLON_URL_{name}"),
                proxy.base_url(&bound.service.name).into(),
            );
        }
    }
    all
}

/// The value of `NO_PROXY`: loopback and the given entries, except those that cover a host with a key.
fn no_proxy<'a>(given: &str, bound: impl Iterator<Item = &'a str> + Clone) -> String {
    let covers = |entry: &str| {
        let domain = entry
            .trim_start_matches('*')
            .trim_start_matches('.')
            .to_ascii_lowercase();
        let host = domain.split(':').next().unwrap_or_default().to_owned();
        // The entry may name a domain around the hosts, or one host below a wildcard.
        bound.clone().any(|bound| match bound.strip_prefix('*') {
            Some(below) => host.ends_with(below) || below.ends_with(&host),
            None => bound.ends_with(&host),
        })
    };
    let entries = given.split([',', ' ']).map(str::trim).filter(|entry| !entry.is_empty());
    let entries = entries.filter(|entry| !matches!(*entry, "::1" | "[::1]"));
    let kept = entries.filter(|entry| !covers(entry) && !LOOPBACK.split(',').any(|own| own == *entry));
    [LOOPBACK].into_iter().chain(kept).collect::<Vec<_>>().join(",")
}

/// The base URL of an API with another host than usual, unless the user has set one for a third host.
fn base_url(proxy: &Proxy, bound: &Bound, given: impl Fn(&str) -> Option<String>) -> Option<(String, String)> {
    let (name, usual) = bound.service.url_variable.clone()?;
    let path = match given(&name).filter(|url| !url.is_empty()) {
        None => usual,
        Some(url) => {
            let url: Uri = url.parse().ok()?;
            let target = Target::parse(url.authority()?.as_str(), HTTPS).ok()?;
            bound.service.sites.first().filter(|site| site.covers(&target))?;
            url.path().trim_end_matches('/').to_owned()
        }
    };
    Some((name, proxy.base_url(&bound.service.name) + &path))
}

/// Options for Java, which ignores the usual variables and cannot log in to a proxy.
fn java(proxy: &Proxy, store: &Path, given: Option<String>) -> String {
    let (host, port) = (proxy.address().ip(), proxy.address().port());
    let own = format!(
        "-Dhttps.proxyHost={host} -Dhttps.proxyPort={port} -Dhttp.proxyHost={host} -Dhttp.proxyPort={port} \
         -Djavax.net.ssl.trustStore={}",
        store.display()
    );
    given.into_iter().chain([own]).collect::<Vec<_>>().join(" ")
}

/// Overrides the user's configuration of git. Git then reaches these hosts over HTTPS, where the proxy sets the key, also if
/// a remote uses SSH.
fn git(proxy: &Proxy, other_proxy: bool, count: Option<String>) -> Vec<(String, String)> {
    let mut settings = Vec::new();
    if other_proxy {
        settings.push(("http.proxy".to_owned(), proxy.url()));
    }
    for bound in proxy.bound() {
        let of_github = bound.service.sites.iter().find(|site| site.host == "github.com");
        let (host, login) = match (&bound.service.git_user, of_github) {
            (Some(user), _) => match bound.service.main() {
                Some(target) => (target.to_string(), format!("{user}:{}@", bound.placeholder)),
                None => continue,
            },
            (None, Some(site)) => (site.host.clone(), String::new()),
            _ => continue,
        };
        let own = (!login.is_empty()).then(|| format!("https://{host}/"));
        for other in [format!("git@{host}:"), format!("ssh://git@{host}/")]
            .into_iter()
            .chain(own)
        {
            settings.push((format!("url.https://{login}{host}/.insteadOf"), other));
        }
    }
    let first: usize = count.and_then(|count| count.parse().ok()).unwrap_or(0);
    let count = ("GIT_CONFIG_COUNT".to_owned(), (first + settings.len()).to_string());
    let numbered = (first..).zip(settings).flat_map(|(number, (key, value))| {
        [
            (format!("GIT_CONFIG_KEY_{number}"), key),
            (format!("GIT_CONFIG_VALUE_{number}"), value),
        ]
    });
    numbered.chain([count]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_keeps_its_hosts_except_those_with_a_key() {
        let bound = ["api.openai.com", "*.amazonaws.com"];
        let direct = no_proxy(
            "localhost, ::1, .corp.example,10.0.0.0/8,openai.com,.amazonaws.com",
            bound.into_iter(),
        );
        assert_eq!(direct, format!("{LOOPBACK},.corp.example,10.0.0.0/8"));
        for all in ["*", "s3.eu-west-1.amazonaws.com", ".eu-west-1.amazonaws.com", "com"] {
            assert_eq!(no_proxy(all, bound.into_iter()), LOOPBACK, "{all}");
        }
    }
}
