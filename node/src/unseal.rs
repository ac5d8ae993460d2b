//! Protects the node's state key, with its HSM token alone or with its token and its operators (docs/specs/unseal.md).
//!
//! ```text
//! KEK = HKDF(K_token ‖ Y, cluster, node, generation)       Y of the operators; none, and generation 0, for the token alone
//! ```
//!
//! A new set of unseal keys can unseal the node as soon as the node accepts it, with parts (each computed from one
//! operator's share) for a random point that the node chooses. The older keys, or the token alone, can unseal it too,
//! until every holder of the new keys has submitted a part. An interrupted ceremony therefore locks nobody out.

mod record;

use crate::config::{Config, Unseal};
use crate::key_file::{KeyFile, ProvisionalWrapping, UnsealGeneration};
use crate::server;
use crate::token::{Token, TokenError, random_secret, rng};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use quinn::Connection;
use record::{action_entry, mark_denied};
use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use symbolon_consensus::RateLimit;
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::secret::Secret;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_crypto::unseal::{NodePoint, Part, combine};
use symbolon_crypto::{Hash, own};
use symbolon_http::slots::SlotGuard;
use symbolon_node_core::{PendingAuditEntries, UnsealKeys, error};
use symbolon_store::free_bytes;
use symbolon_wire::frame::{CLOSED_NO_OPERATOR, NO_ROOM};
use symbolon_wire::ids::ClusterId;
use symbolon_wire::operators::Operators;
use symbolon_wire::reply::{ResponseFrame, encode_response};
use symbolon_wire::roster::Node;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::unseal::{EXPORTER_LABEL, Keys, REQUEST_BYTES_MAX, channel_bytes, decode_request};
use symbolon_wire::{Code, v1};
use tokio::sync::{mpsc, oneshot, watch};

/// The progress of unsealing this node. It holds the state key, which encrypts the store, and the contributions
/// ("parts") that operators have submitted to unwrap that key.
pub(crate) struct Unsealing {
    data_dir: PathBuf,
    mode: Unseal,
    cluster: ClusterId,
    node: Node,
    /// The history of rosters, which is sent to clients that know only the genesis roster.
    rosters: Mutex<Option<Arc<Rosters>>>,
    token: Arc<Token>,
    inner: Mutex<Inner>,
    /// The rate limit for requests from unknown clients to a sealed node, because each request uses the HSM token.
    unknown_client_limit: RateLimit,
    /// The channel on which operators' actions are queued for the audit log.
    action_sender: mpsc::UnboundedSender<v1::AuditLeaf>,
    pending_audit_entries: PendingAuditEntries,
    /// The reason why the node is still sealed, or `None` once it is unsealed.
    pub(crate) sealed: watch::Sender<Option<String>>,
}

#[derive(Default)]
struct Inner {
    state_key: Option<Secret<32>>,
    /// The contributions that operators have sent to unseal this node. Each is an operator's share applied to the
    /// node's fixed curve point. They are keyed by the ceremony that created the unseal keys and by operator index, and
    /// are never written to disk.
    parts: Parts,
    /// The operators' contributions that unwrap the temporary copies of the store's encryption key. Each is an
    /// operator's share of the unseal keys, applied to a random curve point. This node chose those points when it
    /// accepted new unseal keys.
    random_point_parts: Parts,
}

type Parts = HashMap<Hash, BTreeMap<u16, Part>>;

/// Returns the indices of the operators who have submitted an unseal contribution for the keys that `ceremony` created.
fn holder_indices(parts: &Parts, ceremony: &Hash) -> Vec<u32> {
    let parts = parts.get(ceremony).into_iter().flat_map(BTreeMap::keys);
    parts.map(|holder_index| u32::from(*holder_index)).collect()
}

/// The free space that a node needs to start, because its database writes when it opens.
const FREE_BYTES_MIN: u64 = 32 * 1024 * 1024;

