//! The JSON that hosts exchange with this crate, and the call for each request.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use symbolon_client::{Change, Code, Error};
use symbolon_crypto::secret::SecretBytes;
use symbolon_settings::errors::usage;
use symbolon_wire::codes::Exit;
use tokio::sync::{Mutex, watch};

use super::Value;
use super::backend::{Backend, BackendWatch};
use super::environment::Assignments;
use super::scope::Registry;
use crate::connection::lock;
use crate::{Access, Config, Lease, MetadataChange, NoticeHandler, ReadOptions, WriteOptions};

/// A number of seconds.
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "f64")]
struct Seconds(Duration);

impl TryFrom<f64> for Seconds {
    type Error = &'static str;

    fn try_from(seconds: f64) -> Result<Self, Self::Error> {
        Duration::try_from_secs_f64(seconds)
            .map(Self)
            .map_err(|_| "a time must be zero or more seconds")
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ConfigFields {
    context: Option<String>,
    endpoint: Option<String>,
    identity: Option<PathBuf>,
    timeout: Option<Seconds>,
    #[serde(default)]
    cache: Vec<String>,
    offline: Option<Seconds>,
    environment: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Get,
    Put,
    Delete,
    Undelete,
    Metadata,
    SetMetadata,
    ResolveEnv,
    LoadEnvFile,
    List,
    Variables,
    SettableVariables,
    Token,
    Watch,
    NextChange,
    Lease,
    EndLease,
}

/// A call. Each operation uses some of the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Request {
    operation: Operation,
    /// The secret, folder, audience, role or file.
    #[serde(default)]
    target: String,
    /// The secrets to read.
    #[serde(default)]
    paths: Vec<String>,
    #[serde(default)]
    purpose: String,
    wait: Option<Seconds>,
    version: Option<u64>,
    #[serde(default)]
    fresh: bool,
    #[serde(default)]
    recursive: bool,
    #[serde(default)]
    skip_missing: bool,
    /// The versions to restore, or `None` for all.
    versions: Option<Vec<u64>>,
    /// The metadata entries to set, or without a text, to remove.
    #[serde(default)]
    entries: BTreeMap<String, Option<String>>,
    /// The host's current variables.
    #[serde(default)]
    environment: BTreeMap<String, String>,
    /// Whether a `.env` file replaces those.
    #[serde(default, rename = "override")]
    overrides: bool,
    /// Whether references inside longer values are resolved too.
    #[serde(default)]
    fills_derived: bool,
    cas: Option<u64>,
    ttl: Option<Seconds>,
    /// The id of the call that opened a watch or a lease.
    #[serde(default)]
    resource: u32,
    /// The log index of the last change that the host has received from a watch.
    #[serde(default)]
    after: u64,
}

/// Parses JSON from the host, which has already checked the types.
pub(super) fn parse<T: DeserializeOwned>(json: &str) -> Result<T, Error> {
    serde_json::from_str(json).map_err(|error| {
        let text = error.to_string();
        let reason = text.rsplit_once(" at line ").map_or(&*text, |(reason, _)| reason);
        usage(format!("an argument is not valid: {reason}"))
            .next("pass valid Unicode, and numbers that are not negative")
    })
}

/// Returns a client's options, and how long its cached values outlast an outage.
pub(super) fn parse_config(json: &str, on_notice: NoticeHandler) -> Result<(Config, Duration), Error> {
    let fields: ConfigFields = parse(json)?;
    let config = Config {
        context: fields.context,
        endpoint: fields.endpoint,
        identity: fields.identity,
        timeout: fields.timeout.map(|timeout| timeout.0),
        cache: fields.cache,
        environment: fields.environment.into_iter().collect(),
        on_notice,
    };
    Ok((config, fields.offline.map_or(Duration::ZERO, |offline| offline.0)))
}

/// Returns an error as the JSON object from which hosts build their own. `kind` names its class.
pub fn describe_error(error: &Error) -> Json {
    let kind = match (error.code, error.code.exit()) {
        (Code::Local, _) => "ConfigurationError",
        (Code::BadPath | Code::TooLarge, _) | (_, Exit::Usage) => "UsageError",
        (_, Exit::Ok | Exit::Failure) => "SymbolonError",
        (_, Exit::LoginNeeded) => "LoginNeeded",
        (_, Exit::Denied) => "Denied",
        (_, Exit::ApprovalPending) => "ApprovalPending",
        (_, Exit::Unavailable) => "Unavailable",
        (_, Exit::NotFound) => "NotFound",
        (_, Exit::Conflict) => "Conflict",
        (_, Exit::VerificationFailed) => "VerificationFailed",
        (_, Exit::Timeout) => "Timeout",
        (_, Exit::OutcomeUnknown) => "OutcomeUnknown",
    };
    let culprits = error.culprits.iter().map(ToString::to_string);
    json!({
        "kind": kind,
        "code": error.code.to_string(),
        "message": error.message,
        "reasons": error.because.iter().cloned().chain(culprits).collect::<Vec<_>>(),
        "next": error.next.clone().unwrap_or_else(|| format!("symbolon explain {}", error.code)),
    })
}

/// A watch or a lease that the host has opened.
pub(super) enum Resource {
    Watch {
        /// The watch, and its last change. That is returned again if the host has cancelled the call that got it.
        state: Box<Mutex<(BackendWatch, Option<Change>)>>,
        is_closed: watch::Sender<bool>,
    },
    Lease(Box<Lease>),
}

impl Resource {
    pub(super) fn as_lease(&self) -> Option<&Lease> {
        match self {
            Self::Lease(lease) => Some(lease),
            Self::Watch { .. } => None,
        }
    }

