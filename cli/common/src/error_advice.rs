//! Advice for each error code. `docs/errors.md` is generated from it.

use symbolon_wire::Code;
use symbolon_wire::codes::Exit;

/// Returns advice on what a user can do about an error with this code.
pub fn advice(code: Code) -> &'static str {
    match code {
        Code::Malformed => {
            "The client and the node are incompatible, or a file was modified. Use matching versions of both. If the error persists, report it."
        }
        Code::UnknownKey => {
            "If the identity was never registered, ask an operator to run `symbolon agent register FILE.pub`. If it has expired or is suspended, an operator runs `symbolon agent change NAME --expires 90d` or `symbolon agent resume NAME`. If it was removed, create a new identity and have it registered. If it was rekeyed, use the identity file with the new keys. `symbolon identity show` prints the current identity, and `--identity` selects another."
        }
        Code::BadPath => {
            "Write paths in lower case. Segments are separated by / and have at most 64 characters from a-z 0-9 - _ . The message says what is wrong, and where."
        }
        Code::Denied => {
            "If a policy denied the request, the `because` lines give its file and line, and an operator can change it (`symbolon policy show --text`). Unless a policy says otherwise, only operators may see policies, agents and audit logs."
        }
        Code::NotFound => {
            "Check the path with `symbolon list FOLDER`, and its versions with `symbolon history PATH`. The version may be deleted, destroyed or expired. A path that policy denies gives SY0403, whether it exists or not."
        }
        Code::TooLarge => {
            "Reduce the size to the limit in the message. A value can have at most 1 MiB, so encrypt larger data, store it elsewhere, and keep only its key in Symbolon."
        }
        Code::WrongCluster => {
            "The command or file belongs to another cluster. Select the right context with `--context`."
        }
        Code::UnknownVersion => "One side is newer than the other. Upgrade the older one.",
        Code::Timeout => {
            "Try again, with a longer `--timeout` if the nodes are far away. `symbolon status` shows which nodes respond."
        }
        Code::Conflict => {
            "Someone else has written a newer version. Check `symbolon history PATH`, which lists the latest version last, before you try again."
        }
        Code::NonceReused => {
            "Two different commands had the same nonce. The usual cause is a cloned machine image or a modified file. Create the command again."
        }
        Code::Expired => {
            "Create the command again. If it expires immediately, compare this machine's clock with the cluster's, using `symbolon doctor`."
        }
        Code::BadSignature => {
            "The signing key is not allowed to sign this, or the command was modified after it was signed. `symbolon command show FILE` shows who has signed what."
        }
        Code::TooFewSignatures => {
            "Save the command with `--save FILE`, have other operators run `symbolon command sign FILE`, then submit it."
        }
        Code::EpochChanged => {
            "The nodes have changed since the client connected. Run the command again, and it will fetch the new roster."
        }
        Code::BadDealing => {
            "The client produced invalid fragments, so it has a bug or is not a Symbolon client. Report this with the client's version."
        }
        Code::BadSession => {
            "The client normally opens a new session automatically. If you see this error, run the command again."
        }
        Code::Exists => {
            "Ids and keys are never reused, and a name belongs to only one active agent at a time. Choose another name, or create a new identity."
        }
        Code::BadPolicy => {
            "The message or its `because` lines give the location. `symbolon policy check FILES` validates policies without a cluster."
        }
        Code::CasRequired => {
            "State which version the write replaces: `symbolon put PATH --cas VERSION`. `symbolon history PATH` lists the versions, and `symbolon metadata set PATH --cas-required false` removes the requirement."
        }
        Code::TooFarBehind => {
            "A node remembers only the last 16 MiB of changes, and only since it started. Note the position in the message, read the watched secrets again (`symbolon list`, `symbolon history`), and then run `symbolon watch PATH --after POSITION`."
        }
        Code::LeaseOver => {
            "An operator revoked the lease, or no gateway could renew it within its TTL. Restart the program. `symbolon run --restart` does that automatically."
        }
        Code::ApprovalMissing => {
            "The approvers can see this request in `symbolon approve`. Run the command again with `--wait 10m` and a `--purpose`, and it continues once they approve."
        }
        Code::TooManyCommands => {
            "Wait and try again. A command stops counting when it expires, usually two minutes after it was created. Spread heavy write loads over several principals."
        }
        Code::Internal => "Check the node's log at the time of the error, and report it.",
        Code::Sealed => {
            "If the node waits for its operators after a restart, each of them runs `symbolon ceremony unseal`. Otherwise its HSM token is missing or rejects it: check the node's log and its HSM, and repair the fault. A running node restarts automatically once the token responds. If the node has exited, start it."
        }
        Code::NotFresh => "The node is lagging. If this persists, check its disk and network with `symbolon status`.",
        Code::NoQuorum => {
            "Too few nodes respond, or they are electing a leader. `symbolon status` shows which nodes are missing."
        }
        Code::Frozen => {
            "Other nodes contradict this node's history or state. Do not restart it, and follow docs/operations/frozen-node.md."
        }
        Code::DiskFull => {
            "Free or add disk space on the node. While its disk is full, the node rejects writes and loses nothing. If `symbolon status` shows `failed`, a disk write or sync failed: check the disk, and restart the node."
        }
        Code::NoValidFragment => {
            "This node cannot contribute to reads of this version, but the others can. If this persists, store the value again."
        }
        Code::Overloaded => "Wait briefly and try again, with fewer concurrent requests.",
        Code::Booting => {
            "Use another node. A restarted node waits until it has heard from all the others, and `symbolon status` shows which ones are missing."
        }
        Code::Superseded => {
            "Two processes are running with the same node's keys. Stop the wrong one, and find out who copied the disk or the HSM token."
        }
        Code::ClockApart => {
            "Correct the node's clock (NTP), and it recovers automatically. `symbolon status` shows which node it is. A node without a quorum also says this, because it gets no new clock readings."
        }
        Code::OutcomeUnknown => {
            "The command may or may not have been applied. `symbolon command submit FILE` sends the same command again, and it is applied at most once."
        }
        Code::Unreachable => {
            "Start the nodes (`symbolon dev` for a local cluster), or check the address and the network with `symbolon doctor`. QUIC uses UDP."
        }
        Code::NoGateway => {
            "`symbolon lease roles` lists the gateways' addresses. Check that you can reach them over TCP, and run `systemctl status symbolon-gateway` on their machines."
        }
        Code::NotTheNode => {
            "Somebody is impersonating a node, the address belongs to another cluster, or the node's disk was rolled back to an earlier boot. Do not continue. Contact your operators, and compare the genesis hash with theirs."
        }
        Code::NodeAtFault => {
            "The named node is faulty or malicious. The value is safe as long as t other nodes are honest. Keep the message, because it contains signed evidence."
        }
        Code::AuthorAtFault => {
            "The writer of this version produced invalid fragments, so nobody can read it. Read an earlier version, and store the value again."
        }
        Code::AuditBroken => {
            "The named audit log was modified, truncated or damaged; the message gives the entry if it is known. Keep that node's disk, and compare its log with those of the other nodes. If an export lacks a file, run `symbolon audit export` again."
        }
        Code::Diverged => {
            "Two nodes show different histories, so one of them is malicious or broken. All nodes have been notified. Stop writing, and contact the operators."
        }
        Code::Local => "The message names the file or setting.",
        Code::Usage => "`symbolon COMMAND --help` shows the usage, with an example.",
    }
}