/// How long a connection from a client with an unknown key stays open. This is long enough to read the roster.
const UNKNOWN_CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a connection that uses the unsealing protocol, [`ALPN_UNSEAL`](symbolon_wire::frame::ALPN_UNSEAL).
/// `operators` returns the current operators, which only an unsealed node knows. `slot` is the connection's place under
/// the limit on connections from unregistered clients.
pub(crate) async fn serve(
    connection: &Connection,
    key: &VerifyingKey,
    unsealing: &Arc<Unsealing>,
    hello: &Bytes,
    slot: SlotGuard<oneshot::Sender<()>>,
    operators: impl Fn() -> Option<Arc<Operators>>,
) {
    if server::send_hello(hello, connection).await.is_none() {
        return;
    }
    let is_known = unsealing.is_known_key(key, operators().as_deref());
    if !is_known && unsealing.state_key().is_some() {
        // A client that only wants the rosters gets them quickly, and disconnects.
        let _ = tokio::time::timeout(UNKNOWN_CLIENT_TIMEOUT, serve_rosters_only(connection, unsealing)).await;
        return connection.close(CLOSED_NO_OPERATOR.into(), b"this key is no operator's");
    }
    // A sealed node answers a few requests from any client, because an operator with a share on paper may have lost
    // their identity key.
    let unknown_client_slot = (!is_known).then_some(slot);
    let mut channel_binding = [0; 32];
    if connection
        .export_keying_material(&mut channel_binding, EXPORTER_LABEL, b"")
        .is_err()
    {
        return connection.close(2_u32.into(), b"exporter");
    }
    while let Ok((mut send, mut receive)) = connection.accept_bi().await {
        let Ok(Ok(frame)) =
            tokio::time::timeout(server::HANDSHAKE_TIMEOUT, receive.read_to_end(REQUEST_BYTES_MAX)).await
        else {
            return connection.close(3_u32.into(), b"request");
        };
        if unknown_client_slot.is_some() && !unsealing.unknown_client_limit.take(0) {
            return connection.close(CLOSED_NO_OPERATOR.into(), b"too many requests from unknown clients");
        }
        if let Some(rosters) = unsealing.answer_rosters_request(&frame) {
            // A client that has disconnected is not an error.
            let _ = send.write_all(rosters.as_ref()).await;
            let _ = send.finish();
            continue;
        }
        let reply = match decode_request(frame) {
            Ok(request) => {
                let unsealing = Arc::clone(unsealing);
                let operators = operators();
                let answer = move || unsealing.answer(&channel_binding, request, operators.as_deref());
                // This blocks, because it uses the token. If the task panics, the panic has already been reported.
                let Ok(reply) = tokio::task::spawn_blocking(answer).await else {
                    return;
                };
                reply
            }
            Err(decode_error) => v1::UnsealReply {
                error: Some(error(Code::Malformed, decode_error.to_string(), "")),
                ..v1::UnsealReply::default()
            },
        };
        // An operator who has disconnected is not an error.
        let _ = send.write_all(&reply.encode_to_vec()).await;
        let _ = send.finish();
    }
}

/// Serves a connection on which only requests for the roster history are answered.
async fn serve_rosters_only(connection: &Connection, unsealing: &Unsealing) {
    while let Ok((mut send, mut receive)) = connection.accept_bi().await {
        let Ok(frame) = receive.read_to_end(REQUEST_BYTES_MAX).await else {
            return;
        };
        let Some(rosters) = unsealing.answer_rosters_request(&frame) else {
            return;
        };
        let _ = send.write_all(rosters.as_ref()).await;
        let _ = send.finish();
    }
}

fn internal_error(failure: &TokenError) -> v1::Error {
    tracing::error!(%failure, "unsealing failed");
    error(Code::Internal, failure.to_string(), "look at the node's log")
}

/// Combines the operators' contributions into the secret that is needed to unwrap the store's encryption key. Each
/// contribution (part) is an operator's share of the unseal keys, applied to this node's curve point `point`. Returns
/// `None` until there are enough.
fn combine_parts(parts: &Parts, keys: &Keys, point: &NodePoint) -> Option<Secret<32>> {
    let parts = parts.get(&keys.ceremony)?.iter().take(keys.needed.into());
    let parts: Vec<(u16, &Part)> = parts.map(|(holder_index, part)| (*holder_index, part)).collect();
    (parts.len() == usize::from(keys.needed)).then(|| combine(point, &parts))
}

