//! The layering rules of docs/contributing/architecture.md: which of our crates may depend on which.
//!
//! Only dependencies that are linked into what we ship count. A crate's tests may depend on higher crates.

use std::collections::BTreeSet;

use crate::Finding;

/// The directory of every crate, from the highest layer to the lowest. A crate may depend only on those below it.
const LAYERS: &[&str] = &[
    "benches",
    "softhsm-tests",
    "testing/boot-model",
    "testing/cluster",
    "testing/fuzz",
    "testing/repository",
    "testing/simulation",
    "testing/linearizability",
    "testing/fault-injection",
    "cli",
    "cli/console",
    "cli/report",
    "cli/demos",
    "cli/import",
    "cli/recovery",
    "cli/monitor",
    "cli/mcp",
    "cli/run",
    "cli/scan",
    "cli/cert",
    "cli/token",
    "cli/data",
    "cli/common",
    "cli/baseline",
    "cli/audit",
    "cli/devcluster",
    "cli/proxy",
    "cli/tokenizer",
    "gateway",
    "gateway/accounts",
    "node",
    "node/core",
    "node/custody",
    "node/state",
    "node/store",
    "client/nodejs",
    "client/python",
    "client/sdk",
    "client/leases",
    "client/values",
    "client/settings",
    "client",
    "protocol/credentials",
    "protocol/logins",
    "protocol/policy",
    "protocol/wire",
    "protocol/quic",
    "protocol/http",
    "consensus",
    "consensus/histogram",
    "crypto/hsm",
    "crypto",
    // Any crate may contain seeded bugs, behind its feature `sabotage`.
    "testing/sabotage",
];

/// Top-level directories that contain no crate.
const OTHER_DIRECTORIES: [&str; 2] = ["docs", "scripts"];

/// Top-level directories of code that talks to a cluster from outside. It never links server code.
const CLIENT_SIDE: [&str; 3] = ["cli", "gateway", "client"];
/// Top-level directories of server code.
const SERVER_SIDE: [&str; 2] = ["node", "consensus"];

/// Forbidden dependencies at any depth, as the crate, the dependency and the reason.
const FORBIDDEN_DEPENDENCIES: &[(&str, &str, &str)] = &[
    ("symbolon-client", "cedar-policy", "only nodes evaluate policies"),
    ("symbolon-settings", "clap", "libraries use it too"),
    ("symbolon-sdk", "cedar-policy", "only nodes evaluate policies"),
    ("symbolon-sdk", "clap", "it is a library"),
    (
        "symbolon-sdk",
        "symbolon-accounts",
        "programs bring their own database drivers",
    ),
    ("symbolon-consensus", "cedar-policy", "consensus agrees on opaque bytes"),
    ("symbolon-store", "cedar-policy", "the store decides nothing"),
    ("symbolon-store", "symbolon-wire", "the store holds opaque bytes"),
    ("symbolon-proxy", "symbolon-wire", "the proxy knows nothing of clusters"),
    ("symbolon-accounts", "symbolon-wire", "its caller supplies the records"),
    ("symbolon-state", "symbolon-consensus", "the state machine is pure"),
    ("symbolon-custody", "symbolon-consensus", "custody is pure"),
    ("symbolon-node-core", "symbolon-quic", "its caller supplies the network"),
    ("symbolon-simulation", "symbolon-node", "it simulates the daemon's IO"),
];

/// Crates that `make check` builds, and that therefore must not need RocksDB.
const WITHOUT_ROCKSDB: &[&str] = &[
    "symbolon-cli",
    "symbolon-client",
    "symbolon-consensus",
    "symbolon-crypto",
    "symbolon-custody",
    "symbolon-hsm",
    "symbolon-policy",
    "symbolon-repository",
    "symbolon-softhsm-tests",
    "symbolon-state",
    "symbolon-wire",
];

/// One dependency: the crate and what it depends on.
pub type Edge = (String, String);

/// A crate of the workspace.
#[derive(Debug, Clone)]
pub struct Member {
    /// The crate's package name.
    pub name: String,
    /// The crate's directory, relative to the repository's root.
    pub directory: String,
}

/// Checks that every crate has a layer, and that dependencies between `members` follow the rules.
#[must_use]
pub fn check(members: &[Member], edges: &[Edge]) -> Vec<Finding> {
    let directory_of = |name: &str| {
        let member = members.iter().find(|member| member.name == name)?;
        Some(member.directory.as_str())
    };
    let unlisted = members
        .iter()
        .filter(|member| layer(&member.directory).is_none())
        .map(|member| Finding::new(&member.name, "has no layer in testing/repository/src/layers.rs"));
    let forbidden = edges.iter().filter_map(|(from, to)| {
        let allowed = may_depend(directory_of(from)?, directory_of(to)?);
        (!allowed).then(|| {
            Finding::new(
                from,
                format!("may not depend on {to} (docs/contributing/architecture.md)"),
            )
        })
    });
    unlisted.chain(forbidden).collect()
}

fn layer(directory: &str) -> Option<usize> {
    LAYERS.iter().position(|listed| *listed == directory)
}

fn top_level(path: &str) -> &str {
    path.split_once('/').map_or(path, |(top, _)| top)
}

