//! Parses the lines of `SHOW GRANTS`.
//!
//! Ordinary users choose the names in these lines, and the managing account runs statements that are built from them. So no
//! text is copied: every name is decoded and quoted again, and a line that does not fit the grammar is rejected.

use std::collections::BTreeSet;

use super::grants::Grant;
use super::quote_identifier;

/// The error for a line of `SHOW GRANTS` that is neither a `GRANT` nor a `REVOKE` of a known form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown syntax")]
pub struct UnknownSyntax;

/// Parses one line of `SHOW GRANTS` output, and returns the grant and its recipient. Returns `None` for a line that
/// gives no privilege.
///
/// # Errors
/// Fails with [`UnknownSyntax`] if the line does not fit the grammar.
pub fn parse(line: &str) -> Result<Option<(Grant, String)>, UnknownSyntax> {
    // Default roles are read from the server's tables, and a proxy privilege is never copied.
    if line.starts_with("SET DEFAULT ROLE ") || line.starts_with("GRANT PROXY ON ") {
        return Ok(None);
    }
    let mut parser = Parser { rest: line };
    let (is_partial_revoke, preposition) = match parser.word() {
        Some("GRANT") => (false, "TO"),
        Some("REVOKE") => (true, "FROM"),
        _ => return Err(UnknownSyntax),
    };
    let (mut privileges, object) = match parser.roles(preposition) {
        Some(roles) => (roles, None),
        None => parser
            .privileges_on_object(preposition)
            .map(|(privileges, object)| (privileges, Some(object)))
            .ok_or(UnknownSyntax)?,
    };
    let recipient = parser.account().ok_or(UnknownSyntax)?;
    let is_grantable = match (object.as_deref(), parser.rest.trim()) {
        (_, "") => false,
        (None, "WITH ADMIN OPTION") | (Some(_), "WITH GRANT OPTION") => true,
        // MariaDB appends the account's password hash, certificate subject and limits to its global privileges.
        (Some("*.*"), attributes) => {
            let after_strings = attributes.rsplit('\'').next().unwrap_or_default();
            after_strings.contains("WITH GRANT OPTION")
        }
        _ => return Err(UnknownSyntax),
    };

    privileges.remove("USAGE");
    let grant = Grant {
        privileges,
        object,
        is_grantable,
        is_partial_revoke,
    };
    Ok((!grant.privileges.is_empty()).then_some((grant, recipient)))
}

