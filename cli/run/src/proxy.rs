//! `run --proxy`: lets the command use API keys without ever holding them.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use clap::{ArgGroup, Args};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::parse_duration;
use symbolon_client::renewal::Schedule;
use symbolon_crypto::secret::SecretBytes;
use symbolon_proxy::apis::{ApiSpec, Apis, BadService, Service, Site};
use symbolon_proxy::bound_service::BoundService;
use symbolon_proxy::clients::{bypassing_variables, variables};
use symbolon_proxy::data_filter::DataFilter;
use symbolon_proxy::host::{Host, ReachRule, Target};
use symbolon_proxy::journal::Journal;
use symbolon_proxy::mutual_tls::MutualTls;
use symbolon_proxy::proxy::Proxy;
use symbolon_proxy::roots::Roots;
use symbolon_proxy::rules::{AllowRule, Rules};
use symbolon_proxy::upstream::Upstream;
use symbolon_token::audiences::parse_name;
use symbolon_wire::path::Path;
use symbolon_wire::signing::token_path;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::files::TempFiles;
use crate::guard::KeyGuard;
use crate::options::SANDBOX_HEADING;
use crate::proxied_tokens::TokenSource;
use crate::run_log as runs;
use crate::run_log::RunLog;

/// An argument of `--proxy`, written as `API=KEY` or `NAME=KEY@host`. `KEY` is a secret's path, or `token:AUDIENCE`.
#[derive(Debug, Clone)]
pub(super) struct ProxySpec {
    api_spec: ApiSpec,
    /// The path of the secret, or that under which policies know the audience.
    pub(super) path: Path,
    /// The audience whose tokens take the place of a stored key.
    pub(super) audience: Option<String>,
}

impl FromStr for ProxySpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let api_spec: ApiSpec = text.parse().map_err(|error: BadService| error.to_string())?;
        let audience = api_spec.path.strip_prefix("token:").map(parse_name).transpose()?;
        let path = audience.as_deref().map_or_else(|| api_spec.path.clone(), token_path);
        let path = Path::parse(&path).map_err(|error| error.to_string())?;
        Ok(Self {
            api_spec,
            path,
            audience,
        })
    }
}

impl ProxySpec {
    pub(super) fn name(&self) -> &str {
        &self.api_spec.name
    }

    /// Looks up the API that this argument names.
    pub(super) fn resolve_api(&self, apis: &Apis) -> Result<Api, Error> {
        let service = apis.find(&self.api_spec).map_err(|error| {
            let next = format!(
                "describe it once in the configuration file, under [apis.{}]: docs/proxy.md",
                self.name()
            );
            usage(error.to_string()).next(next)
        })?;
        Ok(Api {
            service,
            path: self.path.clone(),
            has_explicit_host: self.api_spec.site.is_some(),
            is_user_defined: apis.is_user_defined(self.name()),
            data_filter: None,
            purpose: String::new(),
        })
    }
}

/// An API to proxy, and the path of the secret that holds its API key.
#[derive(Clone)]
pub(super) struct Api {
    pub(super) service: Service,
    pub(super) path: Path,
    /// Whether the `--proxy` argument named the API's host, after `@`.
    pub(super) has_explicit_host: bool,
    /// Whether the user has defined the API in a configuration file.
    is_user_defined: bool,
    pub(super) data_filter: Option<Arc<dyn DataFilter>>,
    /// The purpose with which the API's key or token is requested.
    pub(super) purpose: String,
}

impl Api {
    /// Returns whether the user has named the API's hosts.
    pub(super) fn has_user_hosts(&self) -> bool {
        self.has_explicit_host || self.is_user_defined
    }
}

/// An option that applies to one API, written as `API=VALUE`.
#[derive(Debug, Clone)]
struct PerApi<T> {
    api: String,
    value: T,
}

impl<T: FromStr<Err: ToString>> FromStr for PerApi<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (api, value) = text.split_once('=').ok_or("prefix it with the API name and '='")?;
        let value = value.parse().map_err(|error: T::Err| error.to_string())?;
        Ok(Self {
            api: api.to_owned(),
            value,
        })
    }
}

