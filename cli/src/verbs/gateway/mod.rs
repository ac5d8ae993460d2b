//! `gateway`: the daemon near the databases, which creates accounts for leases and rotates passwords that are due.

mod install;
pub(super) mod permissions;

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use clap::{Args, Subcommand};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::long_running;
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::session::{connect_without_deadline, endpoint};
use symbolon_cli_common::settings::Settings;
use symbolon_client::Endpoint;
use symbolon_gateway::daemon::serve;
use symbolon_gateway::limits::PORT;
use symbolon_settings::identity_source::IdentityFile;
use symbolon_wire::Code;
use tokio::net::TcpListener;
use url::Url;

use super::rotation::program_directories;

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Example:\n  sudo symbolon gateway install       # joins with an invitation, and starts a service\n  \
                  symbolon gateway                    # runs in the foreground, after symbolon join\n\n\
                  An operator creates the invitation: symbolon database add … --gateway gw-1"
)]
pub(crate) struct Gateway {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    place: AddressOptions,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Join the cluster with an invitation, and install the gateway as a service
    #[command(after_help = "Example:\n  sudo symbolon gateway install\n  \
                            sudo symbolon gateway install --address gw-1.acme.example --yes <invitation.txt\n\n\
                            Run it again to change the address. A machine that has already joined needs no invitation.")]
    Install(install::Install),
}

/// The options that set the addresses on which a gateway listens and at which programs reach it.
#[derive(Debug, Args)]
struct AddressOptions {
    /// Address that programs connect to [default: the address from which this machine reaches the cluster]
    #[arg(long, value_parser = parse_address, value_name = "HOST[:PORT]")]
    address: Option<(String, Option<u16>)>,
    /// Address to listen on [default: port 8200, or the port of --address]
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
}

/// Parses `HOST` or `HOST:PORT`.
fn parse_address(text: &str) -> Result<(String, Option<u16>), &'static str> {
    let bare = text.trim_start_matches("https://").trim_end_matches('/');
    let url = Url::parse(&format!("gateway://{bare}"))
        .ok()
        .filter(|_| !bare.contains(['/', '@', '?', '#']));
    let parsed = url.and_then(|url| Some((url.host_str()?.to_owned(), url.port())));
    parsed.ok_or("expected HOST or HOST:PORT, such as gw-1.acme.example:8200")
}

impl AddressOptions {
    /// Returns the socket address to listen on.
    fn socket(&self, cluster: &Endpoint) -> Result<SocketAddr, Error> {
        Ok(match (self.listen, &self.address) {
            (Some(listen), _) => listen,
            (None, Some((host, port))) if host.starts_with('[') => ([0_u16; 8], port.unwrap_or(PORT)).into(),
            (None, Some((_, port))) => (Ipv4Addr::UNSPECIFIED, port.unwrap_or(PORT)).into(),
            (None, None) => local_address_towards(cluster, PORT)?,
        })
    }

    /// Returns the `HOST:PORT` that the gateway advertises to its clients when it listens on `socket`.
    fn advertised_address(&self, socket: SocketAddr, cluster: &Endpoint) -> Result<String, Error> {
        Ok(match &self.address {
            Some((host, port)) => format!("{host}:{}", port.unwrap_or(socket.port())),
            None if socket.ip().is_unspecified() => local_address_towards(cluster, socket.port())?.to_string(),
            None => socket.to_string(),
        })
    }
}

/// Returns the local address from which this machine reaches the cluster. The kernel determines it without sending
/// anything.
fn local_address_towards(cluster: &Endpoint, port: u16) -> Result<SocketAddr, Error> {
    let local_address_for = |node: SocketAddr| {
        let socket = UdpSocket::bind(if node.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(node).ok()?;
        Some(SocketAddr::new(socket.local_addr().ok()?.ip(), port))
    };
    let mut nodes = cluster
        .hosts()
        .iter()
        .filter_map(|host| host.to_socket_addrs().ok())
        .flatten();
    nodes.find_map(local_address_for).ok_or_else(|| {
        usage("this machine has no route to the cluster, so its own address is unknown").next("--address HOST")
    })
}

/// Binds the gateway's TCP listener.
async fn listen(socket: SocketAddr) -> Result<TcpListener, Error> {
    TcpListener::bind(socket).await.map_err(|error| {
        let alternative = SocketAddr::new(socket.ip(), socket.port().wrapping_add(1));
        local(format!("the gateway cannot listen on {socket}: {error}"))
            .next(format!("choose another address: --listen {alternative}"))
    })
}

/// Runs `symbolon gateway`, which starts the gateway daemon or installs it as a service.
pub(crate) async fn gateway(gateway: &Gateway, settings: &Settings) -> Result<u8, Error> {
    if let Some(Verb::Install(args)) = &gateway.verb {
        return install::install(args, settings).await;
    }
    let cluster = endpoint(settings)?;
    let client = connect_without_deadline(settings).await?;
    let listener = listen(gateway.place.socket(&cluster)?).await?;
    let socket = listener.local_addr().map_err(|error| local(error.to_string()))?;
    let address = gateway.place.advertised_address(socket, &cluster)?;
    long_running::Hangups::survive()?;
    let programs = program_directories(settings);
    let new_key = async {
        match IdentityFile::of(settings) {
            Some(file) => long_running::switch_to_next_key(&client, &file, say).await,
            None => std::future::pending().await,
        }
    };
    let error = tokio::select! {
        Err(error) = serve(client.clone(), listener, &address, &programs, |line| say(&printable(line))) => error,
        // Programs recognize a gateway by its key, which it publishes when it starts.
        () = new_key => match symbolon_run::restart::exec_self()? {},
        error = long_running::wait_until_copy_is_rejected(&client, settings) => error,
    };
    Err(match error.code {
        Code::Denied => error.next(
            "ask an operator to register the gateway and grant its permissions: symbolon database add … --gateway NAME",
        ),
        _ => error,
    })
}
