//! Follows the chain of rosters from the pinned genesis roster to the newest one. Signatures lead from each roster to
//! the next, so any node may provide them, even one that has not proven its identity yet.

use std::time::Duration;

use symbolon_crypto::Hash;
use symbolon_crypto::provider::AwsLc;
use symbolon_wire::limits::RESPONSE_BYTES_MAX;
use symbolon_wire::reply::decode_response;
use symbolon_wire::rosters::Rosters;
use symbolon_wire::statements::roster_hash;
use symbolon_wire::v1;
use symbolon_wire::v1::{request::Kind, response::Result as Answer};

use crate::hello::pinned_roster;
use crate::link::UnverifiedLink;
use crate::query::encode;

/// Fetches all rosters from a node, up to the newest one that it has. Verifies their chain, starting from the trusted
/// `genesis_hash`.
pub(crate) async fn fetch_roster_chain(
    connection: &UnverifiedLink,
    genesis_hash: &Hash,
    timeout: Duration,
) -> Result<Rosters, String> {
    let hello = &connection.hello;
    let genesis = pinned_roster(hello, genesis_hash).map_err(|error| error.to_string())?;
    let mut rosters = Rosters::since(genesis);
    let newest_hash = hello.rosters.last().map(|roster| roster_hash(&roster.body));
    let fetch_steps = async {
        while rosters.all().all(|roster| Some(roster.hash) != newest_hash) {
            let steps = steps_after(connection, rosters.newest().version).await?;
            if steps.is_empty() {
                return Err("it presented a newer roster, but not the signed steps that lead to it".to_owned());
            }
            for step in &steps {
                rosters.follow(step, &AwsLc).map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    };
    let result = tokio::time::timeout(timeout, fetch_steps).await;
    result.map_err(|_| format!("it did not send its rosters within {} ms", timeout.as_millis()))??;
    Ok(rosters)
}

async fn steps_after(connection: &UnverifiedLink, version: u64) -> Result<Vec<v1::RosterStep>, String> {
    let request = encode(Kind::Rosters(v1::RostersRequest { after: version }));
    let frame = connection.link.exchange(request, RESPONSE_BYTES_MAX).await;
    let (response, _) =
        decode_response(frame.map_err(|error| error.to_string())?).map_err(|error| error.to_string())?;
    match response.result {
        Some(Answer::Rosters(reply)) => Ok(reply.steps),
        Some(Answer::Error(error)) => Err(error.message),
        _ => Err("it did not answer with its rosters".to_owned()),
    }
}
