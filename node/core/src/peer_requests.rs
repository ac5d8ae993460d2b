//! Requests from other nodes. A node introduces itself on each of its connections with its boot statement. From then on
//! this node answers it, until a newer boot replaces that one.

use crate::boot_answers;
use crate::cosign;
use crate::duplicate_processes;
use crate::evidence::VerifiedBootStatement;
use crate::gossip;
use crate::member::{Member, count, error};
use crate::older_boots;
use crate::repair_helper;
use crate::submit;
use crate::succession::check_boot;
use crate::unseal_keys;
use bytes::Bytes;
use prost::Message;
use std::sync::Arc;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_custody::admission::BootId;
use symbolon_state::levels;
use symbolon_wire::Code;
use symbolon_wire::frame::decode;
use symbolon_wire::limits::PEER_FRAME_BYTES_MAX;
use symbolon_wire::peer_secrets;
use symbolon_wire::v1::{self, peer_request, peer_response};

/// The reason why a node's connection is rejected.
#[derive(Debug)]
pub enum IntroductionError {
    /// The peer is not the node that it claims to be, or this node no longer talks to it.
    Untrusted,
    /// The peer is rejected, and is sent the enclosed encoded response with the reason.
    Rejected(Bytes),
}

/// Encodes this node's boot statement as the first message on a connection to another node.
pub fn introduction(boot: &v1::BootKeys) -> Bytes {
    let hello = v1::Gossip {
        boot: Some(boot.clone()),
        ..v1::Gossip::default()
    };
    let request = v1::PeerRequest {
        kind: Some(peer_request::Kind::Gossip(hello)),
    };
    request.encode_to_vec().into()
}

/// Encodes the reply that accepts a connection from another node. It answers that node's first message, its
/// [`introduction`].
pub fn introduction_ack() -> Bytes {
    let ack = peer_response::Result::Gossip(v1::GossipAck {});
    v1::PeerResponse { result: Some(ack) }.encode_to_vec().into()
}

/// Verifies the first message on a connection from another node, and returns that node's boot statement.
/// `certified_node` is the node whose identity key issued the connection's certificate, and `tls_key` is the key of
/// that certificate.
///
/// # Errors
/// [`IntroductionError`].
pub fn verify_introduction(
    member: &Member,
    certified_node: u16,
    tls_key: &VerifyingKey,
    message: &v1::PeerRequest,
) -> Result<v1::BootKeys, IntroductionError> {
    let Some(peer_request::Kind::Gossip(v1::Gossip {
        boot: Some(statement), ..
    })) = &message.kind
    else {
        return Err(IntroductionError::Untrusted);
    };
    let Some(VerifiedBootStatement { node, boot, .. }) = member.cache_boot(statement) else {
        return Err(reject_outdated_roster(member, certified_node, statement));
    };
    if node != certified_node {
        return Err(IntroductionError::Untrusted);
    }
    member.restore.outdated_peers.remove(node);
    let logged_counter = member.published.load().boots.get(&node).map_or(0, |boot| boot.counter);
    let newer = older_boots::successor(member, node, statement);
    let is_outdated = newer.is_none() && boot.counter < logged_counter;
    // An earlier build would skip the entry that declared a node lost, and continue from a different state.
    let too_old = boot.feature_level < levels::LOST_NODES && !member.published.load().lost.is_empty();
    let refusal = if member.is_loss_disputed(node) {
        None
    } else if member.is_lost(node) {
        Some(boot_answers::encode_rejection(boot_answers::describe_loss(node)))
    } else if too_old {
        tracing::warn!(node, "a node's build is too old for this cluster: upgrade it");
        Some(boot_answers::encode_rejection(format!(
            "the build of node {node} is too old: upgrade it"
        )))
    } else {
        // Until this node is admitted, its response depends on the request.
        newer
            .filter(|_| member.consensus.is_admitted())
            .map(boot_answers::encode_superseded)
    };
    if let Some(refusal) = refusal {
        return Err(IntroductionError::Rejected(refusal));
    }
    if boot.tls_key != *tls_key || is_outdated || node == member.node || !member.accepts_connections_of(node) {
        return Err(IntroductionError::Untrusted);
    }
    Ok(statement.clone())
}