/// Returns whether every operator with a share of these unseal keys has shown that the share works on this node.
fn is_confirmed(quorum: &UnsealGeneration) -> bool {
    quorum.confirmed.len() == quorum.keys.holders.len()
}

/// Checks that everyone with a share of the new unseal keys is a current operator. Their number must also reach the
/// number of signatures that a change of operators needs.
fn check_holders(keys: &Keys, operators: &Operators) -> Result<(), v1::Error> {
    let outsider = keys.holders.iter().find(|holder| !operators.has(&holder.key));
    #[cfg(feature = "sabotage")]
    let outsider = outsider.filter(|_| !symbolon_sabotage::Bug::HolderNoOperator.on());
    if let Some(outsider) = outsider {
        let message = format!("{} is no operator of this cluster", outsider.name);
        return Err(error(Code::BadSignature, message, "symbolon operator list"));
    }
    if u32::try_from(keys.holders.len()).is_ok_and(|holders| holders < operators.needed) {
        let message = format!(
            "{} operators agreed to these keys; {} must",
            keys.holders.len(),
            operators.needed
        );
        return Err(error(Code::TooFewSignatures, message, "symbolon operator list"));
    }
    Ok(())
}

impl UnsealKeys for Unsealing {
    fn status(&self) -> Option<v1::UnsealStatus> {
        if self.mode == Unseal::Token {
            return None;
        }
        // If the key file cannot be read, the error is reported later, when the file is needed.
        let file = KeyFile::read(&self.data_dir).ok();
        let token_alone = file.as_ref().is_some_and(|file| file.state_key.is_some());
        let Some(newest) = file.and_then(|mut file| file.quorums.pop()) else {
            return Some(v1::UnsealStatus::default());
        };
        let confirmed = confirmed_holders(&newest, &self.inner());
        let holders = (1..)
            .zip(&newest.keys.holders)
            .map(|(holder_index, holder)| v1::UnsealHolder {
                name: holder.name.clone(),
                key: Bytes::copy_from_slice(&holder.key.fingerprint()),
                confirmed: confirmed.contains(&holder_index),
            });
        Some(v1::UnsealStatus {
            ceremony: Bytes::copy_from_slice(&newest.keys.ceremony),
            generation: newest.keys.generation,
            needed: newest.keys.needed.into(),
            holders: holders.collect(),
            token_alone,
        })
    }

    fn newest(&self) -> Option<v1::UnsealKeys> {
        let newest = KeyFile::read(&self.data_dir).ok()?.quorums.pop()?;
        Some(newest.keys.message().clone())
    }

    fn adopt(&self, keys: &v1::UnsealKeys, operators: &Operators, agreed: bool) -> Result<(), v1::Error> {
        self.accept(keys, (!agreed).then_some(operators))
    }
}

/// Returns the indices of the operators who have shown that their share of a set of unseal keys works. `quorum` is that
/// set.
///
/// New unseal keys take effect only once enough operators' contributions are in memory together, and a restart loses
/// those. Until the keys take effect, only contributions in memory count, so that the other operators submit theirs
/// again.
fn confirmed_holders(quorum: &UnsealGeneration, inner: &Inner) -> Vec<u32> {
    match quorum.state_key {
        Some(_) => quorum.confirmed.clone(),
        None => holder_indices(&inner.parts, &quorum.keys.ceremony),
    }
}

