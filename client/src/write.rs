//! Writes a secret (docs/specs/fragment.md): encrypts the value, deals and seals the fragments, then signs and submits
//! the command. Nothing that leaves this module can be opened by fewer than t nodes.

use crate::client::{Client, Inner};
use crate::error::{Error, Misdeed};
use crate::limits::{CONFLICT_ATTEMPTS, PATHS_KNOWN_MAX, SESSION_ATTEMPTS};
use crate::random;
use crate::resolve::{Intent, ResolvedPath};
use crate::session::AcquiredSession;
use crate::submit::{CommandOutcome, Level, Submitted};
use bytes::Bytes;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::{Dealt, Write, deal};
use symbolon_crypto::limits::{CONTENT_TYPE_BYTES_MAX, SUITE, VALUE_BYTES_MAX};
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::sealing::SealingSession;
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::DELETE_VERSIONS_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::{Code, v1};

/// The options of a write.
#[derive(Debug, Clone)]
pub struct PutOptions {
    /// The content type of the value, for its readers. It is not secret: nodes store it unencrypted.
    pub content_type: String,
    /// The time to live in milliseconds of log time, or 0 for no limit.
    pub ttl_ms: u64,
    /// The expected latest version, for check-and-set. The write succeeds only if this is still the latest version; 0
    /// means that no version may exist. With `None`, the write follows whichever version is the latest.
    pub cas: Option<u64>,
    /// How far the write must get before it is answered: committed to the replicated log, or also checked by the nodes
    /// that hold its fragments.
    pub level: Level,
}

impl Default for PutOptions {
    fn default() -> Self {
        Self {
            content_type: "application/octet-stream".to_owned(),
            ttl_ms: 0,
            cas: None,
            level: Level::Committed,
        }
    }
}

/// The result of a successful write of a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// The version that the write created.
    pub version: u64,
    /// The id of the secret.
    pub secret: SecretId,
    /// The log index of the write's entry.
    pub index: u64,
    /// The value of the log's hash chain at the write's entry.
    pub chain: Hash,
    /// The hash that identifies the stored version of the secret. It covers the version's dealing, and the metadata
    /// that is cryptographically bound to the encrypted value and to its fragments.
    pub record_hash: Hash,
    /// Whether this was a retry of an identical command that had already been applied.
    pub repeated: bool,
}

type PathState = Arc<tokio::sync::Mutex<Option<ResolvedPath>>>;

/// A cache of the ids and the latest version of the secret at each path. A write holds its path's lock, so that one
/// client's writes to one path run in sequence and do not conflict.
#[derive(Debug, Default)]
pub(crate) struct PathCache(Mutex<HashMap<Path, PathState>>);

impl PathCache {
    fn state(&self, path: &Path) -> PathState {
        let mut paths = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if paths.len() >= PATHS_KNOWN_MAX && !paths.contains_key(path) {
            paths.retain(|_, state| Arc::strong_count(state) > 1);
        }
        paths.entry(path.clone()).or_default().clone()
    }
}

/// The result of one attempt at a write.
enum AttemptResult {
    Put(Put),
    /// The attempt failed, but a retry may succeed: after a new key exchange with the nodes, or after another lookup of
    /// the path.
    Retry {
        needs_new_session: bool,
        error: Error,
    },
    /// The command was rejected as expired, because the client's estimate of log time was wrong.
    Expired(Error),
    Refused(Error),
}

impl Client {
    /// Writes a new version of the secret at `path`.
    ///
    /// # Errors
    /// [`Code::BadPath`], [`Code::TooLarge`]; the recorded refusal, such as [`Code::Conflict`] with `cas`;
    /// [`Code::OutcomeUnknown`] with the command, whose bytes may be submitted again; node errors as for
    /// [`Client::get`].
    pub async fn put(&self, path: &str, value: &[u8], options: PutOptions) -> Result<Put, Error> {
        self.put_with_metadata(path, value, options, &[]).await
    }

