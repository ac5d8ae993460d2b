//! Tests OIDC login: which tokens let a job log in, and when a login stops being valid.

use crate::common::signing::{assert_applied, claims_of, token_of};
use crate::common::{PATH, RequestParams, SecretFixture, record_ruling};
use bytes::Bytes;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use symbolon_crypto::sign::SigningKey;
use symbolon_custody::gate::{self, Recorded, Refusal};
use symbolon_custody::login::{Login, LoginRefusal, log_in};
use symbolon_logins::testing::IssuerSigningKey;
use symbolon_state::entry::Kind;
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Code, Message, audience};

const URL: &str = "https://token.actions.githubusercontent.com";
const JOB: [u8; 32] = [0x3b; 32];

fn issuer_key(id: &str, seed: u64) -> IssuerSigningKey {
    IssuerSigningKey::new(id, SigningKey::generate(&mut ChaCha20Rng::seed_from_u64(seed)))
}

fn github_issuer(keys: &[&IssuerSigningKey]) -> v1::SetIssuer {
    v1::SetIssuer {
        id: Bytes::from_static(&[7; 16]),
        name: "github".to_owned(),
        url: URL.to_owned(),
        keys: keys.iter().map(|key| key.public_key()).collect(),
        fetched: keys.is_empty(),
        who: vec!["repository_id".to_owned()],
        named: "repository".to_owned(),
        noted: vec!["run_id".to_owned()],
        ..v1::SetIssuer::default()
    }
}

/// Creates a cluster that trusts `issuer` and lets the jobs of one repository read its secret.
fn stage(issuer: v1::SetIssuer) -> SecretFixture {
    let mut stage = SecretFixture::new();
    assert_eq!(stage.world.submit_as_operators(Payload::SetIssuer(issuer)).code, 0);
    let policies = r#"permit(principal is Job in Group::"github:repository_id=1", action, resource);"#;
    assert_eq!(stage.world.set_policies(policies).code, 0);
    stage
}

/// Returns the claims of a token that is valid now, for the client with the key [`JOB`].
fn claims(stage: &SecretFixture) -> String {
    let now_s = stage.world.log_time_ms() / 1000;
    let audience = audience::of_client(stage.world.roster.cluster, &JOB);
    format!(
        r#"{{"iss":"{URL}","aud":"{audience}","sub":"x","exp":{},"iat":{now_s},"repository_id":"1","repository":"acme/shop","run_id":"77"}}"#,
        now_s + 300
    )
}

fn job_request(stage: &SecretFixture) -> RequestParams {
    RequestParams {
        client_key: JOB,
        ..stage.request()
    }
}

/// Logs in with `token` as the client with the key [`JOB`].
fn log_in_with(stage: &SecretFixture, token: &str) -> Result<Login, LoginRefusal> {
    stage.with_context(&job_request(stage), |context, _| {
        log_in(context, &stage.world.roster, &JOB, token).unwrap()
    })
}

fn refusal_message(result: Result<Login, LoginRefusal>) -> String {
    match result.unwrap_err() {
        LoginRefusal::Refused(Refusal { code, message, .. }) => {
            assert_eq!(code, Code::UnknownKey);
            message
        }
        other => panic!("{other:?}"),
    }
}

/// Reads the secret as the job. Returns the gate's decision and the audit entry.
fn read(stage: &SecretFixture, login: Login) -> (Result<(), Refusal>, v1::AuditLeaf) {
    let request = RequestParams {
        login: Some(login),
        ..job_request(stage)
    };
    let (recorded, leaf) = stage.read(&request, PATH, 0);
    match recorded {
        Recorded::Permitted(..) => (Ok(()), leaf),
        Recorded::Refused(refusal, _) => (Err(refusal), leaf),
        Recorded::Answered(..) | Recorded::MaySign(..) => panic!("a read is a release"),
    }
}

#[test]
fn a_job_reads_what_a_policy_permits_it_and_the_audit_log_says_who_it_was() {
    let signing_key = issuer_key("k1", 1);
    let stage = stage(github_issuer(&[&signing_key]));
    let (result, leaf) = read(
        &stage,
        log_in_with(&stage, &signing_key.token(&claims(&stage))).unwrap(),
    );
    assert_eq!(result, Ok(()));
    assert_eq!(leaf.principal_name, "github:acme/shop");
    assert_eq!(leaf.policies[0], "token repository_id=1 run_id=77");
    assert_eq!(leaf.client_key, JOB.as_slice());
}

