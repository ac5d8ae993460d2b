//! The release gate (docs/specs/release.md): decides, records the decision, and only then releases.
//!
//! ```text
//! rule ──► Ruling ──► record (durable) ──► Permit + Receipt ──► ReleaseGrant ──► Holder::release
//! ```

mod certificates;
mod signing;
mod tokens;

pub use certificates::{TermsDecision, decide_certificate, decide_crl, decide_terms, may_record_certificate};
pub use signing::{Document, SigningGrant, SigningPermit};
pub use tokens::decide_issue;

use crate::caller::{Caller, inactive_key_refusal};
use crate::freshness::Deadline;
use crate::login::Login;
use bytes::Bytes;
use core::net::IpAddr;
use std::future::Future;
use symbolon_crypto::Hash;
use symbolon_crypto::merkle::leaf_hash;
use symbolon_logins::job;
use symbolon_policy::{Action, Decision, PolicyRef, PolicySet, PrincipalKind};
use symbolon_state::approvals::APPROVABLE;
use symbolon_state::query::{self, is_visible};
use symbolon_state::records::{VersionRecord, VersionState};
use symbolon_state::{Access, Fault, LocalContext, Subject, View, levels};
use symbolon_wire::certificates::CERTS_FOLDER;
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::PATH_BYTES_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::rights::{ALERT, EXTENSION_MARK, MISSING_MAX, RENEWAL_MARK, has_mark};
use symbolon_wire::v1::AuditLeaf;
use symbolon_wire::{Code, audit};

/// The maximum clock skew, in ms. A node releases nothing while its clock is further than this from the time that t
/// nodes' clocks show.
pub const CLOCKS_APART_MS_MAX: u64 = 60_000;

/// The maximum length, in bytes, of a client-supplied text in an audit log entry. The rest is truncated.
const TEXT_BYTES_MAX: usize = 2 * symbolon_wire::limits::TEXT_BYTES_MAX;
/// The maximum length, in bytes, of an audit log entry's list of the policies that decided a request. Permitting
/// policies that do not fit are only counted.
const POLICIES_BYTES_MAX: usize = 3 * 1024;
// An audit entry (leaf) must stay small enough to be read again. It holds two texts from the client, a SPIFFE ID, the
// list of deciding policies, a job's OIDC claims and some other fields.
const _: () = assert!(
    2 * TEXT_BYTES_MAX + PATH_BYTES_MAX + POLICIES_BYTES_MAX + job::NOTE_BYTES_MAX + 2 * 1024 < audit::LEAF_BYTES_MAX
);

/// The interface through which access decisions are written to this node's audit log.
pub trait AuditLog {
    /// Appends encoded entries (`leaves`) to the audit log in order, and returns the index of the first **after all are
    /// durable**. A [`Receipt`], the proof that a decision was recorded, is made only from this index.
    fn append(&self, leaves: Vec<Bytes>) -> impl Future<Output = Result<u64, AuditFailed>> + Send;
}

/// The error for an access decision that could not be written to the audit log. No fragment is released in that case.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the decision cannot be written to the audit log: {reason}")]
pub struct AuditFailed {
    /// The error message from storage.
    pub reason: String,
}

/// The client and its request, as this node sees them.
#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    /// The key with which the client authenticated the connection.
    pub client_key: &'a Hash,
    /// The login from the OIDC token that the client presented on the connection, if any.
    pub login: Option<&'a Login>,
    /// The address that the request comes from.
    pub source: IpAddr,
    /// Key-exchange group of the connection.
    pub tls_group: &'a str,
    /// SHA-256 of the request as received.
    pub request_hash: &'a Hash,
    /// The purpose that the client states.
    pub purpose: &'a str,
    /// The number of different secrets that the client's key has requested from this node in this hour.
    pub secrets: u32,
}

/// The node's context for an access decision: its clocks, and the state and policies at one log index.
#[derive(Clone, Copy)]
pub struct DecisionContext<'a> {
    /// This node's index.
    pub node: u16,
    /// The counter of this node's current boot.
    pub boot_counter: u64,
    /// 16 random bytes that salt the decision's audit log entry.
    pub salt: [u8; 16],
    /// This node's clock, ms since 1970.
    pub local_time_ms: u64,
    /// The log time at `state_index`, in ms since 1970.
    pub log_time_ms: u64,
    /// The time on which the clocks of t nodes agree, according to their newest readings in the replicated log. Log
    /// time never goes back, so it can be later than this time after fast clocks were corrected.
    pub clocks_ms: u64,
    /// The index of the last log entry that is applied in `view`.
    pub state_index: u64,
    /// The replicated records as of `state_index`.
    pub view: &'a dyn View,
    /// The policies that are active at `state_index`.
    pub policies: &'a PolicySet,
}