impl Unsealing {
    /// Starts unsealing the node. Unwraps the store's encryption key if the HSM token alone can do so, or generates
    /// that key at the first start.
    pub(crate) fn start(
        config: &Config,
        cluster: ClusterId,
        node: Node,
        token: Arc<Token>,
    ) -> Result<Self, TokenError> {
        let mut file = KeyFile::read(&config.data)?;
        let (action_sender, action_receiver) = mpsc::unbounded_channel();
        let unsealing = Self {
            data_dir: config.data.clone(),
            mode: config.unseal,
            cluster,
            node,
            rosters: Mutex::default(),
            token,
            inner: Mutex::default(),
            unknown_client_limit: RateLimit::new(20, Duration::from_millis(500)),
            action_sender,
            pending_audit_entries: PendingAuditEntries::new(action_receiver),
            sealed: watch::Sender::new(Some(String::new())),
        };

        let state_key = match (&file.k_token, &file.state_key) {
            (Some(k_token), Some(state_key)) => {
                let kek = unsealing.kek(&unsealing.token.unwrap_k_token(k_token)?, None, 0);
                own::unwrap(&kek, state_key).map_err(|_| TokenError::WrongToken)?
            }
            (Some(_), None) if !file.quorums.is_empty() => {
                unsealing.publish_progress(&file, &unsealing.inner());
                return Ok(unsealing);
            }
            _ => {
                let k_token = random_secret()?;
                let state_key = random_secret()?;
                let kek = unsealing.kek(&k_token, None, 0);
                file.k_token = Some(unsealing.token.root.wrap(&unsealing.token.wrapping, &k_token)?);
                file.state_key = Some(own::wrap(&kek, &state_key).map_err(|_| TokenError::WrongToken)?);
                file.write(&unsealing.data_dir)?;
                state_key
            }
        };

        let mut inner = unsealing.inner();
        inner.state_key = Some(state_key);
        match file.quorums.is_empty() {
            true => unsealing.publish_progress(&file, &inner),
            false => unsealing.apply_parts(&mut file, &mut inner)?,
        }
        drop(inner);
        Ok(unsealing)
    }

    /// Returns the queue of audit entries about operators' actions that wait to be written to the audit log.
    pub(crate) fn pending_audit_entries(&self) -> PendingAuditEntries {
        self.pending_audit_entries.clone()
    }

    /// Returns a sender that queues operators' actions for the audit log.
    pub(crate) fn audit_sender(&self) -> mpsc::UnboundedSender<v1::AuditLeaf> {
        self.action_sender.clone()
    }

    fn record_action(&self, action_entry: v1::AuditLeaf) {
        // The task that writes the entries lives as long as the node.
        let _ = self.action_sender.send(action_entry);
    }

    /// Sets the rosters that are served to clients from now on.
    pub(crate) fn set_rosters(&self, rosters: &Arc<Rosters>) {
        *self.rosters.lock() = Some(Arc::clone(rosters));
    }

    /// Returns the response to a request for the roster chain, or `None` for any other request.
    fn answer_rosters_request(&self, request: &[u8]) -> Option<ResponseFrame> {
        let request = v1::Request::decode(request).ok()?;
        let Some(v1::request::Kind::Rosters(query)) = request.kind else {
            return None;
        };
        let rosters = self.rosters.lock().clone()?;
        let reply = v1::RostersReply {
            steps: rosters.steps_after(query.after).to_vec(),
            successor: None,
        };
        let result = Some(v1::response::Result::Rosters(reply));
        Some(encode_response(&v1::Response { result }, None))
    }

    /// Returns the node's HSM token.
    pub(crate) fn token(&self) -> &Arc<Token> {
        &self.token
    }

    /// Returns a copy of the state key, which encrypts the node's store, or `None` while the node is sealed.
    pub(crate) fn state_key(&self) -> Option<Secret<32>> {
        let inner = self.inner();
        let state_key = inner.state_key.as_ref()?;
        Some(Secret::fill(|bytes| bytes.copy_from_slice(state_key.expose())))
    }

    /// Returns whether the public key `key` belongs to a current operator, or to someone with a share of this node's
    /// unseal keys.
    pub(crate) fn is_known_key(&self, key: &VerifyingKey, operators: Option<&Operators>) -> bool {
        let is_operator = operators.is_some_and(|operators| operators.has(key));
        let holds_share = |quorum: &UnsealGeneration| quorum.keys.place(key).is_some();
        is_operator || KeyFile::read(&self.data_dir).is_ok_and(|file| file.quorums.iter().any(holds_share))
    }

