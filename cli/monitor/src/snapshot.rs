//! Everything that is known about a cluster at one moment.

use std::collections::BTreeMap;
use std::sync::Arc;

use symbolon_client::{Code, Error};
use symbolon_gateway::overdue::{OverdueReport, restored_ms};
use symbolon_gateway::rotations::ClusterTimes;
use symbolon_policy::PolicySet;
use symbolon_wire::operators::Operators;
use symbolon_wire::v1;

use crate::activity::{Activity, PrincipalActivity};
use crate::behaviour::Behaviour;
use crate::changes::Changes;
use crate::nodes::{Answer, Topology, serving_count};

/// The result of a request that is repeated. After a failure it keeps the last value, unless access was denied.
#[derive(Debug)]
pub struct Source<T> {
    value: Option<Arc<T>>,
    error: Option<Error>,
}

impl<T> Source<T> {
    /// Returns the last value that was fetched.
    pub fn value(&self) -> Option<&T> {
        self.value.as_deref()
    }

    /// Returns the error of the last request, if it failed.
    pub fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    /// Returns whether the nodes denied the last request.
    pub fn is_denied(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.code == Code::Denied)
    }

    pub(crate) fn update(&mut self, result: Result<T, Error>) {
        match result {
            Ok(value) => (self.value, self.error) = (Some(Arc::new(value)), None),
            Err(error) => {
                self.value
                    .take_if(|_| matches!(error.code, Code::Denied | Code::UnknownKey));
                self.error = Some(error);
            }
        }
    }
}

// Derived implementations would require `T: Default` and `T: Clone`.
impl<T> Default for Source<T> {
    fn default() -> Self {
        Self {
            value: None,
            error: None,
        }
    }
}

impl<T> Clone for Source<T> {
    fn clone(&self) -> Self {
        Self {
            value: self.value.clone(),
            error: self.error.clone(),
        }
    }
}

/// The registered principals.
#[derive(Debug, Default)]
pub struct Principals {
    by_name: BTreeMap<String, v1::Principal>,
    /// How many principals have each short name.
    short_name_counts: BTreeMap<String, usize>,
}

impl Principals {
    pub(crate) fn new(principals: Vec<v1::Principal>) -> Self {
        let mut registry = Self::default();
        for principal in principals {
            let short_name = short_name(&principal.name).to_owned();
            *registry.short_name_counts.entry(short_name).or_default() += 1;
            registry.by_name.insert(principal.name.clone(), principal);
        }
        registry
    }

    /// Returns the principals, ordered by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &v1::Principal> {
        self.by_name.values()
    }
}

fn short_name(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

/// The active policies.
#[derive(Debug)]
pub struct Policies {
    /// The policies' version, hash and source text.
    pub reply: v1::PoliciesReply,
    /// The compiled policies. Compiling fails if a later build has applied policies that this one does not understand.
    pub compiled: Result<PolicySet, Error>,
}

/// The unexpired certificates, and the state of the CA.
#[derive(Debug, Default)]
pub struct Certificates {
    pub(crate) records: Vec<v1::CertificateRecord>,
    /// The state of each certificate in `records`.
    pub(crate) states: Vec<&'static str>,
    /// The longest lifetime of a certificate in seconds, or 0 if there is no CA.
    pub(crate) lifetime_s: u64,
    pub(crate) ca_warnings: Vec<String>,
}

impl Certificates {
    /// Returns each certificate that has not expired at `now_ms`, with its state as `cert list` prints it.
    pub fn unexpired(&self, now_ms: u64) -> impl Iterator<Item = (&v1::CertificateRecord, &'static str)> {
        let certificates = self.records.iter().zip(self.states.iter().copied());
        certificates.filter(move |(certificate, _)| now_ms / 1000 < certificate.end_s)
    }

    /// Returns each host whose certificate should have been renewed, with that certificate.
    pub fn overdue(&self, now_ms: u64) -> Vec<(&str, &v1::CertificateRecord)> {
        symbolon_cert::overdue_renewals(&self.records, now_ms / 1000)
    }
}

/// What is known about a cluster. Each part may be missing, because the viewer lacks a permission or too few nodes
/// answer. It is cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The cluster's time, in Unix milliseconds.
    pub now_ms: u64,
    /// The name of the identity that makes the requests.
    pub viewer: String,
    /// Whether the viewer is an operator. Nodes do not log an operator's requests for policies, principals and logs.
    pub is_operator: bool,
    /// The nodes of the roster.
    pub topology: Topology,
    /// What each node reports about itself.
    pub nodes: Source<Vec<Answer>>,
    /// The current operators.
    pub operators: Source<Operators>,
    /// The registered principals.
    pub principals: Source<Principals>,
    /// The active policies.
    pub policies: Source<Policies>,
    /// The certificates.
    pub certificates: Source<Certificates>,
    /// The requests of the last 15 minutes.
    pub activity: Source<Activity>,
    /// The approvals and suspensions that the logs record.
    pub changes: Arc<Changes>,
    /// The agents' baselines and anomalies.
    pub behaviour: Source<Behaviour>,
    /// The report of overdue rotations and stuck leases.
    pub overdue: Source<OverdueReport>,
    pub(crate) attempts: Source<Vec<v1::Attempt>>,
    pub(crate) holders: Source<Vec<v1::Holder>>,
    pub(crate) token_warnings: Source<Vec<String>>,
}

