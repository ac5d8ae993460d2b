//! Makes the commands that messages suggest reach the same cluster as the running one. During a move, both clusters have the
//! same names, so a command would otherwise succeed in the wrong one.

use std::borrow::Cow;
use std::path::Path;
use std::sync::OnceLock;

use symbolon_settings::text::shell_quote;

use crate::settings::{Global, Variables};

const PROGRAM: &str = "symbolon ";

/// The commands that use no context, or that run on another machine.
const UNRELATED_VERBS: [&str; 9] = [
    "completions",
    "demo",
    "dev",
    "explain",
    "help",
    "identity",
    "init",
    "join",
    "man",
];

static SELECTION: OnceLock<ClusterSelection> = OnceLock::new();

/// What messages write to select the cluster from which an import reads, and the option that replaces it.
const SOURCE_PLACEHOLDER: &str = "--context OLD ";
static SOURCE_OPTION: OnceLock<String> = OnceLock::new();

struct ClusterSelection {
    /// The options that select the cluster, each followed by a space.
    options: String,
    verbs: Vec<String>,
}

/// Notes how the user has selected a cluster other than the default. `verbs` returns the names of all commands.
pub fn select_cluster(global: &Global, variables: &Variables, verbs: fn() -> Vec<String>) {
    let variable = |name| variables.text(name).ok().flatten();
    // `SYMBOLON_CONTEXT` may be set for this command only. But `--context` would override these two variables.
    let is_overridden = variable("SYMBOLON_ENDPOINT")
        .or(variable("SYMBOLON_IDENTITY"))
        .is_some();
    let context = global
        .context
        .as_deref()
        .or(variable("SYMBOLON_CONTEXT").filter(|_| !is_overridden));
    let options = [
        ("--config", global.config.as_deref().and_then(Path::to_str)),
        ("--context", context),
        ("--endpoint", global.endpoint.as_deref()),
    ];
    let options: String = options
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name} {} ", shell_quote(value?))))
        .collect();
    if !options.is_empty() {
        SELECTION.get_or_init(|| ClusterSelection {
            options,
            verbs: verbs(),
        });
    }
}

/// Notes the context from which an import reads. When moving back, that is not the old cluster.
pub fn select_source(context: &str) {
    SOURCE_OPTION.get_or_init(|| format!("--context {} ", shell_quote(context)));
}

/// Adds the options that have selected the cluster to each command in a message, unless it begins with options of its own.
pub fn with_cluster_options(message: &str) -> Cow<'_, str> {
    let message: Cow<'_, str> = SELECTION
        .get()
        .map_or(message.into(), |selection| selection.add_to(message).into());
    match SOURCE_OPTION.get() {
        Some(option) => message.replace(SOURCE_PLACEHOLDER, option).into(),
        None => message,
    }
}

impl ClusterSelection {
    fn add_to(&self, message: &str) -> String {
        let mut parts = message.split(PROGRAM);
        let mut result = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let verb = part
                .split(|character: char| !character.is_ascii_lowercase())
                .next()
                .unwrap_or_default();
            let is_word = result.is_empty() || result.ends_with([' ', '\n', '(', '`']);
            // Root has other contexts, and the comment of a policy file is quoted as it is.
            let is_foreign =
                result.ends_with("sudo ") || result.ends_with("Made by: ") || UNRELATED_VERBS.contains(&verb);
            result += PROGRAM;
            if is_word && !is_foreign && self.verbs.iter().any(|known| known == verb) {
                result += &self.options;
            }
            result += part;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_for_this_cluster_get_its_options() {
        let selection = ClusterSelection {
            options: "--context new ".to_owned(),
            verbs: ["status", "join"].map(str::to_owned).into(),
        };
        assert_eq!(
            selection.add_to("symbolon status; or (symbolon status)"),
            "symbolon --context new status; or (symbolon --context new status)"
        );
        let others = "symbolon --context OLD status, sudo symbolon status, /etc/symbolon status, symbolon join, the user symbolon has";
        assert_eq!(selection.add_to(others), others);
    }
}
