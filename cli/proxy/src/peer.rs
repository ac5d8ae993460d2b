//! Identifies local clients that cannot send proxy credentials.

use std::fs;
use std::net::{SocketAddr, SocketAddrV4};

/// Returns whether the same user owns both ends of a connection on this machine.
pub(crate) fn is_same_user(client: SocketAddr, proxy: SocketAddr) -> bool {
    let (SocketAddr::V4(client), SocketAddr::V4(proxy)) = (client, proxy) else {
        return false;
    };
    // On systems without these tables, such clients are refused. Java uses IPv6 sockets for IPv4, so both tables are
    // read.
    let tables =
        ["/proc/self/net/tcp", "/proc/self/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    let owner = |local, remote| tables.iter().find_map(|table| socket_owner(table, local, remote));
    let proxy_owner = owner(proxy, client);
    proxy_owner.is_some() && owner(client, proxy) == proxy_owner
}

/// Returns the ID of the user who owns the socket from `local` to `remote`. `table` is the content of
/// `/proc/self/net/tcp` or `tcp6`.
fn socket_owner(table: &str, local: SocketAddrV4, remote: SocketAddrV4) -> Option<&str> {
    let to_hex = |address: SocketAddrV4| {
        format!(
            "{:08X}:{:04X}",
            u32::from_ne_bytes(address.ip().octets()),
            address.port()
        )
    };
    let (local, remote) = (to_hex(local), to_hex(remote));
    table.lines().find_map(|line| {
        let mut columns = line.split_whitespace().skip(1);
        // An IPv4-mapped IPv6 address ends with the IPv4 address.
        let is_match = columns.next()?.ends_with(&local) && columns.next()?.ends_with(&remote);
        // Skips the state, queues, timer and retransmissions.
        is_match.then(|| columns.nth(4)).flatten()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn both_ends_of_a_connection_are_found_and_no_others() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let _accepted = listener.accept().unwrap();
        let client = client.local_addr().unwrap();
        let proxy = listener.local_addr().unwrap();
        assert!(is_same_user(client, proxy));
        assert!(!is_same_user("127.0.0.1:1".parse().unwrap(), proxy));
    }

    #[test]
    fn another_user_is_told_apart() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
                     \x20  0: 0100007F:1F90 0100007F:C001 01 00000000:00000000 00:00000000 00000000  1000        0 1\n\
                     \x20  1: 0100007F:C001 0100007F:1F90 01 00000000:00000000 00:00000000 00000000  1001        0 2\n";
        let proxy = "127.0.0.1:8080".parse().unwrap();
        let client = "127.0.0.1:49153".parse().unwrap();
        assert_eq!(
            (socket_owner(table, proxy, client), socket_owner(table, client, proxy)),
            (Some("1000"), Some("1001"))
        );
    }
}
