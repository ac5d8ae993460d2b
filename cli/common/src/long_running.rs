//! What commands that keep running have in common: they follow their identity file, and as services they survive SIGHUP.

use std::future::pending;
use std::io::IsTerminal as _;
use std::time::Duration;

use symbolon_client::Client;
use symbolon_settings::identity_source::{IDENTITY_INTERVAL, IdentityFile};
use symbolon_wire::Code;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::sleep;

use crate::failure::{Error, local};
use crate::output::{printable, say};
use crate::session::connect_without_deadline;
use crate::settings::Settings;

/// How often a program whose key was rejected waits for its identity file, before it gives up.
const NEW_KEY_ATTEMPTS: u32 = 3;
/// How often a service with a copy of its identity asks whether the nodes still accept that.
const COPY_INTERVAL: Duration = Duration::from_secs(15);

/// Connects to the cluster, and keeps following the identity file.
pub async fn connect(settings: &Settings) -> Result<Client, Error> {
    let client = connect_without_deadline(settings).await?;
    follow_identity_file(&client, settings, say);
    Ok(client)
}

/// Makes `client` use each new key in its identity file, until the process exits. `print` shows a message.
pub fn follow_identity_file(client: &Client, settings: &Settings, print: fn(&str)) {
    let Some(file) = IdentityFile::of(settings) else { return };
    let client = client.clone();
    tokio::spawn(async move {
        loop {
            switch_to_next_key(&client, &file, print).await;
        }
    });
}

/// Waits until `file` has a new key that the nodes accept, and switches `client` to it. The file may therefore be
/// replaced before or after `symbolon agent rekey`.
pub async fn switch_to_next_key(client: &Client, file: &IdentityFile, print: fn(&str)) {
    let path = file.path().display();
    let mut reported_code = None;
    loop {
        sleep(IDENTITY_INTERVAL).await;
        match file.switch(client).await {
            Ok(None) => reported_code = None,
            Ok(Some(_)) => return print(&printable(&format!("symbolon now uses the new key in {path}"))),
            Err(error) if reported_code.replace(error.code) != Some(error.code) => {
                let reason = error.in_one_line();
                print(&printable(&format!(
                    "warning: symbolon keeps its key, although {path} may have changed: {reason}"
                )));
            }
            Err(_) => {}
        }
    }
}

/// Returns `error`, unless the nodes have rejected the key of a client from [`connect`], and accept it or its next one
/// within a few seconds. An identity file is usually replaced just after `symbolon agent rekey`.
pub async fn recover_from_rekey(error: Error, client: &Client) -> Result<(), Error> {
    if error.code == Code::UnknownKey {
        for _ in 0..NEW_KEY_ATTEMPTS {
            sleep(IDENTITY_INTERVAL).await;
            if client.agreed_node_clock_ms().await.is_ok() {
                return Ok(());
            }
        }
    }
    Err(error)
}

/// Returns whether `client` rejects t nodes, as it does if it has seen later boots than those of a restored cluster. Only a
/// restart ends that.
pub async fn rejects_the_nodes(client: &Client) -> bool {
    let errors = client.status().await.into_iter().filter_map(|(_, answer)| answer.err());
    errors.filter(|error| error.code == Code::NotTheNode).count() >= usize::from(client.roster().threshold)
}

/// Waits until the nodes reject the key of a service that has got a copy of its identity from systemd, and returns their
/// error. Only a restart gets it a new copy. It also returns if the service [rejects the nodes](rejects_the_nodes).
/// For any other program, this never returns.
pub async fn wait_until_copy_is_rejected(client: &Client, settings: &Settings) -> Error {
    let copies = std::env::var_os("CREDENTIALS_DIRECTORY").filter(|directory| !directory.is_empty());
    if !settings
        .identity
        .as_ref()
        .zip(copies)
        .is_some_and(|(path, copies)| path.starts_with(copies))
    {
        return pending().await;
    }
    loop {
        sleep(COPY_INTERVAL).await;
        match client.agreed_node_clock_ms().await {
            Err(error) if error.code == Code::UnknownKey => {
                return error.because("this service exits, so that systemd starts it with its current identity file");
            }
            Err(error) if rejects_the_nodes(client).await => {
                return error.because("this service exits, because only a restart makes it accept restored nodes");
            }
            _ => {}
        }
    }
}

/// The SIGHUP signals that a service receives. Log rotation and `systemctl reload` send them, and systemd does not
/// restart a service that one has ended. On a terminal, SIGHUP means that it was closed, and still ends the program.
pub struct Hangups(Option<Signal>);

impl Hangups {
    /// Keeps SIGHUP from ending this process from now on, unless that runs on a terminal.
    pub fn survive() -> Result<Self, Error> {
        let handler = (!std::io::stderr().is_terminal()).then(|| signal(SignalKind::hangup()));
        let handler = handler.transpose().map(Self);
        handler.map_err(|error| local(format!("cannot handle signals: {error}")))
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) {
        let received = match &mut self.0 {
            Some(signal) => signal.recv().await,
            None => None,
        };
        if received.is_none() {
            pending().await
        }
    }
}
