//! Copies of a running node's database. A process of the node's user or of root requests one through a socket without a
//! file; the copy is deleted when that process closes the connection.

use std::io::{self, Read};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::enc::sha256;
use symbolon_node_core::Member;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

/// Where a copy is while a process reads it. A node that starts removes what an earlier process left.
const COPY: &str = "copy";
/// Pause after a failed accept, which means that the process has no file descriptor left.
const PAUSE: Duration = Duration::from_millis(200);

/// The socket's address, one for each node's folder.
fn address(data: &Path) -> io::Result<SocketAddr> {
    let folder = sha256(data.canonicalize()?.as_os_str().as_encoded_bytes());
    SocketAddr::from_abstract_name(format!("symbolon/copies/{}", hex::encode(folder)))
}

/// Serves copies, one at a time, until the process ends.
pub(crate) async fn serve(member: Arc<Member>, data: PathBuf) {
    let listening = remove(&data).and_then(|()| {
        let listener = std::os::unix::net::UnixListener::bind_addr(&address(&data)?)?;
        listener.set_nonblocking(true)?;
        UnixListener::from_std(listener)
    });
    let listener = match listening {
        Ok(listener) => listener,
        Err(reason) => return tracing::warn!(%reason, "no copies are made while this node runs"),
    };
    let own = nix::unistd::geteuid().as_raw();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(reason) => {
                tracing::warn!(%reason, "a request for a copy was not accepted");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        if !stream.peer_cred().is_ok_and(|asking| [0, own].contains(&asking.uid())) {
            continue;
        }
        if let Err(reason) = hand_out(&member, &data, stream).await {
            tracing::warn!(%reason, "a copy of the database");
        }
    }
}

async fn hand_out(member: &Arc<Member>, data: &Path, mut stream: UnixStream) -> io::Result<()> {
    let (store, copy) = (Arc::clone(&member.store), data.join(COPY));
    let made = tokio::task::spawn_blocking(move || store.copy(&copy)).await;
    let told = match made.map_err(io::Error::other)? {
        Ok(()) => "made".to_owned(),
        Err(fault) => fault.to_string(),
    };
    let read = async {
        stream.write_all(told.as_bytes()).await?;
        stream.shutdown().await?;
        // Waits until the reader closes the connection.
        stream.read_to_end(&mut Vec::new()).await
    };
    let read = read.await;
    remove(data)?;
    read.map(|_| ())
}

/// Removes the copy, if there is one.
fn remove(data: &Path) -> io::Result<()> {
    std::fs::remove_dir_all(data.join(COPY)).or_else(absent)
}

fn absent(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound {
        Ok(())
    } else {
        Err(error)
    }
}

/// A copy that a running node made; it is deleted when this is dropped.
pub(crate) struct Copy {
    /// The store.
    pub(crate) store: PathBuf,
    _asked: std::os::unix::net::UnixStream,
}

/// Asks the node that runs on `data` for a copy of its store; `None` if no node runs there.
pub(crate) fn ask(data: &Path) -> io::Result<Option<Copy>> {
    let mut asked = match std::os::unix::net::UnixStream::connect_addr(&address(data)?) {
        Ok(asked) => asked,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut told = String::new();
    asked.read_to_string(&mut told)?;
    match told.as_str() {
        "made" => Ok(Some(Copy {
            store: data.join(COPY),
            _asked: asked,
        })),
        "" => Err(io::Error::other("run it as the user of the node")),
        told => Err(io::Error::other(format!("the node makes no copy: {told}"))),
    }
}
