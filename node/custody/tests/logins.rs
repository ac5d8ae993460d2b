//! Logins with a platform's token: what lets a job in, and what ends that.

use crate::common::{Ask, PATH, Stage, recorded};
use bytes::Bytes;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;
use symbolon_crypto::sign::SigningKey;
use symbolon_custody::gate::{self, Recorded, Refusal};
use symbolon_custody::login::{Login, LoginRefusal, log_in};
use symbolon_logins::testing::PlatformKey;
use symbolon_state::entry::Kind;
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::{Code, Message, audience};

const URL: &str = "https://token.actions.githubusercontent.com";
const JOB: [u8; 32] = [0x3b; 32];

fn key(id: &str, seed: u64) -> PlatformKey {
    PlatformKey::new(id, SigningKey::generate(&mut ChaCha20Rng::seed_from_u64(seed)))
}

fn github(keys: &[&PlatformKey]) -> v1::SetIssuer {
    v1::SetIssuer {
        id: Bytes::from_static(&[7; 16]),
        name: "github".to_owned(),
        url: URL.to_owned(),
        keys: keys.iter().map(|key| key.public()).collect(),
        fetched: keys.is_empty(),
        who: vec!["repository_id".to_owned()],
        named: "repository".to_owned(),
        noted: vec!["run_id".to_owned()],
        ..v1::SetIssuer::default()
    }
}

/// A cluster that lets the jobs of one repository read its secret.
fn stage(issuer: v1::SetIssuer) -> Stage {
    let mut stage = Stage::new();
    assert_eq!(stage.world.by_operators(Payload::SetIssuer(issuer)).code, 0);
    let policies = r#"permit(principal is Job in Group::"github:repository_id=1", action, resource);"#;
    assert_eq!(stage.world.set_policies(policies).code, 0);
    stage
}

/// A token that counts now, for the client with the key [`JOB`].
fn claims(stage: &Stage) -> String {
    let now_s = stage.world.log_time_ms() / 1000;
    let audience = audience::of_client(stage.world.roster.cluster, &JOB);
    format!(
        r#"{{"iss":"{URL}","aud":"{audience}","sub":"x","exp":{},"iat":{now_s},"repository_id":"1","repository":"acme/shop","run_id":"77"}}"#,
        now_s + 300
    )
}

fn ask(stage: &Stage) -> Ask {
    Ask {
        client_key: JOB,
        ..stage.ask()
    }
}

fn shows(stage: &Stage, token: &str) -> Result<Login, LoginRefusal> {
    stage.with(&ask(stage), |scene, _| {
        log_in(scene, &stage.world.roster, &JOB, token).unwrap()
    })
}

fn why(refused: Result<Login, LoginRefusal>) -> String {
    match refused.unwrap_err() {
        LoginRefusal::Refused(Refusal { code, message, .. }) => {
            assert_eq!(code, Code::UnknownKey);
            message
        }
        other => panic!("{other:?}"),
    }
}

/// What the gate says when the job reads the secret.
fn read(stage: &Stage, login: Login) -> (Result<(), Refusal>, v1::AuditLeaf) {
    let asked = Ask {
        login: Some(login),
        ..ask(stage)
    };
    let (recorded, leaf) = stage.read(&asked, PATH, 0);
    match recorded {
        Recorded::Permitted(..) => (Ok(()), leaf),
        Recorded::Refused(refusal, _) => (Err(refusal), leaf),
        Recorded::Answered(..) => panic!("a read is a release"),
    }
}

#[test]
fn a_job_reads_what_a_policy_permits_it_and_the_audit_log_says_who_it_was() {
    let own = key("k1", 1);
    let stage = stage(github(&[&own]));
    let (read, leaf) = read(&stage, shows(&stage, &own.token(&claims(&stage))).unwrap());
    assert_eq!(read, Ok(()));
    assert_eq!(leaf.principal_name, "github:acme/shop");
    assert_eq!(leaf.policies[0], "token repository_id=1 run_id=77");
    assert_eq!(leaf.client_key, JOB.as_slice());
}

