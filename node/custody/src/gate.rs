//! The release gate (docs/specs/release.md): decides, records the decision, and only then releases.
//!
//! ```text
//! rule ──► Ruling ──► record (durable) ──► Permit + Receipt ──► ReleaseGrant ──► Holder::release
//! ```

use crate::caller::Caller;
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
use symbolon_state::query::{self, visible};
use symbolon_state::records::{PrincipalRecord, VersionRecord, VersionState};
use symbolon_state::{Access, Fault, LocalContext, Subject, View, levels};
use symbolon_wire::ids::SecretId;
use symbolon_wire::limits::PATH_BYTES_MAX;
use symbolon_wire::path::Path;
use symbolon_wire::rights::{ALERT, EXTENSION_MARK, MISSING_MAX, RENEWAL_MARK, has_mark};
use symbolon_wire::v1::AuditLeaf;
use symbolon_wire::{Code, audit};

/// A node releases nothing while its clock is further than this from the time that t clocks show, ms.
pub const CLOCKS_APART_MS_MAX: u64 = 60_000;

/// Longest text from the client in a leaf, bytes; the rest is cut.
const TEXT_BYTES_MAX: usize = 2 * symbolon_wire::limits::TEXT_BYTES_MAX;
/// Longest list of deciding policies in a leaf, bytes. If more policies permit a request, the rest are only counted.
const POLICIES_BYTES_MAX: usize = 3 * 1024;
// Two texts, a SPIFFE ID, the policies, a job's claims and the other fields must fit into a leaf that can be read again.
const _: () = assert!(
    2 * TEXT_BYTES_MAX + PATH_BYTES_MAX + POLICIES_BYTES_MAX + job::NOTE_BYTES_MAX + 2 * 1024 < audit::LEAF_BYTES_MAX
);

/// The audit log as the gate needs it.
pub trait AuditLog {
    /// Appends leaves in order and returns the index of the first **after all are durable**; receipts are made only
    /// from this index.
    fn append(&self, leaves: Vec<Bytes>) -> impl Future<Output = Result<u64, AuditFailed>> + Send;
}

/// The decision could not be recorded, so nothing is released.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the audit log does not take the record: {reason}")]
pub struct AuditFailed {
    /// What storage says.
    pub reason: String,
}

/// The client and its request, as this node sees them.
#[derive(Debug, Clone, Copy)]
pub struct Asker<'a> {
    /// The key with which the client authenticated the connection.
    pub client_key: &'a Hash,
    /// The token that it showed there, if it did.
    pub login: Option<&'a Login>,
    /// The address that the request comes from.
    pub source: IpAddr,
    /// Key-exchange group of the connection.
    pub tls_group: &'a str,
    /// SHA-256 of the request as received.
    pub request_hash: &'a Hash,
    /// The purpose that the client states.
    pub purpose: &'a str,
    /// How many different secrets its key has asked this node for in this hour.
    pub secrets: u32,
}

/// What a decision is based on, besides the request.
#[derive(Clone, Copy)]
pub struct Scene<'a> {
    /// This node.
    pub node: u16,
    /// The number of its boot.
    pub boot_counter: u64,
    /// 16 random bytes for the audit leaf.
    pub salt: [u8; 16],
    /// This node's clock, ms since 1970.
    pub local_time_ms: u64,
    /// Log time at the state index.
    pub log_time_ms: u64,
    /// The time that t nodes' clocks show together, by the newest readings in the log. Log time is ahead of it after clocks
    /// were ahead, because it never goes back.
    pub clocks_ms: u64,
    /// Applied index of `view`.
    pub state_index: u64,
    /// The records at that index.
    pub view: &'a dyn View,
    /// The policies at that index.
    pub policies: &'a PolicySet,
}

/// Why an answer is refused; becomes the error on the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The stable code.
    pub code: Code,
    /// What is wrong.
    pub message: String,
    /// The reasons, line by line.
    pub because: Vec<String>,
    /// What the client can do.
    pub next: String,
    /// With [`Code::ApprovalMissing`]: how many more people must approve.
    pub missing: u32,
}