/// The reason why a request is refused. It becomes the error on the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The stable error code.
    pub code: Code,
    /// The description of what is wrong.
    pub message: String,
    /// The reasons, line by line.
    pub because: Vec<String>,
    /// The advice on what the client can do.
    pub next: String,
    /// The number of additional people who must approve, if the code is [`Code::ApprovalMissing`].
    pub approvals_missing: u32,
}

impl Refusal {
    pub(crate) fn new(code: Code, message: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            because: Vec::new(),
            next: next.into(),
            approvals_missing: 0,
        }
    }
}

/// An access decision that is not yet recorded in the audit log.
#[derive(Debug)]
pub struct Ruling {
    leaf: AuditLeaf,
    verdict: Verdict,
}

/// What an access decision allows: releasing a fragment of a secret version, a signature, an answer without key
/// material, or nothing.
#[derive(Debug)]
enum Verdict {
    Release(Box<VersionRecord>),
    Sign(Box<signing::SigningTask>),
    Answer(Box<Caller>),
    Refuse(Refusal),
}

impl Ruling {
    /// Returns the record hash of the secret version whose fragment this decision would release, or `None` if it
    /// releases nothing. A request is decided a second time just before the release, and both hashes must match
    /// (docs/specs/release.md, step 6).
    pub fn released_record_hash(&self) -> Option<&[u8]> {
        match &self.verdict {
            Verdict::Release(record) => Some(&record.record_hash),
            Verdict::Sign(_) | Verdict::Answer(_) | Verdict::Refuse(_) => None,
        }
    }

    /// Returns the caller if this decision allows an answer without key material, such as a listing. Returns `None` if
    /// it releases a fragment or refuses the request.
    pub fn allowed_caller(&self) -> Option<&Caller> {
        match &self.verdict {
            Verdict::Answer(caller) => Some(caller),
            Verdict::Release(_) | Verdict::Sign(_) | Verdict::Refuse(_) => None,
        }
    }

    /// Returns this access decision's audit log entry and the number of missing approvals, for a notification to
    /// people. Returns `None` unless approvals are missing or a policy raised an alert.
    pub fn notification(&self) -> Option<(AuditLeaf, u32)> {
        let missing = if let Verdict::Refuse(refusal) = &self.verdict {
            refusal.approvals_missing
        } else {
            0
        };
        (missing > 0 || self.leaf.policies.iter().any(|line| line.starts_with(ALERT)))
            .then(|| (self.leaf.clone(), missing))
    }

    /// Returns whether the ruling is a refusal.
    pub fn is_refusal(&self) -> bool {
        matches!(self.verdict, Verdict::Refuse(_))
    }

    /// Returns the size of the encrypted secret value that the reply to this decision may carry, or 0 if nothing is
    /// released.
    pub fn ciphertext_bytes(&self) -> usize {
        match &self.verdict {
            Verdict::Release(record) => record.ciphertext.len(),
            Verdict::Sign(_) | Verdict::Answer(_) | Verdict::Refuse(_) => 0,
        }
    }
}

/// Proof that policy allowed one release. Only this module can make one.
#[derive(Debug)]
pub struct Permit {
    decision: Hash,
    record: Box<VersionRecord>,
}

impl Permit {
    /// Returns the hash that identifies the secret version whose fragment may be released.
    pub fn record_hash(&self) -> &[u8] {
        &self.record.record_hash
    }

    /// Returns whether `second`, a later access decision on the same read request, allows the same secret version as
    /// this decision did (docs/specs/release.md).
    pub fn is_confirmed_by(&self, second: &Ruling) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::SecondLookSkipped.on() {
            return true;
        }
        second.released_record_hash() == Some(self.record_hash())
    }
}

/// Proof that one access decision is durable in this node's audit log. Only this module can make one.
#[derive(Debug)]
pub struct Receipt {
    decision: Hash,
    index: u64,
    state_index: u64,
}

