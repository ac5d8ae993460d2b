//! `data policies`: prints the policies for the people and programs that use a rule set.

use clap::Args;
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::write_all;
use symbolon_cli_common::session::secret_path;

use crate::RuleSet;

/// The options of `symbolon data policies`.
#[derive(Debug, Args)]
pub struct Policies {
    /// Name of the rule set
    name: RuleSet,
    /// Also let the users read this API key, but only with the rules (repeatable)
    #[arg(long, value_name = "PATH")]
    key: Vec<String>,
    /// Group that gets tokenized data [default: NAME-users]
    #[arg(long, value_name = "GROUP")]
    users: Option<String>,
    /// Group that may reveal names [default: NAME-revealers]
    #[arg(long, value_name = "GROUP")]
    revealers: Option<String>,
    /// Group that may erase people [default: NAME-erasers]
    #[arg(long, value_name = "GROUP")]
    erasers: Option<String>,
}

/// Runs `symbolon data policies`.
pub fn print(policies: &Policies) -> Result<(), Error> {
    let rule_set = &policies.name;
    let group = |name: &Option<String>, role: &str| {
        let name = name.clone().unwrap_or_else(|| format!("{rule_set}-{role}"));
        format!("principal in Group::{name:?}")
    };
    let secret = |name: &str| format!("resource == Secret::{:?}", rule_set.path(name));
    let folder = |name: &str| format!("resource in Folder::{:?}", rule_set.path(name));
    let permit = |id: &str, principal: &str, actions: &[&str], resource: &str| {
        let actions: Vec<String> = actions.iter().map(|action| format!("Action::{action:?}")).collect();
        format!(
            "@id(\"data-{rule_set}-{id}\")\npermit({principal}, action in [{}], {resource});\n",
            actions.join(", ")
        )
    };
    let users = group(&policies.users, "users");
    let revealers = group(&policies.revealers, "revealers");
    let erasers = group(&policies.erasers, "erasers");

    let mut text = format!("// The rule set {rule_set}. Only rule sets with --store have people and values.\n\n");
    text += "// Agents and jobs that get tokenized data.\n";
    text += &permit("rules", &users, &["read"], &secret("rules"));
    text += &permit("keys", &users, &["read"], &secret("keys"));
    text += &permit("people", &users, &["read", "write"], &folder("people"));
    text += &permit("values", &users, &["list", "write"], &folder("values"));
    for (number, path) in (1..).zip(&policies.key) {
        let resource = format!("resource == Secret::{:?}", secret_path(path)?.as_str());
        text += &permit(&format!("api-{number}"), &users, &["read", "readMetadata"], &resource);
        text += &format!(
            "// This stops mistakes, such as run --env or an older build. A hostile program can state any purpose.\n\
             @id(\"data-{rule_set}-api-{number}-only-with-rules\")\n\
             forbid({users}, action == Action::\"read\", {resource})\n\
             unless {{ context.statedPurpose like \"*[{}]*\" }};\n",
            rule_set.mark()
        );
    }
    text += "\n// People who may turn tokens back into names.\n";
    text += &permit("reveal-people", &revealers, &["read"], &folder("people"));
    text += &permit("reveal-values", &revealers, &["list", "read"], &folder("values"));
    text += "\n// People who may erase a person.\n";
    text += &permit("erase-rules", &erasers, &["read"], &secret("rules"));
    text += &permit("erase-keys", &erasers, &["read"], &secret("keys"));
    text += &permit(
        "erase-people",
        &erasers,
        &["read", "write", "destroy"],
        &folder("people"),
    );
    text += &permit("erase-values", &erasers, &["list", "destroy"], &folder("values"));
    write_all(&text)
}
