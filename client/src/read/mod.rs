//! Reads a secret (docs/specs/release.md): asks t nodes, compares what they signed, combines and checks the fragments,
//! and decrypts the value.
//!
//! 1. Only replies with equal record hash and epoch are combined, t of them.
//! 2. Contexts and digests are recomputed from the body before it is used; a node that sent a wrong body is named.
//! 3. If versions differ, the nodes are asked again for the newest of them, from the highest state index shown. No lower version
//!    is accepted.
//! 4. Chain values are compared where log indices are equal; a difference is reported to all nodes and to the caller.
//! 5. Fragments are checked one by one only if their combination is not the committed key.
//! 6. The author is at fault only if t good fragments still do not open the value.
//!
//! The client tries no subsets of fragments that fit their commitments: they lie on the one polynomial that z fixes, so either every t
//! of them give the same key, or none does. If too few nodes have such fragments, it asks for repaired ones that no commitment
//! proves, and tries every t.

mod decrypt;
#[cfg(feature = "evidence")]
mod evidence;
mod rounds;

#[cfg(feature = "evidence")]
pub use evidence::KeyMaterial;

use crate::client::{Client, Inner};
use crate::error::{Culprit, Error};
use crate::limits::{FRESH_WITHIN, LEADERLESS_WITHIN};
use crate::query::encode;
use crate::random;
use crate::write::back_off;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::secret::SecretBytes;
use symbolon_wire::ids::{PrincipalId, SecretId};
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::{Code, v1};
use tokio::time::Instant;

/// A secret's value, decrypted and verified, with the details of its version.
#[derive(Debug)]
pub struct Opened {
    /// The plaintext value.
    pub value: SecretBytes,
    /// The content type, as the author stated it.
    pub content_type: String,
    /// The version that was read.
    pub version: u64,
    /// The id of the secret.
    pub secret: SecretId,
    /// The author of this version.
    pub author: PrincipalId,
    /// The index in the replicated log at which this version was written.
    pub record_index: u64,
    /// The lowest applied log index among the nodes that confirmed the value.
    pub state_index: u64,
    /// The signed replies of the t nodes that confirmed the value, each with the audit entry in which the node logged
    /// the read.
    pub receipts: Vec<Receipt>,
    /// Parties that were found at fault during the read.
    pub culprits: Vec<Culprit>,
}

/// One node's receipt for a read: where it logged the decision, and the reply that it signed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    /// The node that answered.
    pub node: u16,
    /// The counter of the node's boot (one run of its process) that signed the reply.
    pub boot_counter: u64,
    /// The index of the decision in the node's audit log.
    pub audit_index: u64,
    /// The hash of the decision's audit leaf, which the node signed together with its reply. `None` if the node does
    /// not issue receipts.
    pub audit_leaf: Option<Hash>,
    /// The fingerprint of the client key for which the node signed the reply.
    pub client_key: Hash,
    /// The statement that certifies the public keys of the boot that answered, as an encoded [`v1::BootKeys`].
    pub boot: Bytes,
    /// The signed reply: an encoded [`v1::ReadReply`], without the encrypted value.
    pub reply: Bytes,
    /// The SHA-256 hash of the request that the reply answers.
    pub request_hash: Hash,
}

impl Client {
    /// Reads the secret at `path`: its `version`, or the latest. `purpose` is logged with every node's decision.
    ///
    /// # Errors
    /// [`Code::Denied`], [`Code::NotFound`] and the like if so many nodes refuse that t cannot agree;
    /// [`Code::NotFresh`], [`Code::NoQuorum`], [`Code::Unreachable`], which name the nodes; [`Code::NodeAtFault`],
    /// [`Code::AuthorAtFault`], [`Code::Diverged`], which name the culprits.
    pub async fn get(&self, path: &str, version: Option<u64>, purpose: &str) -> Result<Opened, Error> {
        let mut inner = Arc::clone(self.inner());
        let deadline = Instant::now() + inner.net.options.limit_to_deadline(LEADERLESS_WITHIN);
        let mut attempt = 0;
        loop {
            let result = ReadOperation::new(&inner, path, version, purpose)?.run().await;
            match result {
                // Retry: from a new leader the nodes learn whether an entry that only one of them had seen is
                // committed.
                Err(error) if error.code == Code::NotFresh && Instant::now() < deadline => {
                    back_off(attempt).await;
                    attempt += 1;
                    inner = inner.follow_roster_change().await.unwrap_or(inner);
                }
                Err(error) => match inner.state_for_retry(&error, deadline).await {
                    Some(next) => inner = next,
                    None => return Err(error),
                },
                result => return result,
            }
        }
    }
}

/// The state of one call of [`Client::get`]. The call may take several rounds of requests until t nodes agree.
struct ReadOperation<'a> {
    client: &'a Arc<Inner>,
    request: v1::ReadRequest,
    /// The name of the operation in error messages, such as "read prod/key".
    operation_name: String,
    /// The number of rounds of requests to the nodes that this read has finished.
    finished_rounds: u32,
    target: TargetVersion,
    culprits: Vec<Culprit>,
    /// Nodes found at fault; they are not asked again.
    excluded: Vec<u16>,
    /// A description of the nodes' answers in the last round without agreement.
    last_disagreement: String,
    /// Whether this read has already reported to all nodes that two of them have contradicting copies of the replicated
    /// log.
    divergence_reported: bool,
    /// The data key of the value, once the value has been decrypted.
    #[cfg(feature = "evidence")]
    data_key: Option<symbolon_crypto::secret::Secret<32>>,
}