    /// Answers one unseal request of an operator. `operators` are the current operators, which only an unsealed node
    /// knows. Blocks while it waits for the HSM token.
    pub(crate) fn answer(
        &self,
        channel_binding: &[u8; 32],
        (request, parts): (v1::UnsealRequest, Vec<Secret<97>>),
        operators: Option<&Operators>,
    ) -> v1::UnsealReply {
        let adopt_result = match &request.keys {
            Some(keys) => self.adopt_from_operator(keys, operators),
            None => Ok(()),
        };
        let rejection = adopt_result
            .and_then(|()| self.accept_parts(&request.parts, &parts))
            .err();
        self.reply(channel_binding, &request.nonce, rejection)
            .unwrap_or_else(|failure| v1::UnsealReply {
                error: Some(internal_error(&failure)),
                ..v1::UnsealReply::default()
            })
    }

    /// Builds the reply that reports the unseal state, with a signature that binds this node's identity to the
    /// connection.
    fn reply(
        &self,
        channel_binding: &[u8; 32],
        nonce: &[u8],
        rejection: Option<v1::Error>,
    ) -> Result<v1::UnsealReply, TokenError> {
        let bytes_to_sign = channel_bytes(self.cluster, self.node.index, nonce, channel_binding);
        let signature = self.token.root.sign(&self.token.identity, &bytes_to_sign)?;
        let inner = self.inner();
        let quorum_state = |quorum: UnsealGeneration| {
            let confirmed = confirmed_holders(&quorum, &inner);
            v1::UnsealStanding {
                keys: Some(quorum.keys.message().clone()),
                drawn: quorum.provisional.map(|drawn| v1::UnsealDrawn {
                    point: Bytes::copy_from_slice(&drawn.point),
                    given: holder_indices(&inner.random_point_parts, &quorum.keys.ceremony),
                    tested: quorum.confirmed.clone(),
                    ..v1::UnsealDrawn::default()
                }),
                given: holder_indices(&inner.parts, &quorum.keys.ceremony),
                opens: quorum.state_key.is_some(),
                confirmed,
            }
        };
        Ok(v1::UnsealReply {
            error: rejection,
            signature: Bytes::copy_from_slice(&signature),
            state: if inner.state_key.is_some() { "open" } else { "sealed" }.to_owned(),
            mode: match self.mode {
                Unseal::Token => "token",
                Unseal::Quorum => "quorum",
            }
            .to_owned(),
            keys: KeyFile::read(&self.data_dir)?
                .quorums
                .into_iter()
                .map(quorum_state)
                .collect(),
        })
    }

    /// Accepts new unseal keys from an operator, if the node is unsealed.
    fn adopt_from_operator(&self, message: &v1::UnsealKeys, operators: Option<&Operators>) -> Result<(), v1::Error> {
        let Some(operators) = operators else {
            let message = "the node is sealed: it accepts new keys only after it is unsealed";
            return Err(error(Code::Sealed, message, "symbolon ceremony unseal"));
        };
        self.accept(message, Some(operators))
    }

