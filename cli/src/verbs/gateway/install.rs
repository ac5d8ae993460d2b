//! `gateway install`: joins the cluster, writes and starts a systemd unit, and waits until programs can reach the
//! gateway.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{endpoint, identity};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::{confirmation, failure};
use symbolon_client::{Endpoint, Identity, Invitation};
use symbolon_leases::request::served_databases;
use symbolon_leases::roles::GatewayContact;
use symbolon_settings::text::shell_join;

use super::permissions::GATEWAY_ID_SEGMENT;
use super::{AddressOptions, listen};
use crate::verbs::join;
use crate::verbs::rotation::{PROGRAMS_VARIABLE, TIMER, program_directories};
use symbolon_cli_common::systemd::{Sandbox, Systemd, absolute, identity_argument};

/// The name of the gateway's systemd unit.
const UNIT: &str = "symbolon-gateway.service";

#[derive(Debug, Args)]
pub(super) struct Install {
    #[command(flatten)]
    place: AddressOptions,
    /// Install a systemd user service, even when run as root
    #[arg(long)]
    user: bool,
    /// Run the service as root without a sandbox, for rotation programs that need it
    #[arg(long, conflicts_with = "user")]
    no_sandbox: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// The source of a gateway's identity: the identity file of a machine that has already joined the cluster, or an unused
/// invitation to join.
enum GatewayIdentity {
    Joined(PathBuf),
    Invited(Box<Invitation>),
}

/// Returns the cluster's address and the gateway's identity. Reads an invitation if no gateway identity is configured.
fn resolve_identity(settings: &Settings) -> Result<(Endpoint, GatewayIdentity), Error> {
    let is_gateway = |name: &str| name.rsplit('/').nth(1) == Some(GATEWAY_ID_SEGMENT);
    if let Some(file) = settings
        .identity
        .as_ref()
        .filter(|_| identity(settings).is_ok_and(|configured_identity| is_gateway(configured_identity.name())))
    {
        return Ok((endpoint(settings)?, GatewayIdentity::Joined(file.clone())));
    }
    let next = "ask an operator to create one: symbolon database add … --gateway NAME";
    let invitation = Invitation::parse(&join::read_invitation().map_err(|error| error.next(next))?)?;
    if !is_gateway(invitation.name()) {
        return Err(usage(format!(
            "this invitation is for {}, which is not a gateway",
            invitation.name()
        ))
        .next(next));
    }
    let cluster = join::current_endpoint(&invitation, settings);
    let file = join::default_identity_file(&invitation, settings);
    Ok(
        match Identity::load(&file).is_ok_and(|saved_identity| saved_identity.principal() == invitation.principal()) {
            true => (cluster, GatewayIdentity::Joined(file)),
            false => (cluster, GatewayIdentity::Invited(Box::new(invitation))),
        },
    )
}

/// Returns the systemd sandbox settings for the gateway's service: its user, its identity file, and the directories of
/// the programs that rotate passwords.
fn sandbox_settings(identity: &Path, port: u16, settings: &Settings) -> Result<Sandbox, Error> {
    let folders = program_directories(settings).directories;
    let user_directory = folders.first().map(|folder| absolute(folder)).transpose()?;
    Ok(Sandbox {
        user: "symbolon-gateway",
        state_directory_name: "symbolon-gateway".to_owned(),
        identity: Some(identity.to_owned()),
        second_identity: None,
        environment: Vec::from_iter(user_directory.map(|folder| (PROGRAMS_VARIABLE, folder))),
        programs: folders,
        has_low_port: port < 1024,
    })
}

/// Creates the directory in which the user puts their own programs for rotating passwords. The gateway's sandboxed
/// service sees programs that are added later only if the directory existed when the service started.
fn create_programs_folder(sandbox: &Sandbox) -> Result<(), Error> {
    let Some(folder) = sandbox.programs.first().filter(|folder| !folder.exists()) else {
        return Ok(());
    };
    std::fs::create_dir_all(folder)
        .and_then(|()| std::fs::set_permissions(folder, std::fs::Permissions::from_mode(0o755)))
        .map_err(|error| failure::file(folder, &error))
}

/// Runs `gateway install`: joins the cluster, writes and starts a systemd unit, and waits until programs can reach the
/// gateway.
pub(super) async fn install(args: &Install, settings: &Settings) -> Result<u8, Error> {
    let (cluster, identity_source) = resolve_identity(settings)?;
    let socket = args.place.socket(&cluster)?;
    let address = args.place.advertised_address(socket, &cluster)?;
    let systemd = Systemd::new(args.user)?;
    let unit = systemd.path(UNIT);
    let systemd_is_running = systemd.is_running();
    // Check that the port is free, unless the gateway is already installed and may itself be listening on it.
    if !unit.exists() {
        listen(socket).await?;
    }
    if systemd_is_running && !args.yes {
        confirmation::confirm(&format!("Write {}, and start it?", unit.display()))?;
    }

    let file = match identity_source {
        GatewayIdentity::Joined(file) => file,
        GatewayIdentity::Invited(invitation) => join::accept(&invitation, None, settings).await?.file,
    };
    let gateway_identity = Identity::load(&file)?;
    let contact = GatewayContact::for_identity(&gateway_identity, &address);
    let mut gateway_arguments = vec!["gateway".to_owned()];
    gateway_arguments.extend(
        args.place
            .address
            .iter()
            .flat_map(|_| ["--address".to_owned(), address.clone()]),
    );
    gateway_arguments.extend(
        args.place
            .listen
            .iter()
            .flat_map(|listen| ["--listen".to_owned(), listen.to_string()]),
    );
    if !systemd_is_running {
        let (name, command) = (&contact.name, shell_join(&gateway_arguments));
        say(&format!(
            "{name} has joined, but is not serving yet: systemd is not running\n  \
             next     symbolon --context {name} {command}"
        ));
        return Ok(DONE);
    }

    let sandbox = systemd.prepare_sandbox(UNIT, sandbox_settings(&file, socket.port(), settings)?, args.no_sandbox)?;
    sandbox.iter().try_for_each(create_programs_folder)?;
    let mut arguments = vec![
        "--identity".to_owned(),
        identity_argument(&file, sandbox.as_ref())?,
        "--endpoint".to_owned(),
        cluster.to_string(),
    ];
    // Rotation programs are stored next to the configuration file.
    if settings.user_file.exists() && sandbox.is_none() {
        arguments.extend(["--config".to_owned(), absolute(&settings.user_file)?]);
    }
    arguments.extend(gateway_arguments);

    let readiness_check = async {
        let started = Instant::now();
        loop {
            match served_databases(&gateway_identity, &contact).await {
                Err(_) if started.elapsed() < settings.timeout => tokio::time::sleep(Duration::from_millis(200)).await,
                answer => return answer,
            }
        }
    };
    let description = "Create dynamic database credentials, and run scheduled rotations";
    let databases = while_waiting(
        "starting",
        systemd.start(UNIT, (description, sandbox.as_ref()), &arguments, readiness_check),
    )
    .await?;
    let databases = if databases.is_empty() {
        "no database".to_owned()
    } else {
        databases.join(", ")
    };
    say(&format!(
        "{} serves {databases} at {}\n  cluster  {cluster}",
        contact.name, contact.url
    ));
    if systemd.path(TIMER).exists() {
        say(&format!(
            "  next     once gateways run all of this timer's rotations: {} disable --now {TIMER}",
            systemd.command()
        ));
    }
    Ok(DONE)
}
