//! What the runner of GitHub Actions reads: files with variables, and commands in a step's output.

use symbolon_cli_common::output::say;
use zeroize::Zeroizing;

/// Writes a variable as `$GITHUB_ENV` takes it, over as many lines as the value has.
pub(crate) fn lines(name: &str, value: &str) -> Zeroizing<String> {
    // No value holds this line.
    let end = format!("end-{}", hex::encode(rand::random::<[u8; 16]>()));
    let mut lines = Zeroizing::new(String::with_capacity(name.len() + 2 * end.len() + value.len() + 5));
    for part in [name, "<<", &end, "\n", value, "\n", &end, "\n"] {
        lines.push_str(part);
    }
    lines
}

/// Lets the runner hide a secret from the log. It looks at one line at a time.
pub(crate) fn mask(secret: &str) {
    // `{` alone, in JSON of several lines, would hide too much.
    for line in secret.lines().map(str::trim).filter(|line| line.len() > 3) {
        say(&Zeroizing::new(format!("::add-mask::{}", line.replace('%', "%25"))));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_value_of_several_lines_arrives_whole() {
        let lines = super::lines("KEY", "a\nEOF\nb=c<<d");
        let (first, rest) = lines.split_once('\n').unwrap();
        let end = first.strip_prefix("KEY<<").unwrap();
        assert_eq!(rest, format!("a\nEOF\nb=c<<d\n{end}\n"));
    }
}
