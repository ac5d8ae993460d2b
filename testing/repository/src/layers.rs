//! The arrows of docs/contributing/architecture.md: which of our crates may depend on which. Dependencies point down only.
//!
//! Only dependencies that are linked into what we ship count. A crate's tests may depend on higher crates.

use std::collections::BTreeSet;

use crate::Finding;

/// Every crate of the workspace, and those of our crates that it may depend on.
pub const ARROWS: &[(&str, &[&str])] = &[
    // Seeded bugs, only in builds with the feature `sabotage`.
    ("symbolon-sabotage", &[]),
    ("symbolon-crypto", &["symbolon-sabotage"]),
    ("symbolon-hsm", &["symbolon-crypto"]),
    ("symbolon-wire", &["symbolon-crypto"]),
    // What clients and nodes both do on a stream, whatever they send.
    ("symbolon-quic", &[]),
    // Fetches one document; knows nothing of clusters.
    ("symbolon-web", &[]),
    (
        "symbolon-logins",
        &["symbolon-wire", "symbolon-crypto", "symbolon-sabotage"],
    ),
    ("symbolon-policy", &["symbolon-crypto", "symbolon-sabotage"]),
    (
        "symbolon-state",
        &[
            "symbolon-policy",
            "symbolon-wire",
            "symbolon-crypto",
            "symbolon-sabotage",
        ],
    ),
    (
        "symbolon-custody",
        &[
            "symbolon-logins",
            "symbolon-state",
            "symbolon-policy",
            "symbolon-wire",
            "symbolon-crypto",
            "symbolon-sabotage",
        ],
    ),
    // Histograms for openraft; no other crate of ours uses them.
    ("base2histogram", &[]),
    ("symbolon-consensus", &["symbolon-crypto", "symbolon-sabotage"]),
    (
        "symbolon-store",
        &["symbolon-consensus", "symbolon-crypto", "symbolon-sabotage"],
    ),
    // What a member does, whatever it runs on: the daemon and the simulation run it.
    (
        "symbolon-member",
        &[
            "symbolon-custody",
            "symbolon-logins",
            "symbolon-store",
            "symbolon-consensus",
            "symbolon-state",
            "symbolon-policy",
            "symbolon-wire",
            "symbolon-crypto",
            "symbolon-sabotage",
        ],
    ),
    (
        "symbolon-node",
        &[
            "symbolon-member",
            // A node that joins is a client until a roster names it.
            "symbolon-client",
            "symbolon-web",
            "symbolon-custody",
            "symbolon-store",
            "symbolon-consensus",
            "symbolon-hsm",
            "symbolon-state",
            "symbolon-wire",
            "symbolon-quic",
            "symbolon-crypto",
            "symbolon-sabotage",
        ],
    ),
    (
        "symbolon-client",
        &[
            "symbolon-wire",
            "symbolon-quic",
            "symbolon-web",
            "symbolon-crypto",
            "symbolon-sabotage",
        ],
    ),
    // The proxy between a program and its APIs; knows nothing of clusters.
    ("symbolon-proxy", &["symbolon-web", "symbolon-crypto"]),
    // Changes passwords where they count; whoever asks brings the records.
    (
        "symbolon-rotation",
        &["symbolon-web", "symbolon-crypto", "symbolon-sabotage"],
    ),
    // The daemon near databases, and its clients. For the cluster it is a client like any other.
    (
        "symbolon-gateway",
        &[
            "symbolon-client",
            "symbolon-rotation",
            "symbolon-web",
            "symbolon-wire",
            "symbolon-crypto",
            "symbolon-sabotage",
        ],
    ),
    // Follows audit logs, and tells people.
    (
        "symbolon-desk",
        &["symbolon-client", "symbolon-web", "symbolon-wire", "symbolon-crypto"],
    ),
    // `symbolon dev` and `symbolon demo` start local clusters.
    (
        "symbolon-cli",
        &[
            "symbolon-client",
            "symbolon-proxy",
            "symbolon-desk",
            "symbolon-gateway",
            "symbolon-web",
            "symbolon-logins",
            "symbolon-rotation",
            "symbolon-policy",
            "symbolon-wire",
            "symbolon-crypto",
            "symbolon-devcluster",
        ],
    ),
    // Makes the tokens of the nodes that it starts. The nodes are processes, so it does not link them.
    (
        "symbolon-devcluster",
        &[
            "symbolon-client",
            "symbolon-policy",
            "symbolon-wire",
            "symbolon-crypto",
            "symbolon-hsm",
        ],
    ),
    // A world for members and clients: networks, disks, clocks, faults, checks. It links no daemon.
    (
        "symbolon-sim",
        &[
            "symbolon-linear",
            "symbolon-client",
            "symbolon-member",
            "symbolon-custody",
            "symbolon-consensus",
            "symbolon-store",
            "symbolon-state",
            "symbolon-policy",
            "symbolon-wire",
            "symbolon-crypto",
            "symbolon-sabotage",
        ],
    ),
    // Checks recorded histories, whatever made them.
    ("symbolon-linear", &[]),
    // Makes disks and tokens misbehave, from outside the process under test.
    ("symbolon-faults", &[]),
    (
        "symbolon-softhsm-tests",
        &["symbolon-hsm", "symbolon-crypto", "symbolon-faults"],
    ),
    // May measure any crate; nothing depends on it.
    (
        "symbolon-benches",
        &[
            "symbolon-gateway",
            "symbolon-devcluster",
            "symbolon-client",
            "symbolon-logins",
            "symbolon-custody",
            "symbolon-store",
            "symbolon-consensus",
            "symbolon-state",
            "symbolon-policy",
            "symbolon-hsm",
            "symbolon-wire",
            "symbolon-crypto",
        ],
    ),
    // Feeds arbitrary bytes to everything that takes input from outside; nothing depends on it.
    (
        "symbolon-fuzz",
        &[
            "symbolon-cli",
            "symbolon-gateway",
            "symbolon-logins",
            "symbolon-proxy",
            "symbolon-rotation",
            "symbolon-client",
            "symbolon-node",
            "symbolon-custody",
            "symbolon-consensus",
            "symbolon-state",
            "symbolon-policy",
            "symbolon-wire",
            "symbolon-crypto",
        ],
    ),
    // Reads the list of seeded bugs.
    ("symbolon-repo-tests", &["symbolon-sabotage"]),
];

