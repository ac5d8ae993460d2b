//! The fake cluster's replicated log. It stores secret versions, and applies commands with only the checks that matter
//! to a client.

use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use symbolon_client::Identity;
use symbolon_crypto::Hash;
use symbolon_crypto::context::ValueContext;
use symbolon_crypto::dealing::{Dealing, Sharing, Unchecked};
use symbolon_crypto::provider::{AwsLc, Verify};
use symbolon_crypto::sealing::{SealingCiphertext, SessionScope, session_id};
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::command::{CommandId, ParsedCommand, signing_bytes};
use symbolon_wire::roster::Roster;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::{Code, Message, v1};

pub struct Principal {
    pub id: [u8; 16],
    pub name: String,
    pub key: VerifyingKey,
}

/// One version of a secret, as all fake nodes store it.
#[derive(Clone)]
pub struct Version {
    pub path: String,
    pub stored: v1::StoredVersion,
    pub sealed: Vec<Bytes>,
    pub session: Hash,
    pub log_index: u64,
    pub record_hash: Hash,
    pub dd: Hash,
    pub has_valid_fragments: bool,
    /// The fragment that each node releases, by node index. It is set if the version was dealt under an earlier roster,
    /// or reshared for the current one.
    pub fragments: Option<BTreeMap<u16, [u8; 64]>>,
}

pub struct Log {
    pub roster: Arc<Roster>,
    /// The genesis roster, if the roster has changed since. `steps` leads from it to the current roster.
    pub genesis: Option<v1::Roster>,
    pub steps: Vec<v1::RosterStep>,
    pub sharing: Sharing,
    pub index: u64,
    pub now_ms: u64,
    pub versions: Vec<Version>,
    pub principals: HashMap<Hash, Principal>,
    pub sessions: HashMap<Hash, Vec<SealingCiphertext>>,
    pub policies: (u64, Vec<v1::PolicySource>),
    pub metadata: Vec<v1::SetMetadata>,
    submitted_by_nonce: HashMap<[u8; 32], (Hash, v1::Submitted)>,
    /// The error codes with which the next commands are refused, starting with the last element.
    pub refuse_next: Vec<Code>,
}

impl Log {
    pub fn new(roster: Arc<Roster>) -> Self {
        let sharing = Sharing::new(
            roster.version,
            roster.hash,
            roster.n(),
            roster.threshold,
            roster.indices(),
        )
        .unwrap();
        Self {
            roster,
            genesis: None,
            steps: Vec::new(),
            sharing,
            index: 1000,
            now_ms: 1_700_000_500_000,
            versions: Vec::new(),
            principals: HashMap::new(),
            sessions: HashMap::new(),
            policies: (0, Vec::new()),
            metadata: Vec::new(),
            submitted_by_nonce: HashMap::new(),
            refuse_next: Vec::new(),
        }
    }

    pub fn register(&mut self, identity: &Identity) {
        let principal = Principal {
            id: *identity.principal().bytes(),
            name: identity.name().to_owned(),
            key: identity.verifying_key().clone(),
        };
        self.principals.insert(*identity.fingerprint(), principal);
    }

    /// Returns a made-up chain hash for the log index `index`. Any value works, as long as all nodes have the same one.
    pub fn chain(&self, index: u64) -> Hash {
        super::hash(&format!("chain {index}"))
    }

    pub fn latest(&self, path: &str, upto: u64) -> Option<&Version> {
        self.versions
            .iter()
            .filter(|version| version.path == path && version.log_index <= upto)
            .max_by_key(|version| version.stored.version)
    }

    /// Applies `command` and returns the result. A repeated command returns its first result and is not applied again.
    pub fn submit(&mut self, command: v1::Command) -> v1::Submitted {
        let parsed = ParsedCommand::from_message(command).unwrap();
        let refusal = |code: Code, message: &str| v1::Outcome {
            code: code as u32,
            message: message.to_owned(),
            ..v1::Outcome::default()
        };
        self.index += 1;
        let index = self.index;
        let outcome = if parsed.expires_ms <= self.now_ms || parsed.expires_ms > self.now_ms + 600_000 {
            refusal(Code::Expired, "expired")
        } else if !self.has_valid_signatures(&parsed) {
            refusal(Code::BadSignature, "the signature is wrong")
        } else if let Some((body_hash, submitted)) = self.submitted_by_nonce.get(&parsed.nonce) {
            if *body_hash == parsed.body_hash() {
                return v1::Submitted {
                    repeated: true,
                    ..submitted.clone()
                };
            }
            refusal(Code::NonceReused, "this nonce was used for another command")
        } else {
            self.apply(&parsed, index)
                .unwrap_or_else(|(code, message)| refusal(code, message))
        };
        let code = Code::from_number(outcome.code);
        let submitted = v1::Submitted {
            index,
            term: 1,
            chain: Bytes::copy_from_slice(&self.chain(index)),
            outcome: Some(outcome),
            repeated: false,
        };
        if !matches!(code, Some(Code::Expired | Code::BadSignature | Code::NonceReused)) {
            self.submitted_by_nonce
                .insert(parsed.nonce, (parsed.body_hash(), submitted.clone()));
        }
        submitted
    }

    /// Returns the outcome that is recorded for `command` up to the log index `upto`, or an empty one if there is none.
    pub fn recorded_outcome(&self, command: &v1::CommandRef, upto: u64) -> v1::RecordedOutcome {
        let id = CommandId::from_message(command).unwrap();
        let entry = self.submitted_by_nonce.get(&id.nonce);
        let done = entry.filter(|(body_hash, done)| *body_hash == id.body_hash && done.index <= upto);
        let recorded = done.map(|(_, submitted)| v1::RecordedOutcome {
            outcome: submitted.outcome.clone().map(|outcome| v1::Outcome {
                index: submitted.index,
                ..outcome
            }),
            chain: submitted.chain.clone(),
        });
        recorded.unwrap_or_default()
    }