#[test]
fn a_job_that_no_policy_names_does_not_log_in() {
    let own = key("k1", 1);
    let stage = stage(github(&[&own]));
    let other = claims(&stage).replace(r#""repository_id":"1""#, r#""repository_id":"2""#);
    let Err(LoginRefusal::Unnamed { login, refusal }) = shows(&stage, &own.token(&other)) else {
        panic!("it is let in");
    };
    assert_eq!(refusal.code, Code::Denied);
    assert_eq!(refusal.message, "no policy names github:acme/shop");
    assert_eq!(refusal.because, ["its token says repository_id=2 run_id=77"]);
    let asked = Ask {
        login: Some(*login),
        ..ask(&stage)
    };
    let (_, leaf) = recorded(stage.with(&asked, |scene, asker| gate::refuse_login(scene, asker, refusal)));
    assert_eq!((leaf.action.as_str(), leaf.allowed), ("logIn", false));
    assert_eq!(leaf.principal_name, "github:acme/shop");
    assert_eq!(leaf.policies, ["token repository_id=2 run_id=77"]);
}

#[test]
fn a_job_loses_its_rights_with_the_policy() {
    let own = key("k1", 1);
    let mut stage = stage(github(&[&own]));
    let login = shows(&stage, &own.token(&claims(&stage))).unwrap();
    assert_eq!(stage.world.set_policies("").code, 0);
    let refused = read(&stage, login).0.unwrap_err();
    assert_eq!(refused.code, Code::Denied);
    assert!(
        refused.message.starts_with("github:acme/shop may not read"),
        "{refused:?}"
    );
    assert!(refused.next.contains("symbolon allow"), "{refused:?}");
}

#[test]
fn a_token_counts_only_for_the_key_and_the_cluster_that_it_names() {
    let own = key("k1", 1);
    let stage = stage(github(&[&own]));
    let cluster = stage.world.roster.cluster;
    let right = audience::of_client(cluster, &JOB);
    for audience in [
        audience::of_client(cluster, &[0x3c; 32]),
        audience::of_client(symbolon_wire::ids::ClusterId([1; 16]), &JOB),
        audience::of_node(cluster, 2),
        right[..right.len() - 1].to_owned(),
        format!("{right}0"),
        right.to_uppercase(),
    ] {
        let token = own.token(&claims(&stage).replace(&right, &audience));
        let told = why(shows(&stage, &token));
        assert!(told.contains(&format!("its audience is {audience};")), "{told}");
    }
}

/// Where nobody can choose an audience, each node has a token of its own; this one is node 2.
#[test]
fn a_token_for_one_node_counts_on_no_other() {
    let own = key("k1", 1);
    let stage = stage(v1::SetIssuer {
        for_nodes: true,
        ..github(&[&own])
    });
    let cluster = stage.world.roster.cluster;
    let of_client = audience::of_client(cluster, &JOB);
    let with = |audience: &str| shows(&stage, &own.token(&claims(&stage).replace(&of_client, audience)));
    assert!(with(&audience::of_node(cluster, 2)).is_ok());
    assert!(why(with(&audience::of_node(cluster, 1))).contains("its audience"));
    assert!(why(with(&of_client)).contains("its audience"));
}

#[test]
fn a_token_counts_from_its_begin_to_its_end() {
    let own = key("k1", 1);
    let stage = stage(github(&[&own]));
    let now_s = stage.world.log_time_ms() / 1000;
    let with = |old: String, new: String| {
        let changed = claims(&stage).replace(&old, &new);
        shows(&stage, &own.token(&changed))
    };
    let expires = format!(r#""exp":{}"#, now_s + 300);
    let issued = format!(r#""iat":{now_s}"#);
    assert!(why(with(expires, format!(r#""exp":{now_s}"#))).contains("it expired 0 s ago"));
    assert!(why(with(issued.clone(), format!(r#""iat":{}"#, now_s + 61))).contains("valid only in 61 s"));
    assert!(with(issued.clone(), format!(r#""iat":{}"#, now_s + 60)).is_ok());
    let begins = format!(r#"{issued},"nbf":{}"#, now_s + 90);
    assert!(why(with(issued, begins)).contains("valid only in 90 s"));
}

#[test]
fn unknown_platforms_and_forged_signatures_are_told_apart() {
    let (own, forged) = (key("k1", 1), key("k1", 2));
    let stage = stage(github(&[&own]));
    let other = claims(&stage).replace(URL, "https://elsewhere.example");
    assert!(why(shows(&stage, &own.token(&other))).contains("no operator has accepted its issuer, https://elsewhere"));
    assert!(why(shows(&stage, &forged.token(&claims(&stage)))).contains("github did not sign it"));
    let rotated = shows(&stage, &key("k2", 3).token(&claims(&stage)));
    assert!(
        matches!(rotated, Err(LoginRefusal::NewKey { .. })),
        "it may be published in a moment"
    );
}

/// The nodes at these positions report the platform's keys.
fn report(stage: &mut Stage, positions: &[usize], revision: u64, keys: &[&PlatformKey]) {
    for position in positions {
        let signer = stage.world.signer(*position);
        let keys: Vec<v1::IssuerKey> = keys.iter().map(|key| key.public()).collect();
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
    let (first, second) = (key("a", 1), key("b", 2));
    let mut stage = stage(github(&[]));
    report(&mut stage, &[0, 1, 2], 1, &[&first]);
    let login = |stage: &Stage| shows(stage, &first.token(&claims(stage))).unwrap();

    let (still, ended) = (login(&stage), login(&stage));
    // The platform changes its keys: both count for a while, then the old one no more.
    report(&mut stage, &[0, 1, 2], 1, &[&first, &second]);
    assert_eq!(read(&stage, still).0, Ok(()));
    report(&mut stage, &[0, 1], 1, &[&second]);
    let refused = read(&stage, ended).0.unwrap_err();
    assert_eq!(refused.code, Code::UnknownKey);
    assert!(
        refused.message.contains("that of github:acme/shop has expired"),
        "{}",
        refused.message
    );

    report(&mut stage, &[0, 1], 1, &[&first, &second]);
    let (late, removed) = (login(&stage), login(&stage));
    let remove = v1::RemoveIssuer {
        id: Bytes::from_static(&[7; 16]),
    };
    stage.world.by_operators(Payload::RemoveIssuer(remove));
    assert_eq!(read(&stage, removed).0.unwrap_err().code, Code::UnknownKey);
    let again = v1::SetIssuer {
        previous: 2,
        ..github(&[&first])
    };
    stage.world.by_operators(Payload::SetIssuer(again));
    stage.world.tick_all(late.expires_ms() - 1);
    stage.world.tick_all(late.expires_ms());
    assert_eq!(read(&stage, late).0.unwrap_err().code, Code::UnknownKey);
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}

#[test]
fn beside_a_registered_key_a_token_is_a_second_factor_and_gives_no_rights_of_its_own() {
    let own = key("k1", 1);
    let mut stage = stage(github(&[&own]));
    let agent = stage.agent.fingerprint();
    let cluster = stage.world.roster.cluster;
    let claims = claims(&stage).replace(
        &audience::of_client(cluster, &JOB),
        &audience::of_client(cluster, &agent),
    );
    let token = own.token(&claims);
    let login = stage.with(&stage.ask(), |scene, _| {
        log_in(scene, &stage.world.roster, &agent, &token).unwrap().unwrap()
    });
    let both = Ask {
        login: Some(login),
        ..stage.ask()
    };
    stage.refused(&both, PATH, 0);

    let policies = r#"
        @id("new-data") @points("35") permit(principal in Group::"testers", action == Action::"risk", resource);
        @alert("moderate risk") permit(principal in Group::"testers", action == Action::"read", resource)
        when { context.risk < 70 && context.platform.contains("github:repository_id=1") };"#;
    assert_eq!(stage.world.set_policies(policies).code, 0);
    stage.refused(&stage.ask(), PATH, 0);
    let (_, leaf) = stage.read(&both, PATH, 0);
    assert!(
        leaf.allowed && leaf.policies[1] == "alert: moderate risk" && leaf.policies[2].contains("risk 35"),
        "{leaf:?}"
    );
}
