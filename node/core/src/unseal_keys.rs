//! The operators' unseal keys. A node that missed new ones, because it was down, full or restored, takes them from the
//! others (docs/specs/unseal.md, "New keys").

use crate::member::{Member, Standing};
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use symbolon_wire::operators::Operators;
use symbolon_wire::v1::{self, peer_request, peer_response};

/// How often a node asks the others.
const EVERY: Duration = Duration::from_secs(10);
/// How long one of them may take to answer.
const ANSWER: Duration = Duration::from_secs(1);

/// What opens the node that a member runs on.
pub trait UnsealKeys: Send + Sync + 'static {
    /// The newest keys of operators, as `status` shows them; `None` if the node opens with its token alone.
    fn status(&self) -> Option<v1::UnsealStatus>;

    /// The newest keys of operators, if there are any.
    fn newest(&self) -> Option<v1::UnsealKeys>;

    /// Takes over keys that other nodes have; `agreed` if t of them have the same. Blocks while the token works.
    ///
    /// # Errors
    /// Why it keeps its own.
    fn take_over(&self, keys: &v1::UnsealKeys, operators: &Operators, agreed: bool) -> Result<(), v1::Error>;
}

/// For nodes that open with their tokens alone.
#[derive(Debug, Clone, Copy, Default)]
pub struct TokenAlone;

impl UnsealKeys for TokenAlone {
    fn status(&self) -> Option<v1::UnsealStatus> {
        None
    }

    fn newest(&self) -> Option<v1::UnsealKeys> {
        None
    }

    fn take_over(&self, _: &v1::UnsealKeys, _: &Operators, _: bool) -> Result<(), v1::Error> {
        Ok(())
    }
}

/// Asks the others again and again: this node may have had no room for new keys when they came.
pub(crate) async fn work(member: Arc<Member>) {
    loop {
        tokio::time::sleep(EVERY).await;
        if member.standing() == Standing::Serving {
            catch_up(&member).await;
        }
    }
}

/// Takes over newer keys of the other nodes.
pub(crate) async fn catch_up(member: &Arc<Member>) {
    let Some(own) = member.unseal.status() else { return };
    let question = v1::UnsealKeysQuestion {
        generation: own.generation,
    };
    let asked = member.peers.nodes().into_iter().map(async |node| {
        let question = peer_request::Kind::UnsealKeys(question);
        match member.peers.ask(node, question, ANSWER).await {
            Ok(peer_response::Result::UnsealKeys(answer)) => Some(answer.keys),
            // It is down, or runs an earlier build; the next round asks it again.
            Ok(_) | Err(_) => None,
        }
    });
    let answers: Vec<Bytes> = join_all(asked).await.into_iter().flatten().collect();
    let have = |keys: &Bytes| answers.iter().filter(|answer| *answer == keys).count();
    let offered = answers.iter().filter(|keys| !keys.is_empty());
    let Some((keys, count)) = offered.map(|keys| (keys, have(keys))).max_by_key(|(_, count)| *count) else {
        return;
    };
    let Ok(keys) = v1::UnsealKeys::decode(keys.clone()) else {
        return tracing::warn!("another node sent unseal keys that do not parse");
    };
    let agreed = count >= usize::from(member.roster.threshold);
    let operators = member.shown.load().operators(&member.roster);
    let unseal = Arc::clone(&member.unseal);
    let taken = tokio::task::spawn_blocking(move || unseal.take_over(&keys, &operators, agreed));
    match taken.await {
        Ok(Ok(())) => tracing::warn!("took over newer unseal keys from the other nodes"),
        Ok(Err(refused)) => tracing::warn!(why = refused.message, "the other nodes have newer unseal keys"),
        // The panic has been reported.
        Err(_) => {}
    }
}

/// Answers another node.
pub(crate) fn answer(member: &Member, question: v1::UnsealKeysQuestion) -> v1::UnsealKeysAnswer {
    let newer = member
        .unseal
        .status()
        .is_some_and(|own| own.generation > question.generation);
    let keys = newer.then(|| member.unseal.newest()).flatten();
    v1::UnsealKeysAnswer {
        keys: keys.map(|keys| keys.encode_to_vec().into()).unwrap_or_default(),
    }
}