    /// Validates and stores new unseal keys. Operators confirm them later by submitting their contributions.
    /// `operators` are the current operators, who must have created the keys. Pass `None` if t other nodes have already
    /// accepted the keys.
    fn accept(&self, message: &v1::UnsealKeys, operators: Option<&Operators>) -> Result<(), v1::Error> {
        let keys =
            Keys::parse(message, &AwsLc).map_err(|parse_error| error(Code::Malformed, parse_error.to_string(), ""))?;
        if self.mode == Unseal::Token {
            let message = "the node is configured to unseal with its HSM token alone";
            let next = "set unseal = \"quorum\" in its configuration and start it again";
            return Err(error(Code::Conflict, message, next));
        }
        if keys.cluster != self.cluster {
            return Err(error(Code::WrongCluster, "the keys belong to another cluster", ""));
        }
        if let Some(missing) = keys.missing().next() {
            let message = format!("{} has not taken part yet", missing.name);
            return Err(error(Code::TooFewSignatures, message, "symbolon ceremony init FILE"));
        }
        if let Some(operators) = operators {
            check_holders(&keys, operators)?;
        }

        let mut inner = self.inner();
        let mut file = KeyFile::read(&self.data_dir).map_err(|failure| internal_error(&failure))?;
        if file.quorums.iter().any(|quorum| quorum.keys.ceremony == keys.ceremony) {
            return Ok(());
        }
        let newest_generation = file.quorums.last().map_or(0, |quorum| quorum.keys.generation);
        if newest_generation >= keys.generation {
            let message = format!("the node has keys of generation {newest_generation} already");
            return Err(error(
                Code::Conflict,
                message,
                "begin a new ceremony: symbolon ceremony rekey FILE",
            ));
        }

        // Keep whatever unseals the node now: the token alone, or the first set of keys. Later sets belong to abandoned
        // ceremonies.
        file.quorums.truncate(usize::from(file.state_key.is_none()));
        // The wrapped state key is written together with the keys, so that the node never has keys that cannot unseal
        // it.
        let state_key = inner.state_key.as_ref().ok_or(TokenError::WrongToken);
        let drawn =
            state_key.and_then(|state_key| self.wrap_for_random_point(&keys, &self.unwrap_k_token(&file)?, state_key));
        let drawn = drawn.map_err(|failure| internal_error(&failure))?;

        let names: Vec<&str> = keys.holders.iter().map(|holder| holder.name.as_str()).collect();
        let description = format!("new keys: {} of {}", keys.needed, names.join(", "));
        self.record_action(action_entry(None, &keys.ceremony, keys.generation, description));
        tracing::warn!(
            generation = keys.generation,
            holders = keys.holders.len(),
            needed = keys.needed,
            "new unseal keys"
        );
        file.quorums.push(UnsealGeneration {
            keys,
            confirmed: Vec::new(),
            state_key: None,
            provisional: drawn,
        });
        file.write(&self.data_dir).map_err(|failure| internal_error(&failure))?;
        let is_known = |ceremony: &Hash| file.quorums.iter().any(|quorum| quorum.keys.ceremony == *ceremony);
        inner.parts.retain(|ceremony, _| is_known(ceremony));
        inner.random_point_parts.retain(|ceremony, _| is_known(ceremony));
        Ok(())
    }

    /// Verifies and stores operators' unseal contributions (`parts`). Once there are enough, unwraps the store's
    /// encryption key, or wraps it for new unseal keys.
    fn accept_parts(&self, headers: &[v1::UnsealPart], parts: &[Secret<97>]) -> Result<(), v1::Error> {
        if let (false, Some(warning)) = (headers.is_empty(), self.low_disk_warning()) {
            return Err(error(Code::DiskFull, warning, "make room there, then run it again"));
        }
        let mut inner = self.inner();
        let mut file = KeyFile::read(&self.data_dir).map_err(|failure| internal_error(&failure))?;
        for (header, part) in headers.iter().zip(parts) {
            let mut quorums = file.quorums.iter_mut();
            let Some(quorum) = quorums.find(|quorum| quorum.keys.ceremony[..] == header.ceremony[..]) else {
                return Err(error(
                    Code::Conflict,
                    "the node's unseal keys have changed",
                    "run it again",
                ));
            };
            let keys = &quorum.keys;
            let holder_index = u16::try_from(header.place).unwrap_or_default();
            let Some((holder, public_share)) = keys.holder(holder_index).zip(keys.public_share(holder_index)) else {
                return Err(error(
                    Code::Malformed,
                    format!("no holder has place {holder_index}"),
                    "",
                ));
            };
            let name = &holder.name;
            let point = match (header.drawn, &quorum.provisional) {
                (false, _) => Some(keys.point(&self.node)),
                (true, Some(drawn)) => keys.point(&self.node).drawn(&drawn.point),
                // Enough parts have arrived meanwhile, and these keys no longer need the point.
                (true, None) => continue,
            };
            let Some(part) = point.and_then(|point| Part::check(part, &point, &public_share).ok()) else {
                tracing::error!(holder = name, "an operator's part is wrong");
                let description = "a wrong part".to_owned();
                let action_entry = action_entry(Some(holder), &keys.ceremony, keys.generation, description);
                self.record_action(mark_denied(action_entry, Code::BadSignature));
                let message = format!("the part of {name} is wrong: it was not computed from that share for this node");
                return Err(error(
                    Code::BadSignature,
                    message,
                    "that operator should try another machine",
                ));
            };
            let has_part = |parts: &Parts| {
                parts
                    .get(&keys.ceremony)
                    .is_some_and(|parts| parts.contains_key(&holder_index))
            };
            // Clients send both parts of a new share together, which counts as one action.
            if !has_part(&inner.parts) && !has_part(&inner.random_point_parts) {
                tracing::info!(holder = name, generation = keys.generation, "an operator gave a part");
                let description = format!("a part, of {} that open the node", keys.needed);
                self.record_action(action_entry(Some(holder), &keys.ceremony, keys.generation, description));
            }
            if header.drawn {
                inner
                    .random_point_parts
                    .entry(keys.ceremony)
                    .or_default()
                    .insert(holder_index, part);
                continue;
            }
            inner.parts.entry(keys.ceremony).or_default().insert(holder_index, part);
            if !quorum.confirmed.contains(&header.place) {
                quorum.confirmed.push(header.place);
            }
        }
        self.apply_parts(&mut file, &mut inner)
            .map_err(|failure| internal_error(&failure))
    }