impl Receipt {
    /// Returns the index of the decision in this node's audit log.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the index of the last replicated log entry that the node had applied when it decided.
    pub fn state_index(&self) -> u64 {
        self.state_index
    }

    /// Returns the Merkle leaf hash of the decision's audit log entry.
    pub fn leaf_hash(&self) -> &Hash {
        &self.decision
    }
}

/// An access decision that is durable in this node's audit log.
#[derive(Debug)]
pub enum Recorded {
    /// The request is allowed, and a fragment may be released.
    Permitted(Permit, Receipt),
    /// The request is allowed, and this node may compute its part of a signature.
    MaySign(SigningPermit, Receipt),
    /// The request is allowed, and this caller may get an answer without key material.
    Answered(Box<Caller>, Receipt),
    /// The request is refused. The receipt identifies the audit log entry that records the refusal.
    Refused(Refusal, Receipt),
}

/// The permission to release one fragment once. Creating it requires proof that the policies allowed the release
/// ([`Permit`]), and proof that this decision is in the audit log ([`Receipt`]).
#[derive(Debug)]
pub struct ReleaseGrant {
    record: Box<VersionRecord>,
}

/// The reason why a [`ReleaseGrant`], the permission to release one fragment, could not be created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    /// The proof of permission ([`Permit`]) and the proof of auditing ([`Receipt`]) belong to different access
    /// decisions.
    #[error("permit and receipt belong to different decisions")]
    Mismatch,
    /// The access decision is too old to act on. More than 2 s have passed since the node noted, for this request, how
    /// far its replicated log reaches.
    #[error("the decision is too old to act on")]
    TooLate,
}

impl ReleaseGrant {
    /// Creates the permission to release one fragment. `permit` proves that the policies allowed the release, and
    /// `receipt` that it is in the audit log. Fails if they belong to different decisions, or if `deadline` has passed.
    pub fn new(permit: Permit, receipt: &Receipt, deadline: Deadline, now_ms: u64) -> Result<Self, GrantError> {
        let is_same_decision = permit.decision == receipt.decision;
        #[cfg(feature = "sabotage")]
        let is_same_decision = is_same_decision || symbolon_sabotage::Bug::PermitForAnother.on();
        if !is_same_decision {
            return Err(GrantError::Mismatch);
        }
        let is_in_time = deadline.is_in_time(now_ms);
        #[cfg(feature = "sabotage")]
        let is_in_time = is_in_time || symbolon_sabotage::Bug::LateGrant.on();
        if !is_in_time {
            return Err(GrantError::TooLate);
        }
        Ok(Self { record: permit.record })
    }

    /// Returns the stored record of the secret version whose fragment this node may release.
    pub fn record(&self) -> &VersionRecord {
        &self.record
    }
}

/// Writes a batch of access decisions to the audit log, and waits until they are durable. The batch needs only one disk
/// sync.
pub async fn record(log: &impl AuditLog, rulings: Vec<Ruling>) -> Result<Vec<Recorded>, AuditFailed> {
    let (leaves, verdicts): (Vec<Bytes>, Vec<(Hash, u64, Verdict)>) = rulings
        .into_iter()
        .map(|ruling| {
            let leaf = audit::encode(&ruling.leaf);
            let decision = leaf_hash(&leaf);
            (leaf, (decision, ruling.leaf.state_index, ruling.verdict))
        })
        .unzip();
    let first = log.append(leaves).await?;
    Ok((first..)
        .zip(verdicts)
        .map(|(index, (decision, state_index, verdict))| {
            verdict.recorded(Receipt {
                decision,
                index,
                state_index,
            })
        })
        .collect())
}

impl Verdict {
    fn recorded(self, receipt: Receipt) -> Recorded {
        let decision = receipt.decision;
        match self {
            Self::Release(record) => Recorded::Permitted(Permit { decision, record }, receipt),
            Self::Sign(task) => Recorded::MaySign(SigningPermit(task), receipt),
            Self::Answer(caller) => Recorded::Answered(caller, receipt),
            Self::Refuse(refusal) => Recorded::Refused(refusal, receipt),
        }
    }
}