fn parse_port(text: &str) -> Result<u16, &'static str> {
    text.parse()
        .ok()
        .filter(|port| *port > 0)
        .ok_or("expected a port, such as 3000")
}

/// The value of `--requests`: the maximum number of requests to an API.
#[derive(Debug, Clone, Copy)]
struct RequestLimit(u64);

impl FromStr for RequestLimit {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self).map_err(|_| "expected an integer, such as 1000")
    }
}

/// The value of `--bytes`: the maximum number of bytes to exchange with an API, such as 500M.
#[derive(Debug, Clone, Copy)]
struct ByteLimit(u64);

impl FromStr for ByteLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (number, unit) = match text.to_ascii_uppercase().trim_end_matches('B') {
            text if text.ends_with('K') => (text.trim_end_matches('K').to_owned(), 1_000),
            text if text.ends_with('M') => (text.trim_end_matches('M').to_owned(), 1_000_000),
            text if text.ends_with('G') => (text.trim_end_matches('G').to_owned(), 1_000_000_000),
            text => (text.to_owned(), 1),
        };
        let bytes = number.parse::<u64>().ok().and_then(|number| number.checked_mul(unit));
        bytes
            .map(Self)
            .ok_or_else(|| "expected a number of bytes, such as 500000 or 500M".to_owned())
    }
}

/// An argument of `--resolve`, written as `HOST=ADDRESS:PORT`.
#[derive(Debug, Clone)]
struct HostOverride(Host, SocketAddr);

impl FromStr for HostOverride {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let hint = "write HOST=ADDRESS:PORT, such as api.example.com=10.0.0.7:8443";
        let (host, address) = text.split_once('=').ok_or(hint)?;
        Ok(Self(
            host.parse().map_err(|_| hint)?,
            address.parse().map_err(|_| hint)?,
        ))
    }
}

#[derive(Debug, Args)]
#[command(
    next_help_heading = "Credential proxy",
    group(ArgGroup::new("network").multiple(true).args(["own_network", "lock"]))
)]
pub(super) struct Options {
    /// Proxy an API with the key at this path, such as openai=prod/openai/key, or with JWTs, as in aws=token:reports; for an
    /// unknown API, use NAME=PATH@HOST
    #[arg(long = "proxy", value_name = "API=PATH")]
    pub(super) apis: Vec<ProxySpec>,
    /// Allow only matching requests, such as github='GET /repos/**' (repeatable)
    #[arg(long, value_name = "API=RULE")]
    allow: Vec<PerApi<AllowRule>>,
    /// Block an API after this many requests
    #[arg(long, value_name = "API=COUNT")]
    requests: Vec<PerApi<RequestLimit>>,
    /// Block an API after this many bytes in both directions, such as openai=50M
    #[arg(long, value_name = "API=BYTES")]
    bytes: Vec<PerApi<ByteLimit>>,
    /// Allow a local or private host; with --lock, allow any other host, such as '*.example.com' (repeatable)
    #[arg(long, value_name = "HOST[:PORT]", help_heading = SANDBOX_HEADING)]
    pub(super) reach: Vec<ReachRule>,
    /// Connect to this address for a host, instead of resolving its name
    #[arg(long, value_name = "HOST=ADDRESS:PORT")]
    resolve: Vec<HostOverride>,
    /// Run the command in its own network namespace, so that all its connections go through the proxy and no other
    /// program can use its keys
    #[arg(long, requires = "apis", conflicts_with = "no_hide", help_heading = SANDBOX_HEADING)]
    pub(super) own_network: bool,
    /// Sandbox the command: allow only the hosts of --proxy and --reach, no sockets of other programs, and writes
    /// only in this directory
    #[arg(long, conflicts_with_all = ["no_hide", "no_mask"], help_heading = SANDBOX_HEADING)]
    pub(super) lock: bool,
    /// With --lock, also allow writes in this directory (repeatable)
    #[arg(long, value_name = "DIR", requires = "lock", help_heading = SANDBOX_HEADING)]
    pub(super) write: Vec<PathBuf>,
    /// With --lock or --own-network, expose this port of the command (repeatable)
    #[arg(long, value_name = "PORT", value_parser = parse_port, requires = "network", help_heading = SANDBOX_HEADING)]
    pub(super) serve: Vec<u16>,
    /// How often to check with the nodes that keys and leases may still be used
    #[arg(long, value_parser = parse_duration, default_value = "30s", value_name = "TIME")]
    pub(super) ask_every: Duration,
    /// How long to keep using the keys while no node is reachable
    #[arg(long, value_parser = parse_duration, default_value = "5m", value_name = "TIME")]
    offline: Duration,
}

