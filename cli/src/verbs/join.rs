//! `agent invite` and `join`: a machine that has no identity provider joins the cluster with a single-use invitation.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, local, usage};
use symbolon_cli_common::output::{Record, say, write_all};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::endpoint;
use symbolon_cli_common::settings::{Settings, write_context};
use symbolon_cli_common::times::{Expiry, format_timestamp, ms, now_ms, parse_duration, parse_expiry, timestamp_json};
use symbolon_client::{Client, Endpoint, Identity, Invitation, Options, Overwrite};
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Code, ids::PrincipalKind};
use zeroize::Zeroizing;

use super::agent::{check_group, note_unused_groups, submit};
use super::command::SaveOptions;

/// The maximum size of an invitation, in bytes.
const INVITATION_BYTES_MAX: u64 = 16 * 1024;

#[derive(Debug, Args)]
pub(crate) struct Invite {
    /// SPIFFE ID of the machine, such as spiffe://acme/server/web-1
    name: String,
    /// Person or team responsible for the agent
    #[arg(long)]
    owner: String,
    /// What the agent is used for
    #[arg(long)]
    purpose: String,
    /// Expiry, as a duration such as 90d or a date such as 2027-01-15
    #[arg(long, value_parser = parse_expiry, value_name = "TIME", allow_hyphen_values = true)]
    expires: Expiry,
    /// Groups that the agent belongs to, for use in policies
    #[arg(long = "group", value_delimiter = ',', value_name = "GROUP")]
    groups: Vec<String>,
    /// How long the invitation is valid
    #[arg(long, value_parser = parse_duration, value_name = "TIME", default_value = "1h")]
    within: Duration,
    #[command(flatten)]
    saving: SaveOptions,
}

/// Runs `agent invite`.
pub(super) async fn invite(client: &Client, invite: &Invite, settings: &Settings) -> Result<u8, Error> {
    invite.groups.iter().try_for_each(|group| check_group(group))?;
    note_unused_groups(client, &invite.groups).await?;
    let new_invitation = Invitation::new(endpoint(settings)?, &invite.name, &mut rand::rng())?;
    let expires_ms = invite.expires.ms()?;
    let until_ms = now_ms()?.saturating_add(ms(invite.within)).min(expires_ms);
    let register = v1::RegisterPrincipal {
        kind: PrincipalKind::Workload as u32,
        owner: invite.owner.clone(),
        purpose: invite.purpose.clone(),
        expires_ms,
        groups: invite.groups.clone(),
        ..v1::RegisterPrincipal::default()
    };
    let payload = invite_payload(client, &new_invitation, register, until_ms);
    let report = (
        format!(
            "{} may join once, until {}; the invitation is below",
            new_invitation.name(),
            format_timestamp(until_ms)
        ),
        Record::new()
            .with("name", new_invitation.name())
            .with("principal", new_invitation.principal().to_string())
            .with("joins_until", timestamp_json(until_ms))
            .with("expires", timestamp_json(expires_ms))
            .with("invitation", new_invitation.to_text().as_str()),
        "on the machine: symbolon join   (it asks for the invitation, or reads it from standard input)".to_owned(),
    );
    let is_saved = invite.saving.is_saved();
    let exit_code = submit(client, payload, report, &invite.saving, settings).await?;
    if is_saved {
        say("the invitation, which becomes valid once the command is submitted:");
        write_all(&format!("{}\n", new_invitation.to_text().as_str()))?;
    }
    Ok(exit_code)
}

/// Builds the command that registers an invitation, with which a new principal can join the cluster until `until_ms`.
pub(super) fn invite_payload(
    client: &Client,
    invitation: &Invitation,
    register: v1::RegisterPrincipal,
    until_ms: u64,
) -> Payload {
    Payload::Invite(v1::InvitePrincipal {
        until_ms,
        register: Some(v1::RegisterPrincipal {
            id: Bytes::copy_from_slice(invitation.principal().bytes()),
            tenant: Bytes::copy_from_slice(client.roster().first_tenant.bytes()),
            name: invitation.name().to_owned(),
            keys: vec![Bytes::copy_from_slice(invitation.spki())],
            ..register
        }),
    })
}