/// Answers a request from another node. `statement` is the boot statement of the sender, `node`. Returns `None` if the
/// connection must be closed.
///
/// All locks are released before the response is sent. Otherwise a node that does not read its response would block the
/// others.
pub async fn answer(member: &Arc<Member>, (node, statement): (u16, &v1::BootKeys), bytes: Bytes) -> Option<Bytes> {
    let request = decode::<v1::PeerRequest>(bytes, PEER_FRAME_BYTES_MAX).map(|request| request.kind);
    if member.is_lost(node) {
        return match request {
            Ok(Some(peer_request::Kind::Admission(question))) if member.is_loss_disputed(node) => {
                let result = Some(boot_answers::answer_lost_node(member, node, &question));
                Some(v1::PeerResponse { result }.encode_to_vec().into())
            }
            _ => None,
        };
    }
    if let Some(newer) = older_boots::successor(member, node, statement) {
        let question = match &request {
            Ok(Some(peer_request::Kind::Admission(question))) => Some(question),
            _ => None,
        };
        let result = Some(boot_answers::answer_older_boot(member, (node, statement), question, newer).await);
        return Some(v1::PeerResponse { result }.encode_to_vec().into());
    }
    let screening = match &request {
        Ok(Some(peer_request::Kind::Admission(_))) => Ok(()),
        Ok(Some(peer_request::Kind::Repair(_) | peer_request::Kind::MaskKey(_))) => {
            duplicate_processes::require_logged(member, node, statement).await
        }
        _ => duplicate_processes::screen(member, node, statement).await,
    };
    // While this guard is held, this node does not report its log position to a newer boot of that node.
    let fence_guard = match member.fences.admit_frame(node, &BootId::of(statement)).await {
        Ok(fence_guard) => fence_guard,
        Err(newer) => return Some(boot_answers::encode_superseded(*newer)),
    };
    if let Err(rejection) = screening {
        let result = Some(peer_response::Result::Error(rejection));
        return Some(v1::PeerResponse { result }.encode_to_vec().into());
    }
    let result = match request {
        Ok(Some(peer_request::Kind::Admission(question))) => {
            drop(fence_guard);
            boot_answers::answer(member, node, statement, &question).await
        }
        Ok(Some(peer_request::Kind::Raft(_))) if member.unmatched_nodes.lock().contains(&node) => {
            let message = format!("node {node} may have another history than node {}", member.node);
            peer_response::Result::Error(error(Code::Conflict, message, ""))
        }
        Ok(Some(peer_request::Kind::Raft(frame))) => {
            if member.serving_state().stopped_code().is_some() || member.heads.lock().is_outvoted(node) {
                return None;
            }
            #[cfg(feature = "sabotage")]
            let answered = member.malice.fake_response(&frame);
            #[cfg(not(feature = "sabotage"))]
            let answered = None;
            peer_response::Result::Raft(match answered {
                Some(lie) => lie,
                None => member.consensus.receive(member.seat(node), frame).await,
            })
        }
        Ok(Some(peer_request::Kind::Propose(propose))) => {
            drop(fence_guard);
            match submit::propose_forwarded(member, propose).await {
                Ok(submitted) => peer_response::Result::Submitted(submitted),
                Err(rejection) => peer_response::Result::Error(rejection),
            }
        }
        Ok(Some(peer_request::Kind::Gossip(gossip))) => {
            gossip::handle_message(member, node, gossip);
            peer_response::Result::Gossip(v1::GossipAck {})
        }
        Ok(Some(peer_request::Kind::Cosign(offer))) => match cosign::answer(member, node, &offer).await {
            Ok(cosigned) => peer_response::Result::Cosigned(cosigned),
            Err(rejection) => peer_response::Result::Error(rejection),
        },
        Ok(Some(peer_request::Kind::Repair(repair))) => {
            drop(fence_guard);
            match repair_helper::repair(member, node, repair).await {
                Ok((repaired, parts)) => {
                    return Some(encode_with_secret(peer_response::Result::Repaired(repaired), &parts));
                }
                Err(rejection) => peer_response::Result::Error(rejection),
            }
        }
        Ok(Some(peer_request::Kind::MaskKey(question))) => match repair_helper::mask_key(member, node, &question) {
            Ok(key) => return Some(encode_with_secret(peer_response::Result::MaskKey(v1::MaskKey {}), &key)),
            Err(rejection) => peer_response::Result::Error(rejection),
        },
        Ok(Some(peer_request::Kind::UnsealKeys(question))) => {
            peer_response::Result::UnsealKeys(unseal_keys::answer(member, question))
        }
        Ok(None) | Err(_) => {
            count(&member.counters.malformed);
            peer_response::Result::Error(error(Code::Malformed, "the message does not parse", ""))
        }
    };
    Some(v1::PeerResponse { result: Some(result) }.encode_to_vec().into())
}

fn encode_with_secret(result: peer_response::Result, secret: &SecretBytes) -> Bytes {
    peer_secrets::encode(&v1::PeerResponse { result: Some(result) }, secret)
}

/// Builds the rejection for a node that was offline while other nodes were replaced. It contains the roster changes
/// that lead from that node's roster to the newest one.
fn reject_outdated_roster(member: &Member, certified_node: u16, statement: &v1::BootKeys) -> IntroductionError {
    let verified_boot = check_boot(&member.rosters, member.provider.as_ref(), statement);
    let earlier_roster = member.rosters.of_hash(&statement.roster_hash);
    match (verified_boot, earlier_roster) {
        (Some((node, _)), Some(earlier)) if member.roster.node(node).is_some() => {
            if !member.is_lost(certified_node) {
                member
                    .restore
                    .outdated_peers
                    .record(certified_node, statement.boot_counter);
            }
            let steps = member.rosters.steps_after(earlier.version).to_vec();
            let result = Some(peer_response::Result::Rosters(v1::RostersReply {
                steps,
                successor: None,
            }));
            IntroductionError::Rejected(v1::PeerResponse { result }.encode_to_vec().into())
        }
        _ => IntroductionError::Untrusted,
    }
}
