//! Helpers for policy tests, including a request with a default for every field, so that a test sets only the fields
//! that matter to it.
#![allow(dead_code, clippy::panic, reason = "helpers of tests; each file uses a part")]

use std::net::IpAddr;

use symbolon_policy::{
    Action, CompileError, Context, Decision, Local, PolicySet, Principal, PrincipalKind, Request, Resource, Source,
};

pub(crate) const KINDS: [PrincipalKind; 5] = [
    PrincipalKind::Agent,
    PrincipalKind::Workload,
    PrincipalKind::Operator,
    PrincipalKind::Gateway,
    PrincipalKind::Node,
];

#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalFacts {
    pub(crate) time_ms: u64,
    pub(crate) source: IpAddr,
    pub(crate) region: Option<&'static str>,
    pub(crate) tls_group: &'static str,
    pub(crate) client_key: [u8; 32],
}

/// 20 November 2026 (a Friday), 12:00 UTC.
pub(crate) const NOON_MS: u64 = 1_795_176_000_000;

pub(crate) fn noon() -> Option<LocalFacts> {
    Some(LocalFacts {
        time_ms: NOON_MS,
        source: IpAddr::from([10, 0, 0, 7]),
        region: Some("eu"),
        tls_group: "X25519MLKEM768",
        client_key: [9; 32],
    })
}

/// Returns the same facts as [`noon`], but at 03:12 UTC on the same day.
pub(crate) fn night() -> Option<LocalFacts> {
    noon().map(|local| LocalFacts {
        time_ms: NOON_MS - (8 * 60 + 48) * 60_000,
        ..local
    })
}

/// The inputs of a policy decision, with a default for every field.
#[derive(Clone, Debug)]
pub(crate) struct TestRequest<'a> {
    pub(crate) kind: PrincipalKind,
    pub(crate) id: [u8; 16],
    pub(crate) name: &'a str,
    pub(crate) groups: &'a [&'a str],
    pub(crate) claims: &'a [(&'a str, &'a str)],
    pub(crate) owner: &'a str,
    pub(crate) purpose: &'a str,
    pub(crate) action: Action,
    pub(crate) tenant: &'a str,
    /// The path of the requested secret, unless `resource` is given.
    pub(crate) path: &'a str,
    pub(crate) resource: Option<Resource<'a>>,
    pub(crate) log_time_ms: u64,
    /// Whether the write uses compare-and-set. Other actions ignore this field.
    pub(crate) cas: Option<bool>,
    pub(crate) local: Option<LocalFacts>,
}

impl Default for TestRequest<'_> {
    fn default() -> Self {
        Self {
            kind: PrincipalKind::Agent,
            id: [7; 16],
            name: "spiffe://acme/billing-bot",
            groups: &[],
            claims: &[],
            owner: "ops@acme",
            purpose: "billing",
            action: Action::Read,
            tenant: "acme",
            path: "prod/stripe/key",
            resource: None,
            log_time_ms: NOON_MS,
            cas: Some(false),
            local: noon(),
        }
    }
}

impl TestRequest<'_> {
    pub(crate) fn with_request<T>(&self, use_request: impl FnOnce(&Request<'_>) -> T) -> T {
        let groups: Vec<String> = self.groups.iter().map(|group| (*group).to_owned()).collect();
        let claims = self
            .claims
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let claims: Vec<(String, String)> = claims.collect();
        use_request(&Request {
            principal: Principal {
                kind: self.kind,
                id: &self.id,
                name: self.name,
                groups: &groups,
                owner: self.owner,
                purpose: self.purpose,
                claims: &claims,
            },
            action: self.action,
            resource: self.resource.unwrap_or(Resource::Secret {
                tenant: self.tenant,
                path: self.path,
            }),
            context: Context {
                log_time_ms: self.log_time_ms,
                rights: None,
                cas: self.cas,
                local: self.local.as_ref().map(|local| Local {
                    time_ms: local.time_ms,
                    source: local.source,
                    region: local.region,
                    tls_group: local.tls_group,
                    client_key: &local.client_key,
                }),
            },
        })
    }

    pub(crate) fn decide(&self, set: &PolicySet) -> Decision {
        self.with_request(|request| set.decide(request))
    }
}

pub(crate) fn source(text: &str) -> Source {
    Source {
        name: "policies/test.cedar".to_owned(),
        text: text.to_owned(),
    }
}

pub(crate) fn compile(text: &str) -> PolicySet {
    match PolicySet::compile(&[source(text)]) {
        Ok(set) => set,
        Err(error) => panic!("refused: {error}"),
    }
}

pub(crate) fn refusal(text: &str) -> CompileError {
    match PolicySet::compile(&[source(text)]) {
        Ok(set) => panic!("accepted: {set:?}"),
        Err(error) => error,
    }
}