    /// Returns a warning if a sealed node has too little disk space to start. Operators' unseal contributions are not
    /// accepted until it has enough.
    pub(crate) fn low_disk_warning(&self) -> Option<String> {
        let free_bytes = free_bytes(&self.data_dir).ok()?;
        let sealed = self.inner().state_key.is_none();
        (sealed && free_bytes < FREE_BYTES_MIN).then(|| format!("{NO_ROOM}: {} MiB are free", free_bytes >> 20))
    }

    fn unwrap_k_token(&self, file: &KeyFile) -> Result<Secret<32>, TokenError> {
        self.token
            .unwrap_k_token(file.k_token.as_ref().ok_or(TokenError::WrongToken)?)
    }

    /// Wraps a temporary copy of the store's encryption key, so that the new unseal keys `keys` work before any
    /// operator has used them. The wrapping key is derived from a new random curve point. Returns `None` if some
    /// operators have not yet taken part in creating `keys`.
    fn wrap_for_random_point(
        &self,
        keys: &Keys,
        k_token: &Secret<32>,
        state_key: &Secret<32>,
    ) -> Result<Option<ProvisionalWrapping>, TokenError> {
        let Some(public_key) = keys.public_key() else {
            return Ok(None);
        };
        let Some((point, part)) = keys.point(&self.node).draw(&mut rng()?, &public_key) else {
            return Ok(None);
        };
        let kek = self.kek(k_token, Some(&part), keys.generation);
        let state_key = own::wrap(&kek, state_key).map_err(|_| TokenError::WrongToken)?;
        Ok(Some(ProvisionalWrapping { point, state_key }))
    }