/// Returns the meaning of an exit code in a few words.
fn exit_meaning(exit: Exit) -> &'static str {
    match exit {
        Exit::Ok => "ok",
        Exit::Failure => "failure",
        Exit::Usage => "usage",
        Exit::LoginNeeded => "identity not accepted",
        Exit::Denied => "denied by policy",
        Exit::ApprovalPending => "approval pending",
        Exit::Unavailable => "sealed or no quorum",
        Exit::NotFound => "not found",
        Exit::Conflict => "conflict",
        Exit::VerificationFailed => "verification failed",
        Exit::Timeout => "timeout",
        Exit::OutcomeUnknown => "outcome unknown",
    }
}

/// Formats the process exit code for an error code, followed by its meaning.
pub fn exit_text(code: Code) -> String {
    let exit = code.exit();
    format!("{} ({})", exit as u8, exit_meaning(exit))
}

/// Generates the text of `docs/errors.md`.
pub fn document() -> String {
    let mut text = String::from(
        "# Error codes\n\n\
         A code never changes its meaning. `symbolon explain SY0403` prints its entry.\n\
         This page is generated by `symbolon explain --all`, and a test checks that it is current.\n\n\
         Exit codes of the command line:",
    );
    let exits = [
        Exit::Ok,
        Exit::Failure,
        Exit::Usage,
        Exit::LoginNeeded,
        Exit::Denied,
        Exit::ApprovalPending,
        Exit::Unavailable,
        Exit::NotFound,
        Exit::Conflict,
        Exit::VerificationFailed,
        Exit::Timeout,
        Exit::OutcomeUnknown,
    ];
    let exits: Vec<String> = exits
        .iter()
        .map(|exit| format!(" {} {}", *exit as u8, exit_meaning(*exit)))
        .collect();
    text.push_str(&exits.join(" ·"));
    text.push_str(".\n\n| Code | Meaning | Exit code | What to do |\n|---|---|---|---|\n");
    for code in Code::ALL {
        text.push_str(&format!(
            "| {code} | {} | {} | {} |\n",
            code.title(),
            exit_text(*code),
            advice(*code)
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_document_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/errors.md");
        let actual = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            actual == document(),
            "docs/errors.md is stale: symbolon explain --all > docs/errors.md"
        );
    }
}
