//! A request for a decision: principal, action, resource and context, in plain types from which Cedar's are built.
//!
//! Each request is checked before the decision. A path that is not canonical could miss a `forbid` on its folder, so it
//! is refused here too, although callers have already parsed it.

use core::net::IpAddr;
use std::borrow::Cow;
use std::fmt;

use crate::digest::FieldHash;
use crate::limits::{GROUPS_MAX, NAME_BYTES_MAX, PATH_BYTES_MAX, PATH_SEGMENTS_MAX};
use crate::scan::is_deceptive;
use crate::schema::EntityKind;

/// The domain separation label of the hash over a decision's inputs.
const INPUTS_LABEL: &str = "symbolon/v1/policy/inputs";

/// The kinds of principal; each is an entity type of the schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PrincipalKind {
    /// A software agent.
    Agent,
    /// A service.
    Workload,
    /// A person who operates the cluster.
    Operator,
    /// A gateway, which manages database accounts for leases and password rotation.
    Gateway,
    /// A node of the cluster.
    Node,
    /// An unregistered job that an OIDC token identifies. Only a policy that names one of its groups can permit it
    /// anything.
    Job,
    /// A person who is not an operator.
    Person,
}

impl PrincipalKind {
    pub(crate) const fn entity(self) -> EntityKind {
        match self {
            Self::Agent => EntityKind::Agent,
            Self::Workload => EntityKind::Workload,
            Self::Operator => EntityKind::Operator,
            Self::Gateway => EntityKind::Gateway,
            Self::Node => EntityKind::Node,
            Self::Job => EntityKind::Job,
            Self::Person => EntityKind::Person,
        }
    }
}

/// The principal that makes a request, as the replicated state describes it when the request is decided.
#[derive(Clone, Copy, Debug)]
pub struct Principal<'a> {
    /// The principal's kind, which is the type of its Cedar entity.
    pub kind: PrincipalKind,
    /// The principal's id, which is never reused: `principal.id`, as 32 hex digits.
    pub id: &'a [u8; 16],
    /// The principal's name, which is a SPIFFE ID. Policies see it as `principal.name`. Except for a job, it is also
    /// the id of the principal's Cedar entity. It is compared byte for byte, without wildcards.
    pub name: &'a str,
    /// The names of the principal's groups: `principal in Group::"…"`.
    pub groups: &'a [String],
    /// The person or team that is responsible for the principal: `principal.owner`.
    pub owner: &'a str,
    /// The principal's registered purpose: `principal.purpose`.
    pub purpose: &'a str,
    /// The claims of a job's OIDC token: `principal.getTag("…")`. Other principals have none.
    pub claims: &'a [(String, String)],
}

impl Principal<'_> {
    /// Returns the id of the principal's Cedar entity, which is normally its name. A job uses its principal id instead,
    /// because its name can pass to another job.
    pub(crate) fn entity_id(&self) -> Cow<'_, str> {
        match self.kind {
            PrincipalKind::Job => hex::encode(self.id).into(),
            _ => self.name.into(),
        }
    }
}

/// An action that policies can permit or forbid. All nodes decide writes and approvals while they apply the log
/// ([`Action::at_apply`]). The answering node decides the other requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Action {
    /// Read a secret's value, for which each node releases its fragment.
    Read,
    /// See that a secret or folder exists. This is checked for the listed folder, and again for each entry shown.
    List,
    /// See a secret's versions, times and authors.
    ReadMetadata,
    /// See the policies, their history, and decisions about other principals.
    ReadPolicy,
    /// See audit records.
    ReadAudit,
    /// See the cluster's health.
    ReadStatus,
    /// Store a new version of a secret, including its first.
    Write,
    /// Change a secret's metadata and settings.
    WriteMetadata,
    /// Hide a secret's versions from readers.
    Delete,
    /// Make deleted versions of a secret visible again.
    Undelete,
    /// Destroy versions permanently.
    Destroy,
    /// Approve another principal's request for access.
    Approve,
    /// A pseudo-action that nobody performs. A policy for this action adds points to a request's risk score, which
    /// other policies read as `context.risk`.
    Risk,
    /// Get a token in one's own name. A `permit` grants this action only if its scope names it.
    Issue,
    /// Suspend an agent for a short time. A `permit` grants it only if it names this action.
    Suspend,
}

