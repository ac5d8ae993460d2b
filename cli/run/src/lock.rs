//! `run --own-network` and `--lock`: sets up the command's network namespace and its writable directories.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use symbolon_cli_common::failure::{Error, file, local, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::home;
use symbolon_proxy::host::{HTTP_PORT, HTTPS_PORT, ReachRule};
use symbolon_proxy::proxy::{NamespaceSockets, Proxy};
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::spawn_blocking;

use crate::files::TempFiles;
use crate::proxy::{Options, RunningProxy};
use crate::sandbox::{Isolation, Network, NetworkSockets, Ports};
use crate::serve::serve;

/// The path of the DNS resolver's configuration file.
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// A resolver configuration that names only the proxy.
const PROXY_RESOLV_CONF: &[u8] = b"nameserver 127.0.0.1\n";

/// AI agents that keep settings and sessions in the user's home, each with its directory there.
const AGENT_SETTINGS_DIRS: [(&str, &str); 5] = [
    ("claude", ".claude"),
    ("codex", ".codex"),
    ("copilot", ".copilot"),
    ("gemini", ".gemini"),
    ("opencode", ".local/share/opencode"),
];

impl RunningProxy {
    /// Adds the network and file system restrictions that the options request to `isolation`.
    pub(super) fn configure_isolation(
        &self,
        isolation: &mut Isolation,
        options: &Options,
        command_line: &[OsString],
        files: &mut TempFiles,
    ) -> Result<(), Error> {
        if options.lock {
            isolation.writable = Some(writable_dirs(options, command_line, files)?);
        } else if let Ok(resolver) = Path::new(RESOLV_CONF).canonicalize() {
            isolation
                .shown
                .push((files.write("resolv.conf", PROXY_RESOLV_CONF)?, resolver));
        }
        isolation.network = Some(self.prepare_network(options, files)?);
        Ok(())
    }

    /// Returns the settings of the command's network namespace. Also starts a task that serves the namespace's sockets,
    /// once the process that launches the sandbox has created them.
    fn prepare_network(&self, options: &Options, files: &mut TempFiles) -> Result<Network, Error> {
        let handover_socket = files.private_dir()?.join("doors");
        let launcher = UnixListener::bind(&handover_socket).map_err(|error| file(&handover_socket, &error))?;
        let bind_port = |port: &u16| {
            let bind_error = |error| local(format!("cannot listen on port {port}: {error}"));
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).map_err(bind_error)?;
            Ok((*port, listener))
        };
        let exposed_listeners = options.serve.iter().map(bind_port).collect::<Result<Vec<_>, Error>>()?;
        let server = Arc::clone(&self.server);
        self.runtime.spawn(async move {
            // If this fails, the launcher fails too, and says why.
            if let Ok(Ok(sockets)) = spawn_blocking(move || NetworkSockets::receive_from_launcher(&launcher)).await {
                serve_network(sockets, &server, exposed_listeners).ok();
            }
        });
        let site_ports = self
            .keys
            .iter()
            .flat_map(|key| &key.bound.service.sites)
            .map(|site| site.port);
        let intercepted_ports: BTreeSet<u16> = site_ports
            .chain([HTTPS_PORT, HTTP_PORT])
            .chain(options.reach.iter().flat_map(ReachRule::ports))
            .collect();
        Ok(Network {
            doors: handover_socket,
            ports: Ports {
                proxy: self.server.address().port(),
                any: intercepted_ports.into_iter().collect(),
                served: options.serve.clone(),
            },
        })
    }
}

/// Returns the directories in which a command may write under `--lock`.
fn writable_dirs(options: &Options, command_line: &[OsString], files: &mut TempFiles) -> Result<Vec<PathBuf>, Error> {
    let current_dir = std::env::current_dir().map_err(|error| local(format!("no current directory: {error}")))?;
    let writable = options.write.iter().map(|directory| match directory.canonicalize() {
        Ok(directory) if directory.is_dir() => Ok(directory),
        _ => Err(usage(format!("--write: {} is not a directory", directory.display()))
            .next("create it, or name the directory that contains the file")),
    });
    let mut writable = writable.collect::<Result<Vec<_>, _>>()?;
    writable.push(current_dir);
    warn_about_home_access(&writable, command_line);
    writable.extend([files.private_dir()?.to_path_buf(), files.shared_dir()?.to_path_buf()]);
    Ok(writable)
}

/// Warns if the command can write to the whole home directory, or if an agent cannot even write its own settings.
fn warn_about_home_access(writable: &[PathBuf], command_line: &[OsString]) {
    let Some(home) = home() else { return };
    if writable.iter().any(|directory| home.starts_with(directory)) {
        say(&format!(
            "warning: the command can change all files in {}, including those that your shell runs. \
             Start it in a project's directory, and name others with --write",
            home.display()
        ));
        return;
    }
    let program = command_line.first().and_then(|word| Path::new(word).file_name());
    for (_, directory) in AGENT_SETTINGS_DIRS
        .iter()
        .filter(|(name, _)| program.is_some_and(|program| program == *name))
    {
        let directory = home.join(directory);
        if !writable.iter().any(|writable| directory.starts_with(writable)) {
            let directory = directory.display();
            say(&format!(
                "note: this agent keeps its settings in {directory}, which --lock makes read-only: --write {directory}"
            ));
        }
    }
}

fn serve_network(
    network: NetworkSockets,
    server: &Proxy,
    exposed_listeners: Vec<(u16, std::net::TcpListener)>,
) -> io::Result<()> {
    let to_async_listener = |socket: std::net::TcpListener| {
        socket.set_nonblocking(true)?;
        TcpListener::from_std(socket)
    };
    network.dns.set_nonblocking(true)?;
    server.serve(NamespaceSockets {
        dns: UdpSocket::from_std(network.dns)?,
        proxy: to_async_listener(network.proxy)?,
        interceptors: network
            .interceptors
            .into_iter()
            .map(to_async_listener)
            .collect::<io::Result<_>>()?,
    });
    let sockets = Arc::new(Mutex::new(network.factory));
    for (port, socket) in exposed_listeners {
        tokio::spawn(serve(to_async_listener(socket)?, port, Arc::clone(&sockets)));
    }
    Ok(())
}
