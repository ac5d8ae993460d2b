//! The command line of `symbolon run`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Parser};
use symbolon_cli_common::settings::Global;
use symbolon_cli_common::times::parse_duration;

use crate::bindings::Binding;
use crate::certificate::CertificateMode;
use crate::{data, lease, proxy, tokens};

/// The heading under which the help lists the options of the sandbox.
pub(crate) const SANDBOX_HEADING: &str = "Sandbox";

/// The arguments of `symbolon run`, parsed without the other commands. `mcp.toml` stores servers in this form.
#[derive(Debug, Parser)]
pub struct RunArguments {
    /// Stored arguments may contain global flags. They are accepted, and have no effect.
    #[command(flatten)]
    _global: Global,
    /// The options and the command to run.
    #[command(flatten)]
    pub run: Run,
}

/// The options of `symbolon run`.
#[derive(Debug, Args)]
#[command(
    override_usage = "symbolon run [OPTIONS] --proxy <API=PATH> -- <CMD>...\n       \
                      symbolon run [OPTIONS] --env <NAME=PATH> -- <CMD>...\n       \
                      symbolon run --check",
    after_help = "Examples:
  symbolon run --proxy openai=prod/openai/key -- python agent.py
  symbolon run --proxy github=prod/github --allow github='GET /repos/**' -- ./triage
  symbolon run --env STRIPE_KEY=prod/stripe/key -- ./invoice --month 11
  symbolon run --env-from prod/app -- ./server       # prod/app/database_url becomes DATABASE_URL
  symbolon run --env-from prod/app --restart 5m -- ./server      # picks up rotated passwords
  symbolon run --lease DB=main/orders -- ./report    # dynamic database credentials
  symbolon run --env KEY=prod/key --lock -- ./agent  # in a sandbox
  symbolon run --token reports -- aws s3 ls          # a JWT instead of an AWS key
  symbolon run --proxy aws=token:reports -- ./agent  # the agent does not even get the JWT
  symbolon run --cert -- psql -h db.acme.example     # a client certificate instead of a password
  symbolon run --file GOOGLE_APPLICATION_CREDENTIALS=prod/gcp.json -- terraform apply

With --proxy, the command gets a placeholder, and a local proxy adds the real key to requests for
the API's own hosts. It knows openai, anthropic, google, github, aws, stripe and 30 more APIs
(docs/proxy.md), and you can add your own. If a client ignores HTTPS_PROXY, add --lock, which routes
every connection through the proxy.

Secrets are masked in the command's output, including their JSON, URL, shell, hex and base64
encodings. Ordinary settings such as 3000 or postgres are not masked.

Other programs of the same user can read the command's environment while it runs."
)]
pub struct Run {
    /// Command and its arguments
    #[arg(last = true, required_unless_present = "check", value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
    /// Reason for the access, recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    pub(crate) purpose: String,
    #[command(flatten)]
    pub(crate) waiting: symbolon_cli_common::waiting::Waiting,
    /// Do not mask secrets in the command's output
    #[arg(long)]
    pub(crate) no_mask: bool,
    /// When one of its secrets changes, restart the command at a random moment within this time
    #[arg(long, value_parser = parse_duration, value_name = "WITHIN")]
    pub(crate) restart: Option<Duration>,
    /// Make a file or directory appear empty to the command (repeatable)
    #[arg(long, value_name = "PATH", help_heading = SANDBOX_HEADING)]
    pub(crate) hide: Vec<PathBuf>,
    /// Do not hide your Symbolon identity from the command; needed for sudo, or without user namespaces
    #[arg(long, conflicts_with = "hide", help_heading = SANDBOX_HEADING)]
    pub(crate) no_hide: bool,
    /// Instead of running a command, test the installed HTTP clients with the proxy
    #[arg(long, conflicts_with = "command")]
    pub(crate) check: bool,
    #[command(flatten)]
    pub(crate) proxied: proxy::Options,
    #[command(flatten)]
    pub(crate) given: SecretOptions,
    #[command(flatten)]
    pub(crate) data: data::Options,
}

