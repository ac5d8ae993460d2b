//! Tests jobs that log in with OIDC tokens from their identity provider.

use crate::common::{Cluster, options};
use futures::future::BoxFuture;
use std::sync::Arc;
use symbolon_client::tokens::{PlatformToken, Tokens, Wanted};
use symbolon_client::{Code, Error, Identity};

/// A fake identity provider whose tokens contain the node and the audience for which they were requested.
#[derive(Debug)]
struct FakeProvider {
    fails: bool,
}

impl Tokens for FakeProvider {
    fn token<'a>(&'a self, request: Wanted<'a>) -> BoxFuture<'a, Result<PlatformToken, Error>> {
        let token = match self.fails {
            true => Err(Error::new(Code::Local, "the platform gives no token")),
            false => Ok(PlatformToken::new(&format!("{} {}\n", request.node, request.audience))),
        };
        Box::pin(std::future::ready(token))
    }

    fn name(&self) -> &'static str {
        "a test"
    }
}

fn job_identity(fails: bool) -> Arc<Identity> {
    Arc::new(Identity::of_job(Arc::new(FakeProvider { fails }), &mut rand::rng()).unwrap())
}

/// If a node saw the tokens for other nodes, it could log in to those nodes with them.
#[tokio::test]
async fn each_node_sees_its_own_token_alone_and_the_key_of_this_client_in_it() {
    let cluster = Cluster::start(3).await;
    let identity = job_identity(false);
    let client = cluster.client_of(identity.clone(), options()).await.unwrap();
    client.status().await;
    let key = hex::encode(identity.fingerprint());
    for node in 1..=3 {
        let received_tokens = cluster.node(node).tokens.lock().unwrap().clone();
        assert!(!received_tokens.is_empty(), "node {node}");
        for token in received_tokens {
            assert!(
                token.starts_with(&format!("{node} symbolon:")) && token.ends_with(&key),
                "{token}"
            );
        }
    }
    assert_eq!(client.login().unwrap().name, "platform:job");
}

#[tokio::test]
async fn a_platform_that_gives_no_token_is_named_once() {
    let cluster = Cluster::start(3).await;
    let error = cluster.client_of(job_identity(true), options()).await.unwrap_err();
    assert_eq!(error.message, "the platform gives no token");
}

/// Leases, watches and caches outlast an outage, but must end with the login.
#[tokio::test]
async fn a_login_that_is_no_longer_accepted_is_a_denial() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client_of(job_identity(false), options()).await.unwrap();
    let refusal = symbolon_wire::v1::Error {
        code: Code::UnknownKey as u32,
        ..Default::default()
    };
    cluster.all_behave(|node| node.refuse_logins = Some(refusal.clone()));
    let error = client.get("prod/key", None, "").await.unwrap_err();
    assert!(error.is_denial(), "{error}");
}