impl Snapshot {
    /// Returns each node's answer. There are none until the first request has finished.
    pub fn answers(&self) -> &[Answer] {
        self.nodes.value().map_or(&[], Vec::as_slice)
    }

    /// Returns whether it is known that too few nodes serve requests.
    pub fn lacks_quorum(&self) -> bool {
        self.nodes.value().is_some() && serving_count(self.answers()) < self.topology.threshold
    }

    /// Returns whether the viewer sees any approvals, as an approver or through the audit logs.
    pub fn shows_approvals(&self) -> bool {
        self.attempts.value().is_some() || self.activity.value().is_some()
    }

    /// Returns the registered principal with this full name.
    pub fn principal(&self, name: &str) -> Option<&v1::Principal> {
        self.principals.value()?.by_name.get(name)
    }

    /// Returns the summary of a principal's recent requests, if it has made any.
    pub fn activity_of(&self, name: &str) -> Option<&PrincipalActivity> {
        self.activity.value()?.principals.get(name).map(Arc::as_ref)
    }

    /// Returns the name with which a command selects this principal and no other: the short name if that is safe, and
    /// otherwise the full name.
    pub fn name_for_commands<'a>(&self, name: &'a str) -> &'a str {
        let short_name = short_name(name);
        let counts = self.principals.value().map(|principals| &principals.short_name_counts);
        let is_unique = self.principal(name).is_some() && counts.and_then(|counts| counts.get(short_name)) == Some(&1);
        // Commands would take such a name for another principal's id, or for an option.
        let is_misleading = short_name.starts_with('-') || short_name.len() == 32 && hex::decode(short_name).is_ok();
        if is_unique && !is_misleading { short_name } else { name }
    }

    /// Returns the times that decide whether a rotation is due.
    pub fn cluster_times(&self) -> ClusterTimes {
        ClusterTimes {
            now_ms: self.now_ms,
            restored_ms: restored_ms(self.answers()),
        }
    }

    /// Returns the requests that failed, each with a description of what it would have checked.
    pub fn failures(&self) -> Vec<(&'static str, &Error)> {
        let sources = [
            ("whether operators can unseal the nodes", self.operators.error()),
            ("whether passwords are overdue", self.overdue.error()),
            ("the keys for tokens", self.token_warnings.error()),
            ("the certificates", self.certificates.error()),
            ("suspensions and expiring identities", self.principals.error()),
            // The logs show pending approvals too.
            (
                "pending approvals",
                self.attempts.error().filter(|_| self.activity.value().is_none()),
            ),
            ("denials and alerts", self.activity.error()),
            ("anomalies", self.behaviour.error()),
        ];
        let failures = sources.into_iter().filter_map(|(topic, error)| Some((topic, error?)));
        failures.collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::test_data::{agent, snapshot};

    #[test]
    fn a_command_uses_a_short_name_only_if_it_selects_nobody_else() {
        let like_an_id = format!("spiffe://acme/agent/{}", "0a".repeat(16));
        let names = [
            "spiffe://acme/agent/bot",
            "spiffe://acme/a/twin",
            "spiffe://acme/b/twin",
            "spiffe://acme/agent/--help",
            &like_an_id,
        ];
        let snapshot = snapshot(names.map(agent).to_vec(), Vec::new());
        assert_eq!(snapshot.name_for_commands(names[0]), "bot");
        for name in names[1..].iter().chain(&["spiffe://acme/removed/bot"]) {
            assert_eq!(snapshot.name_for_commands(name), *name);
        }
    }
}
