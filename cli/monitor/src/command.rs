//! A `symbolon` command that is suggested to the user.

use std::fmt;

use symbolon_settings::text::shell_join;

/// A command line. It keeps operands and options apart, so that a name which starts with a hyphen never becomes an
/// option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    subcommand: &'static str,
    operands: Vec<String>,
    options: Vec<String>,
}

impl Command {
    /// Starts a command. `subcommand` consists of the words after `symbolon`, such as `agent suspend`.
    pub fn new(subcommand: &'static str) -> Self {
        Self {
            subcommand,
            operands: Vec::new(),
            options: Vec::new(),
        }
    }

    /// Appends a positional argument.
    pub fn operand(mut self, value: impl Into<String>) -> Self {
        self.operands.push(value.into());
        self
    }

    /// Appends an option that has no value.
    pub fn flag(mut self, name: &'static str) -> Self {
        self.options.push(name.to_owned());
        self
    }

    /// Appends an option with its value.
    pub fn option(mut self, name: &'static str, value: impl Into<String>) -> Self {
        let value = value.into();
        match value.starts_with('-') {
            true => self.options.push(format!("{name}={value}")),
            false => self.options.extend([name.to_owned(), value]),
        }
        self
    }

    /// Returns the program's name and its arguments, unquoted.
    pub fn words(&self) -> Vec<String> {
        let name = ["symbolon"].into_iter().chain(self.subcommand.split(' '));
        let name: Vec<String> = name.map(str::to_owned).collect();
        let (operands, options) = (self.operands.clone(), self.options.clone());
        match operands.iter().any(|operand| operand.starts_with('-')) {
            true => [name, options, vec!["--".to_owned()], operands].concat(),
            false => [name, operands, options].concat(),
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shell_join(&self.words()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_starts_with_a_hyphen_does_not_become_an_option() {
        let search = |path, agent| Command::new("audit search").operand(path).option("--agent", agent);
        assert_eq!(
            search("prod", "bot").to_string(),
            "symbolon audit search prod --agent bot"
        );
        assert_eq!(
            search("--node", "--help").to_string(),
            "symbolon audit search --agent=--help -- --node"
        );
    }
}
