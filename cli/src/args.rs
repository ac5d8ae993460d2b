//! The grammar of the command line. Each verb's module defines its own arguments.

use clap::{Parser, Subcommand};
use symbolon_cli_common::settings::Global;

use crate::verbs;

/// Symbolon: secrets that no single node can read.
#[derive(Debug, Parser)]
#[command(
    name = "symbolon",
    version,
    max_term_width = 100,
    help_template = first_page(),
    after_help = "Example:\n  symbolon dev                       # a cluster on this machine, in one terminal\n  \
                  symbolon put prod/stripe/key @key  # in another\n  symbolon get prod/stripe/key --reveal\n\n\
                  Exit codes: 0 ok, 1 failure, 2 usage, 3 identity not accepted, 4 denied by policy,\n\
                  5 approval missing, 6 sealed or no quorum, 7 not found, 8 conflict, 9 verification failed,\n\
                  10 timeout, 11 outcome unknown."
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// The verbs as `--help` shows them: what people need every day comes first.
const GROUPS: [(&str, &[&str]); 7] = [
    (
        "Secrets",
        &[
            "put", "get", "edit", "list", "scan", "import", "history", "watch", "metadata", "delete", "undelete",
            "destroy",
        ],
    ),
    ("Programs that use them", &["run", "mcp", "runs"]),
    (
        "Accounts for one run, and passwords that change themselves",
        &["database", "gateway", "lease", "rotation"],
    ),
    (
        "Who may do what",
        &[
            "access", "policy", "agent", "join", "allow", "approve", "issuer", "identity",
        ],
    ),
    ("Who did what", &["audit", "notify"]),
    (
        "Clusters",
        &[
            "dev", "demo", "status", "doctor", "init", "node", "operator", "ceremony", "command",
        ],
    ),
    ("Help", &["explain", "completions", "man", "help"]),
];

