//! Generates the commands that change access: operators, issuers, invitations, suspensions and approvals.

use arbitrary::Arbitrary;
use symbolon_wire::v1::{self, command_body::Payload};

use crate::fixture::BaseCluster;
use crate::steps::{PATHS, Time, copy, pick, pick_principal};

/// The fuzzer's description of a command that changes access. Small numbers select among the principals, paths and
/// nodes.
#[derive(Arbitrary, Debug, Clone)]
pub(crate) enum AccessPayloadSpec {
    Operators {
        members: Vec<u8>,
        counts: [u8; 3],
    },
    GoOn {
        without: Vec<u8>,
        boots: Vec<(u8, u8)>,
    },
    Suspend(u8),
    Change {
        who: u8,
        previous: u8,
        expires: Option<Time>,
        groups: Option<Vec<u8>>,
        keys: Vec<u8>,
        resume: bool,
    },
    LoseNode(u8),
    SetIssuer {
        id: u8,
        name: u8,
        previous: u8,
        url: Option<String>,
        fetched: bool,
        who: Vec<String>,
    },
    RemoveIssuer(u8),
    Invite {
        who: u8,
        expires: Time,
        until: Time,
    },
    Join(u8),
    Approve {
        holder: u8,
        what: Vec<(u8, u8, bool)>,
        until: Option<Time>,
        refused: bool,
        previous: u8,
    },
    Limit {
        who: u8,
        path: Option<u8>,
        until: Option<Time>,
    },
}

impl AccessPayloadSpec {
    pub(crate) fn needs_operators(&self) -> bool {
        !matches!(self, Self::Join(_) | Self::Approve { .. })
    }

    pub(crate) fn payload(&self, base: &BaseCluster) -> Payload {
        let id = |index: &u8| copy(pick_principal(base, *index).id.bytes());
        let key = |index: &u8| pick_principal(base, *index).spki.clone();
        let ms = |time: &Option<Time>| time.as_ref().map_or(0, Time::ms);
        let node = |node: &u8| u32::from(node % 5);
        match self {
            Self::Operators { members, counts } => {
                let operator = |index: &u8| v1::Operator {
                    id: id(index),
                    key: key(index),
                    name: format!("spiffe://test/operator/{index}"),
                };
                let [operators_needed, policy_signatures, identity_signatures] =
                    counts.map(|count| u32::from(count % 4));
                Payload::SetOperators(v1::SetOperators {
                    previous: copy(&base.roster.hash),
                    operators: members.iter().map(operator).collect(),
                    operators_needed,
                    policy_signatures,
                    identity_signatures,
                })
            }
            Self::GoOn { without, boots } => {
                let boot = |(node_number, counter): &(u8, u8)| v1::BootRef {
                    node: node(node_number),
                    boot_counter: (*counter).into(),
                };
                Payload::GoOn(v1::GoOn {
                    without: without.iter().map(node).collect(),
                    boots: boots.iter().map(boot).collect(),
                })
            }
            Self::Suspend(principal) => Payload::Suspend(v1::SuspendPrincipal { id: id(principal) }),
            Self::Change {
                who,
                previous,
                expires,
                groups,
                keys,
                resume,
            } => Payload::Change(v1::ChangePrincipal {
                id: id(who),
                previous: (*previous).into(),
                expires_ms: ms(expires),
                groups: groups.as_ref().map(|groups| v1::Groups {
                    names: groups.iter().map(|group| format!("group-{group}")).collect(),
                }),
                keys: keys.iter().map(key).collect(),
                resume: *resume,
                ..v1::ChangePrincipal::default()
            }),
            Self::LoseNode(node_number) => Payload::LoseNode(v1::LoseNode {
                node: node(node_number),
                last: None,
            }),
            Self::SetIssuer {
                id,
                name,
                previous,
                url,
                fetched,
                who,
            } => Payload::SetIssuer(v1::SetIssuer {
                id: copy(&[*id; 16]),
                previous: (*previous).into(),
                name: format!("issuer-{name}"),
                url: url.clone().unwrap_or_else(|| format!("https://issuer-{name}.test")),
                fetched: *fetched,
                who: who.clone(),
                ..v1::SetIssuer::default()
            }),
            Self::RemoveIssuer(id) => Payload::RemoveIssuer(v1::RemoveIssuer { id: copy(&[*id; 16]) }),
            Self::Invite { who, expires, until } => Payload::Invite(v1::InvitePrincipal {
                until_ms: until.ms(),
                register: Some(v1::RegisterPrincipal {
                    id: id(who),
                    tenant: copy(base.roster.first_tenant.bytes()),
                    kind: symbolon_wire::ids::PrincipalKind::Workload as u32,
                    name: format!("spiffe://test/{who}"),
                    owner: "owner@test".to_owned(),
                    purpose: "testing".to_owned(),
                    expires_ms: expires.ms(),
                    groups: Vec::new(),
                    keys: vec![key(who)],
                }),
            }),
            Self::Join(index) => Payload::Join(v1::JoinPrincipal { key: key(index) }),
            Self::Approve {
                holder,
                what,
                until,
                refused,
                previous,
            } => {
                let approved = |(action, path, folder): &(u8, u8, bool)| v1::Approved {
                    action: pick(&["read", "write", "approve", "unknown"], *action).to_owned(),
                    path: pick(&PATHS, *path).to_owned(),
                    folder: *folder,
                };
                let record = symbolon_state::query::principal_name(&base.records, &id(holder));
                Payload::Approve(v1::ApproveAccess {
                    holder: id(holder),
                    holder_name: record.expect("memory"),
                    what: what.iter().map(approved).collect(),
                    until_ms: ms(until),
                    reason: "testing".to_owned(),
                    refused: *refused,
                    previous: (*previous).into(),
                })
            }
            Self::Limit { who, path, until } => Payload::Limit(v1::LimitPrincipal {
                id: id(who),
                suspension: Some(v1::Suspension {
                    path: path.map_or("", |path| pick(&PATHS, path)).to_owned(),
                    until_ms: ms(until),
                }),
            }),
        }
    }
}