    /// Uses the operators' contributions so far to unwrap the store's encryption key, and to wrap it for new unseal
    /// keys. Writes any change to the key file atomically.
    fn apply_parts(&self, file: &mut KeyFile, inner: &mut Inner) -> Result<(), TokenError> {
        let before = KeyFile::read(&self.data_dir)?;
        let k_token = self.unwrap_k_token(file)?;
        let kek = |keys: &Keys, part: &Secret<32>| self.kek(&k_token, Some(part), keys.generation);
        let kek_from_parts = |keys: &Keys| {
            let part = combine_parts(&inner.parts, keys, &keys.point(&self.node))?;
            Some(kek(keys, &part))
        };
        let keks: Vec<_> = file.quorums.iter().map(|quorum| kek_from_parts(&quorum.keys)).collect();

        // If the node is sealed, try to unwrap the state key.
        if inner.state_key.is_none() {
            let unwrap_results = file.quorums.iter().zip(&keks).filter_map(|(quorum, parts_kek)| {
                if let (Some(wrapped), Some(kek)) = (&quorum.state_key, parts_kek) {
                    return Some(own::unwrap(kek, wrapped));
                }
                let keys = &quorum.keys;
                let drawn = quorum.provisional.as_ref()?;
                let part = combine_parts(
                    &inner.random_point_parts,
                    keys,
                    &keys.point(&self.node).drawn(&drawn.point)?,
                )?;
                Some(own::unwrap(&kek(keys, &part), &drawn.state_key))
            });
            if let Some(unwrap_result) = unwrap_results.last() {
                inner.state_key = Some(unwrap_result.map_err(|_| TokenError::WrongToken)?);
            }
        }

        // If the node is unsealed, wrap the state key for the new keys, and drop the keys that they replace.
        if let Some(state_key) = &inner.state_key {
            let wrap = |kek: &Secret<32>| own::wrap(kek, state_key).map_err(|_| TokenError::WrongToken);
            for (quorum, parts_kek) in file.quorums.iter_mut().zip(&keks) {
                match (&quorum.state_key, parts_kek) {
                    (None, Some(kek)) => (quorum.state_key, quorum.provisional) = (Some(wrap(kek)?), None),
                    // An earlier build accepted these keys.
                    (None, None) if quorum.provisional.is_none() => {
                        quorum.provisional = self.wrap_for_random_point(&quorum.keys, &k_token, state_key)?;
                    }
                    _ => {}
                }
            }
            let is_complete = |quorum: &UnsealGeneration| quorum.state_key.is_some() && is_confirmed(quorum);
            if self.mode == Unseal::Token && !file.quorums.is_empty() {
                file.state_key = Some(wrap(&self.kek(&k_token, None, 0))?);
                file.quorums.clear();
                tracing::warn!("this node now unseals with its HSM token alone, as configured");
            } else if let Some(newest) = file.quorums.iter().rposition(is_complete) {
                file.quorums.drain(..newest);
                file.state_key = None;
            }
            // A part is no longer needed once the state key is wrapped with it.
            let is_pending = |ceremony: &Hash| {
                let mut quorums = file.quorums.iter();
                quorums.any(|quorum| quorum.keys.ceremony == *ceremony && quorum.state_key.is_none())
            };
            inner.parts.retain(|ceremony, _| is_pending(ceremony));
            inner.random_point_parts.clear();
        }
        if *file != before {
            file.write(&self.data_dir)?;
        }
        self.publish_progress(file, inner);
        Ok(())
    }

    /// Publishes on the watch channel `self.sealed` how many operators have contributed to unsealing this node.
    /// Publishes `None` once the node is unsealed.
    fn publish_progress(&self, file: &KeyFile, inner: &Inner) {
        let wait_reason = inner.state_key.is_none().then(|| {
            let progress = file.quorums.iter().filter_map(|quorum| {
                let parts = match (&quorum.state_key, &quorum.provisional) {
                    (Some(_), _) => &inner.parts,
                    (None, Some(_)) => &inner.random_point_parts,
                    (None, None) => return None,
                };
                let submitted = holder_indices(parts, &quorum.keys.ceremony).len();
                Some((submitted, usize::from(quorum.keys.needed)))
            });
            let closest = progress.min_by_key(|(submitted, needed)| needed.saturating_sub(*submitted));
            let (submitted, needed) = closest.unwrap_or_default();
            format!("{submitted} of {needed} operators have given their part")
        });
        self.sealed.send_if_modified(|current| {
            let changed = *current != wait_reason;
            *current = wait_reason;
            changed
        });
    }

    /// Derives the key-encryption key that wraps the store's encryption key. `k_token` is the HSM token's secret,
    /// `operators_part` the operators' combined secret, and `generation` the number of their set of unseal keys.
    /// Without operators, the last two are `None` and 0.
    fn kek(&self, k_token: &Secret<32>, operators_part: Option<&Secret<32>>, generation: u64) -> Secret<32> {
        let cluster = self.cluster.bytes();
        own::kek(k_token, operators_part, cluster, self.node.index, generation)
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }
}

#[cfg(test)]
mod tests;