impl Refusal {
    pub(crate) fn new(code: Code, message: impl Into<String>, next: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
            because: Vec::new(),
            next: next.into(),
            missing: 0,
        }
    }
}

/// A decision that is not recorded yet.
#[derive(Debug)]
pub struct Ruling {
    leaf: AuditLeaf,
    verdict: Verdict,
}

#[derive(Debug)]
enum Verdict {
    Release(Box<VersionRecord>),
    Answer(Box<Caller>),
    Refuse(Refusal),
}

impl Ruling {
    /// The record hash that would be released; `None` for any other verdict. The second look (docs/specs/release.md,
    /// step 6) compares it.
    pub fn release_of(&self) -> Option<&[u8]> {
        match &self.verdict {
            Verdict::Release(record) => Some(&record.record_hash),
            Verdict::Answer(_) | Verdict::Refuse(_) => None,
        }
    }

    /// Who may get an answer without key material; `None` for any other verdict.
    pub fn answers(&self) -> Option<&Caller> {
        match &self.verdict {
            Verdict::Answer(caller) => Some(caller),
            Verdict::Release(_) | Verdict::Refuse(_) => None,
        }
    }

    /// Its entry and the approvals that it lacks, if people should hear of it.
    pub fn news(&self) -> Option<(AuditLeaf, u32)> {
        let missing = if let Verdict::Refuse(refusal) = &self.verdict {
            refusal.missing
        } else {
            0
        };
        (missing > 0 || self.leaf.policies.iter().any(|line| line.starts_with(ALERT)))
            .then(|| (self.leaf.clone(), missing))
    }

    /// Whether it is a refusal.
    pub fn refuses(&self) -> bool {
        matches!(self.verdict, Verdict::Refuse(_))
    }

    /// Bytes of the ciphertext that this ruling holds, and its reply may carry.
    pub fn ciphertext_bytes(&self) -> usize {
        match &self.verdict {
            Verdict::Release(record) => record.ciphertext.len(),
            Verdict::Answer(_) | Verdict::Refuse(_) => 0,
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
    /// Record hash of the version that may be released.
    pub fn record_hash(&self) -> &[u8] {
        &self.record.record_hash
    }

    /// Whether a second look has the same result (docs/specs/release.md).
    pub fn stands_by(&self, second: &Ruling) -> bool {
        #[cfg(feature = "sabotage")]
        if symbolon_sabotage::Bug::SecondLookSkipped.on() {
            return true;
        }
        second.release_of() == Some(self.record_hash())
    }
}

/// Proof that one decision is durable in this node's audit log. Only this module can make one.
#[derive(Debug)]
pub struct Receipt {
    decision: Hash,
    index: u64,
    state_index: u64,
}

impl Receipt {
    /// Index of the decision in this node's audit log.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The applied index that the decision is based on.
    pub fn state_index(&self) -> u64 {
        self.state_index
    }

    /// The hash of its leaf there.
    pub fn leaf_hash(&self) -> &Hash {
        &self.decision
    }
}

/// The outcome of a recorded decision.
#[derive(Debug)]
pub enum Recorded {
    /// A fragment may be released.
    Permitted(Permit, Receipt),
    /// An answer without key material may be given, to this principal.
    Answered(Box<Caller>, Receipt),
    /// The request is refused; the receipt says where the refusal is recorded.
    Refused(Refusal, Receipt),
}

/// The right to release one fragment once. Making it takes a permit and a receipt of the same decision.
#[derive(Debug)]
pub struct ReleaseGrant {
    record: Box<VersionRecord>,
}

/// A grant could not be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    /// Permit and receipt are of different decisions.
    #[error("permit and receipt belong to different decisions")]
    Mismatch,
    /// More than 2 s have passed since the node sampled its log.
    #[error("the decision is too old to act on")]
    TooLate,
}

impl ReleaseGrant {
    /// From a permit and a receipt of the same decision, within the deadline.
    pub fn new(permit: Permit, receipt: &Receipt, deadline: Deadline, now_ms: u64) -> Result<Self, GrantError> {
        let same = permit.decision == receipt.decision;
        #[cfg(feature = "sabotage")]
        let same = same || symbolon_sabotage::Bug::PermitForAnother.on();
        if !same {
            return Err(GrantError::Mismatch);
        }
        let holds = deadline.holds(now_ms);
        #[cfg(feature = "sabotage")]
        let holds = holds || symbolon_sabotage::Bug::LateGrant.on();
        if !holds {
            return Err(GrantError::TooLate);
        }
        Ok(Self { record: permit.record })
    }

