//! Tests when an agent gets a token that describes a person.

use crate::common::signing::{ISSUER, TOKEN_POLICY, assert_applied, audience, claims_of, token_of};
use crate::common::{RequestParams, SecretFixture, record_ruling};
use serde_json::json;
use symbolon_state::testing::Author;
use symbolon_state::{audiences, levels, query};
use symbolon_wire::Code;
use symbolon_wire::ids::{PrincipalId, PrincipalKind};
use symbolon_wire::rights::ACT_FOR;
use symbolon_wire::v1::{self, command_body::Payload};

const AGENT: &str = "spiffe://test/agent";
const MINUTE_MS: u64 = 60_000;
const POLICIES: &str = r#"permit(principal is Person, action == Action::"approve", resource);
    permit(principal, action == Action::"issue", resource);"#;

/// A cluster whose audiences `desk` and `mail` accept tokens for people, unlike `crm`.
struct Delegation {
    fixture: SecretFixture,
    lead: Author,
    /// The number of approvals and withdrawals so far.
    revision: u64,
}

fn item(action: &str, path: &str) -> v1::Approved {
    v1::Approved {
        action: action.to_owned(),
        path: path.to_owned(),
        folder: false,
    }
}

fn for_people(name: &str) -> v1::Audience {
    v1::Audience {
        for_people: true,
        ..audience(name)
    }
}

fn register_person(fixture: &mut SecretFixture, name: &str, owner: Option<&str>) -> Author {
    let person = fixture.world.unregistered_author();
    let mut registration = v1::RegisterPrincipal {
        kind: PrincipalKind::Person as u32,
        groups: vec!["leads".to_owned()],
        ..fixture.world.registration(&person, name)
    };
    // Without another owner, the person has the same as the agent.
    registration.owner = owner.map_or(registration.owner, str::to_owned);
    assert_applied(&fixture.world.submit_as_operators(Payload::Register(registration)));
    person
}

impl Delegation {
    fn new() -> Self {
        let mut fixture = SecretFixture::with_tokens(3);
        for name in ["desk", "mail"] {
            assert_applied(&fixture.set_audience(for_people(name), 0));
        }
        assert_applied(&fixture.world.set_policies(POLICIES));
        let lead = register_person(&mut fixture, "lead", Some("lead@test"));
        Self {
            fixture,
            lead,
            revision: 0,
        }
    }

    fn decision(&self, what: &[v1::Approved], minutes: u64) -> v1::ApproveAccess {
        v1::ApproveAccess {
            holder: self.fixture.agent_id(),
            holder_name: AGENT.to_owned(),
            what: what.to_vec(),
            until_ms: self.fixture.world.log_time_ms() + minutes * MINUTE_MS,
            previous: self.revision,
            ..v1::ApproveAccess::default()
        }
    }

    /// Submits `decision` as `person`, or as the lead, and returns the outcome's code.
    fn submit(&mut self, person: Option<&Author>, decision: v1::ApproveAccess) -> u32 {
        let world = &mut self.fixture.world;
        let command = world.command(Payload::Approve(decision), &[person.unwrap_or(&self.lead)]);
        let code = world.submit(&command).code;
        self.revision += u64::from(code == 0);
        code
    }

    fn consent(&mut self, person: Option<&Author>, minutes: u64) -> u32 {
        self.submit(person, self.decision(&[item(ACT_FOR, "tokens/desk")], minutes))
    }

    fn request(&self, audience: &str, person: &str) -> v1::IssueRequest {
        v1::IssueRequest {
            person: person.to_owned(),
            ..self.fixture.token_request(audience)
        }
    }

    fn token(&self, audience: &str, person: &str) -> Result<v1::UnsignedToken, Code> {
        let permit = self
            .fixture
            .issue(&self.fixture.request(), &self.request(audience, person));
        permit.map(token_of).map_err(|refusal| refusal.code)
    }
}

#[test]
fn a_token_for_a_person_names_the_agent_and_ends_with_the_consent() {
    let mut cluster = Delegation::new();
    assert_eq!(cluster.token("desk", "lead"), Err(Code::Denied));
    let until_ms = cluster.decision(&[], 5).until_ms;
    assert_eq!(cluster.consent(None, 5), 0);

    let request = cluster.request("desk", "lead");
    let expected = json!({
        "iss": ISSUER,
        "sub": "spiffe://test/lead",
        "aud": "api://desk",
        "iat": request.start_s,
        "exp": until_ms / 1000,
        "registration": hex::encode(cluster.lead.id.bytes()),
        "owner": "lead@test",
        "groups": ["leads"],
        "act": { "sub": AGENT, "registration": hex::encode(cluster.fixture.agent_id()) },
    });
    assert_eq!(claims_of(&cluster.token("desk", "lead").unwrap()), expected);
    assert_eq!(claims_of(&cluster.token("desk", "").unwrap())["sub"], AGENT);
    let (_, leaf) = record_ruling(cluster.fixture.decide_issue(&cluster.fixture.request(), &request));
    assert!(leaf.policies.last().unwrap().ends_with("acting for spiffe://test/lead"));

    let later = RequestParams {
        local_time_ms: until_ms + 1,
        clocks_ms: until_ms + 1,
        ..cluster.fixture.request()
    };
    let request = v1::IssueRequest {
        start_s: until_ms / 1000 - 60,
        ..request
    };
    assert!(cluster.fixture.issue(&later, &request).is_err());
}