#[test]
fn a_job_that_no_policy_names_does_not_log_in() {
    let signing_key = issuer_key("k1", 1);
    let stage = stage(github_issuer(&[&signing_key]));
    let other_claims = claims(&stage).replace(r#""repository_id":"1""#, r#""repository_id":"2""#);
    let Err(LoginRefusal::NoPolicy { login, refusal }) = log_in_with(&stage, &signing_key.token(&other_claims)) else {
        panic!("it is let in");
    };
    assert_eq!(refusal.code, Code::Denied);
    assert_eq!(refusal.message, "no policy names github:acme/shop");
    assert_eq!(refusal.because, ["its token says repository_id=2 run_id=77"]);
    let request = RequestParams {
        login: Some(*login),
        ..job_request(&stage)
    };
    let (_, leaf) =
        record_ruling(stage.with_context(&request, |context, caller| gate::refuse_login(context, caller, refusal)));
    assert_eq!((leaf.action.as_str(), leaf.allowed), ("logIn", false));
    assert_eq!(leaf.principal_name, "github:acme/shop");
    assert_eq!(leaf.policies, ["token repository_id=2 run_id=77"]);
}

#[test]
fn a_job_loses_its_rights_with_the_policy() {
    let signing_key = issuer_key("k1", 1);
    let mut stage = stage(github_issuer(&[&signing_key]));
    let login = log_in_with(&stage, &signing_key.token(&claims(&stage))).unwrap();
    assert_eq!(stage.world.set_policies("").code, 0);
    let refusal = read(&stage, login).0.unwrap_err();
    assert_eq!(refusal.code, Code::Denied);
    assert!(
        refusal.message.starts_with("github:acme/shop may not read"),
        "{refusal:?}"
    );
    assert!(refusal.next.contains("symbolon allow"), "{refusal:?}");
}

#[test]
fn a_token_counts_only_for_the_key_and_the_cluster_that_it_names() {
    let signing_key = issuer_key("k1", 1);
    let stage = stage(github_issuer(&[&signing_key]));
    let cluster = stage.world.roster.cluster;
    let valid_audience = audience::of_client(cluster, &JOB);
    for audience in [
        audience::of_client(cluster, &[0x3c; 32]),
        audience::of_client(symbolon_wire::ids::ClusterId([1; 16]), &JOB),
        audience::of_node(cluster, 2),
        valid_audience[..valid_audience.len() - 1].to_owned(),
        format!("{valid_audience}0"),
        valid_audience.to_uppercase(),
    ] {
        let token = signing_key.token(&claims(&stage).replace(&valid_audience, &audience));
        let message = refusal_message(log_in_with(&stage, &token));
        assert!(message.contains(&format!("its audience is {audience};")), "{message}");
    }
}

/// If the issuer does not let a job choose the audience, each node needs its own token. The node under test is node 2.
#[test]
fn a_token_for_one_node_counts_on_no_other() {
    let signing_key = issuer_key("k1", 1);
    let stage = stage(v1::SetIssuer {
        for_nodes: true,
        ..github_issuer(&[&signing_key])
    });
    let cluster = stage.world.roster.cluster;
    let client_audience = audience::of_client(cluster, &JOB);
    let log_in_with_audience = |audience: &str| {
        log_in_with(
            &stage,
            &signing_key.token(&claims(&stage).replace(&client_audience, audience)),
        )
    };
    assert!(log_in_with_audience(&audience::of_node(cluster, 2)).is_ok());
    assert!(refusal_message(log_in_with_audience(&audience::of_node(cluster, 1))).contains("its audience"));
    assert!(refusal_message(log_in_with_audience(&client_audience)).contains("its audience"));
}

#[test]
fn a_token_counts_from_its_begin_to_its_end() {
    let signing_key = issuer_key("k1", 1);
    let stage = stage(github_issuer(&[&signing_key]));
    let now_s = stage.world.log_time_ms() / 1000;
    let log_in_with_replaced = |old: String, new: String| {
        let changed_claims = claims(&stage).replace(&old, &new);
        log_in_with(&stage, &signing_key.token(&changed_claims))
    };
    let exp_claim = format!(r#""exp":{}"#, now_s + 300);
    let iat_claim = format!(r#""iat":{now_s}"#);
    assert!(
        refusal_message(log_in_with_replaced(exp_claim, format!(r#""exp":{now_s}"#))).contains("it expired 0 s ago")
    );
    assert!(
        refusal_message(log_in_with_replaced(
            iat_claim.clone(),
            format!(r#""iat":{}"#, now_s + 61)
        ))
        .contains("valid only in 61 s")
    );
    assert!(log_in_with_replaced(iat_claim.clone(), format!(r#""iat":{}"#, now_s + 60)).is_ok());
    let iat_and_nbf_claims = format!(r#"{iat_claim},"nbf":{}"#, now_s + 90);
    assert!(refusal_message(log_in_with_replaced(iat_claim, iat_and_nbf_claims)).contains("valid only in 90 s"));
}

#[test]
fn unknown_platforms_and_forged_signatures_are_told_apart() {
    let (signing_key, forged_key) = (issuer_key("k1", 1), issuer_key("k1", 2));
    let stage = stage(github_issuer(&[&signing_key]));
    let other_claims = claims(&stage).replace(URL, "https://elsewhere.example");
    assert!(
        refusal_message(log_in_with(&stage, &signing_key.token(&other_claims)))
            .contains("no operator has accepted its issuer, https://elsewhere")
    );
    assert!(
        refusal_message(log_in_with(&stage, &forged_key.token(&claims(&stage)))).contains("github did not sign it")
    );
    let rotated = log_in_with(&stage, &issuer_key("k2", 3).token(&claims(&stage)));
    assert!(
        matches!(rotated, Err(LoginRefusal::UnknownSigningKey { .. })),
        "it may be published in a moment"
    );
}

/// Makes the nodes at `positions` report `keys` as the issuer's signing keys.
fn report_keys(stage: &mut SecretFixture, positions: &[usize], revision: u64, keys: &[&IssuerSigningKey]) {
    for position in positions {
        let signer = stage.world.signer(*position);
        let keys: Vec<v1::IssuerKey> = keys.iter().map(|key| key.public_key()).collect();
        let statement = signer.issuer_keys(&[7; 16], revision, &keys);
        let message = v1::IssuerKeys {
            node: signer.node.into(),
            boot_counter: signer.boot_counter,
            issuer: Bytes::from_static(&[7; 16]),
            revision,
            keys,
            signature: Bytes::copy_from_slice(&stage.world.nodes[*position].signing.sign(&statement)),
        };
        stage
            .world
            .apply(Kind::IssuerKeys.number(), message.encode_to_vec().into());
    }
}

#[test]
fn a_login_ends_with_its_token_its_key_and_its_platform() {
    let (first, second) = (issuer_key("a", 1), issuer_key("b", 2));
    let mut stage = stage(github_issuer(&[]));
    report_keys(&mut stage, &[0, 1, 2], 1, &[&first]);
    let login = |stage: &SecretFixture| log_in_with(stage, &first.token(&claims(stage))).unwrap();

    let (during_rotation, after_rotation) = (login(&stage), login(&stage));
    // The issuer rotates its keys: both are valid for a while, and then only the new one is.
    report_keys(&mut stage, &[0, 1, 2], 1, &[&first, &second]);
    assert_eq!(read(&stage, during_rotation).0, Ok(()));
    report_keys(&mut stage, &[0, 1], 1, &[&second]);
    let refusal = read(&stage, after_rotation).0.unwrap_err();
    assert_eq!(refusal.code, Code::UnknownKey);
    assert!(
        refusal.message.contains("that of github:acme/shop has expired"),
        "{}",
        refusal.message
    );

    report_keys(&mut stage, &[0, 1], 1, &[&first, &second]);
    let (expiring_login, removed_issuer_login) = (login(&stage), login(&stage));
    let remove = v1::RemoveIssuer {
        id: Bytes::from_static(&[7; 16]),
    };
    stage.world.submit_as_operators(Payload::RemoveIssuer(remove));
    assert_eq!(read(&stage, removed_issuer_login).0.unwrap_err().code, Code::UnknownKey);
    let restored_issuer = v1::SetIssuer {
        previous: 2,
        ..github_issuer(&[&first])
    };
    stage.world.submit_as_operators(Payload::SetIssuer(restored_issuer));
    stage.world.tick_all(expiring_login.expires_ms() - 1);
    stage.world.tick_all(expiring_login.expires_ms());
    assert_eq!(read(&stage, expiring_login).0.unwrap_err().code, Code::UnknownKey);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}

#[test]
fn beside_a_registered_key_a_token_is_a_second_factor_and_gives_no_rights_of_its_own() {
    let signing_key = issuer_key("k1", 1);
    let mut stage = stage(github_issuer(&[&signing_key]));
    let agent = stage.agent.fingerprint();
    let cluster = stage.world.roster.cluster;
    let claims = claims(&stage).replace(
        &audience::of_client(cluster, &JOB),
        &audience::of_client(cluster, &agent),
    );
    let token = signing_key.token(&claims);
    let login = stage.with_context(&stage.request(), |context, _| {
        log_in(context, &stage.world.roster, &agent, &token).unwrap().unwrap()
    });
    let key_and_token_request = RequestParams {
        login: Some(login),
        ..stage.request()
    };
    stage.expect_refusal(&key_and_token_request, PATH, 0);

    let policies = r#"
        @id("new-data") @points("35") permit(principal in Group::"testers", action == Action::"risk", resource);
        @alert("moderate risk") permit(principal in Group::"testers", action == Action::"read", resource)
        when { context.risk < 70 && context.platform.contains("github:repository_id=1") };"#;
    assert_eq!(stage.world.set_policies(policies).code, 0);
    stage.expect_refusal(&stage.request(), PATH, 0);
    let (_, leaf) = stage.read(&key_and_token_request, PATH, 0);
    assert!(
        leaf.allowed && leaf.policies[1] == "alert: moderate risk" && leaf.policies[2].contains("risk 35"),
        "{leaf:?}"
    );
}

#[test]
fn a_job_gets_tokens_under_its_id_only_from_a_policy_that_names_it() {
    let signing_key = issuer_key("k1", 1);
    let mut stage = SecretFixture::with_tokens(3);
    assert_applied(
        &stage
            .world
            .submit_as_operators(Payload::SetIssuer(github_issuer(&[&signing_key]))),
    );
    let policy = r#"permit(principal is Job in Group::"github:repository_id=1", action == Action::"issue",
        resource == Secret::"tokens/crm"); permit(principal, action == Action::"issue", resource);"#;
    assert_applied(&stage.world.set_policies(policy));
    let params = RequestParams {
        login: Some(log_in_with(&stage, &signing_key.token(&claims(&stage))).unwrap()),
        ..job_request(&stage)
    };
    assert_eq!(
        stage.issue(&params, &stage.token_request("payroll")).unwrap_err().code,
        Code::Denied
    );

    let request = stage.token_request("crm");
    let token_claims = claims_of(&token_of(stage.issue(&params, &request).unwrap()));
    let job_id = token_claims["registration"].as_str().unwrap();
    assert_eq!(token_claims["sub"], format!("spiffe://test/job/{job_id}"));
    assert_eq!(
        token_claims["exp"],
        request.start_s + 900,
        "it outlives the job's login"
    );
}

#[test]
fn a_job_gets_a_certificate_for_an_hour_without_a_record() {
    let signing_key = issuer_key("k1", 1);
    let mut stage = SecretFixture::with_ca();
    let issuer = Payload::SetIssuer(github_issuer(&[&signing_key]));
    assert_applied(&stage.world.submit_as_operators(issuer));
    let policy = r#"permit(principal is Job in Group::"github:repository_id=1", action == Action::"issue", resource);"#;
    assert_applied(&stage.world.set_policies(policy));
    let params = RequestParams {
        login: Some(log_in_with(&stage, &signing_key.token(&claims(&stage))).unwrap()),
        ..job_request(&stage)
    };
    let terms = stage.terms(&params, &[]).unwrap();
    assert!(terms.subject.starts_with("spiffe://test/job/") && !terms.needs_record);
    assert_eq!(terms.end_s, stage.now_s() + 3_600);

    let mut proposal = stage.proposal(&[]);
    assert_eq!(stage.certificate(&params, &proposal).unwrap_err(), Code::Conflict);
    proposal.end_s = terms.end_s;
    stage.certificate(&params, &proposal).unwrap();
}