/// Values that the command is given.
#[derive(Debug, Args)]
#[command(
    next_help_heading = "Secrets for the command",
    group(ArgGroup::new("identity_document").multiple(true).args(["tokens", "cert"]))
)]
pub(crate) struct SecretOptions {
    /// Set a variable to a secret's value; PATH#username selects one part of the secret (repeatable)
    #[arg(long = "env", value_name = "NAME=PATH")]
    pub(crate) env: Vec<Binding>,
    /// Write a secret to a temporary file, and set a variable to the file's path (repeatable)
    #[arg(long = "file", value_name = "NAME=PATH")]
    pub(crate) files: Vec<Binding>,
    /// Set a variable for each secret in a folder: prod/app/database_url becomes DATABASE_URL
    #[arg(long, value_name = "FOLDER")]
    pub(crate) env_from: Vec<String>,
    /// Read a .env file with references from import --move, or a file with lines NAME=PATH and 'proxy API=PATH'
    #[arg(long, value_name = "FILE")]
    pub(crate) env_file: Vec<PathBuf>,
    /// Create a temporary database account, and set NAME to its URL, and NAME_USER, NAME_PASSWORD and so on
    /// (repeatable)
    #[arg(long = "lease", value_name = "NAME=DATABASE/ROLE")]
    pub(crate) leases: Vec<lease::LeaseRequest>,
    /// Keep a fresh JWT for this audience in a file, and set the variables of its platform, or NAME, to the file's path
    /// (repeatable)
    #[arg(long = "token", value_name = "[NAME=]AUDIENCE")]
    pub(crate) tokens: Vec<tokens::TokenRequest>,
    /// Keep a fresh client certificate in SYMBOLON_CERT_DIR, and set PostgreSQL's variables; with --cert=mutual, also
    /// verify PostgreSQL with the cluster's CA
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "client")]
    #[arg(hide_possible_values = true, value_name = "mutual")]
    pub(crate) cert: Option<CertificateMode>,
    /// Get the tokens in the name of this person, who must have consented with symbolon approve --as-me
    #[arg(long, value_name = "NAME")]
    pub(crate) for_person: Option<String>,
    /// Also serve --cert and --token through the SPIFFE Workload API, at SPIFFE_ENDPOINT_SOCKET
    #[arg(long, requires = "identity_document")]
    pub(crate) spiffe: bool,
}

impl Run {
    /// Gives the command its own network namespace, so that no other program can use its API keys through the proxy.
    /// `--no-hide` turns this off. Returns whether the command uses the proxy.
    pub fn isolate_network(&mut self) -> bool {
        self.proxied.own_network = !self.no_hide;
        !self.proxied.apis.is_empty()
    }

    /// Returns the options that protect personal data or restrict the command, each with its API if it has one.
    pub fn protections(&self) -> BTreeSet<String> {
        self.data.protections().chain(self.proxied.protections()).collect()
    }

    /// Returns the audiences of `--token` and `--proxy`.
    pub(crate) fn audiences(&self) -> impl Iterator<Item = &String> {
        let proxied = self.proxied.apis.iter().filter_map(|api| api.audience.as_ref());
        self.given.tokens.iter().map(|token| &token.audience).chain(proxied)
    }

    /// Returns whether the command line names any secret, proxied API, lease, token or certificate, or a sandbox.
    pub(crate) fn needs_cluster(&self) -> bool {
        let SecretOptions {
            env,
            files,
            env_from,
            env_file: _,
            leases,
            tokens,
            cert,
            for_person,
            spiffe: _,
        } = &self.given;
        !(self.proxied.apis.is_empty()
            && env.is_empty()
            && files.is_empty()
            && env_from.is_empty()
            && leases.is_empty()
            && tokens.is_empty()
            && cert.is_none()
            && for_person.is_none()
            && !self.proxied.lock
            && self.data.requests.is_empty()
            && self.data.finder.is_none())
    }
}