#[test]
fn a_consent_is_for_one_person_and_one_audience() {
    let mut cluster = Delegation::new();
    register_person(&mut cluster.fixture, "other", Some("other@test"));
    assert_eq!(cluster.consent(None, 5), 0);
    assert_eq!(cluster.token("desk", "other"), Err(Code::Denied));
    assert_eq!(cluster.token("mail", "lead"), Err(Code::Denied));

    let namesake = register_person(&mut cluster.fixture, "sales/lead", Some("sales@test"));
    assert_eq!(cluster.consent(Some(&namesake), 5), 0);
    assert_eq!(cluster.token("desk", "lead"), Err(Code::Denied));
    assert_eq!(
        cluster.token("desk", "spiffe://test/lead").unwrap().subject,
        "spiffe://test/lead"
    );
}

#[test]
fn an_ordinary_approval_is_no_consent_and_a_consent_is_no_approval() {
    let mut cluster = Delegation::new();
    let folder = v1::Approved {
        folder: true,
        ..item("issue", "tokens")
    };
    assert_eq!(
        cluster.submit(None, cluster.decision(&[item("issue", "tokens/desk"), folder], 5)),
        0
    );
    assert_eq!(cluster.token("desk", "lead"), Err(Code::Denied));

    let mut cluster = Delegation::new();
    let policies = POLICIES.replace(
        r#""issue", resource)"#,
        r#""issue", resource) when { context.approvals >= 1 }"#,
    );
    assert_applied(&cluster.fixture.world.set_policies(&policies));
    assert_eq!(cluster.consent(None, 5), 0);
    assert_eq!(cluster.token("desk", "lead"), Err(Code::ApprovalMissing));
}

#[test]
fn the_owner_of_an_agent_may_consent_but_not_slip_an_approval_in() {
    let mut cluster = Delegation::new();
    let owner = register_person(&mut cluster.fixture, "owner", None);
    let (consent, approval) = (item(ACT_FOR, "tokens/desk"), item("issue", "tokens/desk"));
    let mut code_for = |what: &[v1::Approved]| cluster.submit(Some(&owner), cluster.decision(what, 5));
    assert_eq!(code_for(std::slice::from_ref(&approval)), Code::Denied as u32);
    assert_eq!(code_for(&[consent.clone(), approval]), Code::Malformed as u32);
    assert_eq!(code_for(&[consent]), 0);
    assert_eq!(cluster.token("desk", "owner").unwrap().actor, AGENT);
}

#[test]
fn a_consent_names_an_audience_for_people_and_lasts_at_most_an_hour() {
    let mut cluster = Delegation::new();
    let folder = v1::Approved {
        folder: true,
        ..item(ACT_FOR, "tokens/desk")
    };
    for invalid in [item(ACT_FOR, "tokens/crm"), item(ACT_FOR, "prod/desk"), folder] {
        assert_eq!(
            cluster.submit(None, cluster.decision(&[invalid], 5)),
            Code::NotFound as u32
        );
    }
    let consent = cluster.decision(&[item(ACT_FOR, "tokens/desk")], 5);
    let refusal = v1::ApproveAccess {
        refused: true,
        ..consent.clone()
    };
    assert_eq!(cluster.submit(None, refusal), Code::Malformed as u32);
    let to_a_person = v1::ApproveAccess {
        holder: cluster.lead.id.bytes().to_vec().into(),
        holder_name: "spiffe://test/lead".to_owned(),
        ..consent
    };
    assert_eq!(cluster.submit(None, to_a_person), Code::Denied as u32);
    assert_eq!(cluster.consent(None, 61), Code::Expired as u32);
    assert_eq!(cluster.consent(None, 60), 0);

    let platform = v1::Audience {
        platform: "aws".to_owned(),
        target: "role".to_owned(),
        ..for_people("cloud")
    };
    assert_eq!(cluster.fixture.set_audience(platform, 0).code, Code::Malformed as u32);
}

