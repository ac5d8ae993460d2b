//! Continues a watch whose position the nodes no longer know (SY0420).

use symbolon_client::{Client, Code, Watch};

use crate::failure::Error;

/// Watches `path` from now on, and returns whether it may have got a value after `position`. A value that a restore
/// after `started_ms` has brought back does not count: it is no newer than the one that the program has, and may no longer work.
pub async fn restart(client: &Client, path: &str, position: u64, started_ms: u64) -> Result<(Watch, bool), Error> {
    let watch = client.watch(path, None).await?;
    let statuses = client.status().await.into_iter().filter_map(|(_, status)| status.ok());
    let losses = statuses.filter_map(|status| status.restore?.cluster_loss());
    let indices: Vec<u64> = losses
        .filter(|loss| loss.time_ms > started_ms)
        .map(|loss| loss.surviving_index)
        .collect();
    let is_agreed = indices.len() >= usize::from(client.roster().threshold);
    let Some(surviving_index) = indices.into_iter().min().filter(|_| is_agreed) else {
        return Ok((watch, true));
    };
    // If in doubt, the program must read its values again.
    let is_known = last_write_index(client, path)
        .await
        .is_ok_and(|index| index <= surviving_index.min(position));
    Ok((watch, !is_known))
}

/// Returns the log index of the newest version of a secret, or of the secrets in a folder. It is 0 if there is none.
async fn last_write_index(client: &Client, path: &str) -> Result<u64, Error> {
    let paths = match path.strip_suffix('/') {
        Some(folder) => client
            .secrets_below(folder)
            .await?
            .iter()
            .map(ToString::to_string)
            .collect(),
        None => vec![path.to_owned()],
    };
    let mut index = 0;
    for path in paths {
        match client.metadata(&path).await {
            Err(error) if error.code == Code::NotFound => {}
            result => index = index.max(result?.versions.last().map_or(0, |version| version.log_index)),
        }
    }
    Ok(index)
}
