//! The operators' unseal keys. A node that missed new keys, because it was down, had a full disk or was restored,
//! fetches them from the other nodes (docs/specs/unseal.md, "New keys").

use crate::member::{Member, ServingState};
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::operators::Operators;
use symbolon_wire::v1::{self, peer_request, peer_response};

/// How often a node asks the other nodes whether the operators have newer unseal keys.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How long this node waits for another node to answer whether it has newer unseal keys.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The interface through which a running node reads and adopts the operators' unseal keys.
pub trait UnsealKeys: Send + Sync + 'static {
    /// Returns the newest unseal keys as `status` shows them, or `None` if the HSM token alone unseals the node.
    fn status(&self) -> Option<v1::UnsealStatus>;

    /// Returns the newest unseal keys, if there are any.
    fn newest(&self) -> Option<v1::UnsealKeys>;

    /// Adopts the operators' unseal keys that other nodes have sent. `agreed` says whether t nodes have the same keys.
    /// The call blocks while it waits for the HSM token.
    ///
    /// # Errors
    /// Returns the reason why the node keeps its own keys.
    fn adopt(&self, keys: &v1::UnsealKeys, operators: &Operators, agreed: bool) -> Result<(), v1::Error>;
}

/// The [`UnsealKeys`] of a node that its HSM token alone unseals.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoUnsealKeys;

impl UnsealKeys for NoUnsealKeys {
    fn status(&self) -> Option<v1::UnsealStatus> {
        None
    }

    fn newest(&self) -> Option<v1::UnsealKeys> {
        None
    }

    fn adopt(&self, _: &v1::UnsealKeys, _: &Operators, _: bool) -> Result<(), v1::Error> {
        Ok(())
    }
}

/// Polls the other nodes for newer unseal keys of the operators, because this node's disk may have been full when they
/// were issued.
pub(crate) async fn poll_for_newer_keys(member: Arc<Member>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if member.serving_state() == ServingState::Serving {
            catch_up(&member).await;
        }
    }
}

/// Adopts newer unseal keys from the other nodes, if they have any.
pub(crate) async fn catch_up(member: &Arc<Member>) {
    let Some(own_status) = member.unseal.status() else {
        return;
    };
    let question = v1::UnsealKeysQuestion {
        generation: own_status.generation,
    };
    let requests = member.peers.nodes().into_iter().map(async |node| {
        let question = peer_request::Kind::UnsealKeys(question);
        match member.peers.ask(node, question, ANSWER_TIMEOUT).await {
            Ok(peer_response::Result::UnsealKeys(answer)) => Some(answer.keys),
            // It is down, or runs an earlier build; the next round asks it again.
            Ok(_) | Err(_) => None,
        }
    });
    let answers: Vec<Bytes> = join_all(requests).await.into_iter().flatten().collect();
    let count_holders = |keys: &Bytes| answers.iter().filter(|answer| *answer == keys).count();
    let offered = answers.iter().filter(|keys| !keys.is_empty());
    let Some((keys, count)) = offered
        .map(|keys| (keys, count_holders(keys)))
        .max_by_key(|(_, count)| *count)
    else {
        return;
    };
    let Ok(keys) = v1::UnsealKeys::decode(keys.clone()) else {
        return tracing::warn!("another node sent malformed unseal keys");
    };
    let agreed = count >= usize::from(member.roster.threshold);
    let operators = member.published.load().operators(&member.roster);
    let unseal = Arc::clone(&member.unseal);
    let adoption = tokio::task::spawn_blocking(move || unseal.adopt(&keys, &operators, agreed));
    match adoption.await {
        Ok(Ok(())) => tracing::warn!("adopted newer unseal keys from the other nodes"),
        Ok(Err(refusal)) => tracing::warn!(why = refusal.message, "the other nodes have newer unseal keys"),
        // The panic has been reported.
        Err(_) => {}
    }
}

/// Returns this node's unseal keys if they are newer than those of the asking node.
pub(crate) fn answer(member: &Member, question: v1::UnsealKeysQuestion) -> v1::UnsealKeysAnswer {
    let newer = member
        .unseal
        .status()
        .is_some_and(|own_status| own_status.generation > question.generation);
    let keys = newer.then(|| member.unseal.newest()).flatten();
    v1::UnsealKeysAnswer {
        keys: keys.map(|keys| keys.encode_to_vec().into()).unwrap_or_default(),
    }
}