#[derive(Clone, Copy)]
struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    /// Runs `parse`, and consumes its input only if it succeeds.
    fn attempt<T>(&mut self, parse: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut copy = *self;
        let parsed = parse(&mut copy)?;
        *self = copy;
        Some(parsed)
    }

    fn symbol(&mut self, symbol: char) -> Option<()> {
        self.rest = self.rest.trim_start_matches(' ').strip_prefix(symbol)?;
        Some(())
    }

    fn word(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start_matches(' ');
        let end = text.find(|character: char| !character.is_ascii_alphanumeric() && character != '_');
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        self.rest = rest;
        (!word.is_empty()).then_some(word)
    }

    fn keyword(&mut self, keyword: &str) -> Option<()> {
        self.attempt(|parser| (parser.word()? == keyword).then_some(()))
    }

    /// Parses an identifier and returns it quoted in backticks. Older versions of MariaDB print columns and roles
    /// without them.
    fn identifier(&mut self) -> Option<String> {
        if self.symbol('`').is_none() {
            return self.word().map(quote_identifier);
        }
        let mut decoded = String::new();
        loop {
            let (part, rest) = self.rest.split_once('`')?;
            decoded.push_str(part);
            self.rest = rest;
            match rest.strip_prefix('`') {
                Some(rest) => self.rest = rest,
                None => return Some(quote_identifier(&decoded)),
            }
            decoded.push('`');
        }
    }

    /// Parses `` `user`@`host` ``, or a role without a host.
    fn account(&mut self) -> Option<String> {
        let user = self.identifier()?;
        match self.symbol('@') {
            Some(()) => Some(format!("{user}@{}", self.identifier()?)),
            None => Some(user),
        }
    }

    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.symbol(',').is_some() {
            items.push(item(self)?);
        }
        Some(items)
    }

    /// Parses a comma-separated list of roles in a line of `SHOW GRANTS`, followed by the keyword `preposition`, such
    /// as `TO`.
    fn roles(&mut self, preposition: &str) -> Option<BTreeSet<String>> {
        self.attempt(|parser| {
            let roles = parser.list(Self::account)?;
            parser.keyword(preposition)?;
            Some(roles.into_iter().collect())
        })
    }

    /// Parses the `PRIVILEGE, PRIVILEGE ON OBJECT TO` part of a `SHOW GRANTS` line, and returns the privileges and the
    /// object. `preposition` is the keyword that is expected after the object, here `TO`.
    fn privileges_on_object(&mut self, preposition: &str) -> Option<(BTreeSet<String>, String)> {
        let privileges = self.list(Self::privilege)?;
        self.keyword("ON")?;
        let object = self.object()?;
        self.keyword(preposition)?;
        let privileges: BTreeSet<String> = privileges.into_iter().flatten().collect();
        // Only a table has columns.
        let has_columns = privileges.iter().any(|privilege| privilege.ends_with(')'));
        (!has_columns || object.ends_with('`')).then_some((privileges, object))
    }

    /// Parses one privilege in a line of `SHOW GRANTS` output. If the privilege lists columns, returns a separate
    /// privilege for each column.
    fn privilege(&mut self) -> Option<Vec<String>> {
        let is_part = |word: &&str| !["ON", "TO", "FROM"].contains(word) && *word == word.to_ascii_uppercase();
        let mut words = Vec::new();
        while let Some(word) = self.attempt(|parser| parser.word().filter(is_part)) {
            words.push(word);
        }
        let privilege = Some(words.join(" ")).filter(|privilege| !privilege.is_empty())?;
        if self.symbol('(').is_none() {
            return Some(vec![privilege]);
        }
        let columns = self.list(Self::identifier)?;
        self.symbol(')')?;
        Some(columns.iter().map(|column| format!("{privilege} ({column})")).collect())
    }

    /// Parses the object of a `GRANT` statement: `*.*`, `` `database`.* ``, a table, or a stored routine with its kind.
    fn object(&mut self) -> Option<String> {
        let mut object = String::new();
        for kind in ["PROCEDURE", "FUNCTION", "LIBRARY", "PACKAGE", "BODY"] {
            if self.keyword(kind).is_some() {
                object.extend([kind, " "]);
            }
        }
        let part = |parser: &mut Self| match parser.symbol('*') {
            Some(()) => Some("*".to_owned()),
            None => parser.identifier(),
        };
        let database = part(self)?;
        self.symbol('.')?;
        Some(format!("{object}{database}.{}", part(self)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied_statement(line: &str) -> Result<Option<String>, UnknownSyntax> {
        Ok(parse(line)?.map(|(grant, _)| grant.grant_statement("`lease`@`%`", false)))
    }

    #[test]
    fn any_name_stays_a_name_in_every_position() {
        let names = [
            "a), DELETE ON shop.items TO other #",
            "a`, `b",
            "x` TO `shop`@`%",
            "x TO `shop`@`%` WITH GRANT OPTION",
            "';\n-- \\",
            "``",
        ];
        for quoted in names.map(quote_identifier) {
            for clause in [
                format!("SELECT ({quoted}) ON `own`.`t`"),
                format!("SELECT ON {quoted}.{quoted}"),
                format!("EXECUTE ON PROCEDURE `own`.{quoted}"),
                format!("{quoted}@{quoted}"),
            ] {
                let line = format!("GRANT {clause} TO `shop`@`%`");
                assert_eq!(
                    copied_statement(&line),
                    Ok(Some(format!("GRANT {clause} TO `lease`@`%`")))
                );
            }
        }
    }

    #[test]
    fn lines_of_servers_that_do_not_quote_columns_cannot_name_another_table() {
        let plain = copied_statement("GRANT SELECT (id, total) ON `own`.`t` TO `shop`@`%`");
        assert_eq!(
            plain.unwrap().unwrap(),
            "GRANT SELECT (`id`), SELECT (`total`) ON `own`.`t` TO `lease`@`%`"
        );
        for column in [
            "a), DELETE ON shop.items TO shop #",
            "a), DELETE ON *.* TO shop '",
            "a; DROP",
        ] {
            let line = format!("GRANT SELECT ({column}) ON `own`.`t` TO `shop`@`%`");
            assert_eq!(copied_statement(&line), Err(UnknownSyntax), "{line}");
        }
    }

    #[test]
    fn a_certificate_subject_gives_no_grant_option() {
        let line =
            "GRANT SELECT ON *.* TO `shop`@`%` REQUIRE SUBJECT '/CN=WITH GRANT OPTION' WITH MAX_USER_CONNECTIONS 1";
        assert_eq!(
            copied_statement(line).unwrap().unwrap(),
            "GRANT SELECT ON *.* TO `lease`@`%`"
        );
    }
}