/// The version that a read asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TargetVersion {
    /// The latest version.
    Latest,
    /// The newest version of the secret that t nodes have reported during this read. If a secret changes often, the
    /// nodes may never agree on its latest version, because some lag behind the leader. They all receive this version
    /// eventually.
    Pinned,
    /// The read targets one version of the secret, and no longer switches to another. Either the caller named that
    /// version, or the read fell back to the latest because its earlier choice was removed.
    Fixed,
}

/// The result of one round of requests to the nodes while reading a secret.
enum RoundResult {
    Opened(Box<Opened>),
    /// Too few nodes have a fragment that they can check against the dealing's hashes. The read may still succeed if it
    /// also asks for repaired fragments that cannot be checked.
    Unproven,
    /// The nodes disagree, because some have applied more of the replicated log than others. `highest_state_index` is
    /// the highest applied index that they reported.
    Lagging {
        highest_state_index: u64,
        disagreement: String,
    },
}

/// A read request encoded in two forms: one asks the node to include the body (the encrypted value), and one does not.
struct EncodedRequests {
    client_key: Hash,
    min_index: u64,
    with_body: (Bytes, Hash),
    without_body: (Bytes, Hash),
}

impl<'a> ReadOperation<'a> {
    fn new(client: &'a Arc<Inner>, path: &str, version: Option<u64>, purpose: &str) -> Result<Self, Error> {
        let path = Path::parse(path).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        if purpose.len() > TEXT_BYTES_MAX {
            let message = format!(
                "the purpose has {} bytes; at most {TEXT_BYTES_MAX} are allowed",
                purpose.len()
            );
            return Err(Error::new(Code::TooLarge, message));
        }
        if version == Some(0) {
            return Err(Error::new(Code::Malformed, "versions begin at 1")
                .next(format!("symbolon history {path}   (or no version: the latest)")));
        }
        let request = v1::ReadRequest {
            path: path.as_str().to_owned(),
            version: version.unwrap_or_default(),
            purpose: purpose.to_owned(),
            ..v1::ReadRequest::default()
        };
        Ok(Self {
            client,
            request,
            operation_name: format!("read {path}"),
            finished_rounds: 0,
            target: if version.is_some() {
                TargetVersion::Fixed
            } else {
                TargetVersion::Latest
            },
            culprits: Vec::new(),
            excluded: Vec::new(),
            last_disagreement: String::new(),
            divergence_reported: false,
            #[cfg(feature = "evidence")]
            data_key: None,
        })
    }

    /// Adds `culprits` to the parties that this read blames, without duplicates.
    fn record_culprits(&mut self, culprits: impl IntoIterator<Item = Culprit>) {
        for culprit in culprits {
            let is_same = |recorded: &Culprit| recorded.who == culprit.who && recorded.what == culprit.what;
            if !self.culprits.iter().any(is_same) {
                self.culprits.push(culprit);
            }
        }
    }

    async fn run(&mut self) -> Result<Opened, Error> {
        let (mut min_index, mut catch_up_deadline) = (0, None);
        loop {
            let result = match self.round(min_index).await {
                // The pinned version was deleted meanwhile, or a node has invented it.
                Err(error)
                    if self.target == TargetVersion::Pinned
                        && matches!(error.code, Code::NotFound | Code::NoQuorum) =>
                {
                    (self.target, self.request.version) = (TargetVersion::Fixed, 0);
                    self.record_culprits(error.culprits.iter().cloned());
                    continue;
                }
                result => result?,
            };
            match result {
                RoundResult::Opened(mut opened) => {
                    opened.culprits = std::mem::take(&mut self.culprits);
                    return Ok(*opened);
                }
                RoundResult::Unproven => self.request.unproven = true,
                RoundResult::Lagging {
                    highest_state_index: highest,
                    disagreement: shown,
                } => {
                    let now = Instant::now();
                    if now >= *catch_up_deadline.get_or_insert(now + FRESH_WITHIN) {
                        let mut error = Error::new(
                            Code::NotFresh,
                            format!("cannot {}: the nodes did not agree in time", self.operation_name),
                        )
                        .because(shown);
                        error.culprits = std::mem::take(&mut self.culprits);
                        return Err(error);
                    }
                    if highest <= min_index {
                        // The nodes had reached that index and still differ: they are applying entries right now.
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                    min_index = highest.max(min_index);
                    self.last_disagreement = shown;
                }
            }
            self.finished_rounds += 1;
        }
    }

    fn encode_requests(&mut self, min_index: u64) -> EncodedRequests {
        let nonce: [u8; 32] = random::bytes();
        self.request.nonce = Bytes::copy_from_slice(&nonce);
        self.request.min_index = min_index;
        let mut encode_request = |include_body: bool| {
            self.request.body = include_body;
            let bytes = encode(v1::request::Kind::Read(self.request.clone()));
            let hash = sha256(&bytes);
            (bytes, hash)
        };
        let with_body = encode_request(true);
        let without_body = encode_request(false);
        EncodedRequests {
            client_key: *self.client.net.identity.fingerprint(),
            min_index,
            with_body,
            without_body,
        }
    }
}