impl Action {
    /// All actions, in the order of the variants.
    pub const ALL: [Self; 15] = [
        Self::Read,
        Self::List,
        Self::ReadMetadata,
        Self::ReadPolicy,
        Self::ReadAudit,
        Self::ReadStatus,
        Self::Write,
        Self::WriteMetadata,
        Self::Delete,
        Self::Undelete,
        Self::Destroy,
        Self::Approve,
        Self::Risk,
        Self::Issue,
        Self::Suspend,
    ];

    /// Returns the action's name in policies, as in `Action::"readMetadata"`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::List => "list",
            Self::ReadMetadata => "readMetadata",
            Self::ReadPolicy => "readPolicy",
            Self::ReadAudit => "readAudit",
            Self::ReadStatus => "readStatus",
            Self::Write => "write",
            Self::WriteMetadata => "writeMetadata",
            Self::Delete => "delete",
            Self::Undelete => "undelete",
            Self::Destroy => "destroy",
            Self::Approve => "approve",
            Self::Risk => "risk",
            Self::Issue => "issue",
            Self::Suspend => "suspend",
        }
    }

    /// Returns whether a `permit` grants this action only if it names it. Otherwise a `permit` for all actions that was
    /// written before the action existed would start to grant it.
    pub(crate) fn must_be_named(self) -> bool {
        #[cfg(feature = "sabotage")]
        if self == Self::Suspend && symbolon_sabotage::Bug::AnyActionSuspends.on() {
            return false;
        }
        matches!(self, Self::Issue | Self::Suspend)
    }

    /// Returns whether all nodes decide this action while they apply the log, as they do for writes. Such a decision
    /// may only use what all nodes know. What only the answering node knows, such as the client's address, is therefore
    /// left out of the decision and of the hash of its inputs.
    #[must_use]
    pub const fn at_apply(self) -> bool {
        matches!(
            self,
            Self::Write
                | Self::WriteMetadata
                | Self::Delete
                | Self::Undelete
                | Self::Destroy
                | Self::Approve
                | Self::Suspend
        )
    }

    /// Returns whether the schema has this action for this kind of principal and resource.
    pub(crate) const fn is_valid_for(self, principal: EntityKind, resource: EntityKind) -> bool {
        let by_node = matches!(principal, EntityKind::Node);
        let by_job = matches!(principal, EntityKind::Job);
        match self {
            Self::Risk => matches!(
                resource,
                EntityKind::Secret | EntityKind::Folder | EntityKind::Tenant | EntityKind::Cluster
            ),
            Self::Approve => {
                matches!(principal, EntityKind::Person | EntityKind::Operator)
                    && matches!(resource, EntityKind::Secret | EntityKind::Folder)
            }
            Self::Issue => !by_node && matches!(resource, EntityKind::Secret),
            Self::Read if by_job => matches!(resource, EntityKind::Secret),
            Self::List | Self::ReadMetadata if by_job => {
                matches!(resource, EntityKind::Secret | EntityKind::Folder | EntityKind::Tenant)
            }
            _ if by_job => false,
            Self::Suspend => !by_node && matches!(resource, EntityKind::Cluster),
            Self::Read | Self::Write | Self::WriteMetadata | Self::Delete | Self::Undelete | Self::Destroy => {
                !by_node && matches!(resource, EntityKind::Secret)
            }
            Self::List | Self::ReadMetadata => {
                !by_node && matches!(resource, EntityKind::Secret | EntityKind::Folder | EntityKind::Tenant)
            }
            Self::ReadPolicy | Self::ReadAudit | Self::ReadStatus => matches!(resource, EntityKind::Cluster),
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|action| action.name() == name)
    }
}

