//! Sets up a network namespace in which every address leads to the proxy.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, bind, recv, send, socket_with};
use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::{DONE, Error, local};

use super::sockets;
use crate::child::SELF_EXE;

/// The internal subcommand that creates sockets in the network namespace of a sandboxed command.
pub(crate) const SOCKETS_SUBCOMMAND: &str = "__sockets";

/// The interface index of the loopback device, which is the first device in every network namespace.
const LOOPBACK_INDEX: u32 = 1;

/// The TCP ports that are used in the sandboxed command's network namespace.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Ports {
    /// The proxy's port, as it appears in the command's environment variables, such as `HTTPS_PROXY`.
    pub(crate) proxy: u16,
    /// The ports on which the proxy intercepts the sandboxed command's connections, whatever their destination address.
    pub(crate) any: Vec<u16>,
    /// The ports on which the sandboxed command runs servers that programs outside the sandbox can reach.
    pub(crate) served: Vec<u16>,
}

/// The sockets that `symbolon run` holds inside the sandboxed command's network namespace.
pub(crate) struct NetworkSockets {
    /// The socket that receives DNS queries.
    pub(crate) dns: UdpSocket,
    /// The listener for clients that are configured to use the proxy.
    pub(crate) proxy: TcpListener,
    /// The listeners that intercept direct connections to any address, one for each port.
    pub(crate) interceptors: Vec<TcpListener>,
    /// The factory for more sockets in the sandbox's network namespace. They are used to connect to servers that the
    /// sandboxed command runs.
    pub(crate) factory: SocketFactory,
}

/// A connection to the helper process that creates sockets inside the network namespace of the sandboxed command.
pub(crate) struct SocketFactory(UnixStream);

impl SocketFactory {
    /// Returns a new, unconnected TCP socket in the sandboxed command's network namespace.
    pub(crate) fn new_socket(&mut self) -> io::Result<TcpStream> {
        self.0.write_all(b".")?;
        let socket = sockets::receive(&self.0)?.pop();
        socket
            .map(TcpStream::from)
            .ok_or_else(|| io::Error::other("the command's network no longer exists"))
    }
}

impl NetworkSockets {
    /// Waits until the process that launches the sandbox sends the sockets that it has bound in the new network
    /// namespace.
    pub(crate) fn receive_from_launcher(launcher: &UnixListener) -> io::Result<Self> {
        let (launcher, _) = launcher.accept()?;
        let mut sockets = sockets::receive(&launcher)?.into_iter();
        let missing = || io::Error::other("the launcher did not hand over its sockets");
        Ok(Self {
            dns: sockets.next().ok_or_else(missing)?.into(),
            proxy: sockets.next().ok_or_else(missing)?.into(),
            interceptors: sockets.map(TcpListener::from).collect(),
            factory: SocketFactory(launcher),
        })
    }
}

/// Configures the network namespace of this process, binds its sockets, and sends them to the proxy over
/// `handover_socket`.
pub(super) fn set_up(ports: &Ports, handover_socket: &Path) -> io::Result<()> {
    let parent = UnixStream::connect(handover_socket)?;
    // Protocol 0 is routing (`NETLINK_ROUTE`).
    let netlink = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, None)?;
    bind(&netlink, &SocketAddrNetlink::new(0, 0))?;
    send_netlink(&netlink, &loopback_up())?;
    send_netlink(&netlink, &route_all_to_loopback())?;
    // The command's own servers may use any remaining port, even below 1024.
    fs::write("/proc/sys/net/ipv4/ip_unprivileged_port_start", "0")?;

    let dns = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 53))?;
    let proxy = TcpListener::bind((Ipv4Addr::LOCALHOST, ports.proxy))?;
    let interceptors = ports
        .any
        .iter()
        .map(|port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)));
    let interceptors = interceptors.collect::<io::Result<Vec<_>>>()?;
    let mut descriptors = vec![dns.as_fd(), proxy.as_fd()];
    descriptors.extend(interceptors.iter().map(AsFd::as_fd));
    sockets::send(&parent, &descriptors)?;
    if ports.served.is_empty() {
        return Ok(());
    }
    let helper = Command::new(SELF_EXE)
        .args([SOCKETS_SUBCOMMAND, "start"])
        .stdin(OwnedFd::from(parent))
        .status()?;
    if helper.success() {
        Ok(())
    } else {
        Err(io::Error::other("cannot start the helper process for --serve"))
    }
}