/// The layout of the help without a verb: clap has no groups of verbs.
fn first_page() -> String {
    let all = Verb::augment_subcommands(clap::Command::new("symbolon"));
    let mut page = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, verbs) in GROUPS {
        page.push_str(&format!("\n{title}:\n"));
        for verb in verbs {
            let about = all.find_subcommand(verb).and_then(clap::Command::get_about);
            let about = about.map_or_else(|| "Show the help of a command".to_owned(), ToString::to_string);
            page.push_str(&format!("  {verb:<12} {about}\n"));
        }
    }
    page + "\nOptions:\n{options}{after-help}"
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run a cluster on this machine until Ctrl-C
    Dev(verbs::dev::Dev),
    /// Show on real processes that no node ever holds a value
    Demo(symbolon_demos::Demo),
    /// Make the genesis roster of a new cluster
    Init(verbs::init::Init),
    /// Make, list, add, remove or replace operators
    #[command(subcommand)]
    Operator(verbs::operators::Operator),
    /// Put new nodes in the places of lost ones
    #[command(subcommand)]
    Node(verbs::node::Node),
    /// Make unseal keys with other operators, and open nodes with them
    #[command(subcommand)]
    Ceremony(verbs::ceremony::Ceremony),
    /// Make or show an identity
    #[command(subcommand)]
    Identity(verbs::identity::Identity),
    /// Store a value as a new version of a secret
    Put(verbs::secrets::Put),
    /// Read a value
    Get(verbs::secrets::Get),
    /// Change a value in your editor
    Edit(verbs::edit::Edit),
    /// Find the keys that lie around in files and in git, offline
    Scan(symbolon_scan::Scan),
    /// Take over secrets from .env files, Vault, folders, other clusters
    Import(verbs::import::Import),
    /// List a folder
    List(verbs::list::List),
    /// Hide versions of a secret
    Delete(verbs::versions::Delete),
    /// Show hidden versions again
    Undelete(verbs::versions::Undelete),
    /// Destroy versions of a secret for good
    Destroy(verbs::versions::Destroy),
    /// Show a secret's versions: live, hidden, expired or destroyed
    History(verbs::history::History),
    /// Report each change of a secret or folder as it happens
    Watch(verbs::watch::Watch),
    /// Show or change a secret's unencrypted metadata
    #[command(subcommand)]
    Metadata(verbs::metadata::Metadata),
    /// Apply, show or check policies
    #[command(subcommand)]
    Policy(verbs::policy::Policy),
    /// Register, list, change, suspend or remove agents
    #[command(subcommand)]
    Agent(verbs::agent::Agent),
    /// Give this machine an identity, with an operator's invitation
    Join(verbs::join::Join),
    /// Accept tokens of GitHub, GitLab, Kubernetes and other platforms
    #[command(subcommand)]
    Issuer(verbs::issuer::Issuer),
    /// Let an agent, a repository's jobs or a pod read secrets
    Allow(Box<verbs::allow::Allow>),
    /// See who waits for an approval; give one for a time, or refuse
    Approve(verbs::approve::Approve),
    /// Tell a chat of missing approvals, alerts and operators' changes
    Notify(verbs::notify::Notify),
    /// Add a database for leases and rotations
    #[command(subcommand)]
    Database(verbs::rotation::databases::Databases),
    /// Serve leases and rotations, on a machine near the databases
    Gateway(verbs::gateway::Gateway),
    /// Give programs database accounts that end with them
    #[command(subcommand)]
    Lease(verbs::lease::Leases),
    /// Change passwords regularly, or now, without an outage
    #[command(subcommand)]
    Rotation(verbs::rotation::Rotations),
    /// Show what an agent may read, or who may read a secret
    Access(verbs::access::Access),
    /// Run a command with secrets, or with keys that it can only use
    Run(Box<symbolon_run::Run>),
    /// Take keys out of MCP clients' settings; servers still use them
    #[command(subcommand)]
    Mcp(symbolon_mcp::Mcp),
    /// Show what commands did with keys through --proxy
    Runs(symbolon_run::runs::Runs),
    /// Show every node's state
    Status(verbs::status::Status),
    /// Show, verify or export the nodes' audit logs
    #[command(subcommand)]
    Audit(verbs::audit::Audit),
    /// Check this machine's settings and its way to the cluster
    Doctor(verbs::doctor::Doctor),
    /// Show, sign or submit a command that needs several signatures
    #[command(subcommand)]
    Command(verbs::command::Command),
    /// Explain an error code
    Explain(verbs::docs::Explain),
    /// Print completions for a shell
    Completions(verbs::docs::Completions),
    /// Write manual pages
    Man(verbs::docs::Man),
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    /// Finds every verb that runs without a subcommand, with its full name.
    fn verbs(command: &clap::Command, path: &str, found: &mut Vec<(String, clap::Command)>) {
        if !command.is_subcommand_required_set() {
            found.push((path.to_owned(), command.clone()));
        }
        for child in command.get_subcommands().filter(|child| child.get_name() != "help") {
            verbs(child, &format!("{path} {}", child.get_name()), found);
        }
    }

    #[test]
    fn the_first_page_shows_each_verb_once_in_80_columns() {
        let all = Arguments::command();
        let mut verbs: Vec<&str> = all.get_subcommands().map(clap::Command::get_name).collect();
        let mut shown: Vec<&str> = GROUPS.iter().flat_map(|(_, verbs)| *verbs).copied().collect();
        shown.retain(|verb| *verb != "help");
        verbs.sort_unstable();
        shown.sort_unstable();
        assert_eq!(shown, verbs);
        let page = first_page();
        assert!(page.lines().all(|line| line.chars().count() <= 80), "{page}");
    }

    #[test]
    fn the_grammar_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_help_of_each_verb_has_an_example() {
        let mut found = Vec::new();
        verbs(&Arguments::command(), "symbolon", &mut found);
        assert!(found.len() > 20);
        for (path, command) in found {
            let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(
                after.starts_with("Example") && after.contains("symbolon "),
                "{path} has no example"
            );
        }
    }

    #[test]
    fn the_page_of_commands_has_each_verb_and_no_other() {
        let page = include_str!("../../docs/cli.md");
        let mut found = Vec::new();
        verbs(&Arguments::command(), "", &mut found);
        let rows: Vec<String> = found
            .iter()
            .map(|(path, command)| format!("| `{}` | {} |", path.trim(), command.get_about().unwrap()))
            .collect();
        let missing: Vec<&String> = rows.iter().filter(|row| !page.contains(*row)).collect();
        assert!(missing.is_empty(), "docs/cli.md lacks {missing:#?}");
        assert_eq!(
            page.matches("\n| `").count(),
            rows.len(),
            "docs/cli.md has rows of no command"
        );
    }

    #[test]
    fn the_help_of_each_verb_is_unchanged() {
        let mut found = Vec::new();
        let mut root = Arguments::command().term_width(100);
        root.build();
        verbs(&root, "symbolon", &mut found);
        let page = |(path, mut command): (String, clap::Command)| {
            let help = command.render_help().to_string();
            // All verbs have the same settings; only the root's page shows them.
            let (before, rest) = help.split_once("Settings:\n").unwrap_or((&help, ""));
            let after = rest.split_once("\n\n").map_or("", |(_, after)| after);
            format!("━━━ {path}\n{before}{after}\n")
        };
        let pages: String = found.into_iter().map(page).collect();
        insta::assert_snapshot!("help", format!("{}\n{pages}", root.render_help()));
    }
}