/// The resource of a request. Paths are canonical: segments joined by single slashes, without one at either end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A secret, which need not exist. Its ancestors are its folders and its tenant.
    Secret {
        /// The tenant's name.
        tenant: &'a str,
        /// The secret's path inside the tenant.
        path: &'a str,
    },
    /// A folder of secrets. Its ancestors are the folders above it and its tenant.
    Folder {
        /// The tenant's name.
        tenant: &'a str,
        /// The folder's path inside the tenant.
        path: &'a str,
    },
    /// A tenant, which is the top-level owner of a tree of folders and secrets.
    Tenant {
        /// The tenant's name.
        name: &'a str,
    },
    /// The cluster itself, `Cluster::"this"`.
    Cluster,
}

/// The circumstances of a request, such as the log time, which policies read as Cedar's `context`.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The log time at the log index of the decision, in ms since 1970: `context.logTime`, `logHour`, `logWeekday`.
    pub log_time_ms: u64,
    /// Whether a write is a check-and-set: `context.cas`. Decisions about other actions ignore it. If it is missing, a
    /// policy that uses it fails, which denies the request.
    pub cas: Option<bool>,
    /// The facts about a request that only the answering node knows, such as the client's IP address. If they are
    /// missing, a policy that uses them fails, which denies the request.
    pub local: Option<Local<'a>>,
    /// The context for approvals and risk scores, which feature level 9 adds. It is `None` when the log is applied at a
    /// lower level.
    pub rights: Option<Rights<'a>>,
}

/// The context attributes for policies about approvals and risk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rights<'a> {
    /// The number of people who have approved the request: `context.approvals`.
    pub approvals: u32,
    /// The details of the approval that the principal wants to give, if the action is [`Action::Approve`].
    pub approving: Option<Approving<'a>>,
    /// The details of the suspension, if the action is [`Action::Suspend`].
    pub suspending: Option<Suspending<'a>>,
    /// The purpose that the client states for its request, which policies see as `context.statedPurpose`.
    ///
    /// This field, `platform` and `secrets` are used only when a single node decides the request, with its own
    /// [`Local`] context. They are not used for decisions that all nodes make while they apply the log.
    pub purpose: &'a str,
    /// The groups of the job whose OIDC token was presented on the connection: `context.platform`.
    pub platform: &'a [String],
    /// The number of different secrets that the client's key has requested in this hour: `context.secrets`.
    pub secrets: u32,
}

/// The details of an approval that a person wants to give.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Approving<'a> {
    /// The action to approve: `context.approvedAction`.
    pub action: &'a str,
    /// The name of the principal that receives the approval: `context.holder`.
    pub holder: &'a str,
    /// The id of that principal, in hexadecimal: `context.holderId`.
    /// If it is empty, the context lacks the attribute.
    pub holder_id: &'a str,
    /// The approval's duration: `context.minutes`.
    pub minutes: u64,
}

/// A suspension that a principal wants to impose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspending<'a> {
    /// The name of the agent to suspend.
    pub holder: &'a str,
    /// The groups of that agent.
    pub holder_groups: &'a [String],
    /// The duration of the suspension.
    pub minutes: u64,
}

/// The context that only the answering node knows about a request and its connection.
#[derive(Clone, Copy, Debug)]
pub struct Local<'a> {
    /// The time on the node's own clock, in ms since 1970: `context.localTime`, `localHour`, `localWeekday`.
    pub time_ms: u64,
    /// The peer's address: `context.sourceAddress`. An IPv4-mapped IPv6 address is shown to policies as IPv4.
    pub source: IpAddr,
    /// The region of the peer's address, if the node knows it: `context.sourceRegion`.
    pub region: Option<&'a str>,
    /// The connection's key exchange group: `context.tlsGroup`.
    pub tls_group: &'a str,
    /// SHA-256 of the client's SubjectPublicKeyInfo: `context.clientKey`, as 64 hex digits.
    pub client_key: &'a [u8; 32],
}