/// Crates that must not depend on another at any depth, and why.
pub const KEPT_OUT: &[(&str, &str, &str)] = &[
    ("symbolon-client", "cedar-policy", "clients ask, nodes decide"),
    ("symbolon-consensus", "cedar-policy", "consensus agrees on opaque bytes"),
    ("symbolon-store", "cedar-policy", "the store decides nothing"),
    (
        "symbolon-crypto",
        "librocksdb-sys",
        "`make check` builds without RocksDB",
    ),
    ("symbolon-hsm", "librocksdb-sys", "`make check` builds without RocksDB"),
    ("symbolon-wire", "librocksdb-sys", "`make check` builds without RocksDB"),
    (
        "symbolon-policy",
        "librocksdb-sys",
        "`make check` builds without RocksDB",
    ),
    (
        "symbolon-state",
        "librocksdb-sys",
        "`make check` builds without RocksDB",
    ),
    (
        "symbolon-custody",
        "librocksdb-sys",
        "`make check` builds without RocksDB",
    ),
    (
        "symbolon-consensus",
        "librocksdb-sys",
        "`make check` builds without RocksDB",
    ),
    (
        "symbolon-client",
        "librocksdb-sys",
        "`make check` builds without RocksDB",
    ),
    ("symbolon-cli", "librocksdb-sys", "`make check` builds without RocksDB"),
    (
        "symbolon-repo-tests",
        "librocksdb-sys",
        "`make check` builds without RocksDB",
    ),
    (
        "symbolon-softhsm-tests",
        "librocksdb-sys",
        "`make check` builds without RocksDB",
    ),
];

