//! Access checks: the one place that turns a registered principal and a path into a Cedar request.

use crate::approvals::{ActiveApproval, grants};
use crate::records::PrincipalRecord;
use crate::view::Fault;
use core::net::IpAddr;
use std::sync::Arc;
use symbolon_policy::{
    Action, Context, Decision, Local, PolicySet, Principal, PrincipalKind, Request, Resource, Rights,
};
use symbolon_wire::ids::{PrincipalId, TenantId};
use symbolon_wire::rights::original_purpose;
use symbolon_wire::v1::Suspension;

/// The name by which policies refer to the cluster's first tenant.
pub const FIRST_TENANT_NAME: &str = "default";

/// Request context that only the answering node knows. It is not available while a log entry is applied.
#[derive(Debug, Clone, Copy)]
pub struct LocalContext<'a> {
    /// The node's clock, in ms since 1970.
    pub time_ms: u64,
    /// The client's IP address.
    pub source: IpAddr,
    /// Key-exchange group of the connection.
    pub tls_group: &'a str,
    /// The key with which the client authenticated the connection.
    pub client_key: &'a [u8; 32],
    /// The reason that the client gives for its request, as free text.
    pub purpose: &'a str,
    /// The number of different secrets that the client's key has requested in this hour.
    pub secrets: u32,
}

/// The principal whose access is checked, as of one log index. It includes the approvals and suspensions that policies
/// need.
#[derive(Debug, Clone)]
pub struct Subject {
    /// The principal's id.
    pub id: PrincipalId,
    /// The principal's tenant.
    pub tenant: TenantId,
    /// The kind of principal.
    pub kind: PrincipalKind,
    /// The principal's record. For a job, it is built from the OIDC token.
    pub record: PrincipalRecord,
    /// The claims of a job's OIDC token.
    pub claims: Arc<[(String, String)]>,
    /// The policy groups of the job that logged in with an OIDC token on this principal's connection. Empty if no job
    /// did.
    pub job_groups: Vec<String>,
    /// The approvals and refusals that approvers have given for this principal.
    pub approvals: Vec<ActiveApproval>,
    /// The suspensions that operators have imposed. Some may have expired.
    pub suspensions: Vec<Suspension>,
}

impl Subject {
    /// Builds a subject, the principal for whom access is decided, from the principal's record in the replicated state.
    pub(crate) fn from_record(record: PrincipalRecord) -> Result<Self, Fault> {
        use symbolon_wire::ids::PrincipalKind as Wire;
        let fault = Fault::InvariantViolated {
            rule: "a principal's record has valid ids and kind",
        };
        let kind = match Wire::from_number(record.kind).ok_or(fault.clone())? {
            Wire::Agent => PrincipalKind::Agent,
            Wire::Workload => PrincipalKind::Workload,
            Wire::Operator => PrincipalKind::Operator,
            Wire::Gateway => PrincipalKind::Gateway,
            Wire::Node => PrincipalKind::Node,
            Wire::Person => PrincipalKind::Person,
        };
        Ok(Self {
            id: PrincipalId::parse(&record.id).map_err(|_| fault.clone())?,
            tenant: TenantId::parse(&record.tenant).map_err(|_| fault)?,
            kind,
            job_groups: Vec::new(),
            approvals: Vec::new(),
            suspensions: grants(&record)?.suspensions,
            record,
            claims: Arc::default(),
        })
    }

    /// Returns the suspension that blocks access to `path` at this log time, if any. The path is empty for the tenant's
    /// root and for the cluster.
    #[must_use]
    pub fn suspension(&self, path: &str, now_ms: u64) -> Option<&Suspension> {
        self.suspensions
            .iter()
            .find(|suspension| suspension.lasts(now_ms) && suspension.covers(path))
    }

    fn principal(&self) -> Principal<'_> {
        Principal {
            kind: self.kind,
            id: self.id.bytes(),
            name: &self.record.name,
            groups: &self.record.groups,
            owner: &self.record.owner,
            purpose: &self.record.purpose,
            claims: &self.claims,
        }
    }
}

/// One access request for the policies to decide.
#[derive(Debug, Clone, Copy)]
pub struct Access<'a> {
    /// The principal that makes the request.
    pub subject: &'a Subject,
    /// The requested action.
    pub action: Action,
    /// The path; empty for the tenant's root, `None` for the cluster.
    pub path: Option<&'a str>,
    /// Whether the path is a folder.
    pub folder: bool,
    /// The log time at the log index at which the request is decided.
    pub log_time_ms: u64,
    /// For a write, whether it is a check-and-set, which states the expected previous version. It is `None` if that is
    /// unknown, or if the cluster's feature level does not yet offer `context.cas` to policies.
    pub cas: Option<bool>,
    /// The facts about the request that only the answering node knows, such as the time on its own clock.
    pub local: Option<LocalContext<'a>>,
}

impl Access<'_> {
    /// Evaluates the policies, unless a suspension covers the request.
    pub fn decide(&self, policies: &PolicySet) -> Decision {
        self.decide_if_approved(policies, 0)
    }

    /// Decides the request as if `extra_approvals` more people had approved it. A suspension that covers the request
    /// still denies it.
    pub fn decide_if_approved(&self, policies: &PolicySet, extra_approvals: u32) -> Decision {
        if let Some(suspension) = self.subject.suspension(self.path.unwrap_or_default(), self.log_time_ms) {
            let until = match suspension.until_ms {
                0 => "until it is resumed".to_owned(),
                until_ms => format!("for {} more min", (until_ms - self.log_time_ms).div_ceil(60_000)),
            };
            let by_policy = grants(&self.subject.record)
                .ok()
                .and_then(|grants| grants.last_by_policy);
            let by_policy = by_policy.filter(|last| suspension.path.is_empty() && last.until_ms == suspension.until_ms);
            let author = by_policy.as_ref().map_or("an operator", |last| &last.author_name);
            return policies.suspend(
                &self.request(None),
                format!("{author} has suspended it from {}, {until}", suspension.scope()),
            );
        }
        let rights = Rights {
            approvals: u32::try_from(self.tally_approvals(policies).approvals.len()).unwrap_or_default()
                + extra_approvals,
            approving: None,
            suspending: None,
            purpose: self.local.map_or("", |local| original_purpose(local.purpose)),
            platform: &self.subject.job_groups,
            secrets: self.local.map_or(0, |local| local.secrets),
        };
        self.decide_with(policies, Some(rights))
    }

    /// Evaluates only the policies, without checking for suspensions.
    pub(crate) fn decide_with(&self, policies: &PolicySet, rights: Option<Rights<'_>>) -> Decision {
        policies.decide(&self.request(rights))
    }

    fn request<'a>(&'a self, rights: Option<Rights<'a>>) -> Request<'a> {
        let tenant = FIRST_TENANT_NAME;
        let resource = match self.path {
            None => Resource::Cluster,
            Some("") => Resource::Tenant { name: tenant },
            Some(path) if self.folder => Resource::Folder { tenant, path },
            Some(path) => Resource::Secret { tenant, path },
        };
        Request {
            principal: self.subject.principal(),
            action: self.action,
            resource,
            context: Context {
                log_time_ms: self.log_time_ms,
                cas: self.cas,
                local: self.local.map(|local| Local {
                    time_ms: local.time_ms,
                    source: local.source,
                    region: None,
                    tls_group: local.tls_group,
                    client_key: local.client_key,
                }),
                rights,
            },
        }
    }
}
