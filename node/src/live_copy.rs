//! Makes copies of a running node's database for backups. A process of the node's user or of root requests a copy
//! through an abstract Unix socket. The copy is deleted when that process closes the connection.

use crate::backup::STORE_DIR;
use crate::backup::times::backed_up_ms;
use crate::config::Config;
use crate::key_file::KeyFile;
use std::io::{self, Read};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;
use symbolon_consensus::{Storage, WriteKind};
use symbolon_crypto::enc::sha256;
use symbolon_node_core::Member;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

/// The directory that holds a copy of the node's database while a backup process reads it. At startup, a node removes
/// what an earlier process left there.
const COPY_DIR: &str = "copy";
/// The pause after a failed accept, which means that the process has no file descriptor left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How often the node checks its free disk space while a copy exists.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long the compaction that a copy has caused may take space after the copy is gone.
const COMPACTION_TIME: Duration = Duration::from_secs(10);
/// How long a backup waits for its copy before it says so.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(5);
/// The explanation for a copy that the node has removed before the backup was complete.
pub(crate) const WITHDRAWN: &str = "the node has withdrawn its copy, because it restarted, the cluster's nodes changed, or its disk was filling \
     up; check its free space, and try again";

/// Returns the addresses of the abstract Unix socket on which a running node offers copies of its database: the current
/// one, and that of earlier builds. Containers may share a network namespace and the path of their data directories, but
/// then they listen on different ports.
fn addresses(config: &Config) -> io::Result<[SocketAddr; 2]> {
    let data = config
        .data
        .canonicalize()
        .or_else(|_| std::path::absolute(&config.data))?;
    let name = format!(
        "symbolon/copies/{}",
        hex::encode(sha256(data.as_os_str().as_encoded_bytes()))
    );
    let unique_name = format!(
        "symbolon/copies/{}",
        hex::encode(sha256(format!("{name} {}", config.listen).as_bytes()))
    );
    Ok([
        SocketAddr::from_abstract_name(unique_name)?,
        SocketAddr::from_abstract_name(name)?,
    ])
}

fn connect(address: &SocketAddr) -> io::Result<Option<std::os::unix::net::UnixStream>> {
    match std::os::unix::net::UnixStream::connect_addr(address) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(None),
        result => result.map(Some),
    }
}

fn listen(address: &SocketAddr) -> io::Result<UnixListener> {
    let listener = std::os::unix::net::UnixListener::bind_addr(address)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Returns whether the node runs, even if its data directory was moved away. This requests no copy.
pub(crate) fn is_running(config: &Config) -> io::Result<bool> {
    let [address, _] = addresses(config)?;
    match std::os::unix::net::UnixListener::bind_addr(&address) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Ok(true),
        result => result.map(|_| false),
    }
}