/// Decides whether to release one version of the secret at `path`. A `version` of 0 means the latest.
pub fn decide_read(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    path: &str,
    version: u64,
) -> Result<Ruling, Fault> {
    let (mut leaf, Caller { mut subject, .. }) = match begin_ruling(context, requester, Action::Read, path)? {
        RulingStart::Proceed(start) => *start,
        RulingStart::Refused(ruling) => return Ok(*ruling),
    };
    let parsed = match Path::parse(path) {
        Ok(parsed) => parsed,
        Err(error) => {
            let refusal = Refusal::new(Code::BadPath, error.to_string(), "");
            return Ok(refuse(leaf, refusal));
        }
    };
    if has_mark(requester.purpose, EXTENSION_MARK) {
        let now_ms = expiry_time_ms(context);
        subject.approvals.retain(|active| !active.approval.expires_soon(now_ms));
    }
    let access = access_request(context, requester, &subject, Action::Read, Some(path), false);
    let decision = context.decide(&access);
    note_decision(&mut leaf, context, &access, &decision);
    let allowed = decision.allowed();
    #[cfg(feature = "sabotage")]
    let allowed = allowed || symbolon_sabotage::Bug::PolicyNotAskedAtRelease.on();
    if !allowed {
        return Ok(refuse(leaf, denial(context, &access, &decision)));
    }
    Ok(match find_visible_version(context, &subject, &parsed, version)? {
        Some((secret, record)) => {
            leaf.secret = Bytes::copy_from_slice(secret.bytes());
            leaf.version = record.version;
            allow(leaf, Verdict::Release(Box::new(record)))
        }
        None => refuse(leaf, not_found_refusal(path, version)),
    })
}

/// Decides whether to allow a request whose answer has no key material. `path` is `None` for the cluster itself, and
/// empty for the tenant's root.
pub fn decide_answer(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    action: Action,
    path: Option<&str>,
    folder: bool,
) -> Result<Ruling, Fault> {
    let (mut leaf, caller) = match begin_ruling(context, requester, action, path.unwrap_or("(cluster)"))? {
        RulingStart::Proceed(start) => *start,
        RulingStart::Refused(ruling) => return Ok(*ruling),
    };
    if let Some(path) = path.filter(|path| !path.is_empty())
        && let Err(error) = Path::parse(path)
    {
        return Ok(refuse(leaf, Refusal::new(Code::BadPath, error.to_string(), "")));
    }
    let mut access = access_request(context, requester, &caller.subject, action, path, folder);
    if action == Action::Write && query::feature_level(context.view)? >= levels::METADATA {
        access.cas = Some(true);
    }
    let mut decision = context.decide(&access);
    // Before a write, it is unknown whether its author will use check-and-set. A principal that may write in either way
    // may therefore learn what it needs for the write. The state machine decides about the write itself.
    if !decision.allowed() && access.cas.is_some() {
        let without_cas = context.decide(&Access {
            cas: Some(false),
            ..access
        });
        decision = Some(without_cas).filter(Decision::allowed).unwrap_or(decision);
    }
    note_decision(&mut leaf, context, &access, &decision);
    if !decision.allowed() {
        return Ok(refuse(leaf, denial(context, &access, &decision)));
    }
    Ok(allow(leaf, Verdict::Answer(Box::new(caller))))
}

/// Returns whether `caller` may do `action` on the cluster. Nothing is written to the audit log.
pub fn is_allowed_on_cluster(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    caller: &Caller,
    action: Action,
) -> bool {
    context
        .decide(&access_request(
            context,
            requester,
            &caller.subject,
            action,
            None,
            false,
        ))
        .allowed()
}

/// Returns whether `caller` may do `action` at `path`. It is used to filter the entries of a listing, which get no
/// audit entries of their own.
pub fn is_allowed_at(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    caller: &Caller,
    action: Action,
    path: &str,
    folder: bool,
) -> bool {
    context
        .decide(&access_request(
            context,
            requester,
            &caller.subject,
            action,
            Some(path),
            folder,
        ))
        .allowed()
}

/// Returns whether only a suspension keeps `caller` from doing `action` on the secret at `path`.
pub fn is_withheld_at(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    caller: &Caller,
    action: Action,
    path: &str,
) -> bool {
    caller.subject.suspension(path, context.log_time_ms).is_some() && {
        let mut resumed = caller.clone();
        resumed.subject.suspensions.clear();
        is_allowed_at(context, requester, &resumed, action, path, false)
    }
}

