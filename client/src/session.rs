//! Sealing sessions: one X-Wing exchange with every node serves up to 4,096 writes within an hour (docs/specs/sealing.md).
//! Shared secrets live here, in memory, and are wiped with the session.
//!
//! The first write carries the new session. Other writes wait for it, because the cluster rejects a session that it
//! does not know yet.

use crate::client::Inner;
use crate::error::Error;
use crate::limits::SESSION_USED_WITHIN;
use crate::random;
use std::sync::Arc;
use symbolon_crypto::limits::SESSION_DEALINGS_MAX;
use symbolon_crypto::sealing::{SealingPublicKey, SealingSession, SessionScope};
use symbolon_wire::Code;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::Instant;

/// Holds the client's current sealing session, if there is one. A sealing session is one key exchange with every node,
/// which many writes reuse to encrypt their fragments.
#[derive(Debug, Default)]
pub(crate) struct SessionSlot(Arc<Mutex<Option<ActiveSession>>>);

#[derive(Debug)]
struct ActiveSession {
    session: Arc<SealingSession>,
    created_at: Instant,
    dealing_count: u32,
}

/// The sealing session (a reusable key exchange with every node) with which one write encrypts its fragments.
#[derive(Debug)]
pub(crate) enum AcquiredSession {
    /// A session that the cluster already knows.
    Existing(Arc<SealingSession>),
    /// A session that the cluster does not know yet, so this write must include its key exchange.
    New(UnopenedSession),
}

/// A new sealing session (a reusable key exchange with every node) that no write has sent to the cluster yet. Other
/// writes wait while this value exists. Dropping it discards the session.
#[derive(Debug)]
pub(crate) struct UnopenedSession {
    session: Arc<SealingSession>,
    created_at: Instant,
    slot: OwnedMutexGuard<Option<ActiveSession>>,
}

impl UnopenedSession {
    /// Lets other writes reuse this sealing session. Call it once the write that sent the session to the cluster has
    /// been applied.
    pub(crate) fn mark_opened(mut self) {
        *self.slot = Some(ActiveSession {
            session: self.session.clone(),
            created_at: self.created_at,
            dealing_count: 1,
        });
    }
}

impl AcquiredSession {
    pub(crate) fn session(&self) -> &Arc<SealingSession> {
        match self {
            Self::Existing(session) => session,
            Self::New(unopened) => &unopened.session,
        }
    }
}

impl SessionSlot {
    /// Returns the sealing session (a reusable key exchange with every node) for one more write. Creates a new one if
    /// there is none, or if the current one is used up or too old.
    pub(crate) async fn acquire(&self, client: &Inner) -> Result<AcquiredSession, Error> {
        let mut slot = self.0.clone().lock_owned().await;
        if let Some(current) = slot.as_mut()
            && current.dealing_count < SESSION_DEALINGS_MAX
            && current.created_at.elapsed() < SESSION_USED_WITHIN
        {
            current.dealing_count += 1;
            return Ok(AcquiredSession::Existing(current.session.clone()));
        }
        *slot = None;
        let created_at = Instant::now();
        let session = Arc::new(create_session(client)?);
        Ok(AcquiredSession::New(UnopenedSession {
            session,
            created_at,
            slot,
        }))
    }

    /// Stops using a sealing session that the cluster rejected. Does nothing if another session has already replaced
    /// it.
    pub(crate) async fn discard(&self, rejected: &SealingSession) {
        let mut slot = self.0.lock().await;
        if slot
            .as_ref()
            .is_some_and(|current| current.session.id() == rejected.id())
        {
            *slot = None;
        }
    }
}

pub(crate) fn create_session(client: &Inner) -> Result<SealingSession, Error> {
    let roster = &client.net.roster;
    let identity = &client.net.identity;
    let scope = SessionScope {
        cluster: *roster.cluster.bytes(),
        dealer: *identity.principal().bytes(),
        epoch: roster.version,
        roster_hash: roster.hash,
    };
    let nodes: Vec<(u16, &SealingPublicKey)> = client.sealing_keys.iter().map(|(index, key)| (*index, key)).collect();
    SealingSession::create(&mut random::rng(), identity.hedge(), scope, &nodes)
        .map_err(|error| Error::new(Code::Internal, error.to_string()))
}