    /// Ends the calls that wait for this watch. A lease ends when it is dropped.
    pub(super) fn close(&self) {
        if let Self::Watch { is_closed, .. } = self {
            is_closed.send_replace(true);
        }
    }

    /// Returns the first change after the log index `after`, or `None` once the watch is closed.
    async fn next_change(&self, after: u64) -> Result<Option<Change>, Error> {
        let Self::Watch { state, is_closed } = self else {
            return Ok(None);
        };
        let next = async {
            let (watch, last_change) = &mut *state.lock().await;
            if last_change.as_ref().is_none_or(|change| change.index <= after) {
                *last_change = Some(watch.next().await?);
            }
            Ok(last_change.clone())
        };
        let mut is_closed = is_closed.subscribe();
        tokio::select! {
            result = next => result,
            _ = is_closed.wait_for(|is_closed| *is_closed) => Ok(None),
        }
    }
}

/// Makes the call with this `id`, and returns its result and the values that belong to that.
pub(super) async fn run(
    client: &Backend,
    registry: &Registry,
    id: u32,
    request: Request,
    value: SecretBytes,
) -> Result<(Json, Vec<Value>), Error> {
    let target = &request.target;
    let access = Access {
        purpose: request.purpose,
        wait: request.wait.map(|wait| wait.0),
    };
    let register = |resource| drop(lock(&registry.resources).insert(id, Arc::new(resource)));
    let resource = || lock(&registry.resources).get(&request.resource).cloned();
    let mut values = Vec::new();
    let result = match request.operation {
        Operation::Get => {
            let options = ReadOptions {
                access,
                version: request.version,
                fresh: request.fresh,
            };
            let secrets = client.read_many(&request.paths, &options, request.skip_missing).await?;
            values.extend(secrets.iter().map(|secret| Value(Arc::clone(&secret.value))));
            secrets
                .iter()
                .map(|secret| json!([secret.path, secret.version]))
                .collect()
        }
        Operation::ResolveEnv | Operation::LoadEnvFile => {
            let assignments = match request.operation {
                Operation::ResolveEnv => Assignments::of_environment(request.environment, request.fills_derived)?,
                // The file may be a pipe without a writer, and all other calls share this thread.
                _ => {
                    let path = PathBuf::from(target);
                    let read = move || Assignments::of_file(&path, request.environment, request.overrides);
                    let result = tokio::task::spawn_blocking(read).await;
                    result.map_err(|error| Error::new(Code::Internal, error.to_string()))??
                }
            };
            let options = ReadOptions {
                access,
                ..ReadOptions::default()
            };
            let secrets = client.read_many(&assignments.paths(), &options, false).await?;
            let variables = assignments.fill(&secrets, |warning| registry.add_notice(warning))?;
            values.extend(
                variables
                    .values()
                    .map(|text| Value(Arc::new(SecretBytes::copy_from(text.as_bytes())))),
            );
            variables.into_keys().collect()
        }
        Operation::Put => {
            let options = WriteOptions {
                access,
                cas: request.cas,
                ttl: request.ttl.map(|ttl| ttl.0),
            };
            json!(client.put(target, value.expose(), &options).await?)
        }
        Operation::Delete => json!(client.delete(target, &access).await?),
        Operation::Undelete if request.versions.as_ref().is_some_and(Vec::is_empty) => {
            return Err(usage("the list of versions is empty").next("to restore all versions, leave it out"));
        }
        Operation::Undelete => json!(
            client
                .undelete(target, &request.versions.unwrap_or_default(), &access)
                .await?
        ),
        Operation::Metadata => json!(client.metadata(target).await?),
        Operation::SetMetadata => {
            let mut change = MetadataChange::default();
            for (key, text) in request.entries {
                match text {
                    Some(text) => change.set.extend([(key, text)]),
                    None => change.remove.extend([key]),
                }
            }
            json!(client.set_metadata(target, &change, &access).await?)
        }
        Operation::List => json!(client.list(target, request.recursive).await?),
        Operation::Variables => json!(client.variables(target).await?),
        Operation::SettableVariables => json!(client.settable_variables(target).await?),
        Operation::Token => {
            let (jwt, subject, expires_s) = client.token(target, &access).await?;
            values.push(Value(Arc::new(jwt)));
            json!({"subject": subject, "expires": expires_s})
        }
        Operation::Watch => {
            register(Resource::Watch {
                state: Box::new(Mutex::new((client.watch(target).await?, None))),
                is_closed: watch::Sender::new(false),
            });
            json!(id)
        }
        Operation::NextChange => {
            let Some(watch) = resource() else {
                return Ok((Json::Null, values));
            };
            json!(watch.next_change(request.after).await?.map(|change| {
                json!({"path": change.path, "kind": change.kind.name(), "versions": change.versions, "index": change.index})
            }))
        }
        Operation::Lease => {
            let lease = client.lease(target, &access).await?;
            values.extend([&lease.password, &lease.url].map(|secret| Value(Arc::clone(&secret.value))));
            let description = json!({
                "id": id, "user": lease.user, "host": lease.host, "port": lease.port, "database": lease.database,
                "caFile": lease.ca_file().map(|path| path.to_string_lossy()),
            });
            register(Resource::Lease(Box::new(lease)));
            description
        }
        // In a forked child, the lease is unknown and stays the parent's.
        Operation::EndLease => match resource().as_deref().and_then(Resource::as_lease) {
            Some(lease) => json!(lease.end().await.map(|()| lease.ended().as_ref().map(describe_error))?),
            None => Json::Null,
        },
    };
    Ok((result, values))
}