/// An access request for the policies to decide: which principal wants to perform which action on which resource.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The principal that makes the request.
    pub principal: Principal<'a>,
    /// The requested action.
    pub action: Action,
    /// The resource on which the action is performed.
    pub resource: Resource<'a>,
    /// The request's context, such as its time.
    pub context: Context<'a>,
}

/// The reason why a request is malformed. This is the caller's fault, and the request is denied without evaluating any
/// policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InputDefect {
    /// The principal's name is empty, too long, or has a hidden character.
    #[error("the principal's name is empty, longer than {NAME_BYTES_MAX} bytes, or has a hidden character")]
    PrincipalName,
    /// A group's name is empty, too long, or has a hidden character.
    #[error("a group's name is empty, longer than {NAME_BYTES_MAX} bytes, or has a hidden character")]
    GroupName,
    /// The principal is in too many groups.
    #[error("the principal is in more than {GROUPS_MAX} groups")]
    GroupsTooMany,
    /// The tenant's name is empty, too long, or has a hidden character.
    #[error("the tenant's name is empty, longer than {NAME_BYTES_MAX} bytes, or has a hidden character")]
    TenantName,
    /// The path is not canonical.
    #[error("the path {0}")]
    Path(PathDefect),
    /// The Cedar schema does not allow the request's action for this type of principal or resource, so no policy was
    /// validated for such a request.
    #[error("the action is not for this kind of principal or resource")]
    NotApplicable,
    /// A time does not fit into Cedar's signed 64-bit numbers.
    #[error("a time is past the year 292 million")]
    TimeOutOfRange,
}

/// The reason why a path is not canonical.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathDefect {
    /// The path is empty.
    #[error("is empty")]
    Empty,
    /// The path is longer than [`PATH_BYTES_MAX`].
    #[error("is longer than {PATH_BYTES_MAX} bytes")]
    TooLong,
    /// The path has more segments than [`PATH_SEGMENTS_MAX`].
    #[error("has more than {PATH_SEGMENTS_MAX} segments")]
    TooDeep,
    /// The path has a slash at its beginning or end, or two slashes in a row.
    #[error("has an empty segment: a slash first, last, or twice")]
    EmptySegment,
    /// The path has the segment `.` or `..`.
    #[error("has the segment `.` or `..`")]
    DotSegment,
    /// The path contains a control character or another invisible character.
    #[error("has a hidden character")]
    HiddenCharacter,
}

/// Checks that `path` is in canonical form: segments joined by single slashes, without a slash at either end.
pub(crate) fn check_path(path: &str) -> Result<(), PathDefect> {
    if path.is_empty() {
        return Err(PathDefect::Empty);
    }
    if path.len() > PATH_BYTES_MAX {
        return Err(PathDefect::TooLong);
    }
    if path.chars().any(is_deceptive) {
        return Err(PathDefect::HiddenCharacter);
    }
    for (index, segment) in path.split('/').enumerate() {
        if index >= PATH_SEGMENTS_MAX {
            return Err(PathDefect::TooDeep);
        }
        match segment {
            "" => return Err(PathDefect::EmptySegment),
            "." | ".." => return Err(PathDefect::DotSegment),
            _ => {}
        }
    }
    Ok(())
}

/// Returns whether `name` is valid as the id of a Cedar entity, such as a principal.
pub(crate) fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.chars().any(is_deceptive)
}

/// Returns the folders that contain `path`, nearest first: `a/b/c` gives `a/b` and `a`.
pub(crate) fn ancestor_folders(path: &str) -> impl Iterator<Item = &str> {
    path.rmatch_indices('/').filter_map(|(at, _)| path.get(..at))
}