    /// The version that is released.
    pub fn record(&self) -> &VersionRecord {
        &self.record
    }
}

/// Records a group of rulings and waits until they are durable: one sync for all.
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
            Self::Answer(caller) => Recorded::Answered(caller, receipt),
            Self::Refuse(refusal) => Recorded::Refused(refusal, receipt),
        }
    }
}

/// Rules on the release of one version (`version` 0: the latest) of the secret at `path`.
pub fn rule_read(scene: &Scene<'_>, asker: &Asker<'_>, path: &str, version: u64) -> Result<Ruling, Fault> {
    let (mut leaf, Caller { mut subject, .. }) = match open(scene, asker, Action::Read, path)? {
        Opened::Go(opened) => *opened,
        Opened::Refused(ruling) => return Ok(*ruling),
    };
    let parsed = match Path::parse(path) {
        Ok(parsed) => parsed,
        Err(error) => {
            let refusal = Refusal::new(Code::BadPath, error.to_string(), "");
            return Ok(refuse(leaf, refusal));
        }
    };
    if has_mark(asker.purpose, EXTENSION_MARK) {
        let now_ms = later_clock(scene);
        subject.approvals.retain(|given| !given.approval.expires_soon(now_ms));
    }
    let access = access(scene, asker, &subject, Action::Read, Some(path), false);
    let decision = access.decide(scene.policies);
    note(&mut leaf, scene, &access, &decision);
    let allowed = decision.allowed();
    #[cfg(feature = "sabotage")]
    let allowed = allowed || symbolon_sabotage::Bug::PolicyNotAskedAtRelease.on();
    if !allowed {
        return Ok(refuse(leaf, denied(scene, &access, &decision)));
    }
    Ok(match find(scene, &subject, &parsed, version)? {
        Some((secret, record)) => {
            leaf.secret = Bytes::copy_from_slice(secret.bytes());
            leaf.version = record.version;
            allow(leaf, Verdict::Release(Box::new(record)))
        }
        None => refuse(leaf, not_found(path, version)),
    })
}

/// Rules on an answer without key material. `path` is `None` for the cluster itself, empty for the tenant's root.
pub fn rule_answer(
    scene: &Scene<'_>,
    asker: &Asker<'_>,
    action: Action,
    path: Option<&str>,
    folder: bool,
) -> Result<Ruling, Fault> {
    let (mut leaf, caller) = match open(scene, asker, action, path.unwrap_or("(cluster)"))? {
        Opened::Go(opened) => *opened,
        Opened::Refused(ruling) => return Ok(*ruling),
    };
    if let Some(path) = path.filter(|path| !path.is_empty())
        && let Err(error) = Path::parse(path)
    {
        return Ok(refuse(leaf, Refusal::new(Code::BadPath, error.to_string(), "")));
    }
    let mut access = access(scene, asker, &caller.subject, action, path, folder);
    if action == Action::Write && query::feature_level(scene.view)? >= levels::METADATA {
        access.cas = Some(true);
    }
    let mut decision = access.decide(scene.policies);
    // Before a write, nobody knows whether its author will state the version that it follows. A principal that may write
    // in either way may therefore learn what it needs for the write. Apply decides about the write itself.
    if !decision.allowed() && access.cas.is_some() {
        let unstated = Access {
            cas: Some(false),
            ..access
        }
        .decide(scene.policies);
        decision = Some(unstated).filter(Decision::allowed).unwrap_or(decision);
    }
    note(&mut leaf, scene, &access, &decision);
    if !decision.allowed() {
        return Ok(refuse(leaf, denied(scene, &access, &decision)));
    }
    Ok(allow(leaf, Verdict::Answer(Box::new(caller))))
}

