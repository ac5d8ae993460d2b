//! Starts a command in its own namespaces, where it cannot reach the files and memory of this program.
//!
//! Mounts hide files. A user namespace protects memory, open files and environment: processes inside cannot read those
//! of processes outside, even of the same user. There are two user namespaces, one within the other, because the inner
//! one cannot remove mounts of the outer one.
//!
//! | | the command cannot |
//! |---|---|
//! | always | read this program's files, memory and environment, or read disks directly |
//! | in its own network | reach another host but through the proxy, which no other program reaches |
//! | closed in | reach sockets of other programs, or write outside the named folders |

mod ids;
mod mounts;
mod network;
mod sockets;

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use nix::sched::CloneFlags;
use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::{Error, local, usage};

use crate::child::{SELF_EXE, report_start_failure};

pub(crate) use ids::{MAP_SUBCOMMAND, write_id_maps};
pub(crate) use network::{NetworkSockets, Ports, SocketFactory};
pub(crate) use network::{SOCKETS_SUBCOMMAND, make_sockets};

/// The internal subcommand that launches a command in its sandbox.
pub(crate) const LAUNCH_SUBCOMMAND: &str = "__apart";

/// The sandbox settings for a command.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Isolation {
    /// Files and directories that look empty to the command.
    pub(crate) hidden: Vec<PathBuf>,
    /// Files that are mounted over others, as pairs of the replacement and the original path.
    pub(crate) shown: Vec<(PathBuf, PathBuf)>,
    /// The settings of the command's network namespace, if it gets one.
    pub(crate) network: Option<Network>,
    /// The only directories in which the command may write, under `--lock`.
    pub(crate) writable: Option<Vec<PathBuf>>,
}

/// The settings of the sandbox's network namespace, in which every address leads to the credential proxy.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Network {
    /// The path of a Unix socket to the proxy. The process that launches the sandbox uses it to pass the listening
    /// sockets of the sandbox's network namespace to the proxy.
    pub(crate) doors: PathBuf,
    /// The ports to listen on in the namespace, and those to expose outside it.
    pub(crate) ports: Ports,
}

impl Isolation {
    /// Returns the arguments that start a command in this sandbox.
    pub(crate) fn launcher_args(&self) -> Result<[OsString; 3], Error> {
        let text = serde_json::to_string(self).map_err(|error| local(format!("invalid paths to hide: {error}")))?;
        Ok([SELF_EXE.into(), LAUNCH_SUBCOMMAND.into(), text.into()])
    }

    /// Returns whether this system can isolate a command at all.
    pub(crate) fn is_possible() -> bool {
        let result = Self::default()
            .launcher_args()
            .map(|[program, args @ ..]| Command::new(program).args(args).args([SELF_EXE, "--version"]).output());
        matches!(result, Ok(Ok(output)) if output.status.success())
    }

    fn enter(&self) -> io::Result<()> {
        let current_dir = std::env::current_dir()?;
        let sockets = match self.writable {
            Some(_) => mounts::sockets_to_hide()?,
            None => Vec::new(),
        };
        let flag_if = |enabled: bool, namespace| if enabled { namespace } else { CloneFlags::empty() };
        ids::enter_new_namespaces(
            flag_if(self.network.is_some(), CloneFlags::CLONE_NEWNET)
                | flag_if(self.writable.is_some(), CloneFlags::CLONE_NEWIPC),
        )?;
        if let Some(network) = &self.network {
            network::set_up(&network.ports, &network.doors)?;
        }

        sockets.iter().try_for_each(|socket| mounts::hide(socket))?;
        self.shown.iter().try_for_each(|(new, old)| mounts::replace(new, old))?;
        self.hidden.iter().try_for_each(|path| mounts::hide(path))?;
        mounts::hide_disks()?;
        if let Some(writable) = &self.writable {
            mounts::restrict_writes(writable)?;
        }
        mounts::protect_kernel_settings()?;
        ids::enter_new_namespaces(CloneFlags::empty())?;
        // Enter the directory again by its name, because another mount may be there now.
        std::env::set_current_dir(current_dir)?;
        self.writable.as_ref().map_or(Ok(()), |_| mounts::restrict_signals())
    }
}

/// Enters the sandbox, and replaces this process with the command. Returns only if that fails.
pub(crate) fn launch(args: &[OsString]) -> Result<u8, Error> {
    let usage_error = || usage("this subcommand is internal to symbolon run");
    let [isolation, program, arguments @ ..] = args else {
        return Err(usage_error());
    };
    let isolation: Option<Isolation> = isolation.to_str().and_then(|text| serde_json::from_str(text).ok());
    let isolation = isolation.ok_or_else(usage_error)?;
    isolation.enter().map_err(|error| {
        let (cause, hint) = match (&isolation.writable, &isolation.network) {
            (Some(_), _) => (
                "it cannot be sandboxed",
                "omit --lock; the command can then reach all hosts, sockets and files that you can",
            ),
            (None, Some(_)) => (
                "it cannot get its own network",
                "omit --own-network; your other programs can then use the command's keys too",
            ),
            (None, None) => (
                "symbolon's credentials cannot be hidden from it",
                "add --no-hide to start it anyway; it can then ask symbolon for every value that you may read",
            ),
        };
        let launch_error = local(format!("the command was not started, because {cause}: {error}"));
        match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::StorageFull => launch_error
                .because("this requires user namespaces, which some containers and AppArmor profiles forbid")
                .next(hint),
            _ => launch_error,
        }
    })?;
    Ok(report_start_failure(
        program,
        &Command::new(program).args(arguments).exec(),
    ))
}