#[test]
fn a_consent_ends_with_each_thing_that_it_rests_on() {
    let suspend = |cluster: &mut Delegation, path: &str| {
        let limit = v1::LimitPrincipal {
            id: cluster.lead.id.bytes().to_vec().into(),
            suspension: Some(v1::Suspension {
                path: path.to_owned(),
                until_ms: 0,
            }),
        };
        assert_applied(&cluster.fixture.world.submit_as_operators(Payload::Limit(limit)));
    };
    let changes: [&dyn Fn(&mut Delegation); 7] = [
        &|cluster| {
            let world = &mut cluster.fixture.world;
            let successor = world.unregistered_author();
            let rekey = v1::RekeyPrincipal {
                id: cluster.lead.id.bytes().to_vec().into(),
                keys: world.registration(&successor, "lead").keys,
            };
            assert_applied(&world.submit_as_operators(Payload::Rekey(rekey)));
        },
        &|cluster| suspend(cluster, ""),
        &|cluster| suspend(cluster, "tokens"),
        &|cluster| {
            let withdrawal = v1::ApproveAccess {
                until_ms: 0,
                ..cluster.decision(&[], 0)
            };
            assert_eq!(cluster.submit(None, withdrawal), 0);
        },
        &|cluster| assert_applied(&cluster.fixture.world.set_policies(&TOKEN_POLICY.replace("crm", "desk"))),
        &|cluster| assert_applied(&cluster.fixture.world.set_policies(POLICIES.lines().next().unwrap())),
        &|cluster| {
            let audiences = symbolon_state::audiences::all(&cluster.fixture.world.records).unwrap();
            let desk = &audiences.audiences[1];
            assert_applied(&cluster.fixture.set_audience(audience("desk"), desk.revision));
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut cluster = Delegation::new();
        assert_eq!(cluster.consent(None, 5), 0);
        assert!(cluster.token("desk", "lead").is_ok());
        change(&mut cluster);
        assert_eq!(cluster.token("desk", "lead"), Err(Code::Denied), "change {number}");
    }
}

#[test]
fn a_consent_ends_when_its_audience_is_removed_or_becomes_another_service() {
    let payroll = v1::Audience {
        aud: "api://other-service".to_owned(),
        ..for_people("desk")
    };
    let longer = v1::Audience {
        lifetime_s: 1_800,
        ..for_people("desk")
    };
    for (is_removed, next, survives) in [
        (true, for_people("desk"), false),
        (false, payroll, false),
        (false, longer, true),
    ] {
        let mut cluster = Delegation::new();
        let both = [item(ACT_FOR, "tokens/desk"), item(ACT_FOR, "tokens/mail")];
        assert_eq!(cluster.submit(None, cluster.decision(&both, 5)), 0);
        let world = &mut cluster.fixture.world;
        let stored = audiences::all(&world.records).unwrap().audiences;
        let desk = stored.iter().find(|stored| stored.audience == Some(for_people("desk")));
        let mut previous = desk.unwrap().revision;
        if is_removed {
            assert_applied(&world.submit_as_operators(Payload::SetAudience(v1::SetAudience {
                audience: Some(for_people("desk")),
                previous,
                remove: true,
            })));
            previous = audiences::all(&world.records).unwrap().last_removal;
        }
        assert_applied(&cluster.fixture.set_audience(next, previous));
        assert_eq!(cluster.token("desk", "lead").is_ok(), survives);
        assert!(cluster.token("mail", "lead").is_ok());
    }
}

#[test]
fn a_policy_can_let_people_consent_for_one_registration_of_a_name() {
    let mut cluster = Delegation::new();
    for (id, code) in [
        ("0".repeat(32), Code::Denied as u32),
        (hex::encode(cluster.fixture.agent_id()), 0),
    ] {
        let condition = format!(r#""approve", resource) when {{ context.holderId == "{id}" }}"#);
        let policies = POLICIES.replace(r#""approve", resource)"#, &condition);
        assert_applied(&cluster.fixture.world.set_policies(&policies));
        assert_eq!(cluster.consent(None, 5), code);
    }
}

#[test]
fn below_its_level_a_policy_sees_no_holder_id() {
    let mut cluster = Delegation::new();
    let policies = POLICIES.replace(
        r#""approve", resource)"#,
        r#""approve", resource) when { context has holderId }"#,
    );
    assert_applied(&cluster.fixture.world.set_policies(&policies));
    let (lead_id, agent_id) = (
        cluster.lead.id,
        PrincipalId::parse(&cluster.fixture.agent_id()).unwrap(),
    );
    let is_allowed = cluster.fixture.with_context(&cluster.fixture.request(), |context, _| {
        let now_ms = context.log_time_ms;
        let [lead, agent] = [lead_id, agent_id].map(|id| query::principal(context.view, id, now_ms).unwrap().unwrap());
        let consent = item(ACT_FOR, "tokens/desk");
        [levels::HOLDER_IDS - 1, levels::HOLDER_IDS].map(|level| {
            lead.may_approve(context.policies, &agent.record, &consent, (now_ms, 5), level)
                .allowed()
        })
    });
    assert_eq!(is_allowed, [false, true]);
}