impl Options {
    /// Returns the restrictions among these options, for [`Run::protections`](crate::Run::protections).
    pub(super) fn protections(&self) -> impl Iterator<Item = String> {
        let rules = self.allow.iter().map(|rule| ("--allow", &rule.api));
        let requests = self.requests.iter().map(|limit| ("--requests", &limit.api));
        let bytes = self.bytes.iter().map(|limit| ("--bytes", &limit.api));
        let per_api = rules.chain(requests).chain(bytes);
        let per_api = per_api.map(|(option, api)| format!("{option} for {api}"));
        per_api.chain(self.lock.then(|| "--lock".to_owned()))
    }
}

/// An API key that the proxy holds for the command.
pub(super) struct ProxiedKey {
    pub(super) path: Path,
    /// Whether the user named the API's hosts, which may then be in a private network.
    pub(super) has_user_hosts: bool,
    pub(super) bound: Arc<BoundService>,
    /// The purpose with which the key is requested again.
    pub(super) purpose: String,
    /// The source of the key, if the key is a token or came from exchanging a token.
    pub(super) token_source: Option<TokenSource>,
}

/// The proxy's own runtime, with one thread for each processor. Dropping it does not wait for the threads, because
/// async code must not block.
pub(super) struct ProxyRuntime(Option<Runtime>);

impl ProxyRuntime {
    fn start() -> Result<Self, Error> {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.thread_name("proxy").enable_all().build();
        runtime
            .map(|runtime| Self(Some(runtime)))
            .map_err(|error| local(format!("cannot start the proxy's threads: {error}")))
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<JoinHandle<T>> {
        Some(self.0.as_ref()?.spawn(work))
    }
}

impl Drop for ProxyRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// The credential proxy and its state, while the command of `symbolon run` is running.
pub(super) struct RunningProxy {
    /// The server, which listens until it is dropped.
    pub(super) server: Arc<Proxy>,
    pub(super) runtime: ProxyRuntime,
    pub(super) keys: Vec<ProxiedKey>,
    pub(super) log: Arc<RunLog>,
    pub(super) mutual_tls: Arc<MutualTls>,
    /// The environment variables to set for the command that runs behind the proxy.
    pub(super) variables: Vec<(String, OsString)>,
}

impl RunningProxy {
    /// Prints hints after the command has failed: the APIs that it did not call through the proxy, and local servers
    /// that `--lock` blocks silently.
    pub(super) fn report_unused_apis(&self, options: &Options) {
        let unused = self.keys.iter().map(|key| &key.bound.service);
        let unused = unused.filter(|service| !self.log.has_used(&service.name));
        let is_local = |site: &Site| site.host.parse().is_ok_and(|reach: ReachRule| reach.is_loopback());
        let (local_apis, remote_apis): (Vec<&Service>, Vec<&Service>) =
            unused.partition(|service| service.sites.iter().any(is_local));
        for service in &local_apis {
            let variable = service.name.to_ascii_uppercase().replace('-', "_");
            say(&format!(
                "note: the command has not called {} through symbolon's proxy. Point it at $SYMBOLON_URL_{variable}",
                service.name
            ));
        }
        if options.has_own_network() {
            if options.lock && local_apis.is_empty() && !options.reach.iter().any(ReachRule::is_loopback) {
                say(
                    "note: with --lock the command cannot reach servers on this machine. If it needs one: --reach localhost:PORT",
                );
            }
        } else if !remote_apis.is_empty() {
            let names: Vec<&str> = remote_apis.iter().map(|service| service.name.as_str()).collect();
            say(&format!(
                "note: no request to {} came through symbolon's proxy. If the command sent one, its client ignores \
                 HTTPS_PROXY: run it with --lock, which catches every connection",
                names.join(" or ")
            ));
        }
    }
}

impl Options {
    /// Returns whether the command gets its own network, in which every connection leads to the proxy.
    pub(super) fn has_own_network(&self) -> bool {
        self.lock || self.own_network
    }