/// Whether `caller` may do `action` on the cluster, without a record.
pub fn may(scene: &Scene<'_>, asker: &Asker<'_>, caller: &Caller, action: Action) -> bool {
    access(scene, asker, &caller.subject, action, None, false)
        .decide(scene.policies)
        .allowed()
}

/// Whether `caller` may also do `action` at `path`. Used for each entry of a listing, without a record of its own.
pub fn shown(scene: &Scene<'_>, asker: &Asker<'_>, caller: &Caller, action: Action, path: &str, folder: bool) -> bool {
    access(scene, asker, &caller.subject, action, Some(path), folder)
        .decide(scene.policies)
        .allowed()
}

/// How a clock differs from the time that t nodes' clocks show, if a node with it releases nothing.
pub fn clock_apart(clock_ms: u64, clocks_ms: u64) -> Option<String> {
    let apart_ms = clock_ms.abs_diff(clocks_ms);
    let way = if clock_ms > clocks_ms { "ahead of" } else { "behind" };
    (apart_ms > CLOCKS_APART_MS_MAX).then(|| format!("is {} s {way} those of the other nodes", apart_ms / 1000))
}

/// The later of the two clocks: whatever has expired by either clock has expired.
pub fn later_clock(scene: &Scene<'_>) -> u64 {
    scene.log_time_ms.max(scene.local_time_ms)
}

enum Opened {
    Go(Box<(AuditLeaf, Caller)>),
    Refused(Box<Ruling>),
}

/// Records that a login is refused. `asker.login` is the job, if its token counts.
pub fn refuse_login(scene: &Scene<'_>, asker: &Asker<'_>, refusal: Refusal) -> Ruling {
    let mut leaf = leaf(scene, asker, "logIn", "(cluster)");
    if let Some(login) = asker.login {
        leaf.principal = Bytes::copy_from_slice(login.id());
        login.name().clone_into(&mut leaf.principal_name);
    }
    refuse(leaf, refusal)
}

/// An entry that says who asks for what, and on which state the node decides.
fn leaf(scene: &Scene<'_>, asker: &Asker<'_>, action: &str, resource: &str) -> AuditLeaf {
    let token = asker.login.map(|login| format!("token {}", login.note()));
    AuditLeaf {
        salt: Bytes::copy_from_slice(&scene.salt),
        node: scene.node.into(),
        boot_counter: scene.boot_counter,
        local_time_ms: scene.local_time_ms,
        log_time_ms: scene.log_time_ms,
        client_key: Bytes::copy_from_slice(asker.client_key),
        source: asker.source.to_string(),
        action: action.to_owned(),
        resource: clip(resource),
        purpose: clip(asker.purpose),
        policy_hash: Bytes::copy_from_slice(&scene.policies.hash()),
        state_index: scene.state_index,
        tls_group: asker.tls_group.to_owned(),
        request_hash: Bytes::copy_from_slice(asker.request_hash),
        policies: token.into_iter().collect(),
        ..AuditLeaf::default()
    }
}