/// Runs the helper process that creates TCP sockets in the sandboxed command's network namespace. Standard input is a
/// Unix socket, over which the helper sends back one new socket for each byte that it receives. The helper detaches
/// from its parent, because the command must not find a child process that it did not start.
pub(crate) fn make_sockets(args: &[OsString]) -> Result<u8, Error> {
    let socket_error = |error: io::Error| local(format!("cannot open sockets in the command's network: {error}"));
    if !args.is_empty() {
        let mut helper = Command::new(SELF_EXE);
        helper
            .arg(SOCKETS_SUBCOMMAND)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(socket_error)?;
        return Ok(DONE);
    }
    let requests = io::stdin().as_fd().try_clone_to_owned().map_err(socket_error)?;
    let mut requests = UnixStream::from(requests);
    while requests.read(&mut [0]).map_err(socket_error)? > 0 {
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None);
        let socket = socket.map_err(|error| socket_error(error.into()))?;
        sockets::send(&requests, &[socket.as_fd()]).map_err(socket_error)?;
    }
    Ok(DONE)
}

/// Sends a netlink message, and checks the kernel's acknowledgement.
fn send_netlink(netlink: &OwnedFd, message: &[u8]) -> io::Result<()> {
    send(netlink, message, SendFlags::empty())?;
    let mut response = [0; 256];
    let (read, _) = recv(netlink, &mut response[..], RecvFlags::empty())?;
    // A header, then an error number, which is 0 on success.
    let error = response
        .get(16..20)
        .filter(|_| read >= 20)
        .and_then(|error| error.try_into().ok());
    match error.map(i32::from_ne_bytes) {
        Some(0) => Ok(()),
        Some(error) => Err(io::Error::from_raw_os_error(-error)),
        None => Err(io::Error::other(
            "the kernel did not respond to the network setup request",
        )),
    }
}

/// Builds a routing request for the kernel (rtnetlink(7)) that asks for an acknowledgement.
fn netlink_request(kind: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    const REQUEST_AND_ACK: u16 = 0x1 | 0x4;
    let length = 16 + body.len() as u32;
    let mut message = length.to_ne_bytes().to_vec();
    message.extend(kind.to_ne_bytes());
    message.extend((REQUEST_AND_ACK | flags).to_ne_bytes());
    message.extend([0; 8]);
    message.extend(body);
    message
}

/// Builds the request for `ip link set lo up`.
fn loopback_up() -> Vec<u8> {
    const NEW_LINK: u16 = 16;
    const UP: u32 = 1;
    let mut body = vec![0; 4];
    for word in [LOOPBACK_INDEX, UP, UP] {
        body.extend(word.to_ne_bytes());
    }
    netlink_request(NEW_LINK, 0, &body)
}

/// Builds the request for `ip route add local 0.0.0.0/0 dev lo`.
fn route_all_to_loopback() -> Vec<u8> {
    const NEW_ROUTE: u16 = 24;
    const CREATE: u16 = 0x400;
    const IPV4: u8 = 2;
    const LOCAL_TABLE: u8 = 255;
    const STATIC: u8 = 4;
    const HOST: u8 = 254;
    const LOCAL: u8 = 2;
    const DEVICE: u16 = 4;
    let mut body = vec![IPV4, 0, 0, 0, LOCAL_TABLE, STATIC, HOST, LOCAL, 0, 0, 0, 0];
    body.extend(8u16.to_ne_bytes());
    body.extend(DEVICE.to_ne_bytes());
    body.extend(LOOPBACK_INDEX.to_ne_bytes());
    netlink_request(NEW_ROUTE, CREATE, &body)
}