    /// Returns how often keys and rule sets are confirmed, and how long they are used without that.
    pub(super) fn schedule(&self) -> Schedule {
        Schedule {
            interval: self.ask_every,
            offline_limit: Some(self.offline),
        }
    }

    /// Starts the credential proxy with these API keys, for the command that `symbolon run` is about to start.
    pub(super) async fn start(
        &self,
        keys: Vec<ProxiedKey>,
        command_line: &[OsString],
        guard: &KeyGuard,
        files: &mut TempFiles,
        settings: &Settings,
    ) -> Result<RunningProxy, Error> {
        self.check(&keys)?;
        let to_log_entry = |key: &ProxiedKey| runs::Api {
            name: key.bound.service.name.clone(),
            path: key.path.to_string(),
        };
        let apis = keys.iter().map(to_log_entry).collect();
        let log = Arc::new(RunLog::create(&settings.user_file, command_line, apis)?);

        let roots = system_roots()?;
        let user_hosts = keys.iter().filter(|key| key.has_user_hosts);
        let user_hosts: Vec<ReachRule> = user_hosts.flat_map(|key| host_rules(&key.bound.service)).collect();
        let mutual_tls = Arc::new(MutualTls::new(user_hosts.clone(), roots.store()));
        let upstream = Upstream {
            mutual_tls: Arc::clone(&mutual_tls),
            ..self.upstream(&roots, user_hosts)
        };

        let runtime = ProxyRuntime::start()?;
        let bound = keys.iter().map(|key| Arc::clone(&key.bound)).collect();
        let journal: Arc<dyn Journal> = Arc::clone(&log) as _;
        let start_error = |error: &dyn std::fmt::Display| local(format!("cannot start the proxy: {error}"));
        let start_task = runtime.spawn(Proxy::start(bound, upstream, journal));
        let start_task = start_task.ok_or_else(|| start_error(&"its runtime has stopped"))?;
        let server = while_waiting("starting the proxy", start_task)
            .await
            .map_err(|error| start_error(&error))?
            .map_err(|error| start_error(&error))?;

        for name in bypassing_variables(&server, |name| std::env::var(name).ok()) {
            say(&format!(
                "warning: {name} leads to another host, whose requests are not tokenized; unset it, or name that host in --proxy"
            ));
        }
        let files = files.write_client_files(&roots, &server, guard)?;
        Ok(RunningProxy {
            variables: variables(&server, &files, |name| guard.sanitized_variable(name)),
            server: Arc::new(server),
            runtime,
            keys,
            log,
            mutual_tls,
        })
    }

    /// Returns the settings with which hosts are reached. `user_hosts` may be in a private network.
    pub(super) fn upstream(&self, roots: &Roots, user_hosts: Vec<ReachRule>) -> Upstream {
        Upstream {
            allowed_hosts: self.reach.iter().cloned().chain(user_hosts).collect(),
            blocks_other_hosts: self.lock,
            allows_loopback: !self.has_own_network(),
            address_overrides: self
                .resolve
                .iter()
                .map(|HostOverride(host, address)| (host.clone(), *address))
                .collect(),
            ..Upstream::from_system(roots.store())
        }
    }

    /// Pairs an API with its key, and with the `--allow`, `--requests` and `--bytes` restrictions for that API.
    pub(super) fn bind(&self, api: Api, key: &SecretBytes) -> Result<ProxiedKey, Error> {
        let name = &api.service.name;
        let allowed = self
            .allow
            .iter()
            .filter(|option_value| option_value.api == *name)
            .map(|option_value| option_value.value.clone())
            .collect();
        let bytes = self
            .bytes
            .iter()
            .rev()
            .find(|option_value| option_value.api == *name)
            .map(|option_value| option_value.value.0);
        let requests = self
            .requests
            .iter()
            .rev()
            .find(|option_value| option_value.api == *name)
            .map(|option_value| option_value.value.0);
        let rules = Rules::new(allowed, requests, bytes);
        let has_user_hosts = api.has_user_hosts();
        let bound = BoundService::new(api.service, key, rules);
        let mut bound = bound.map_err(|error| local(format!("{} cannot be sent as a key: {error}", api.path)))?;
        bound.data_filter = api.data_filter;
        Ok(ProxiedKey {
            path: api.path,
            purpose: api.purpose,
            has_user_hosts,
            bound: Arc::new(bound),
            token_source: None,
        })
    }