    fn has_valid_signatures(&self, command: &ParsedCommand) -> bool {
        let signer_of = |signature: &symbolon_wire::command::CommandSignature| {
            let principal = self.principals.get(&signature.key)?;
            AwsLc
                .p256(
                    &principal.key,
                    &signing_bytes(&command.body_bytes),
                    &signature.signature,
                )
                .ok()?;
            Some(principal.id)
        };
        command.cluster == self.roster.cluster
            && command
                .signatures
                .iter()
                .all(|signature| signer_of(signature) == Some(*command.principal.bytes()))
    }

    fn apply(&mut self, command: &ParsedCommand, index: u64) -> Result<v1::Outcome, (Code, &'static str)> {
        if let Some(code) = self.refuse_next.pop() {
            return Err((code, "refused for the test"));
        }
        match &command.payload {
            Payload::Put(put) => self.put(command, put, index),
            Payload::Policies(set) if set.previous == self.policies.0 => {
                self.policies = (set.previous + 1, set.sources.clone());
                Ok(v1::Outcome {
                    version: self.policies.0,
                    ..v1::Outcome::default()
                })
            }
            Payload::Policies(_) => Err((Code::Conflict, "the policies have moved on")),
            Payload::Delete(delete) => match self
                .latest(&delete.path, u64::MAX)
                .map(|version| version.stored.version)
            {
                Some(latest) if latest == delete.latest => Ok(v1::Outcome::default()),
                _ => Err((Code::Conflict, "the secret has moved on")),
            },
            Payload::Metadata(change) => {
                self.metadata.push(change.clone());
                Ok(v1::Outcome::default())
            }
            _ => Ok(v1::Outcome::default()),
        }
    }

    fn put(
        &mut self,
        command: &ParsedCommand,
        put: &v1::PutSecret,
        index: u64,
    ) -> Result<v1::Outcome, (Code, &'static str)> {
        let latest = self
            .latest(&put.path, u64::MAX)
            .map(|version| (version.stored.secret.clone(), version.stored.version));
        let (secret, latest) = latest.unwrap_or((put.secret.clone(), 0));
        if secret != put.secret || put.previous != latest || put.version != latest + 1 {
            return Err((Code::Conflict, "version conflict"));
        }
        let session = Hash::try_from(put.session.as_ref()).unwrap();
        if let Some(open) = &put.open {
            let ciphertexts: Vec<SealingCiphertext> = open
                .ciphertexts
                .iter()
                .map(|ciphertext| ciphertext.as_ref().try_into().unwrap())
                .collect();
            let scope = SessionScope {
                cluster: *self.roster.cluster.bytes(),
                dealer: *command.principal.bytes(),
                epoch: self.roster.version,
                roster_hash: self.roster.hash,
            };
            if session_id(&scope, &ciphertexts) != session || self.sessions.contains_key(&session) {
                return Err((Code::BadSession, "another session"));
            }
            self.sessions.insert(session, ciphertexts);
        }
        if !self.sessions.contains_key(&session) {
            return Err((Code::BadSession, "unknown session"));
        }
        let stored = v1::StoredVersion {
            suite: put.suite,
            tenant: put.tenant.clone(),
            secret: put.secret.clone(),
            version: put.version,
            author: Bytes::copy_from_slice(command.principal.bytes()),
            write_nonce: Bytes::copy_from_slice(&command.nonce),
            epoch: put.epoch,
            roster_hash: put.roster_hash.clone(),
            n: put.n,
            t: put.t,
            header: put.header.clone(),
            key_commitment: put.key_commitment.clone(),
            ciphertext: put.ciphertext.clone(),
            commitments: put.commitments.clone(),
            z: put.z.clone(),
            resharing: None,
        };
        let (record_hash, dd) = self.with_dealing(&stored, |dealing| (*dealing.record_hash(), *dealing.dd()));
        self.versions.push(Version {
            path: put.path.clone(),
            stored,
            sealed: put.sealed.clone(),
            session,
            log_index: index,
            record_hash,
            dd,
            has_valid_fragments: true,
            fragments: None,
        });
        Ok(v1::Outcome {
            version: put.version,
            record_hash: Bytes::copy_from_slice(&record_hash),
            ..v1::Outcome::default()
        })
    }

    /// Parses and validates the public dealing of a stored version, and passes it to `f`.
    pub fn with_dealing<T>(&self, stored: &v1::StoredVersion, f: impl FnOnce(&Dealing<'_>) -> T) -> T {
        let array = |bytes: &Bytes| <[u8; 16]>::try_from(bytes.as_ref()).unwrap();
        let tenant = array(&stored.tenant);
        let secret = array(&stored.secret);
        let author = array(&stored.author);
        let value = ValueContext {
            cluster: self.roster.cluster.bytes(),
            tenant: &tenant,
            secret: &secret,
            version: stored.version,
            author: &author,
            write_nonce: stored.write_nonce.as_ref().try_into().unwrap(),
        };
        let unchecked = Unchecked {
            header: &stored.header,
            ciphertext: &stored.ciphertext,
            key_commitment: &stored.key_commitment,
            commitments: &stored.commitments,
            z: &stored.z,
        };
        f(&Dealing::parse(&value, &author, &self.sharing, &unchecked).unwrap())
    }

    /// Returns the encodings of all stored versions, concatenated, for tests that search them.
    pub fn stored_bytes(&self) -> Vec<u8> {
        self.versions
            .iter()
            .flat_map(|version| version.stored.encode_to_vec())
            .collect()
    }
}