/// The arguments of `join`.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  symbolon join                        # prompts for the invitation\n  \
                        symbolon join <invitation.txt        # reads it from standard input"
)]
pub(crate) struct Join {
    /// Identity file to write [default: next to the user's configuration file]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

/// The result of joining a cluster.
pub(super) struct Joined {
    /// The path of the machine's identity file.
    pub(super) file: PathBuf,
    /// Whether the machine's new context (a named cluster address and identity in the user's configuration) is the
    /// selected one.
    is_current_context: bool,
}

/// Returns the name under which an invited machine's cluster address and identity are saved in the user's
/// configuration. It is the last segment of the invited principal's name.
fn context_name(invitation: &Invitation) -> &str {
    invitation.name().rsplit('/').next().unwrap_or_default()
}

pub(super) fn default_identity_file(invitation: &Invitation, settings: &Settings) -> PathBuf {
    settings
        .user_file
        .with_file_name(format!("{}.identity", context_name(invitation)))
}

/// Redeems the invitation, and saves the machine's new identity in a file. Also adds a context (a named cluster address
/// and identity) to the user's configuration.
pub(super) async fn accept(invitation: &Invitation, out: Option<&Path>, settings: &Settings) -> Result<Joined, Error> {
    let out = out.map_or_else(|| default_identity_file(invitation, settings), Path::to_owned);
    let out = std::path::absolute(&out).map_err(|error| symbolon_cli_common::failure::file(&out, &error))?;
    // A machine may run this command at each boot.
    let is_invited_identity = Identity::load(&out).is_ok_and(|identity| identity.principal() == invitation.principal());
    if is_invited_identity && has_joined(invitation, &out, settings).await? {
        say("this machine has already joined");
        let name = context_name(invitation);
        return match settings
            .for_context(name)
            .is_ok_and(|saved| saved.identity.as_ref() == Some(&out))
        {
            true => Ok(Joined {
                file: out,
                is_current_context: settings.context.as_deref() == Some(name),
            }),
            false => save_context(invitation, &current_endpoint(invitation, settings), out, settings),
        };
    }
    if out.exists() {
        return Err(local(format!("{} exists already", out.display()))
            .next("remove it if its identity is no longer needed; an invitation works only once"));
    }
    if let Some(parent) = out.parent() {
        std::fs::create_dir_all(parent).map_err(|error| symbolon_cli_common::failure::file(parent, &error))?;
    }
    let options = Options {
        request_timeout: settings.timeout,
        write_within: settings.timeout,
        ..Options::default()
    };
    let joining = invitation.join(options, |identity| Ok(identity.save(&out, Overwrite::Never)?));
    let result = while_waiting("joining", joining).await;
    result.inspect_err(|error| {
        // The key is useless, unless the cluster may have registered it.
        if error.code != Code::OutcomeUnknown {
            let _ = std::fs::remove_file(&out);
        }
    })?;
    save_context(invitation, invitation.endpoint(), out, settings)
}

/// Returns the address that the invited machine uses. That of the invitation is outdated if the machine has moved since.
pub(super) fn current_endpoint(invitation: &Invitation, settings: &Settings) -> Endpoint {
    let is_invited =
        |file: &Path| Identity::load(file).is_ok_and(|identity| identity.principal() == invitation.principal());
    let saved = settings.for_context(context_name(invitation)).ok();
    let mut own = [settings]
        .into_iter()
        .chain(&saved)
        .filter(|settings| settings.identity.as_deref().is_some_and(is_invited));
    own.find_map(|settings| endpoint(settings).ok())
        .unwrap_or_else(|| invitation.endpoint().clone())
}

/// Returns whether the cluster has registered the key in the identity file `file`. An earlier attempt to join may have
/// been interrupted after it saved the file, but before the key reached the cluster.
async fn has_joined(invitation: &Invitation, file: &Path, settings: &Settings) -> Result<bool, Error> {
    let identity = std::sync::Arc::new(Identity::load(file)?);
    let options = Options {
        request_timeout: settings.timeout,
        ..Options::default()
    };
    let cluster = current_endpoint(invitation, settings);
    let request = async {
        let client = Client::connect(cluster.clone(), None, identity, options).await?;
        client.list("", "", 1).await
    };
    match while_waiting("contacting the cluster", request).await {
        Err(error) if error.code == Code::UnknownKey && cluster.genesis() == invitation.endpoint().genesis() => {
            Ok(false)
        }
        Err(error) if !matches!(error.code, Code::Denied | Code::NotFound) => Err(error),
        _ => Ok(true),
    }
}

/// Adds a context to the user's configuration: a named entry with the cluster's address and the machine's identity file
/// `out`.
fn save_context(
    invitation: &Invitation,
    cluster: &Endpoint,
    out: PathBuf,
    settings: &Settings,
) -> Result<Joined, Error> {
    let address = cluster.to_string();
    let context_update = write_context(&settings.user_file, context_name(invitation), &address, &out)?;
    Ok(Joined {
        file: out,
        is_current_context: context_update.is_selected,
    })
}

/// Runs `symbolon join`, with which this machine joins the cluster as a workload, using a single-use invitation.
pub(crate) async fn join(join: &Join, settings: &Settings) -> Result<u8, Error> {
    let invitation = Invitation::parse(&read_invitation()?)?;
    let joined = accept(&invitation, join.out.as_deref(), settings).await?;
    let name = context_name(&invitation);
    say(&format!(
        "this machine is {} now\n  next     symbolon {}doctor",
        invitation.name(),
        if joined.is_current_context {
            String::new()
        } else {
            format!("--context {name} ")
        }
    ));
    let record = Record::new()
        .with("name", invitation.name())
        .with("principal", invitation.principal().to_string())
        .with("identity", joined.file.display().to_string())
        .with("context", name);
    settings.output.one(&record)?;
    Ok(DONE)
}

/// Reads the invitation from the terminal without echo, or from standard input. It is never an argument, because other
/// users can see arguments.
pub(super) fn read_invitation() -> Result<Zeroizing<String>, Error> {
    use std::io::IsTerminal as _;
    let read_error = |error: std::io::Error| local(format!("cannot read the invitation: {error}"));
    if std::io::stdin().is_terminal() {
        let text = rpassword::prompt_password("Invitation: ").map_err(read_error)?;
        return Ok(Zeroizing::new(text));
    }
    let mut text = Zeroizing::new(String::new());
    let input = std::io::stdin().lock().take(INVITATION_BYTES_MAX);
    std::io::BufReader::new(input)
        .read_to_string(&mut text)
        .map_err(read_error)?;
    match text.trim().is_empty() {
        true => Err(usage("standard input contains no invitation").next("symbolon agent invite creates one")),
        false => Ok(text),
    }
}
