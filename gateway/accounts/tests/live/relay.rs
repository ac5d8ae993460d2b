//! A TCP relay to a server, which can hold one message back for as long as a test wants.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot::{Receiver, Sender, channel};

/// A handle to a message that the relay holds back. The message is forwarded when the handle is dropped.
pub(crate) type PausedMessage = Sender<()>;
/// A pending pause: the number of messages to forward first, and the channel that receives the handle of the next one.
type Breakpoint = Arc<Mutex<Option<(usize, Sender<PausedMessage>)>>>;

pub(crate) struct Relay {
    pub(crate) port: u16,
    breakpoint: Breakpoint,
}

impl Relay {
    pub(crate) async fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let breakpoint = Breakpoint::default();
        let shared = Arc::clone(&breakpoint);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // Either side may close the connection at any time.
                tokio::spawn(forward(client, server, Arc::clone(&shared)));
            }
        });
        Self { port, breakpoint }
    }

    /// Forwards `messages` messages to the server, and holds the next one back. The returned channel receives its
    /// handle.
    pub(crate) fn hold_after(&self, messages: usize) -> Receiver<PausedMessage> {
        let (sender, receiver) = channel();
        *self.breakpoint.lock().unwrap() = Some((messages, sender));
        receiver
    }
}

async fn forward(client: TcpStream, server: u16, breakpoint: Breakpoint) -> std::io::Result<()> {
    let server = TcpStream::connect(("127.0.0.1", server)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.into_split(), server.into_split());
    tokio::spawn(async move { tokio::io::copy(&mut from_server, &mut to_client).await });
    let mut message = vec![0; 65_536];
    while let read @ 1.. = from_client.read(&mut message).await? {
        let is_due = |(remaining, _): &mut (usize, _)| std::mem::replace(remaining, remaining.saturating_sub(1)) == 0;
        let triggered = breakpoint.lock().unwrap().take_if(is_due);
        let (handle, released) = channel();
        if triggered.is_some_and(|(_, sender)| sender.send(handle).is_ok()) {
            released.await.unwrap_err();
        }
        to_server.write_all(&message[..read]).await?;
    }
    Ok(())
}
