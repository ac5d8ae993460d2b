//! Tests `run --spiffe` against real nodes, with a minimal gRPC client. `make test-clients` uses real libraries.

use std::time::Duration;

use bytes::Bytes;
use h2::RecvStream;
use h2::client::SendRequest;
use tokio::net::UnixStream;

use crate::live::eventually;
use crate::on_a_cluster::World;

/// Encodes a protobuf field of this number that holds `text`.
fn text_field(number: u8, text: &str) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::string::encode(number.into(), &text.to_owned(), &mut field);
    field
}

fn contains(message: &[u8], text: &str) -> bool {
    message.windows(text.len()).any(|window| window == text.as_bytes())
}

/// Starts a call, and returns its responses, or the gRPC status with which it fails immediately.
async fn call(client: &SendRequest<Bytes>, method: &str, marker: &str, message: &[u8]) -> Result<RecvStream, String> {
    let request = http::Request::post(format!("http://localhost/SpiffeWorkloadAPI/{method}"));
    let request = request.header("workload.spiffe.io", marker).body(()).unwrap();
    let (response, mut body) = client
        .clone()
        .ready()
        .await
        .unwrap()
        .send_request(request, false)
        .unwrap();
    let length = u32::try_from(message.len()).unwrap().to_be_bytes();
    // The server may have rejected the call already.
    let _ = body.send_data([&[0], &length[..], message].concat().into(), true);
    let response = response.await.unwrap();
    match response.headers().get("grpc-status") {
        Some(status) => Err(status.to_str().unwrap().to_owned()),
        None => Ok(response.into_body()),
    }
}

async fn first_message(client: &SendRequest<Bytes>, method: &str, message: &[u8]) -> Result<Bytes, String> {
    Ok(call(client, method, "true", message)
        .await?
        .data()
        .await
        .unwrap()
        .unwrap())
}

/// Waits for the next message of a call, or for its end.
async fn next_message(responses: &mut RecvStream) -> Option<Bytes> {
    let message = tokio::time::timeout(Duration::from_secs(120), responses.data()).await;
    message.expect("the call is silent").transpose().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_workload_api_serves_only_what_the_run_holds_and_only_while_it_is_permitted() {
    let world = World::with_tokens().await;
    world.expect_exit(
        0,
        "symbolon ca setup; symbolon allow billing-bot --cert --expires 1d
        symbolon token add other; symbolon allow billing-bot --token other --expires 1d",
    );
    world.expect_output(2, "symbolon --identity bot run --spiffe -- true", "--cert");
    let program = "echo $SPIFFE_ENDPOINT_SOCKET; exec cat";
    let arguments = ["run", "--spiffe", "--cert", "--token", "crm", "--", "sh", "-c", program];
    let mut run = world.start_as_bot(&arguments, "run.log", |command| command);
    let socket = UnixStream::connect(run.read_line().trim().strip_prefix("unix://").unwrap()).await;
    let (client, connection) = h2::client::handshake(socket.unwrap()).await.unwrap();
    tokio::spawn(connection);

    let (invalid, denied) = (Some("3".to_owned()), Some("7".to_owned()));
    let [crm, other] = ["crm", "other"].map(|name| text_field(1, &format!("https://id.acme.example/{name}")));
    assert_eq!(call(&client, "FetchJWTSVID", "", &crm).await.err(), invalid);
    assert_eq!(first_message(&client, "FetchJWTSVID", &other).await.err(), denied);
    let other_subject = [crm.clone(), text_field(2, "spiffe://acme/admin")].concat();
    assert_eq!(
        first_message(&client, "FetchJWTSVID", &other_subject).await.err(),
        denied
    );
    let bundles = first_message(&client, "FetchJWTBundles", &[]).await.unwrap();
    assert!(contains(&bundles, r#""kid":"#) && !contains(&bundles, r#""use":"#));
    let response = first_message(&client, "FetchJWTSVID", &crm).await.unwrap();
    let response = String::from_utf8_lossy(&response);
    let token = &response[response.find("eyJ").unwrap()..];
    world.verify(token).unwrap();

    let validate = async |audience: &[u8], token: &str| {
        first_message(&client, "ValidateJWTSVID", &[audience, &text_field(2, token)].concat()).await
    };
    assert!(contains(&validate(&crm, token).await.unwrap(), "billing-bot"));
    assert_eq!(validate(&other, token).await.err(), invalid);
    let other_token = world.expect_exit(0, "symbolon --identity bot token get other");
    let forged = format!(
        "{}.{}",
        token.rsplit_once('.').unwrap().0,
        other_token.rsplit_once('.').unwrap().1
    );
    assert_eq!(validate(&crm, &forged).await.err(), invalid);

    let mut certificates = call(&client, "FetchX509SVID", "true", &[]).await.unwrap();
    let first = next_message(&mut certificates).await.unwrap();
    assert!(contains(&first, "/billing-bot"));
    world.expect_exit(0, "symbolon ca rekey --leaked");
    assert_ne!(next_message(&mut certificates).await.unwrap(), first);

    world.expect_exit(0, "symbolon agent suspend billing-bot");
    while next_message(&mut certificates).await.is_some() {}
    assert_eq!(certificates.trailers().await.unwrap().unwrap()["grpc-status"], "7");
    world.wait_for_log("run.log", "deleted the token").await;
    assert_eq!(first_message(&client, "FetchJWTSVID", &crm).await.err(), denied);
    eventually("no validation with stale keys", async || {
        validate(&crm, token).await.err() == denied
    })
    .await;
}