    /// Writes like [`Self::put`]. The first version of a secret gets `metadata`, which ascends by key, in the same step.
    ///
    /// # Errors
    /// As for [`Self::put`]. Metadata needs feature level 17 and the permission `writeMetadata`, and is
    /// [`Code::Malformed`] with any later version.
    pub async fn put_with_metadata(
        &self,
        path: &str,
        value: &[u8],
        options: PutOptions,
        metadata: &[v1::MetadataEntry],
    ) -> Result<Put, Error> {
        let path = Path::parse(path).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        check_size("value in bytes", value.len(), VALUE_BYTES_MAX)
            .map_err(|error| error.next("encrypt large data, store it elsewhere, and keep only its key here"))?;
        check_size("content type", options.content_type.len(), CONTENT_TYPE_BYTES_MAX)?;
        let state = self.inner().paths.state(&path);
        let mut cached = state.lock().await;
        let deadline = tokio::time::Instant::now() + self.inner().net.options.write_within;
        loop {
            let inner = self.inner();
            match inner.put(&path, value, (&options, metadata), &mut cached).await {
                // The write was dealt for nodes that have changed since, and is recorded without effect.
                Err(error) if error.code == Code::EpochChanged => {
                    inner.state_for_retry(&error, deadline).await.ok_or(error)?;
                }
                result => return result,
            }
        }
    }

    /// Soft-deletes versions of the secret at `path`: they are hidden, but not destroyed. If `versions` is empty,
    /// deletes all versions that exist now.
    ///
    /// # Errors
    /// As [`Client::put`]; [`Code::Conflict`] if no versions were given and a new one appeared meanwhile.
    pub async fn delete(&self, path: &str, versions: &[u64]) -> Result<Submitted, Error> {
        self.change_versions(("delete", Intent::Delete), path, versions, Payload::Delete)
            .await
    }

    /// Restores soft-deleted versions of the secret at `path`. If `versions` is empty, restores all that are not
    /// destroyed.
    ///
    /// # Errors
    /// As [`Client::delete`]; [`Code::NotFound`] for a version that was destroyed.
    pub async fn undelete(&self, path: &str, versions: &[u64]) -> Result<Submitted, Error> {
        self.change_versions(("undelete", Intent::Undelete), path, versions, Payload::Undelete)
            .await
    }

    /// Destroys versions of the secret at `path` permanently. If `versions` is empty, destroys all that exist now,
    /// including soft-deleted ones.
    ///
    /// # Errors
    /// As [`Client::delete`].
    pub async fn destroy(&self, path: &str, versions: &[u64]) -> Result<Submitted, Error> {
        self.change_versions(("destroy", Intent::Destroy), path, versions, Payload::Destroy)
            .await
    }

    async fn change_versions(
        &self,
        (verb, intent): (&str, Intent),
        path: &str,
        versions: &[u64],
        payload: impl Fn(v1::SecretVersions) -> Payload,
    ) -> Result<Submitted, Error> {
        let path = Path::parse(path).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        check_size("list of versions", versions.len(), DELETE_VERSIONS_MAX)?;
        let operation = format!("{verb} {path}");
        let mut attempt = 0;
        loop {
            attempt += 1;
            let ResolvedPath { tenant, secret, latest } = self.inner().resolve(&path, intent).await?.path;
            if latest == 0 {
                return Err(Error::new(Code::NotFound, format!("{path} has no such version")));
            }
            let selection = v1::SecretVersions {
                tenant: Bytes::copy_from_slice(tenant.bytes()),
                path: path.as_str().to_owned(),
                secret: Bytes::copy_from_slice(secret.bytes()),
                versions: versions.to_vec(),
                latest,
            };
            match self.inner().sign_and_submit(&operation, payload(selection)).await {
                // A newer version does not change which versions the caller named: retry.
                Err(error) if error.code == Code::Conflict && !versions.is_empty() && attempt < CONFLICT_ATTEMPTS => {
                    back_off(attempt).await;
                }
                result => return result,
            }
        }
    }
}

fn check_size(subject: &str, size: usize, max: usize) -> Result<(), Error> {
    if size > max {
        return Err(Error::new(
            Code::TooLarge,
            format!("nothing was sent: {subject}: {size}; at most {max} are allowed"),
        ));
    }
    Ok(())
}

/// Returns whether the error `code` of a write may be due to the client's outdated information about the secret, such
/// as its latest version.
fn may_be_stale_lookup(code: Code) -> bool {
    matches!(
        code,
        Code::Conflict | Code::Exists | Code::NotFound | Code::Malformed | Code::CasRequired
    )
}