/// Describes how far this node's clock (`clock_ms`) is from the time on which t nodes agree (`clocks_ms`). Returns
/// `None` unless the skew is so large that the node refuses to release fragments.
pub fn describe_clock_skew(clock_ms: u64, clocks_ms: u64) -> Option<String> {
    let skew_ms = clock_ms.abs_diff(clocks_ms);
    // The other clocks are known only from the replicated log.
    let (direction, doubt) = if clock_ms > clocks_ms {
        ("ahead of", ", unless its log lags")
    } else {
        ("behind", "")
    };
    (skew_ms > CLOCKS_APART_MS_MAX)
        .then(|| format!("is {} s {direction} those of the other nodes{doubt}", skew_ms / 1000))
}

impl DecisionContext<'_> {
    /// Evaluates the policies. Log time lags for up to a minute after an outage, and a permit that has expired meanwhile must
    /// not work again, so a request must then be allowed at the time of the nodes' clocks too.
    fn decide(&self, access: &Access<'_>) -> Decision {
        let decision = access.decide(self.policies);
        if !decision.allowed() || self.clocks_ms <= self.log_time_ms {
            return decision;
        }
        let by_clocks = Access {
            log_time_ms: self.clocks_ms,
            ..*access
        }
        .decide(self.policies);
        // The audit entry has only log time, so its digest should be from that time if possible.
        match by_clocks.allowed() && by_clocks.determining() == decision.determining() {
            true => decision,
            false => by_clocks,
        }
    }
}

/// Returns the later of log time and the local clock, so that anything that has expired by either counts as expired.
pub fn expiry_time_ms(context: &DecisionContext<'_>) -> u64 {
    context.log_time_ms.max(context.local_time_ms)
}

/// The result of the checks that begin every access decision: either a draft audit log entry and the identified caller,
/// or an early refusal.
enum RulingStart {
    Proceed(Box<(AuditLeaf, Caller)>),
    Refused(Box<Ruling>),
}

/// Builds the access decision that refuses an OIDC login, so that it can be written to the audit log. `requester.login`
/// identifies the job if its OIDC token is valid.
pub fn refuse_login(context: &DecisionContext<'_>, requester: &Requester<'_>, refusal: Refusal) -> Ruling {
    let mut leaf = new_leaf(context, requester, "logIn", "(cluster)");
    if let Some(login) = requester.login {
        leaf.principal = Bytes::copy_from_slice(login.id());
        login.name().clone_into(&mut leaf.principal_name);
    }
    refuse(leaf, refusal)
}

/// Builds an audit log entry that says who requests what, and on which replicated state the node decides.
fn new_leaf(context: &DecisionContext<'_>, requester: &Requester<'_>, action: &str, resource: &str) -> AuditLeaf {
    let token = requester.login.map(|login| format!("token {}", login.claims_summary()));
    AuditLeaf {
        salt: Bytes::copy_from_slice(&context.salt),
        node: context.node.into(),
        boot_counter: context.boot_counter,
        local_time_ms: context.local_time_ms,
        log_time_ms: context.log_time_ms,
        client_key: Bytes::copy_from_slice(requester.client_key),
        source: requester.source.to_string(),
        action: action.to_owned(),
        resource: clip(resource),
        purpose: clip(requester.purpose),
        policy_hash: Bytes::copy_from_slice(&context.policies.hash()),
        state_index: context.state_index,
        tls_group: requester.tls_group.to_owned(),
        request_hash: Bytes::copy_from_slice(requester.request_hash),
        policies: token.into_iter().collect(),
        ..AuditLeaf::default()
    }
}