/// The start of every ruling: the leaf, the clocks, the principal.
fn open(scene: &Scene<'_>, asker: &Asker<'_>, action: Action, resource: &str) -> Result<Opened, Fault> {
    let mut leaf = leaf(scene, asker, action.name(), resource);
    let far = clock_apart(scene.local_time_ms, scene.clocks_ms);
    #[cfg(feature = "sabotage")]
    let far = far.filter(|_| !symbolon_sabotage::Bug::ClocksApartIgnored.on());
    if let Some(far) = far {
        let message = format!("the clock of node {} {far}", scene.node);
        let refusal = Refusal::new(Code::ClockApart, message, "set that node's clock (NTP)");
        return Ok(Opened::Refused(Box::new(refuse(leaf, refusal))));
    }
    let Some(caller) = Caller::find(scene, asker.client_key, asker.login)? else {
        // An expired, suspended or removed principal is refused like a stranger. Auditors learn its name, and so does the
        // client, which has proved that the key is its own.
        let owner = query::owner(scene.view, asker.client_key)?;
        let refusal = match (&owner, asker.login) {
            (None, Some(login)) => login.ended(),
            _ => not_live(owner.as_ref(), later_clock(scene)),
        };
        if let Some(owner) = owner {
            (leaf.principal, leaf.principal_name) = (owner.id, owner.name);
        }
        return Ok(Opened::Refused(Box::new(refuse(leaf, refusal))));
    };
    leaf.principal = Bytes::copy_from_slice(caller.subject.id.bytes());
    leaf.principal_name.clone_from(&caller.subject.record.name);
    Ok(Opened::Go(Box::new((leaf, caller))))
}

/// Why a key lets nobody in.
fn not_live(owner: Option<&PrincipalRecord>, now_ms: u64) -> Refusal {
    let told = |message: String, next: &str| Refusal::new(Code::UnknownKey, message, next);
    match owner {
        None => told(
            "the connection's key belongs to no live principal".to_owned(),
            "ask an operator to register it: symbolon agent register",
        ),
        Some(owner) if owner.removed => told(
            format!("{} was removed", owner.name),
            "ask an operator to register a new identity: symbolon agent register",
        ),
        Some(owner) if owner.suspended => told(
            format!("{} is suspended", owner.name),
            "ask an operator: symbolon agent resume",
        ),
        Some(owner) if owner.expires_ms != 0 && owner.expires_ms <= now_ms => told(
            format!("the registration of {} has expired", owner.name),
            "ask an operator: symbolon agent change --expires",
        ),
        Some(owner) => told(
            format!("{} has another key now", owner.name),
            "use the identity with the new key",
        ),
    }
}

/// Text from the client, cut so that both the leaf and the work are bounded.
fn clip(text: &str) -> String {
    let mut clipped = String::new();
    for found in text.chars().take(TEXT_BYTES_MAX).filter(|c| !c.is_control()) {
        if clipped.len() + found.len_utf8() > TEXT_BYTES_MAX {
            break;
        }
        clipped.push(found);
    }
    clipped
}

fn access<'a>(
    scene: &Scene<'_>,
    asker: &Asker<'a>,
    subject: &'a Subject,
    action: Action,
    path: Option<&'a str>,
    folder: bool,
) -> Access<'a> {
    // Policies see no more of it than the audit log keeps.
    let purpose = asker.purpose.get(..asker.purpose.floor_char_boundary(TEXT_BYTES_MAX));
    let local = LocalContext {
        time_ms: scene.local_time_ms,
        source: asker.source,
        tls_group: asker.tls_group,
        client_key: asker.client_key,
        purpose: purpose.unwrap_or_default(),
        secrets: asker.secrets,
    };
    Access {
        subject,
        action,
        path,
        folder,
        log_time_ms: scene.log_time_ms,
        cas: None,
        local: Some(local),
    }
}