/// Waits for a random time before a write is retried, longer after each attempt. After a conflict, this lets the writer
/// that won go ahead.
pub(crate) async fn back_off(attempt: u32) {
    let max_delay_ms = 4 << attempt.min(6);
    tokio::time::sleep(Duration::from_millis(random::up_to(max_delay_ms))).await;
}

impl Inner {
    async fn put(
        self: &Arc<Self>,
        path: &Path,
        value: &[u8],
        (options, metadata): (&PutOptions, &[v1::MetadataEntry]),
        cached: &mut Option<ResolvedPath>,
    ) -> Result<Put, Error> {
        let mut conflicts = 0;
        let mut session_failures = 0;
        let mut expirations = 0;
        // Whether only one node has named the latest version. It may lag or lie, so t nodes are asked before its answer leads
        // to an error.
        let mut is_from_one_node = false;
        let mut needs_quorum = false;
        // The answer of that single node, and the refusal of the write that was based on it.
        let mut unconfirmed_refusal: Option<(ResolvedPath, Error)> = None;
        loop {
            let resolved = match *cached {
                Some(resolved) => resolved,
                None if needs_quorum || conflicts > 0 => {
                    is_from_one_node = false;
                    self.resolve(path, Intent::Write).await?.path
                }
                None => {
                    is_from_one_node = true;
                    match self.resolve_at_one_node(path).await {
                        Err(error) if error.code == Code::NodeAtFault => {
                            needs_quorum = true;
                            continue;
                        }
                        result => result?,
                    }
                }
            };
            // The cached state is valid again only once this write is known to be applied.
            *cached = None;
            if let Some((earlier, refusal)) = unconfirmed_refusal.take()
                && earlier.gives_same_write(resolved, options.cas)
            {
                return Err(refusal);
            }

            let attempt = match options.cas {
                Some(cas) if resolved.latest == 0 && cas != 0 => AttemptResult::Refused(conflict_error(path, cas)),
                // An error here may be about a write that was committed, so the write is not repeated.
                _ => self.attempt(path, value, (options, metadata), resolved).await?,
            };
            if is_from_one_node
                && let AttemptResult::Retry {
                    needs_new_session: false,
                    error,
                }
                | AttemptResult::Refused(error) = &attempt
                && may_be_stale_lookup(error.code)
            {
                needs_quorum = true;
                // If the caller named no version, a conflict is not yet a failure.
                let is_final = matches!(attempt, AttemptResult::Refused(_)) || options.cas.is_some();
                unconfirmed_refusal = is_final.then(|| (resolved, error.clone()));
                continue;
            }

            match attempt {
                AttemptResult::Put(put) => {
                    *cached = Some(ResolvedPath {
                        latest: put.version,
                        ..resolved
                    });
                    return Ok(put);
                }
                AttemptResult::Retry {
                    needs_new_session: true,
                    error,
                } => {
                    session_failures += 1;
                    if session_failures >= SESSION_ATTEMPTS {
                        return Err(error);
                    }
                    *cached = Some(resolved);
                }
                AttemptResult::Retry {
                    needs_new_session: false,
                    error,
                } => {
                    conflicts += 1;
                    if options.cas.is_some() || conflicts >= CONFLICT_ATTEMPTS {
                        return Err(error);
                    }
                    back_off(conflicts).await;
                }
                AttemptResult::Expired(error) => {
                    expirations += 1;
                    if expirations > 1 {
                        return Err(error);
                    }
                    self.refresh_log_time().await;
                    *cached = Some(resolved);
                }
                AttemptResult::Refused(error) => return Err(error),
            }
        }
    }