/// Makes copies of the node's database for local backup processes, one at a time, until this process exits.
pub(crate) async fn serve(member: Arc<Member>, config: Config) {
    let data = config.data.clone();
    let read_backup_time = || member.backed_up_ms.store(backed_up_ms(&data), Ordering::Relaxed);
    read_backup_time();
    let listening = remove(&data).and_then(|()| {
        let [address, earlier_address] = addresses(&config)?;
        // Another container's node may have taken the address of earlier builds.
        let listeners = [listen(&address)?].into_iter().chain(listen(&earlier_address).ok());
        Ok(listeners.collect::<Vec<_>>())
    });
    let listeners = match listening {
        Ok(listeners) => listeners,
        Err(reason) => return tracing::warn!(%reason, "backups are unavailable while this node runs"),
    };
    let keys_at_start = KeyFile::read(&data).ok();
    // These keys have just opened the store, and earlier builds have written no checksum.
    if let Some(keys) = &keys_at_start {
        keys.record_checksum(&data);
    }
    let own_uid = nix::unistd::geteuid().as_raw();
    let owner_uid = data.metadata().map_or(own_uid, |data| data.uid());
    loop {
        let accept = |context: &mut Context<'_>| {
            let mut polls = listeners.iter().map(|listener| listener.poll_accept(context));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        };
        let stream = match std::future::poll_fn(accept).await {
            Ok((stream, _)) => stream,
            Err(reason) => {
                tracing::warn!(%reason, "failed to accept a request for a database copy");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        if !stream
            .peer_cred()
            .is_ok_and(|peer| [0, own_uid, owner_uid].contains(&peer.uid()))
        {
            continue;
        }
        crate::backup::marks::note_stall(&member, &data);
        crate::backup::marks::note_missing_fragments(&member, &data);
        if let Err(reason) = serve_copy(&member, (&data, keys_at_start.as_ref()), stream).await {
            tracing::warn!(%reason, "serving a copy of the database failed");
        }
        read_backup_time();
    }
}

async fn serve_copy(
    member: &Arc<Member>,
    (data, keys_at_start): (&Path, Option<&KeyFile>),
    mut stream: UnixStream,
) -> io::Result<()> {
    // Only the HSM token could show that a key is damaged, and a backup does not use that.
    let keys = KeyFile::read(data).ok();
    if keys
        .zip(keys_at_start)
        .is_some_and(|(keys, earlier)| keys.contradicts(earlier))
    {
        let reply =
            "its file `keys` has changed since it started; copy that file back from a backup, before any restart";
        return stream.write_all(reply.as_bytes()).await;
    }
    if member.serving_state().is_contradicted() {
        let reply = "it is frozen, and new backups would displace those from which it must be restored";
        return stream.write_all(reply.as_bytes()).await;
    }
    // The backup takes this file from the disk, where it may have been damaged.
    if let Err(error) = crate::rosters::save(data, &member.rosters) {
        return stream.write_all(error.to_string().as_bytes()).await;
    }
    // All nodes are backed up at the same time, so they would all stop serving at once.
    let was_in_reserve = match member.store.is_in_reserve() {
        Ok(is_in_reserve) => is_in_reserve,
        Err(fault) => return stream.write_all(fault.to_string().as_bytes()).await,
    };
    let loan = (!was_in_reserve).then(|| member.store.lend_reserve());
    let store = Arc::clone(&member.store);
    let copy = copy_directory(data);
    // A copy may flush the database's memory to disk, and a failed flush would stop the node until it is restarted.
    let make_copy = move || {
        store
            .check_writable(WriteKind::Replicated)
            .and_then(|()| store.copy(&copy))
    };
    let result = tokio::task::spawn_blocking(make_copy).await;
    let reply = match result.map_err(io::Error::other)? {
        Ok(()) => "made".to_owned(),
        Err(fault) => fault.to_string(),
    };
    let exchange = async {
        stream.write_all(reply.as_bytes()).await?;
        stream.shutdown().await?;
        // Waits until the reader closes the connection.
        stream.read_to_end(&mut Vec::new()).await
    };
    let result = tokio::select! {
        result = exchange => result.map(drop),
        () = wait_until_space_runs_short(member, was_in_reserve) => Err(io::Error::other("the disk is filling up")),
    };
    member.tasks.spawn(async move {
        tokio::time::sleep(COMPACTION_TIME).await;
        drop(loan);
    });
    remove(data)?;
    result
}

/// Waits until the node needs the space that a copy holds. The copy shares the database's tables, so it grows
/// as the database replaces them, for example while its reader is stalled.
async fn wait_until_space_runs_short(member: &Member, was_in_reserve: bool) {
    loop {
        tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
        let has_room = match was_in_reserve {
            true => member.store.check_writable(WriteKind::Replicated).is_ok(),
            false => matches!(member.store.has_room_for_copy(), Ok(true)),
        };
        if !has_room {
            return;
        }
    }
}

/// Returns where the copy is made. It can share the database's files only on the same disk.
fn copy_directory(data: &Path) -> PathBuf {
    let (store, device) = (data.join(STORE_DIR), |path: &Path| {
        path.metadata().ok().map(|metadata| metadata.dev())
    });
    // A running node of an earlier build always makes it in `data`.
    match device(data) == device(&store) || data.join(COPY_DIR).exists() {
        true => data.join(COPY_DIR),
        false => store.join(COPY_DIR),
    }
}

/// Removes the temporary copy of the node's database, if there is one.
fn remove(data: &Path) -> io::Result<()> {
    std::fs::remove_dir_all(copy_directory(data)).or_else(ignore_not_found)
}

fn ignore_not_found(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound {
        Ok(())
    } else {
        Err(error)
    }
}

/// A copy of the database that a running node made. It is deleted when this value is dropped.
pub(crate) struct DatabaseCopy {
    /// The directory of the copied store.
    pub(crate) store: PathBuf,
    _connection: std::os::unix::net::UnixStream,
}

/// Requests a copy of the store from the running node. Returns `None` if it does not run.
pub(crate) fn request_copy(config: &Config) -> io::Result<Option<DatabaseCopy>> {
    let [address, earlier_address] = addresses(config)?;
    let connection = match connect(&address)? {
        // If nothing has this store open, the earlier address can only be that of another container's node.
        None if symbolon_store::backup::is_in_use(&config.data.join(STORE_DIR)).map_err(io::Error::other)? => {
            connect(&earlier_address)?
        }
        connection => connection,
    };
    let Some(mut connection) = connection else {
        return Ok(None);
    };
    let mut reply = String::new();
    connection.set_read_timeout(Some(WAIT_NOTICE_DELAY))?;
    if let Err(error) = connection.read_to_string(&mut reply) {
        if error.kind() != io::ErrorKind::WouldBlock {
            return Err(error);
        }
        say!("waiting for the node, which serves one backup at a time");
        connection.set_read_timeout(None)?;
        connection.read_to_string(&mut reply)?;
    }
    match reply.as_str() {
        "made" => Ok(Some(DatabaseCopy {
            store: copy_directory(&config.data),
            _connection: connection,
        })),
        "" => Err(io::Error::other(
            "the node gave no answer; it answers only root and its own user",
        )),
        reply => Err(io::Error::other(format!(
            "the node could not copy its database: {reply}"
        ))),
    }
}
