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
    help_template = top_level_help_template(),
    after_help = "Example:\n  symbolon dev                       # starts a local cluster\n  \
                  symbolon put prod/stripe/key @key  # in a second terminal\n  symbolon get prod/stripe/key --reveal\n\n\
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

/// The groups in which `--help` lists the commands, with the most frequently used ones first.
const HELP_GROUPS: [(&str, &[&str]); 9] = [
    (
        "Secrets",
        &[
            "put", "get", "edit", "list", "scan", "import", "history", "watch", "metadata", "delete", "undelete",
            "destroy",
        ],
    ),
    ("Running programs", &["run", "mcp", "runs"]),
    (
        "Dynamic credentials and rotation",
        &["database", "gateway", "lease", "rotation"],
    ),
    ("Workload identity", &["token", "ca", "cert"]),
    ("Tokenization", &["data"]),
    (
        "Access control",
        &[
            "access", "policy", "agent", "join", "allow", "approve", "issuer", "identity",
        ],
    ),
    ("Auditing", &["console", "audit", "notify"]),
    (
        "Cluster administration",
        &[
            "dev", "demo", "status", "doctor", "init", "node", "recover", "operator", "ceremony", "command",
        ],
    ),
    ("Help", &["explain", "completions", "man", "help"]),
];

/// Builds the template of the top-level help, because clap cannot group subcommands.
fn top_level_help_template() -> String {
    let root = Verb::augment_subcommands(clap::Command::new("symbolon"));
    let mut page = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, verbs) in HELP_GROUPS {
        page.push_str(&format!("\n{title}:\n"));
        for verb in verbs {
            let about = root.find_subcommand(verb).and_then(clap::Command::get_about);
            let about = about.map_or_else(|| "Show the help of a command".to_owned(), ToString::to_string);
            page.push_str(&format!("  {verb:<12} {about}\n"));
        }
    }
    page + "\nOptions:\n{options}{after-help}"
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run a local development cluster until Ctrl-C
    Dev(verbs::dev::Dev),
    /// Demonstrate on real processes that no node ever holds a value
    Demo(symbolon_demos::Demo),
    /// Create the genesis roster of a new cluster
    Init(verbs::init::Init),
    /// Create, list, add, remove or replace operators
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon operator list\n  \
                      symbolon operator new spiffe://acme/operator/eve --out eve.identity\n  \
                      symbolon operator add eve.identity.pub"
    )]
    Operator(verbs::operators::Operator),
    /// Replace or move nodes
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon node replace 3                  # prints the commands to run\n  \
                      symbolon node replace 3 node-4.toml      # replaces node 3 with node 4"
    )]
    Node(verbs::node::Node),
    /// Repeat the revocations that a restored cluster has lost
    Recover(symbolon_recovery::Recover),
    /// Create unseal keys, and unseal nodes with other operators
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon ceremony rehearse               # on a local cluster\n  \
                      symbolon ceremony init keys.ceremony     # each operator in turn\n  \
                      symbolon ceremony unseal"
    )]
    Ceremony(verbs::ceremony::Ceremony),
    /// Create or show an identity
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon identity new spiffe://acme/agent/billing-bot --out bot.identity\n  \
                      symbolon identity show --identity bot.identity"
    )]
    Identity(verbs::identity::Identity),
    /// Store a new version of a secret
    Put(verbs::secrets::Put),
    /// Read a secret
    Get(verbs::secrets::Get),
    /// Edit a secret in your editor
    Edit(verbs::edit::Edit),
    /// Scan files and git history for plaintext secrets
    Scan(symbolon_scan::Scan),
    /// Import secrets from .env files, Vault or another cluster
    Import(symbolon_import::Import),
    /// List the secrets in a folder
    List(verbs::list::List),
    /// Delete versions of a secret; undelete restores them
    Delete(verbs::versions::Delete),
    /// Restore deleted versions of a secret
    Undelete(verbs::versions::Undelete),
    /// Destroy versions of a secret permanently
    Destroy(verbs::versions::Destroy),
    /// List the versions of a secret
    History(verbs::history::History),
    /// Watch a secret or folder for changes
    Watch(verbs::watch::Watch),
    /// Show or change a secret's unencrypted metadata
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon metadata get prod/stripe/key\n  \
                      symbolon metadata set prod/stripe/key owner=billing rotate=2027-01"
    )]
    Metadata(verbs::metadata::Metadata),
    /// Apply, show, validate or test policies
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon policy check policies/\n  \
                      symbolon policy apply policies/ --dry-run     # shows what would change\n  \
                      symbolon policy apply policies/"
    )]
    Policy(verbs::policy::Policy),
    /// Register, list, change, suspend or remove agents
    #[command(
        subcommand,
        after_help = "Example:\n  \
                      symbolon agent register bot.identity.pub --owner ada@acme --purpose invoices --expires 90d\n  \
                      symbolon agent list\n  \
                      symbolon agent suspend billing-bot"
    )]
    Agent(verbs::agent::Agent),
    /// Join a cluster with an invitation
    Join(verbs::join::Join),
    /// Manage OIDC issuers, such as GitHub, GitLab and Kubernetes
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon issuer add github\n  \
                      symbolon issuer add kubernetes --name prod-k8s --kubectl\n  \
                      symbolon issuer list"
    )]
    Issuer(verbs::issuer::Issuer),
    /// Issue JWTs with which agents log in to clouds and APIs
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon token setup https://id.acme.example\n  \
                      symbolon token add reports --aws arn:aws:iam::123456789012:role/reports\n  \
                      symbolon run --token reports -- aws s3 ls"
    )]
    Token(verbs::token::Token),
    /// Set up the certificate authority, and replace its key
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon ca setup\n  symbolon allow db-1 --host db.acme.example --expires 365d"
    )]
    Ca(verbs::ca::Ca),
    /// Keep a server's certificate renewed; list or revoke certificates
    Cert(Box<symbolon_cert::Cert>),
    /// Replace personal data with stand-ins; reveal or erase people
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon data add research patients.csv\n  symbolon data hide research patients.csv"
    )]
    Data(verbs::data::Data),
    /// Give an agent, a CI job or a pod secrets, tokens or certificates
    Allow(Box<verbs::allow::Allow>),
    /// List, approve or refuse requests for just-in-time access
    Approve(verbs::approve::Approve),
    /// Send approval requests and alerts to Slack, Teams or a webhook
    Notify(verbs::notify::Notify),
    /// Manage the databases for leases and rotation
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon database add main postgres://admin@db.acme.example/shop --gateway gw-1\n  \
                      symbolon database list"
    )]
    Database(verbs::rotation::databases::Databases),
    /// Run the gateway that serves leases and rotations
    Gateway(verbs::gateway::Gateway),
    /// Manage dynamic database credentials
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon lease add main/orders --like orders\n  \
                      symbolon lease list\n  \
                      symbolon lease revoke main/orders      # all leases of this role"
    )]
    Lease(verbs::lease::Leases),
    /// Rotate passwords and API keys
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon rotation add prod/shop/db --database main --every 30d\n  \
                      symbolon rotation list\n  \
                      symbolon rotation run prod/shop/db      # rotates it now"
    )]
    Rotation(verbs::rotation::Rotations),
    /// Show what an agent may read, or who may read a secret
    Access(verbs::access::Access),
    /// Run a command with secrets, or behind the credential proxy
    Run(Box<symbolon_run::Run>),
    /// Run MCP servers without storing their keys in client settings
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon mcp import --to prod/mcp      # from the settings of MCP clients\n  \
                      symbolon mcp list\n  \
                      symbolon mcp allow github 'get_*'      # all tools whose names match"
    )]
    Mcp(symbolon_mcp::Mcp),
    /// Show the requests that commands made through the proxy
    Runs(symbolon_run::runs::Runs),
    /// Show the state of every node
    Status(verbs::status::Status),
    /// Open a read-only dashboard in your browser
    Console(verbs::console::Console),
    /// Search, verify or export the audit logs
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon audit tail -f\n  \
                      symbolon audit search prod/stripe --since 7d\n  \
                      symbolon audit verify"
    )]
    Audit(verbs::audit::Audit),
    /// Check this machine's settings and its connection to the cluster
    Doctor(verbs::doctor::Doctor),
    /// Show, sign or submit a command that needs several signatures
    #[command(
        subcommand,
        after_help = "Example:\n  symbolon command show policies.command\n  \
                      symbolon command sign policies.command --identity bob.identity\n  \
                      symbolon command submit policies.command"
    )]
    Command(verbs::command::Command),
    /// Explain an error code
    Explain(verbs::docs::Explain),
    /// Print shell completions
    Completions(verbs::docs::Completions),
    /// Generate man pages
    Man(verbs::docs::Man),
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    /// Collects into `commands` every command that can run without a subcommand, together with its full name.
    fn collect_leaf_commands(command: &clap::Command, path: &str, commands: &mut Vec<(String, clap::Command)>) {
        if !command.is_subcommand_required_set() {
            commands.push((path.to_owned(), command.clone()));
        }
        for child in command.get_subcommands().filter(|child| child.get_name() != "help") {
            collect_leaf_commands(child, &format!("{path} {}", child.get_name()), commands);
        }
    }

    #[test]
    fn the_first_page_shows_each_verb_once_in_80_columns() {
        let root = Arguments::command();
        let mut verbs: Vec<&str> = root.get_subcommands().map(clap::Command::get_name).collect();
        let mut listed_verbs: Vec<&str> = HELP_GROUPS.iter().flat_map(|(_, verbs)| *verbs).copied().collect();
        listed_verbs.retain(|verb| *verb != "help");
        verbs.sort_unstable();
        listed_verbs.sort_unstable();
        assert_eq!(listed_verbs, verbs);
        let page = top_level_help_template();
        assert!(page.lines().all(|line| line.chars().count() <= 80), "{page}");
    }

    #[test]
    fn the_grammar_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_help_of_each_verb_has_an_example() {
        let mut commands = Vec::new();
        collect_leaf_commands(&Arguments::command(), "symbolon", &mut commands);
        assert!(commands.len() > 20);
        for (path, command) in commands {
            let after_help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(
                after_help.starts_with("Example") && after_help.contains("symbolon "),
                "{path} has no example"
            );
        }
    }

    #[test]
    fn the_help_of_each_verb_is_unchanged() {
        let mut commands = Vec::new();
        let mut root = Arguments::command().term_width(100);
        root.build();
        collect_leaf_commands(&root, "symbolon", &mut commands);
        let render_page = |(path, mut command): (String, clap::Command)| {
            let help = command.render_help().to_string();
            // All verbs have the same settings; only the root's page shows them.
            let (before, rest) = help.split_once("Settings:\n").unwrap_or((&help, ""));
            let after = rest.split_once("\n\n").map_or("", |(_, after)| after);
            format!("━━━ {path}\n{before}{after}\n")
        };
        let pages: String = commands.into_iter().map(render_page).collect();
        insta::with_settings!({ snapshot_path => "../tests/snapshots" }, {
            insta::assert_snapshot!("help", format!("{}\n{pages}", root.render_help()));
        });
    }
}
