//! `issuer add|list|remove`: manages the OIDC issuers with whose tokens jobs can log in.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Deserialize;
use symbolon_cli_common::failure::{DONE, Error, file, local, usage};
use symbolon_cli_common::output::{Record, format_count, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, connect_without_deadline};
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;
use symbolon_logins::keys;
use symbolon_recovery::issuer_ids;
use symbolon_wire::audience;
use symbolon_wire::v1::{self, command_body::Payload};

use crate::platforms::{Platform, kubectl};
use crate::verbs::agent::submit;
use crate::verbs::command::SaveOptions;

#[derive(Debug, Subcommand)]
pub(crate) enum Issuer {
    /// Add an OIDC issuer, or change its settings; its jobs get access only through policies
    #[command(after_help = "Example:\n  symbolon issuer add github\n  \
                      symbolon issuer add kubernetes --name prod-k8s --kubectl\n  \
                      symbolon issuer add oidc --name ci --url https://ci.example.org")]
    Add(Add),
    /// List the issuers and their trusted keys
    #[command(after_help = "Example:\n  symbolon issuer list")]
    List,
    /// Remove an issuer; its tokens stop working even on open connections
    #[command(after_help = "Example:\n  symbolon issuer remove github")]
    Remove {
        /// Name
        name: String,
        #[command(flatten)]
        saving: SaveOptions,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// github, gitlab, kubernetes, circleci, buildkite, google, spiffe, or oidc for any other provider
    platform: String,
    /// Name of the issuer in policies [default: the provider's name]
    #[arg(long)]
    name: Option<String>,
    /// Issuer URL, for providers where each customer has their own
    #[arg(long)]
    url: Option<String>,
    /// Read the signing keys from this JWKS file, if the nodes cannot reach the issuer
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Read the URL and signing keys from the Kubernetes cluster that kubectl uses
    #[arg(long, conflicts_with_all = ["url", "keys"])]
    kubectl: bool,
    /// Allow an issuer on a private network
    #[arg(long)]
    inner: bool,
    /// Claims that identify a job permanently
    #[arg(long, value_delimiter = ',', value_name = "CLAIM")]
    who: Vec<String>,
    #[command(flatten)]
    saving: SaveOptions,
}

/// The maximum number of times that the nodes are polled for a new issuer's keys. Nodes fetch the keys immediately, but
/// a slow issuer takes some seconds.
const KEY_POLLS_MAX: usize = 30;
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The fields that are needed from a Kubernetes cluster's OIDC discovery document, which is fetched with `kubectl`.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
}

/// Runs a subcommand of `symbolon issuer`, which manages the cluster's OIDC issuers.
pub(crate) async fn issuer(verb: &Issuer, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Issuer::Add(add) => self::add(add, settings).await,
        Issuer::List => {
            let client = connect(settings).await?;
            let issuers = while_waiting("fetching issuers", client.issuers()).await?.issuers;
            let records: Vec<Record> = issuers.iter().map(|issuer| issuer_record(&client, issuer)).collect();
            settings.output.list(&records, "no issuers are configured")?;
            Ok(DONE)
        }
        Issuer::Remove { name, saving } => {
            let client = connect(settings).await?;
            let issuer = find(&client, name).await?;
            let report = (
                format!("removed issuer {name}; its tokens are now rejected"),
                Record::new().with("name", name.as_str()),
                "symbolon issuer list".to_owned(),
            );
            let id = issuer.set.unwrap_or_default().id;
            submit(
                &client,
                Payload::RemoveIssuer(v1::RemoveIssuer { id }),
                report,
                saving,
                settings,
            )
            .await
        }
    }
}

/// Runs `symbolon issuer add`, which registers an OIDC issuer so that jobs can log in with its tokens.
async fn add(add: &Add, settings: &Settings) -> Result<u8, Error> {
    let mut issuer_settings = Platform::find(&add.platform)?.issuer_settings();
    if let Some(name) = &add.name {
        issuer_settings.name.clone_from(name);
    }
    if !add.who.is_empty() {
        issuer_settings.who.clone_from(&add.who);
    }
    issuer_settings.inner = add.inner;
    issuer_settings.fetched = !add.kubectl && add.keys.is_none();
    if add.kubectl {
        let discovery = kubectl(&["get", "--raw", "/.well-known/openid-configuration"]).await?;
        let discovery: Discovery = serde_json::from_str(&discovery).map_err(|_| {
            local("kubectl returned no discovery document").next("symbolon issuer add kubernetes --url --keys")
        })?;
        issuer_settings.url = discovery.issuer;
        issuer_settings.keys = read_keys(kubectl(&["get", "--raw", "/openid/v1/jwks"]).await?.as_bytes())?;
    }
    if let Some(url) = &add.url {
        issuer_settings.url.clone_from(url);
    }
    if let Some(path) = &add.keys {
        issuer_settings.keys = read_keys(&std::fs::read(path).map_err(|error| file(path, &error))?)?;
    }
    if issuer_settings.url.is_empty() {
        let message = format!("each customer of {} has its own issuer URL", add.platform);
        return Err(usage(message).next("--url https://…   (`iss` in its tokens)"));
    }

    let client = connect_without_deadline(settings).await?;
    let issuers = while_waiting("fetching issuers", client.issuers()).await?.issuers;
    let existing = issuers.into_iter().find(|issuer| {
        issuer
            .set
            .as_ref()
            .is_some_and(|existing| existing.name == issuer_settings.name)
    });
    (issuer_settings.id, issuer_settings.previous) = match existing {
        Some(existing) => (existing.set.unwrap_or_default().id, existing.revision),
        None => (
            while_waiting("choosing an id", issuer_ids::next(&client, &issuer_settings)).await?,
            0,
        ),
    };

    let name = issuer_settings.name.clone();
    let nodes_fetch_keys = issuer_settings.fetched;
    let is_saved = add.saving.is_saved();
    let group_prefix = format!("Group::\"{name}:");
    let policies = while_waiting("fetching policies", client.policies()).await?;
    let access_note = match policies
        .sources
        .iter()
        .any(|source| source.text.contains(&group_prefix))
    {
        true => "policies determine what they may read",
        false => "no policy gives them rights yet",
    };
    let report = (
        format!(
            "tokens of {} are accepted, as '{name}'; {access_note}",
            issuer_settings.url
        ),
        Record::new()
            .with("name", name.as_str())
            .with("url", issuer_settings.url.as_str())
            .with("who", issuer_settings.who.clone())
            .with("audiences", audiences(&client, &issuer_settings)),
        format!("symbolon allow {name}:WHO --read PATH --expires 90d"),
    );
    let exit_code = submit(
        &client,
        Payload::SetIssuer(issuer_settings),
        report,
        &add.saving,
        settings,
    )
    .await?;
    if nodes_fetch_keys && !is_saved {
        report_key_fetch(&client, &name).await?;
    }
    Ok(exit_code)
}

