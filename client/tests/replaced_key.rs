//! Tests writes whose key is replaced while they are under way.

use crate::common::{Cluster, options};
use symbolon_client::{Code, Options, PutOptions, v1};

const PATH: &str = "prod/stripe/key";

#[tokio::test]
async fn a_refusal_in_the_log_is_confirmed_by_nodes_that_no_longer_accept_the_key() {
    for (refusal_code, expected) in [
        (Code::UnknownKey, Code::UnknownKey),
        (Code::Denied, Code::OutcomeUnknown),
    ] {
        let cluster = Cluster::start(3).await;
        let client = cluster.client().await;
        client.put(PATH, b"value", PutOptions::default()).await.unwrap();
        cluster.behave(1, |node| node.lies_about_writes = Some(Code::UnknownKey as u32));
        for other in [2, 3] {
            let refusal = v1::Error {
                code: refusal_code as u32,
                ..v1::Error::default()
            };
            cluster.behave(other, |node| node.refuse = Some(refusal));
        }
        let error = client.put(PATH, b"value", PutOptions::default()).await.unwrap_err();
        assert_eq!(error.code, expected, "{error}");
        assert!(cluster.count(1, "submit") > 0);
    }
}

#[tokio::test]
async fn a_refusal_of_the_key_waits_for_the_nodes_that_were_asked_too() {
    let cluster = Cluster::start(3).await;
    let quick_options = Options {
        write_spare_delay: options().spare_delay,
        ..options()
    };
    let client = cluster.client_of(cluster.bot.clone(), quick_options).await.unwrap();
    client.put(PATH, b"value", PutOptions::default()).await.unwrap();
    cluster.all_behave(|node| {
        node.lies_about_writes = Some(Code::UnknownKey as u32);
        node.delay = options().spare_delay * 3;
    });
    let error = client.put(PATH, b"value", PutOptions::default()).await.unwrap_err();
    assert_eq!(error.code, Code::UnknownKey, "{error}");
}
