//! `run --serve`: lets other programs reach a port on which a sandboxed command listens.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use parking_lot::Mutex;
use symbolon_cli_common::limits::MASK_FLUSH_DELAY;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::sandbox::SocketFactory;

/// Accepts connections on `listener`, and forwards each to `port` in the network of the sandboxed command.
pub(super) async fn serve(listener: TcpListener, port: u16, sockets: Arc<Mutex<SocketFactory>>) {
    loop {
        match listener.accept().await {
            // Ignore errors: if one side closes the connection, the other notices.
            Ok((client, _)) => drop(tokio::spawn(forward_connection(client, port, Arc::clone(&sockets)))),
            // Usually too many files are open; wait until some are closed.
            Err(_) => sleep(MASK_FLUSH_DELAY).await,
        }
    }
}

async fn forward_connection(mut client: TcpStream, port: u16, sockets: Arc<Mutex<SocketFactory>>) -> io::Result<()> {
    let socket = spawn_blocking(move || sockets.lock().new_socket()).await??;
    socket.set_nonblocking(true)?;
    let mut server = TcpSocket::from_std_stream(socket)
        .connect((Ipv4Addr::LOCALHOST, port).into())
        .await?;
    copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