    /// Rejects `--allow`, `--requests`, `--bytes` or `--resolve` if it names an API or host that this run does not use.
    /// Such a name is a typo.
    fn check(&self, keys: &[ProxiedKey]) -> Result<(), Error> {
        let apis = || keys.iter().map(|key| &key.bound.service);
        let options = self.allow.iter().map(|option_value| ("--allow", &option_value.api));
        let options = options.chain(
            self.requests
                .iter()
                .map(|option_value| ("--requests", &option_value.api)),
        );
        let mut options = options.chain(self.bytes.iter().map(|option_value| ("--bytes", &option_value.api)));
        if let Some((option, name)) = options.find(|(_, name)| apis().all(|api| api.name != **name)) {
            let names: Vec<&str> = apis().map(|api| api.name.as_str()).collect();
            return Err(
                usage(format!("{option} names {name}, but the command has no key for it"))
                    .next(format!("name one of these: {}", names.join(", "))),
            );
        }
        for HostOverride(host, _) in &self.resolve {
            let is_allowed = self.reach.iter().any(|reach| reach.covers_host(host));
            let mut token_sources = keys.iter().filter_map(|key| key.token_source.as_ref());
            let is_allowed = is_allowed || token_sources.any(|source| source.exchanges_at(host));
            if !is_allowed && !apis().flat_map(|api| &api.sites).any(|site| host.matches(&site.host)) {
                let text = format!("--resolve names {}, which no --proxy or --reach uses", host.as_str());
                return Err(usage(text).next("check its spelling"));
            }
        }
        Ok(())
    }
}

/// Returns the certificate authorities that this machine trusts.
pub(super) fn system_roots() -> Result<Roots, Error> {
    Roots::from_system(|name: &str| std::env::var_os(name)).map_err(|error| local(error.to_string()))
}

/// Returns a rule for each host of `service` that is not a wildcard.
pub(super) fn host_rules(service: &Service) -> impl Iterator<Item = ReachRule> {
    service.sites.iter().filter_map(|site| {
        let host = site.host.parse().ok()?;
        Some(ReachRule::only(&Target { host, port: site.port }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RunArguments;
    use clap::Parser;

    /// Returns the error for these options, with keys for OpenAI and acme.example, or `None` if they are valid.
    fn validation_error(options: &[&str]) -> Option<String> {
        let args = [
            "symbolon run",
            "--proxy",
            "openai=prod/a",
            "--proxy",
            "acme=prod/b@acme.example",
        ];
        let args = [&args, options, &["--", "true"]].concat();
        let run = RunArguments::try_parse_from(args).unwrap().run;
        let key = SecretBytes::copy_from(b"key");
        let api = |spec: &ProxySpec| spec.resolve_api(Apis::known()).unwrap();
        let keys = run
            .proxied
            .apis
            .iter()
            .map(|spec| run.proxied.bind(api(spec), &key).unwrap());
        run.proxied
            .check(&keys.collect::<Vec<_>>())
            .err()
            .map(|error| error.message.clone())
    }

    #[test]
    fn an_option_for_an_api_or_host_that_is_not_used_is_refused() {
        let [openai, acme] = ["api.openai.com=127.0.0.1:1", "acme.example=127.0.0.1:2"];
        // The order does not matter: each host is looked for among all APIs.
        assert_eq!(validation_error(&["--resolve", openai, "--resolve", acme]), None);
        assert_eq!(validation_error(&["--resolve", acme, "--resolve", openai]), None);
        let misspelt = validation_error(&["--resolve", "api.opnai.com=127.0.0.1:1"]).unwrap();
        assert!(misspelt.contains("api.opnai.com"), "{misspelt}");
        assert!(validation_error(&["--requests", "opnai=1"]).is_some_and(|message| message.contains("opnai")));
    }
}