/// Notes what has decided, one line each, as many as a leaf has room for.
fn note(leaf: &mut AuditLeaf, scene: &Scene<'_>, access: &Access<'_>, decision: &Decision) {
    // A change that is allowed is flagged when it is applied.
    let alerts = decision
        .alerts()
        .iter()
        .filter(|_| !(access.action.at_apply() && decision.allowed()));
    let approvals = decision
        .heeds_approvals()
        .then(|| access.counted(scene.policies).yes)
        .into_iter()
        .flatten();
    let mut lines = alerts
        .map(|text| format!("{ALERT}{text}"))
        .chain(approvals.map(|one| format!("approved by {}", one.approver_name)))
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

fn find(
    scene: &Scene<'_>,
    subject: &Subject,
    path: &Path,
    version: u64,
) -> Result<Option<(SecretId, VersionRecord)>, Fault> {
    let Some((id, secret)) = query::secret_at(scene.view, subject.tenant, path)? else {
        return Ok(None);
    };
    let number = if version == 0 { secret.latest } else { version };
    let found: Option<(VersionRecord, VersionState)> = query::version(scene.view, id, number)?;
    Ok(found
        .filter(|(_, state)| visible(state, later_clock(scene)))
        .map(|(record, _)| (id, record)))
}

fn not_found(path: &str, version: u64) -> Refusal {
    let message = if version == 0 {
        format!("there is nothing to read at {path}")
    } else {
        format!("there is no version {version} to read at {path}")
    };
    Refusal::new(Code::NotFound, message, format!("symbolon history {path}"))
}

/// The refusal if approvals would change the decision.
fn unapproved(scene: &Scene<'_>, access: &Access<'_>, decision: &Decision) -> Option<Refusal> {
    if !decision.heeds_approvals() || access.subject.kind == PrincipalKind::Job || !APPROVABLE.contains(&access.action)
    {
        return None;
    }
    let missing = (1..=MISSING_MAX).find(|more| access.decide_if_approved(scene.policies, *more).allowed())?;
    let (name, action, path) = (&access.subject.record.name, access.action.name(), access.path?);
    let counted = access.counted(scene.policies);
    if let Some(no) = counted.no {
        return Some(Refusal {
            because: vec![format!("{} has refused: {}", no.approver_name, no.reason)],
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
    let more = if counted.yes.is_empty() { "" } else { " more" };
    let who = if missing == 1 {
        "person approves"
    } else {
        "people approve"
    };
    let told = format!("{name} may {action} {path} once {missing}{more} {who} it");
    Some(Refusal {
        missing,
        because: decision.risk_in_words().into_iter().collect(),
        ..Refusal::new(
            Code::ApprovalMissing,
            told,
            "approvers see it in symbolon approve; to wait for them, add --wait 10m --purpose TEXT",
        )
    })
}

fn denied(scene: &Scene<'_>, access: &Access<'_>, decision: &Decision) -> Refusal {
    if let Some(refusal) = unapproved(scene, access, decision) {
        return refusal;
    }
    let Access {
        subject, action, path, ..
    } = *access;
    let is_suspended = subject
        .suspension(path.unwrap_or_default(), scene.log_time_ms)
        .is_some();
    let path = path.unwrap_or("the cluster");
    let path = if path.is_empty() { "/" } else { path };
    let next = match action {
        _ if is_suspended => "ask an operator: symbolon agent resume",
        _ if subject.kind == PrincipalKind::Job && action.at_apply() => {
            "a job that logs in with a token can only read; to write, it needs its own key: symbolon agent invite"
        }
        _ if subject.kind == PrincipalKind::Job => "an operator can permit it: symbolon allow --help",
        Action::ReadPolicy => "ask an operator for a policy that permits it",
        _ => "an operator can permit it: symbolon policy apply FOLDER; what is in force: symbolon policy show",
    };
    let mut because = decision.explain();
    if subject.kind == PrincipalKind::Job {
        if action.at_apply() {
            because.clear();
        } else if job::is_by_outsiders(&subject.record.groups) {
            because.push("outsiders can start this job, and no policy allows such jobs".to_owned());
        }
    }
    Refusal {
        code: Code::Denied,
        message: format!("{} may not {} {path}", subject.record.name, action.name()),
        because,
        next: next.to_owned(),
        missing: 0,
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