impl Resource<'_> {
    pub(crate) const fn entity(&self) -> (EntityKind, &str) {
        match self {
            Self::Secret { path, .. } => (EntityKind::Secret, path),
            Self::Folder { path, .. } => (EntityKind::Folder, path),
            Self::Tenant { name } => (EntityKind::Tenant, name),
            Self::Cluster => (EntityKind::Cluster, "this"),
        }
    }

    /// Returns the folders and the tenant that contain this resource.
    pub(crate) fn ancestors(&self) -> impl Iterator<Item = (EntityKind, &str)> {
        let (path, tenant) = match self {
            Self::Secret { tenant, path } | Self::Folder { tenant, path } => (Some(*path), Some(*tenant)),
            Self::Tenant { .. } | Self::Cluster => (None, None),
        };
        path.into_iter()
            .flat_map(ancestor_folders)
            .map(|folder| (EntityKind::Folder, folder))
            .chain(tenant.map(|tenant| (EntityKind::Tenant, tenant)))
    }

    fn check(&self) -> Result<(), InputDefect> {
        let (path, tenant) = match self {
            Self::Secret { tenant, path } | Self::Folder { tenant, path } => (Some(path), Some(tenant)),
            Self::Tenant { name } => (None, Some(name)),
            Self::Cluster => (None, None),
        };
        path.map_or(Ok(()), |path| check_path(path))
            .map_err(InputDefect::Path)?;
        if tenant.is_some_and(|tenant| !is_valid_name(tenant)) {
            return Err(InputDefect::TenantName);
        }
        Ok(())
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, id) = self.entity();
        write!(f, "{}::{id:?}", kind.name())
    }
}

