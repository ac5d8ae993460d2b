//! Leads to a server, and holds one message back for as long as a test wants.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot::{Receiver, Sender, channel};

/// The message goes on when this is dropped.
pub(crate) type PausedMessage = Sender<()>;
/// How many messages pass first, and who gets the next one.
type Trap = Arc<Mutex<Option<(usize, Sender<PausedMessage>)>>>;

pub(crate) struct Relay {
    pub(crate) port: u16,
    trap: Trap,
}

impl Relay {
    pub(crate) async fn to(server: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let trap = Trap::default();
        let shared = Arc::clone(&trap);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // Either side may end it at any time.
                tokio::spawn(pass(client, server, Arc::clone(&shared)));
            }
        });
        Self { port, trap }
    }

    /// Lets this many messages to the server pass, and holds the next one.
    pub(crate) fn hold_after(&self, messages: usize) -> Receiver<PausedMessage> {
        let (tell, reached) = channel();
        *self.trap.lock().unwrap() = Some((messages, tell));
        reached
    }
}

async fn pass(client: TcpStream, server: u16, trap: Trap) -> std::io::Result<()> {
    let server = TcpStream::connect(("127.0.0.1", server)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut asked, mut to_client), (mut told, mut to_server)) = (client.into_split(), server.into_split());
    tokio::spawn(async move { tokio::io::copy(&mut told, &mut to_client).await });
    let mut message = vec![0; 65_536];
    while let read @ 1.. = asked.read(&mut message).await? {
        let is_due = |(left, _): &mut (usize, _)| std::mem::replace(left, left.saturating_sub(1)) == 0;
        let sprung = trap.lock().unwrap().take_if(is_due);
        let (held, released) = channel();
        if sprung.is_some_and(|(_, tell)| tell.send(held).is_ok()) {
            released.await.unwrap_err();
        }
        to_server.write_all(&message[..read]).await?;
    }
    Ok(())
}
