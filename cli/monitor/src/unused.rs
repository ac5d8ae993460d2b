//! Works out from audit entries which permits were used, and for what.

use std::collections::{BTreeMap, HashSet};

use symbolon_audit::labels::parse_permit;
use symbolon_client::{Code, Error};
use symbolon_policy::narrow::{NARROWED_ACTIONS, Proposal, Usage, narrow};
use symbolon_policy::{Action, Effect, PolicySet, Resource, Source};
use symbolon_wire::certificates::paths_for;
use symbolon_wire::path::Path;
use symbolon_wire::v1;

use crate::access::{TENANT, applicable_rules, compile, job_groups, rules_of_job};

/// The maximum number of different requests that are remembered, so that their repeats are not evaluated again.
const REMEMBERED_MAX: usize = 200_000;

/// Attributes logged requests to the permits that are active now.
///
/// It does not rely on the policies that an entry names, because those may have been renamed or split since. A request
/// counts for every permit that could allow it today, whatever its conditions on time and place.
#[derive(Debug)]
pub struct UsageReview {
    sources: Vec<Source>,
    set: PolicySet,
    principals: BTreeMap<String, v1::Principal>,
    job_groups: Vec<String>,
    seen: HashSet<(String, Action, String)>,
    usage: Usage,
}

impl UsageReview {
    /// Starts a review of the active policies.
    pub fn new(policies: &v1::PoliciesReply, principals: Vec<v1::Principal>) -> Result<Self, Error> {
        let to_source = |source: &v1::PolicySource| Source {
            name: source.name.clone(),
            text: source.text.clone(),
        };
        let sources: Vec<Source> = policies.sources.iter().map(to_source).collect();
        let set = compile(&sources)?;
        Ok(Self {
            sources,
            job_groups: job_groups(&set).into_iter().collect(),
            set,
            principals: principals
                .into_iter()
                .map(|principal| (principal.name.clone(), principal))
                .collect(),
            seen: HashSet::new(),
            usage: Usage::default(),
        })
    }

    /// Adds an audit entry. A request that failed for another reason than a denial counts too, because a program may
    /// rely on learning that a secret does not exist.
    pub fn add(&mut self, leaf: &v1::AuditLeaf) -> Result<(), Error> {
        let action = NARROWED_ACTIONS.into_iter().find(|action| action.name() == leaf.action);
        let is_denied = matches!(Code::from_number(leaf.code), Some(Code::Denied | Code::UnknownKey));
        let Some(action) = action.filter(|_| !is_denied && Path::parse(&leaf.resource).is_ok()) else {
            return Ok(());
        };
        self.add_use(leaf, action)?;
        // Lowering the number of versions to keep needs `destroy` too, and its entry does not say so.
        match action {
            Action::WriteMetadata => self.add_use(leaf, Action::Destroy),
            _ => Ok(()),
        }
    }

    /// Counts each valid certificate as a use, because its holder revokes it once it is no longer permitted.
    pub fn add_certificates(&mut self, certificates: &[v1::CertificateRecord]) -> Result<(), Error> {
        for certificate in certificates.iter().filter(|certificate| certificate.revoked_ms == 0) {
            for resource in paths_for(&certificate.hosts) {
                let request = v1::AuditLeaf {
                    principal_name: certificate.holder_name.clone(),
                    resource,
                    ..v1::AuditLeaf::default()
                };
                self.add_use(&request, Action::Issue)?;
            }
        }
        Ok(())
    }

    fn add_use(&mut self, leaf: &v1::AuditLeaf, action: Action) -> Result<(), Error> {
        if self.seen.len() >= REMEMBERED_MAX {
            self.seen.clear();
        }
        let registered = self.principals.get(&leaf.principal_name);
        // The permits of a job or a removed agent cannot be worked out, and those that its entries name may differ.
        if registered.is_none() {
            for (id, _) in leaf.policies.iter().filter_map(|line| parse_permit(line)) {
                self.usage.add(id, action, &leaf.resource);
            }
        }
        if !self
            .seen
            .insert((leaf.principal_name.clone(), action, leaf.resource.clone()))
        {
            return Ok(());
        }
        let resource = Resource::Secret {
            tenant: TENANT,
            path: &leaf.resource,
        };
        let mut rules = Vec::new();
        match registered {
            Some(principal) => rules = applicable_rules(&self.set, principal, action, Some(resource))?,
            None if leaf.principal_name.starts_with("spiffe://") => {}
            // Entries do not have all the groups of a job, so it may have been in any.
            None => {
                for group in &self.job_groups {
                    rules.extend(rules_of_job(&self.set, group, action, Some(resource))?);
                }
            }
        }
        for rule in rules.iter().filter(|rule| rule.policy.effect == Effect::Permit) {
            self.usage.add(&rule.policy.id, action, &leaf.resource);
        }
        Ok(())
    }

    /// Returns the policies without the permissions that no added entry has used.
    pub fn proposal(&self) -> Result<Proposal, Error> {
        narrow(&self.sources, &self.usage).map_err(|error| Error::new(Code::BadPolicy, error.to_string()))
    }
}