    /// Makes one attempt at a write, with a new nonce and a new dealing.
    async fn attempt(
        self: &Arc<Self>,
        path: &Path,
        value: &[u8],
        (options, metadata): (&PutOptions, &[v1::MetadataEntry]),
        resolved: ResolvedPath,
    ) -> Result<AttemptResult, Error> {
        let previous = options.cas.unwrap_or(resolved.latest);
        let Some(version) = previous.checked_add(1) else {
            let message = format!("no version can follow version {previous}");
            return Ok(AttemptResult::Refused(Error::new(Code::Malformed, message)));
        };
        let lease = self.session_slot.acquire(self).await?;
        let roster = &self.net.roster;
        let identity = &self.net.identity;
        let author = identity.principal();
        let write = Write {
            cluster: roster.cluster.bytes(),
            tenant: resolved.tenant.bytes(),
            secret: resolved.secret.bytes(),
            version,
            author: author.bytes(),
            content_type: &options.content_type,
        };

        let session = lease.session().clone();
        let dealt = deal(
            &AwsLc,
            &mut random::rng(),
            identity.hedge(),
            &write,
            value,
            &self.epochs.newest().sharing,
            &session,
        )
        .map_err(|error| Error::new(Code::Internal, format!("cannot write {path}: {error}")))?;

        let write_nonce = dealt.write_nonce;
        let record_hash = dealt.record_hash;
        let mut put = self.put_message(path.as_str(), resolved, previous, version, dealt, &session);
        put.ttl_ms = options.ttl_ms;
        put.metadata = metadata.to_vec();
        put.cas = options.cas.is_some();
        put.open = matches!(lease, AcquiredSession::New(_)).then(|| open_session(&session));
        let command = self.signed_command(write_nonce, Payload::Put(put))?;
        let outcome = self.submit(&format!("write {path}"), &command, options.level).await?;

        match outcome {
            CommandOutcome::Applied(done) => {
                if done.version != version || done.record_hash != Some(record_hash) {
                    return Err(Error::at_fault(done.node, Misdeed::WrongOutcome));
                }
                if let AcquiredSession::New(opening) = lease {
                    opening.mark_opened();
                }
                let Submitted {
                    index, chain, repeated, ..
                } = done;
                Ok(AttemptResult::Put(Put {
                    version,
                    secret: resolved.secret,
                    index,
                    chain,
                    record_hash,
                    repeated,
                }))
            }
            CommandOutcome::Refused(error) => {
                // Release the lock, which `discard` takes.
                drop(lease);
                Ok(match error.code {
                    Code::Conflict | Code::Exists => AttemptResult::Retry {
                        needs_new_session: false,
                        error,
                    },
                    Code::BadSession => {
                        self.session_slot.discard(&session).await;
                        AttemptResult::Retry {
                            needs_new_session: true,
                            error,
                        }
                    }
                    Code::Expired => AttemptResult::Expired(error),
                    _ => AttemptResult::Refused(error),
                })
            }
        }
    }

    pub(crate) fn put_message(
        &self,
        path: &str,
        resolved: ResolvedPath,
        previous: u64,
        version: u64,
        dealt: Dealt,
        session: &SealingSession,
    ) -> v1::PutSecret {
        let roster = &self.net.roster;
        let copy = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
        v1::PutSecret {
            suite: u32::from(SUITE),
            tenant: copy(resolved.tenant.bytes()),
            path: path.to_owned(),
            secret: copy(resolved.secret.bytes()),
            version,
            previous,
            epoch: roster.version,
            roster_hash: copy(&roster.hash),
            n: u32::from(roster.n()),
            t: u32::from(roster.threshold),
            header: dealt.header.into(),
            key_commitment: copy(&dealt.key_commitment),
            ciphertext: dealt.ciphertext.into(),
            commitments: dealt.commitments.iter().map(|c| copy(c)).collect(),
            z: dealt.z.iter().map(|z| copy(z)).collect(),
            session: copy(session.id()),
            sealed: dealt.sealed.iter().map(|sealed| copy(sealed)).collect(),
            open: None,
            ttl_ms: 0,
            cas: false,
            metadata: Vec::new(),
        }
    }
}

pub(crate) fn open_session(session: &SealingSession) -> v1::OpenSession {
    let scope = session.scope();
    v1::OpenSession {
        epoch: scope.epoch,
        roster_hash: Bytes::copy_from_slice(&scope.roster_hash),
        ciphertexts: session
            .ciphertexts()
            .iter()
            .map(|ciphertext| Bytes::copy_from_slice(ciphertext))
            .collect(),
    }
}

fn conflict_error(path: &Path, cas: u64) -> Error {
    Error::new(
        Code::Conflict,
        format!("{path} has no version yet; this write expected version {cas}"),
    )
}