/// One dependency: the crate and what it depends on.
pub type Edge = (String, String);

/// Checks the edges between the crates `members` against the table.
#[must_use]
pub fn check(members: &[String], edges: &[Edge]) -> Vec<Finding> {
    let listed: BTreeSet<&str> = ARROWS.iter().map(|(name, _)| *name).collect();
    let unlisted = members
        .iter()
        .filter(|member| !listed.contains(member.as_str()))
        .map(|member| Finding::new(member, "is not in the table of arrows (repo-tests/src/arrows.rs)"));
    let upwards = edges
        .iter()
        .filter(|(from, to)| members.contains(from) && members.contains(to) && !may(from, to))
        .map(|(from, to)| {
            Finding::new(
                from,
                format!("may not depend on {to} (docs/contributing/architecture.md)"),
            )
        });
    unlisted.chain(upwards).collect()
}

fn may(from: &str, to: &str) -> bool {
    ARROWS.iter().any(|(name, below)| *name == from && below.contains(&to))
}

/// Checks [`KEPT_OUT`]. `edges` are the dependencies of all packages, ours and others'.
#[must_use]
pub fn check_kept_out(edges: &[Edge]) -> Vec<Finding> {
    KEPT_OUT
        .iter()
        .filter(|(from, to, _)| reaches(edges, from, to))
        .map(|(from, to, why)| Finding::new(*from, format!("is built from {to} at some depth, but {why}")))
        .collect()
}

fn reaches(edges: &[Edge], from: &str, to: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut open = vec![from];
    while let Some(next) = open.pop() {
        if next == to {
            return true;
        }
        if seen.insert(next) {
            open.extend(
                edges
                    .iter()
                    .filter(|(above, _)| above == next)
                    .map(|(_, below)| below.as_str()),
            );
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edge(from: &str, to: &str) -> Edge {
        (from.to_owned(), to.to_owned())
    }

    fn members() -> Vec<String> {
        ARROWS.iter().map(|(name, _)| (*name).to_owned()).collect()
    }

    #[test]
    fn the_drawn_arrows_pass() {
        let drawn: Vec<Edge> = ARROWS
            .iter()
            .flat_map(|(from, below)| below.iter().map(|to| edge(from, to)))
            .collect();
        assert_eq!(check(&members(), &drawn), []);
    }

    #[test]
    fn no_arrow_points_back() {
        for (from, below) in ARROWS {
            for to in *below {
                assert!(!may(to, from), "{from} and {to} may depend on each other");
            }
        }
    }

    #[test]
    fn an_arrow_upwards_is_found() {
        for (from, to) in [
            ("symbolon-crypto", "symbolon-wire"),
            ("symbolon-client", "symbolon-state"),
            ("symbolon-consensus", "symbolon-wire"),
            ("symbolon-hsm", "symbolon-node"),
        ] {
            let found = check(&members(), &[edge(from, to)]);
            assert_eq!(
                found,
                [Finding::new(
                    from,
                    format!("may not depend on {to} (docs/contributing/architecture.md)")
                )]
            );
        }
    }

    #[test]
    fn a_crate_missing_from_the_table_is_found() {
        let found = check(&["symbolon-new".to_owned()], &[]);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].place, "symbolon-new");
    }

    #[test]
    fn external_crates_are_ignored() {
        assert_eq!(check(&members(), &[edge("symbolon-crypto", "sha2")]), []);
    }

    #[test]
    fn what_is_kept_out_is_found_at_any_depth() {
        let edges = [
            edge("symbolon-client", "helper"),
            edge("helper", "deeper"),
            edge("deeper", "cedar-policy"),
        ];
        let found = check_kept_out(&edges);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].place, "symbolon-client");
        assert_eq!(check_kept_out(&edges[..2]), []);
    }

    #[test]
    fn dependency_cycles_terminate() {
        let circle = [edge("symbolon-client", "a"), edge("a", "b"), edge("b", "a")];
        assert_eq!(check_kept_out(&circle), []);
    }
}
