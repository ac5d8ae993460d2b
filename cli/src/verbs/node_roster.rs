//! `node accept-roster`: accepts an older roster, after the cluster was restored from backups that predate a change of
//! nodes.

use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::{Record, printable, say};
use symbolon_cli_common::session::{detect_roster_rollback, endpoint, roster_file};
use symbolon_cli_common::settings::{Readers, Settings, replace_file};
use symbolon_wire::roster::Roster;

/// Runs `node accept-roster`.
pub(super) async fn accept(yes: bool, settings: &Settings) -> Result<u8, Error> {
    let endpoint = endpoint(settings)?;
    let Some((known_rosters, cluster_rosters)) = detect_roster_rollback(settings, &endpoint).await? else {
        say(
            "the cluster's roster is not older than the one that this machine knows: nothing to accept\n\
             if a node still has a change of nodes that a restore has lost, stop it first: docs/operations/frozen-node.md",
        );
        return Ok(DONE);
    };
    say(&format!(
        "this machine knows {}\nthe cluster shows  {}\n\
         warning: replaced nodes are trusted again under that roster. Accept it only if operators have restored the cluster",
        describe(known_rosters.newest()),
        describe(cluster_rosters.newest())
    ));
    if !yes {
        confirmation::confirm("Accept?")?;
    }
    replace_file(
        &roster_file(settings, &endpoint),
        &cluster_rosters.encoded(),
        Readers::Owner,
    )?;
    settings
        .output
        .one(&Record::new().with("roster", cluster_rosters.newest().version))?;
    Ok(DONE)
}

/// Describes a roster's version and nodes in one line.
fn describe(roster: &Roster) -> String {
    let nodes = roster.nodes.iter();
    let nodes = nodes.map(|node| format!("node {} at {}", node.index, printable(&node.address)));
    format!("roster {}: {}", roster.version, Vec::from_iter(nodes).join(", "))
}