/// Reports whether the nodes can fetch the issuer's keys, and why not. Without the keys, every login would fail later.
async fn report_key_fetch(client: &Client, name: &str) -> Result<(), Error> {
    let roster = client.roster();
    let nodes = roster.nodes.len();
    let needed = usize::from(roster.threshold);
    let polling = async {
        let mut faults = Vec::new();
        for _ in 0..KEY_POLLS_MAX {
            let trusted_count = find(client, name).await?.trusted.len();
            if trusted_count > 0 {
                return Ok::<_, Error>(Ok(trusted_count));
            }
            faults = key_fetch_errors(client, name).await;
            // Too few nodes remain that could still fetch the keys.
            if nodes - faults.len().min(nodes) < needed {
                break;
            }
            tokio::time::sleep(KEY_POLL_INTERVAL).await;
        }
        Ok(Err(faults))
    };
    match while_waiting("waiting until the nodes have its keys", polling).await? {
        Ok(count) => say(&format!("the nodes have its {}", format_count(count, "key", "keys"))),
        Err(mut faults) => {
            faults.sort_unstable();
            faults.dedup();
            let next = match faults.iter().any(|fault| fault.contains(" leads to ")) {
                true => "if that is intended, run the command again with --inner",
                false => "if the nodes cannot fetch the keys, run the command again with --keys FILE",
            };
            let reason = match faults.is_empty() {
                true => "see the nodes' logs".to_owned(),
                false => faults.join("; "),
            };
            say(&format!(
                "warning: the nodes have none of its keys, so its jobs cannot log in: {reason}\n  next     {next}"
            ));
        }
    }
    Ok(())
}

/// Returns each node's reason why it cannot fetch the keys of this issuer.
async fn key_fetch_errors(client: &Client, name: &str) -> Vec<String> {
    let answers = client.status().await.into_iter().filter_map(|(_, answer)| answer.ok());
    let faults = answers.filter_map(|status| status.platform_faults.into_iter().find(|fault| fault.name == name));
    faults.map(|fault| fault.why).collect()
}

/// Returns the `aud` values of the OIDC tokens that a job needs, one for each node. The list is empty if jobs of this
/// issuer can choose the audience themselves.
fn audiences(client: &Client, set: &v1::SetIssuer) -> Vec<String> {
    let roster = client.roster();
    let nodes = roster.nodes.iter().filter(|_| set.for_nodes);
    nodes
        .map(|node| audience::of_node(roster.cluster, node.index))
        .collect()
}

/// Parses an issuer's signing keys from a JWKS document.
fn read_keys(json: &[u8]) -> Result<Vec<v1::IssuerKey>, Error> {
    keys::parse_key_set(json)
        .map_err(|error| local(error.to_string()).next("use the document at the issuer's jwks_uri"))
}

/// Fetches the settings of the OIDC issuer that is registered in the cluster under `name`.
pub(super) async fn find(client: &Client, name: &str) -> Result<v1::Issuer, Error> {
    let issuers = while_waiting("fetching issuers", client.issuers()).await?.issuers;
    let names: Vec<String> = issuers
        .iter()
        .filter_map(|issuer| Some(issuer.set.as_ref()?.name.clone()))
        .collect();
    let has_name = |issuer: &v1::Issuer| issuer.set.as_ref().is_some_and(|set| set.name == name);
    issuers.into_iter().find(has_name).ok_or_else(|| {
        let printable_name = symbolon_cli_common::output::printable(name);
        let error = usage(format!("unknown issuer '{printable_name}'"));
        match names.is_empty() {
            true => error.next(format!("symbolon issuer add {printable_name}")),
            false => error
                .because(format!("the accepted issuers are {}", names.join(", ")))
                .next("symbolon issuer add"),
        }
    })
}

fn issuer_record(client: &Client, issuer: &v1::Issuer) -> Record {
    let set = issuer.set.clone().unwrap_or_default();
    let keys: Vec<String> = issuer
        .trusted
        .iter()
        .map(|key| match key.id.as_str() {
            "" => "(unnamed)".to_owned(),
            id => symbolon_cli_common::output::printable(id),
        })
        .collect();
    let audiences = audiences(client, &set);
    Record::new()
        .with("name", set.name)
        .with("url", set.url)
        .with("who", set.who)
        .with("keys", keys)
        .with("keys_from", if set.fetched { "the platform" } else { "operators" })
        .with("audiences", audiences)
}
