//! Tests the tokens that real nodes sign together.

use crate::common::{POLICIES, RunningCluster, retry_transient, start_cluster, wait_until};
use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use std::time::Duration;
use symbolon_client::{Client, Code, IssuedToken, Level, v1};
use symbolon_wire::signing::USAGE_TOKENS;
use symbolon_wire::v1::command_body::Payload;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn submit(operator: &Client, payload: Payload) {
    let mut command = operator.build_command(payload, TIMEOUT);
    operator.sign_command(&mut command).unwrap();
    operator.submit_signed(command, Level::Committed).await.unwrap();
}

/// Lets the cluster's readers get tokens for the audience `crm`. Returns the modulus of the signing key.
async fn set_up_tokens(operator: &Client) -> Bytes {
    let key_id = Bytes::copy_from_slice(&operator.deal_token_key().await.unwrap());
    let key = async || operator.authorities().await.unwrap().tokens.unwrap().keys.remove(0);
    wait_until("all nodes confirm", TIMEOUT, async || {
        key().await.confirmed_seats.len() == 3
    })
    .await;
    let keys = v1::SetSigningKeys {
        usage: USAGE_TOKENS,
        previous: 0,
        issuer: "https://id.test.example".to_owned(),
        trust_domain: "test".to_owned(),
        published: vec![key_id.clone()],
        signing: key_id,
    };
    submit(operator, Payload::SetSigningKeys(keys)).await;
    let audience = v1::SetAudience {
        audience: Some(v1::Audience {
            name: "crm".to_owned(),
            aud: "crm".to_owned(),
            lifetime_s: 900,
            ..v1::Audience::default()
        }),
        ..v1::SetAudience::default()
    };
    submit(operator, Payload::SetAudience(audience)).await;
    let source = v1::PolicySource {
        name: "tokens.cedar".to_owned(),
        text: format!(r#"{POLICIES} permit(principal in Group::"readers", action == Action::"issue", resource);"#),
    };
    operator.set_policies(None, vec![source]).await.unwrap();
    key().await.key.unwrap().modulus
}

/// Gets a token as the reader, and verifies its signature with AWS-LC.
async fn verified_token(run: &RunningCluster, modulus: &[u8]) -> IssuedToken {
    let token = retry_transient(|| run.reader.issue_token("crm", "")).await;
    let token = token.unwrap_or_else(|error| panic!("{error}\n{}", run.logs()));
    let (input, signature) = str::from_utf8(token.jwt.expose()).unwrap().rsplit_once('.').unwrap();
    let key = RsaPublicKeyComponents {
        n: modulus,
        e: &[1, 0, 1],
    };
    let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
    key.verify(&RSA_PKCS1_2048_8192_SHA256, input.as_bytes(), &signature)
        .unwrap();
    token
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_sends_a_wrong_part_is_named_and_the_token_is_still_valid() {
    const LIAR: u16 = 3;
    let mut run = start_cluster().await;
    let modulus = set_up_tokens(&run.operator).await;
    assert!(verified_token(&run, &modulus).await.faulty_nodes.is_empty());
    let denial = run.writer.issue_token("crm", "").await.unwrap_err();
    assert_eq!(
        denial.code,
        Code::Denied,
        "a permit for every action does not grant tokens"
    );

    run.cluster.kill(LIAR).unwrap();
    run.cluster.start_sabotaged(LIAR, "wrong-signature-part").unwrap();
    run.cluster.wait_ready(TIMEOUT).await.unwrap();
    let mut attempt = 0;
    wait_until("the liar is named", TIMEOUT, async || {
        // The client asks only two nodes, unless one of them is slow.
        attempt += 1;
        let slow_node = 1 + attempt % 2;
        run.cluster.pause(slow_node).unwrap();
        let reader = run.reader.clone();
        let request = tokio::spawn(async move { reader.issue_token("crm", "").await });
        tokio::time::sleep(Duration::from_millis(300)).await;
        run.cluster.resume(slow_node).unwrap();
        let faulty_nodes = request
            .await
            .unwrap()
            .map(|token| token.faulty_nodes)
            .unwrap_or_default();
        assert!(faulty_nodes.iter().all(|node| *node == LIAR), "{faulty_nodes:?}");
        !faulty_nodes.is_empty()
    })
    .await;
    verified_token(&run, &modulus).await;
    run.verify_audit_logs().await;
}