fn may_depend(from: &str, to: &str) -> bool {
    let links_server_code = CLIENT_SIDE.contains(&top_level(from)) && SERVER_SIDE.contains(&top_level(to));
    layer(from) < layer(to) && !links_server_code
}

/// Checks that `files` add no top-level directory, apart from hidden ones.
#[must_use]
pub fn check_top_level(files: &[String]) -> Vec<Finding> {
    let known: BTreeSet<&str> = LAYERS
        .iter()
        .map(|path| top_level(path))
        .chain(OTHER_DIRECTORIES)
        .collect();
    let present: BTreeSet<&str> = files.iter().filter_map(|file| Some(file.split_once('/')?.0)).collect();
    present
        .difference(&known)
        .filter(|directory| !directory.starts_with('.'))
        .map(|directory| {
            Finding::new(
                *directory,
                "is a new top-level directory; move it under the program that it serves",
            )
        })
        .collect()
}

/// Checks that the rules name existing crates. A rule about a renamed crate would check nothing.
#[must_use]
pub fn check_names(members: &[Member]) -> Vec<Finding> {
    exclusions()
        .flat_map(|(from, to, _)| [from, to])
        .filter(|name| name.starts_with("symbolon-") && !members.iter().any(|member| member.name == *name))
        .map(|name| Finding::new(name, "is named in testing/repository/src/layers.rs, but does not exist"))
        .collect()
}

fn exclusions() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let rocksdb = WITHOUT_ROCKSDB
        .iter()
        .map(|name| (*name, "librocksdb-sys", "`make check` builds without RocksDB"));
    FORBIDDEN_DEPENDENCIES.iter().copied().chain(rocksdb)
}

/// Checks the dependencies that are forbidden at any depth. `edges` are those of all packages, ours and others'.
#[must_use]
pub fn check_forbidden_dependencies(edges: &[Edge]) -> Vec<Finding> {
    exclusions()
        .filter(|(from, to, _)| reaches(edges, from, to))
        .map(|(from, to, reason)| Finding::new(from, format!("is built from {to} at some depth, but {reason}")))
        .collect()
}

fn reaches(edges: &[Edge], from: &str, to: &str) -> bool {
    let mut seen = BTreeSet::new();
    let mut stack = vec![from];
    while let Some(next) = stack.pop() {
        if next == to {
            return true;
        }
        if seen.insert(next) {
            stack.extend(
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

    /// Returns a crate that is named after its directory.
    fn member(directory: &str) -> Member {
        Member {
            name: directory.to_owned(),
            directory: directory.to_owned(),
        }
    }

    fn violations(from: &str, to: &str) -> usize {
        let members: Vec<Member> = LAYERS.iter().copied().map(member).collect();
        check(&members, &[edge(from, to)]).len()
    }

    #[test]
    fn dependencies_on_lower_layers_and_on_external_crates_pass() {
        for (from, to) in [
            ("cli", "client"),
            ("node/core", "consensus"),
            ("crypto", "testing/sabotage"),
            ("crypto", "sha2"),
        ] {
            assert_eq!(violations(from, to), 0, "{from} on {to}");
        }
    }

    #[test]
    fn a_dependency_on_a_higher_layer_is_found() {
        for (from, to) in [
            ("crypto", "protocol/wire"),
            ("consensus", "protocol/wire"),
            ("crypto/hsm", "node"),
            ("node/state", "node/core"),
            ("cli", "testing/fault-injection"),
        ] {
            assert_eq!(violations(from, to), 1, "{from} on {to}");
        }
    }

    #[test]
    fn client_side_code_may_not_link_server_code() {
        for (from, to) in [
            ("cli", "node/state"),
            ("gateway/accounts", "node"),
            ("client", "consensus"),
        ] {
            assert_eq!(violations(from, to), 1, "{from} on {to}");
        }
    }

    #[test]
    fn a_crate_without_a_layer_is_found() {
        assert_eq!(check(&[member("cli/new")], &[]).len(), 1);
    }

    #[test]
    fn a_new_top_level_directory_is_found() {
        let files = [
            "README.md",
            ".ci/run",
            "docs/cli.md",
            "cli/Cargo.toml",
            "tools/a",
            "tools/b",
        ];
        let findings = check_top_level(&files.map(str::to_owned));
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].location, "tools");
    }

    #[test]
    fn a_rule_about_a_missing_crate_is_found() {
        assert!(
            check_names(&[])
                .iter()
                .any(|finding| finding.location == "symbolon-client")
        );
    }

    #[test]
    fn what_is_kept_out_is_found_at_any_depth() {
        let edges = [
            edge("symbolon-client", "helper"),
            edge("helper", "deeper"),
            edge("deeper", "cedar-policy"),
        ];
        let findings = check_forbidden_dependencies(&edges);
        assert_eq!(findings.len(), 1);
        assert_eq!(findings[0].location, "symbolon-client");
        assert_eq!(check_forbidden_dependencies(&edges[..2]), []);
    }

    #[test]
    fn dependency_cycles_terminate() {
        let cycle = [edge("symbolon-client", "a"), edge("a", "b"), edge("b", "a")];
        assert_eq!(check_forbidden_dependencies(&cycle), []);
    }
}
