//! Output for the GitHub Actions runner: environment files, and workflow commands in a step's output.

use symbolon_cli_common::output::say;
use zeroize::Zeroizing;

/// Formats a variable for `$GITHUB_ENV`, in the syntax that allows a multi-line value.
pub(crate) fn format_env_entry(name: &str, value: &str) -> Zeroizing<String> {
    // The delimiter is random, so that no value contains it.
    let delimiter = format!("end-{}", hex::encode(rand::random::<[u8; 16]>()));
    let mut lines = Zeroizing::new(String::with_capacity(
        name.len() + 2 * delimiter.len() + value.len() + 5,
    ));
    for part in [name, "<<", &delimiter, "\n", value, "\n", &delimiter, "\n"] {
        lines.push_str(part);
    }
    lines
}

/// Asks the GitHub Actions runner to mask a secret in the job's log. Each line is masked separately, because the runner
/// matches single lines.
pub(crate) fn mask(secret: &str) {
    // Skip short lines: masking a lone `{` from multi-line JSON would hide too much.
    for line in secret.lines().map(str::trim).filter(|line| line.len() > 3) {
        say(&Zeroizing::new(format!("::add-mask::{}", line.replace('%', "%25"))));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_value_of_several_lines_arrives_whole() {
        let lines = super::format_env_entry("KEY", "a\nEOF\nb=c<<d");
        let (first, rest) = lines.split_once('\n').unwrap();
        let delimiter = first.strip_prefix("KEY<<").unwrap();
        assert_eq!(rest, format!("a\nEOF\nb=c<<d\n{delimiter}\n"));
    }
}