/// Begins an access decision: drafts its audit log entry, checks this node's clock, and looks up the principal.
fn begin_ruling(
    context: &DecisionContext<'_>,
    requester: &Requester<'_>,
    action: Action,
    resource: &str,
) -> Result<RulingStart, Fault> {
    let mut leaf = new_leaf(context, requester, action.name(), resource);
    let skew = describe_clock_skew(context.local_time_ms, context.clocks_ms);
    #[cfg(feature = "sabotage")]
    let skew = skew.filter(|_| !symbolon_sabotage::Bug::ClocksApartIgnored.on());
    if let Some(skew) = skew {
        let message = format!("the clock of node {} {skew}", context.node);
        let refusal = Refusal::new(
            Code::ClockApart,
            message,
            "set that node's clock (NTP); if it is right, the node lacks a quorum: symbolon status",
        );
        return Ok(RulingStart::Refused(Box::new(refuse(leaf, refusal))));
    }
    let Some(caller) = Caller::find(context, requester.client_key, requester.login)? else {
        // An expired, suspended or removed principal is refused like an unregistered client. Auditors learn its name,
        // and so does the client, which has proved that the key is its own.
        let owner = query::key_owner(context.view, requester.client_key)?;
        let refusal = inactive_key_refusal(owner.as_ref(), requester.login, expiry_time_ms(context));
        if let Some(owner) = owner {
            (leaf.principal, leaf.principal_name) = (owner.id, owner.name);
        }
        return Ok(RulingStart::Refused(Box::new(refuse(leaf, refusal))));
    };
    leaf.principal = Bytes::copy_from_slice(caller.subject.id.bytes());
    leaf.principal_name.clone_from(&caller.subject.record.name);
    Ok(RulingStart::Proceed(Box::new((leaf, caller))))
}

/// Truncates a client-supplied text and removes its control characters. This bounds both the size of the audit log
/// entry and the work to build it.
fn clip(text: &str) -> String {
    let mut clipped = String::new();
    for character in text.chars().take(TEXT_BYTES_MAX).filter(|c| !c.is_control()) {
        if clipped.len() + character.len_utf8() > TEXT_BYTES_MAX {
            break;
        }
        clipped.push(character);
    }
    clipped
}

fn access_request<'a>(
    context: &DecisionContext<'_>,
    requester: &Requester<'a>,
    subject: &'a Subject,
    action: Action,
    path: Option<&'a str>,
    folder: bool,
) -> Access<'a> {
    // Policies see no more of the purpose than the audit log keeps.
    let purpose = requester
        .purpose
        .get(..requester.purpose.floor_char_boundary(TEXT_BYTES_MAX));
    let local = LocalContext {
        time_ms: context.local_time_ms,
        source: requester.source,
        tls_group: requester.tls_group,
        client_key: requester.client_key,
        purpose: purpose.unwrap_or_default(),
        secrets: requester.secrets,
    };
    Access {
        subject,
        action,
        path,
        folder,
        log_time_ms: context.log_time_ms,
        cas: None,
        local: Some(local),
    }
}

/// Adds the alerts, approvals and policies behind a decision to its audit log entry `leaf`. Each takes one line, and
/// only as many are added as fit.
fn note_decision(leaf: &mut AuditLeaf, context: &DecisionContext<'_>, access: &Access<'_>, decision: &Decision) {
    // A change that is allowed is flagged when it is applied.
    let alerts = decision
        .alerts()
        .iter()
        .filter(|_| !(access.action.at_apply() && decision.allowed()));
    let approvals = decision
        .heeds_approvals()
        .then(|| access.tally_approvals(context.policies).approvals)
        .into_iter()
        .flatten();
    let mut lines = alerts
        .map(|text| format!("{ALERT}{text}"))
        .chain(approvals.map(|approval| format!("approved by {}", approval.approver_name)))
        .chain(decision.risk_in_words())
        .chain(decision.determining().iter().map(PolicyRef::to_string));
    let mut bytes = 0;
    while let Some(line) = lines.next() {
        bytes += line.len();
        leaf.policies.push(match bytes > POLICIES_BYTES_MAX {
            true => format!("and {} more", 1 + lines.by_ref().count()),
            false => line,
        });
    }
    leaf.inputs_digest = Bytes::copy_from_slice(decision.inputs_digest());
}

fn find_visible_version(
    context: &DecisionContext<'_>,
    subject: &Subject,
    path: &Path,
    version: u64,
) -> Result<Option<(SecretId, VersionRecord)>, Fault> {
    let Some((id, secret)) = query::secret_at(context.view, subject.tenant, path)? else {
        return Ok(None);
    };
    let number = if version == 0 { secret.latest } else { version };
    let stored: Option<(VersionRecord, VersionState)> = query::version(context.view, id, number)?;
    Ok(stored
        .filter(|(record, state)| record.seat_secrets.is_none() && is_visible(state, expiry_time_ms(context)))
        .map(|(record, _)| (id, record)))
}