impl<'a> Request<'a> {
    /// Returns the facts about the request that only this node knows, such as the client's address. Returns `None` for
    /// actions that all nodes decide while they apply the replicated log.
    pub(crate) fn local_context(&self) -> Option<Local<'a>> {
        if self.action.at_apply() {
            None
        } else {
            self.context.local
        }
    }

    /// Returns the attributes that policies about approvals and risk can test. Some are known only to the node that
    /// received the request. These are left empty if the decision has no such node-local context, as when a replicated
    /// log entry is applied.
    pub(crate) fn approval_context(&self) -> Option<Rights<'a>> {
        let complete = self.context.rights?;
        let replicated = Rights {
            approvals: complete.approvals,
            approving: complete.approving,
            suspending: complete.suspending,
            ..Rights::default()
        };
        Some(self.local_context().map_or(replicated, |_| complete))
    }

    /// Returns whether a write is a check-and-set, or `None` for other actions or if that is unknown.
    pub(crate) fn write_cas(&self) -> Option<bool> {
        self.context.cas.filter(|_| matches!(self.action, Action::Write))
    }

    /// Checks that the request is well formed.
    ///
    /// # Errors
    /// Returns the first [`InputDefect`] that is found.
    pub(crate) fn check(&self) -> Result<(), InputDefect> {
        if !is_valid_name(self.principal.name) {
            return Err(InputDefect::PrincipalName);
        }
        if self.principal.groups.len() > GROUPS_MAX {
            return Err(InputDefect::GroupsTooMany);
        }
        if !self.principal.groups.iter().all(|group| is_valid_name(group)) {
            return Err(InputDefect::GroupName);
        }
        self.resource.check()?;
        if !self
            .action
            .is_valid_for(self.principal.kind.entity(), self.resource.entity().0)
        {
            return Err(InputDefect::NotApplicable);
        }
        let times = [
            Some(self.context.log_time_ms),
            self.local_context().map(|local| local.time_ms),
        ];
        if times.into_iter().flatten().any(|time| i64::try_from(time).is_err()) {
            return Err(InputDefect::TimeOutOfRange);
        }
        Ok(())
    }

    /// Returns the SHA-256 hash of everything that can affect the policy decision, so that an audit entry can be
    /// matched with a replay of the request.
    ///
    /// The hash covers a label, and then the following fields, each prefixed with its length.
    ///
    /// First comes the principal: its kind, id, name, owner, purpose, number of groups, and each group. If it has OIDC
    /// claims, `"claims"`, their number, and each name and value follow.
    ///
    /// Next come the action, the resource's kind and id, the tenant and the log time. If a write is known to be a
    /// check-and-set or not, `"cas"` and 1 or 0 follow.
    ///
    /// Next comes what only the deciding node knows: `"local"`, its time, the client's address, the number of regions
    /// (0 or 1), the region, the TLS group and the client key. Without this context, one empty field takes its place.
    ///
    /// Last comes the context about approvals, unless all of it is empty: `"rights"`, the `approvals`, `purpose` and
    /// `secrets` attributes, the number of groups from the identity provider, and each of these groups. A request to
    /// give an approval adds the approved action, the recipient and the duration in minutes.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let Principal {
            kind,
            id,
            name,
            groups,
            owner,
            purpose,
            claims,
        } = self.principal;
        let mut hash = FieldHash::new(INPUTS_LABEL);
        hash.field(kind.entity().name().as_bytes())
            .field(id)
            .field(name.as_bytes());
        hash.field(owner.as_bytes())
            .field(purpose.as_bytes())
            .number(groups.len() as u64);
        for group in groups {
            hash.field(group.as_bytes());
        }
        if !claims.is_empty() {
            hash.field(b"claims").number(claims.len() as u64);
            for (name, value) in claims {
                hash.field(name.as_bytes()).field(value.as_bytes());
            }
        }

        let (resource_kind, resource_id) = self.resource.entity();
        let tenant = match self.resource {
            Resource::Secret { tenant, .. } | Resource::Folder { tenant, .. } => tenant,
            Resource::Tenant { .. } | Resource::Cluster => "",
        };
        hash.field(self.action.name().as_bytes())
            .field(resource_kind.name().as_bytes());
        hash.field(resource_id.as_bytes())
            .field(tenant.as_bytes())
            .number(self.context.log_time_ms);
        if let Some(cas) = self.write_cas() {
            hash.field(b"cas").number(u64::from(cas));
        }

        match self.local_context() {
            None => {
                hash.field(b"");
            }
            Some(Local {
                time_ms,
                source,
                region,
                tls_group,
                client_key,
            }) => {
                hash.field(b"local").number(time_ms);
                match source.to_canonical() {
                    IpAddr::V4(address) => hash.field(&address.octets()),
                    IpAddr::V6(address) => hash.field(&address.octets()),
                };
                hash.number(u64::from(region.is_some()))
                    .field(region.unwrap_or_default().as_bytes());
                hash.field(tls_group.as_bytes()).field(client_key);
            }
        }

        if let Some(rights) = self.approval_context().filter(|rights| *rights != Rights::default()) {
            hash.field(b"rights")
                .number(rights.approvals.into())
                .field(rights.purpose.as_bytes());
            hash.number(rights.secrets.into()).number(rights.platform.len() as u64);
            for group in rights.platform {
                hash.field(group.as_bytes());
            }
            if let Some(Approving {
                action,
                holder,
                // Leaving it out keeps the digest the same as on nodes of earlier builds.
                holder_id: _,
                minutes,
            }) = rights.approving
            {
                hash.field(action.as_bytes()).field(holder.as_bytes()).number(minutes);
            }
            if let Some(suspending) = rights.suspending {
                hash.field(b"suspending").field(suspending.holder.as_bytes());
                hash.number(suspending.minutes)
                    .number(suspending.holder_groups.len() as u64);
                for group in suspending.holder_groups {
                    hash.field(group.as_bytes());
                }
            }
        }
        hash.finish()
    }
}
