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
use symbolon_proxy::host::{HTTP, HTTPS, Reach};
use symbolon_proxy::proxy::{OwnNetwork, Proxy};
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::spawn_blocking;

use crate::files::Files;
use crate::proxy::{Options, RunningProxy};
use crate::sandbox::{Isolation, Network, NetworkSockets, Ports};
use crate::serve::serve;

/// The resolver's configuration file, and a replacement for it that names only the proxy.
const RESOLV_CONF: &str = "/etc/resolv.conf";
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
        files: &mut Files,
    ) -> Result<(), Error> {
        if options.lock {
            isolation.writable = Some(writable(options, command_line, files)?);
        } else if let Ok(resolver) = Path::new(RESOLV_CONF).canonicalize() {
            isolation
                .shown
                .push((files.write("resolv.conf", PROXY_RESOLV_CONF)?, resolver));
        }
        isolation.network = Some(self.network(options, files)?);
        Ok(())
    }

    /// Returns the settings of the command's network, and starts a task that serves it once the launcher has created
    /// it.
    fn network(&self, options: &Options, files: &mut Files) -> Result<Network, Error> {
        let doors = files.private()?.join("doors");
        let launcher = UnixListener::bind(&doors).map_err(|error| file(&doors, &error))?;
        let open = |port: &u16| {
            let bind_error = |error| local(format!("port {port} cannot be served: {error}"));
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).map_err(bind_error)?;
            Ok((*port, listener))
        };
        let served = options.serve.iter().map(open).collect::<Result<Vec<_>, Error>>()?;
        let server = Arc::clone(&self.server);
        self.threads.spawn(async move {
            // If this fails, the launcher fails too, and says why.
            if let Ok(Ok(doors)) = spawn_blocking(move || NetworkSockets::receive_from_launcher(&launcher)).await {
                serve_network(doors, &server, served).ok();
            }
        });
        let sites = self
            .keys
            .iter()
            .flat_map(|key| &key.bound.service.sites)
            .map(|site| site.port);
        let any: BTreeSet<u16> = sites
            .chain([HTTPS, HTTP])
            .chain(options.reach.iter().flat_map(Reach::ports))
            .collect();
        Ok(Network {
            doors,
            ports: Ports {
                proxy: self.server.address().port(),
                any: any.into_iter().collect(),
                served: options.serve.clone(),
            },
        })
    }
}

/// Returns the directories in which a command may write under `--lock`.
fn writable(options: &Options, command_line: &[OsString], files: &mut Files) -> Result<Vec<PathBuf>, Error> {
    let current_dir = std::env::current_dir().map_err(|error| local(format!("the current directory: {error}")))?;
    let writable = options.write.iter().map(|folder| match folder.canonicalize() {
        Ok(folder) if folder.is_dir() => Ok(folder),
        _ => Err(usage(format!("--write: {} is not a directory", folder.display()))
            .next("create it, or name the directory that contains the file")),
    });
    let mut writable = writable.collect::<Result<Vec<_>, _>>()?;
    writable.push(current_dir);
    warn_about_home_access(&writable, command_line);
    writable.extend([files.private()?.to_path_buf(), files.shared()?.to_path_buf()]);
    Ok(writable)
}

/// Warns if the command can write to the whole home directory, or if an agent cannot even write its own settings.
fn warn_about_home_access(writable: &[PathBuf], command_line: &[OsString]) {
    let Some(home) = home() else { return };
    if writable.iter().any(|folder| home.starts_with(folder)) {
        say(&format!(
            "warning: the command can change all files in {}, including those that your shell runs. \
             Start it in a project's directory, and name others with --write",
            home.display()
        ));
        return;
    }
    let program = command_line.first().and_then(|word| Path::new(word).file_name());
    for (_, folder) in AGENT_SETTINGS_DIRS
        .iter()
        .filter(|(name, _)| program.is_some_and(|program| program == *name))
    {
        let folder = home.join(folder);
        if !writable.iter().any(|writable| folder.starts_with(writable)) {
            let folder = folder.display();
            say(&format!(
                "note: this agent keeps its settings in {folder}, which --lock makes read-only: --write {folder}"
            ));
        }
    }
}

fn serve_network(network: NetworkSockets, server: &Proxy, served: Vec<(u16, std::net::TcpListener)>) -> io::Result<()> {
    let listener = |socket: std::net::TcpListener| {
        socket.set_nonblocking(true)?;
        TcpListener::from_std(socket)
    };
    network.dns.set_nonblocking(true)?;
    server.serve(OwnNetwork {
        names: UdpSocket::from_std(network.dns)?,
        proxy: listener(network.proxy)?,
        any: network.any.into_iter().map(listener).collect::<io::Result<_>>()?,
    });
    let sockets = Arc::new(Mutex::new(network.factory));
    for (port, socket) in served {
        tokio::spawn(serve(listener(socket)?, port, Arc::clone(&sockets)));
    }
    Ok(())
}