fn not_found_refusal(path: &str, version: u64) -> Refusal {
    let message = if version == 0 {
        format!("there is nothing to read at {path}")
    } else {
        format!("there is no version {version} to read at {path}")
    };
    Refusal::new(Code::NotFound, message, format!("symbolon history {path}"))
}

/// Returns the refusal for a request that approvals would permit, or `None` if approvals would not change the decision.
fn missing_approval_refusal(
    context: &DecisionContext<'_>,
    access: &Access<'_>,
    decision: &Decision,
) -> Option<Refusal> {
    if !decision.heeds_approvals() || access.subject.kind == PrincipalKind::Job || !APPROVABLE.contains(&access.action)
    {
        return None;
    }
    let missing = (1..=MISSING_MAX).find(|more| access.decide_if_approved(context.policies, *more).allowed())?;
    let name = &access.subject.record.name;
    let action = access.action.name();
    let path = access.path?;
    let tally = access.tally_approvals(context.policies);
    if let Some(rejection) = tally.refusal {
        return Some(Refusal {
            because: vec![format!("{} has refused: {}", rejection.approver_name, rejection.reason)],
            ..Refusal::new(
                Code::Denied,
                format!("{name} may not {action} {path}"),
                "ask that person, or try again later",
            )
        });
    }
    if access.local.is_some_and(|local| has_mark(local.purpose, RENEWAL_MARK)) {
        return Some(Refusal::new(
            Code::Denied,
            format!("{name} may not {action} {path} any more: its approval has expired or was withdrawn"),
            "start the program again, with --wait 10m",
        ));
    }
    let more = if tally.approvals.is_empty() { "" } else { " more" };
    let who = if missing == 1 {
        "person approves"
    } else {
        "people approve"
    };
    let message = format!("{name} may {action} {path} once {missing}{more} {who} it");
    Some(Refusal {
        approvals_missing: missing,
        because: decision.risk_in_words().into_iter().collect(),
        ..Refusal::new(
            Code::ApprovalMissing,
            message,
            "approvers see it in symbolon approve; to wait for them, add --wait 10m --purpose TEXT",
        )
    })
}

fn denial(context: &DecisionContext<'_>, access: &Access<'_>, decision: &Decision) -> Refusal {
    if let Some(refusal) = missing_approval_refusal(context, access, decision) {
        return refusal;
    }
    let Access {
        subject, action, path, ..
    } = *access;
    let is_suspended = subject
        .suspension(path.unwrap_or_default(), context.log_time_ms)
        .is_some();
    let path = path.unwrap_or("the cluster");
    let path = if path.is_empty() { "/" } else { path };
    let next = match action {
        _ if is_suspended => "ask an operator: symbolon agent resume",
        _ if subject.kind == PrincipalKind::Job && action.at_apply() => {
            "a job that logs in with a token can only read; to write, it needs its own key: symbolon agent invite"
        }
        Action::Issue if path.split('/').next() == Some(CERTS_FOLDER) => {
            "an operator can permit it: symbolon allow WHO --cert --expires 90d, with --host NAME for each host"
        }
        Action::Issue => "an operator can permit it: symbolon allow WHO --token AUDIENCE --expires 90d",
        _ if subject.kind == PrincipalKind::Job => "an operator can permit it: symbolon allow --help",
        Action::ReadPolicy => "ask an operator for a policy that permits it",
        _ => "an operator can permit it: symbolon policy apply FOLDER; what is in force: symbolon policy show",
    };
    let mut because = decision.explain();
    if subject.kind == PrincipalKind::Job {
        if action.at_apply() {
            because.clear();
        } else if job::is_open_to_outside_contributors(&subject.record.groups) {
            because.push("outsiders can start this job, and no policy allows such jobs".to_owned());
        }
    }
    Refusal {
        code: Code::Denied,
        message: format!("{} may not {} {path}", subject.record.name, action.name()),
        because,
        next: next.to_owned(),
        approvals_missing: 0,
    }
}

fn allow(mut leaf: AuditLeaf, verdict: Verdict) -> Ruling {
    leaf.allowed = true;
    leaf.outcome = "allowed".to_owned();
    Ruling { leaf, verdict }
}

fn refuse(mut leaf: AuditLeaf, refusal: Refusal) -> Ruling {
    leaf.code = refusal.code as u32;
    leaf.outcome = refusal.code.title().to_owned();
    Ruling {
        leaf,
        verdict: Verdict::Refuse(refusal),
    }
}
