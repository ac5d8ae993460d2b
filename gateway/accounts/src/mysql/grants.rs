//! Represents MySQL privileges as `SHOW GRANTS` lists them, and computes the difference between two accounts'
//! privileges.

use std::collections::BTreeSet;

const ALL: &str = "ALL PRIVILEGES";

/// A grant of privileges on an object, or a grant of roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The privileges, such as `SELECT`, or the roles.
    pub(super) privileges: BTreeSet<String>,
    /// The object to which the privileges apply, or `None` for roles.
    pub(super) object: Option<String>,
    /// Whether the account may grant the privileges or roles to others.
    pub(super) is_grantable: bool,
    /// Whether this is a partial revoke, which subtracts from the account's global privileges (`partial_revokes`).
    pub(super) is_partial_revoke: bool,
}

impl Grant {
    pub(super) fn on(privilege: &str, object: &str) -> Self {
        Self {
            privileges: [privilege.to_owned()].into(),
            object: Some(object.to_owned()),
            is_grantable: false,
            is_partial_revoke: false,
        }
    }

    /// Returns the statement that applies this grant to `account`, optionally with the grant option.
    #[must_use]
    pub fn grant_statement(&self, account: &str, is_grantable: bool) -> String {
        if self.is_partial_revoke {
            return format!("REVOKE {} FROM {account}", self.privilege_clause());
        }
        let option = match (is_grantable || self.is_grantable, &self.object) {
            (false, _) => "",
            (true, Some(_)) => " WITH GRANT OPTION",
            (true, None) => " WITH ADMIN OPTION",
        };
        format!("GRANT {} TO {account}{option}", self.privilege_clause())
    }

    /// Returns the statement that removes this grant from `account`.
    pub(super) fn revoke_statement(&self, account: &str) -> String {
        match self.is_partial_revoke {
            true => format!("GRANT {} TO {account}", self.privilege_clause()),
            false => format!("REVOKE {} FROM {account}", self.privilege_clause()),
        }
    }

    /// Splits the grant into one grant for each privilege.
    pub(super) fn split(&self) -> Vec<Self> {
        let single = |privilege: &String| Self {
            privileges: [privilege.clone()].into(),
            ..self.clone()
        };
        self.privileges.iter().map(single).collect()
    }

    /// Returns whether the grant gives any of these privileges on this object.
    pub(super) fn gives_any(&self, privileges: &[&str], object: &str) -> bool {
        let gives = |privilege: &&str| self.privileges.contains(*privilege);
        !self.is_partial_revoke
            && self.object.as_deref() == Some(object)
            && (gives(&ALL) || privileges.iter().any(gives))
    }

    fn privilege_clause(&self) -> String {
        let privileges: Vec<&str> = self.privileges.iter().map(String::as_str).collect();
        match &self.object {
            Some(object) => format!("{} ON {object}", privileges.join(", ")),
            None => privileges.join(", "),
        }
    }
}

/// Returns the grants to revoke and the grants to add, so that an account with the `current` grants ends up with the
/// `wanted` ones. The revokes must run first, because `ALL PRIVILEGES` cannot be reduced in one statement.
pub(super) fn difference(current: &[Grant], wanted: &[Grant]) -> (Vec<Grant>, Vec<Grant>) {
    let privileges_on = |grants: &[Grant], reference: &Grant| -> BTreeSet<String> {
        let matching = grants
            .iter()
            .filter(|grant| grant.object == reference.object && grant.is_partial_revoke == reference.is_partial_revoke);
        matching.flat_map(|grant| grant.privileges.clone()).collect()
    };
    let mut to_revoke = Vec::new();
    let mut to_grant = Vec::new();
    for current_grant in current {
        let wanted_privileges = privileges_on(wanted, current_grant);
        let privileges: BTreeSet<String> = current_grant
            .privileges
            .difference(&wanted_privileges)
            .cloned()
            .collect();
        if !privileges.is_empty() && !wanted_privileges.contains(ALL) {
            to_revoke.push(Grant {
                privileges,
                ..current_grant.clone()
            });
        }
    }
    for wanted_grant in wanted {
        let current_privileges = privileges_on(current, wanted_grant);
        let revoked_privileges = privileges_on(&to_revoke, wanted_grant);
        if revoked_privileges.contains(ALL) || !wanted_grant.privileges.is_subset(&current_privileges) {
            to_grant.push(wanted_grant.clone());
        }
    }
    (to_revoke, to_grant)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_grant;

    #[test]
    fn a_twin_gets_what_the_owner_has_and_loses_what_it_has_no_more() {
        let parse = |lines: &[&str]| -> Vec<Grant> {
            let parsed = lines.iter().filter_map(|line| parse_grant(line).unwrap());
            parsed.map(|(grant, _)| grant).collect()
        };
        let owner = parse(&[
            "GRANT USAGE ON *.* TO `shop`@`%` IDENTIFIED BY PASSWORD '*B8'",
            "GRANT SELECT (`Host`, `User`), INSERT ON `shop`.`a ON b` TO `shop`@`%` WITH GRANT OPTION",
            "GRANT `r`@`%` TO `shop`@`%`",
            "GRANT BACKUP_ADMIN,CLONE_ADMIN ON *.* TO `shop`@`%`",
            "SET DEFAULT ROLE `r` FOR `shop`@`%`",
        ]);
        let statements: Vec<String> = owner
            .iter()
            .map(|grant| grant.grant_statement("`x`@`%`", false))
            .collect();
        assert_eq!(
            statements,
            [
                "GRANT INSERT, SELECT (`Host`), SELECT (`User`) ON `shop`.`a ON b` TO `x`@`%` WITH GRANT OPTION",
                "GRANT `r`@`%` TO `x`@`%`",
                "GRANT BACKUP_ADMIN, CLONE_ADMIN ON *.* TO `x`@`%`",
            ]
        );
        let current = parse(&[
            "GRANT BACKUP_ADMIN, CLONE_ADMIN, FILE ON *.* TO `shop`@`%`",
            "GRANT ALL PRIVILEGES ON `old`.* TO `shop`@`%`",
            "GRANT `r`@`%` TO `shop`@`%`",
        ]);
        let (to_revoke, to_grant) = difference(&current, &owner);
        let revokes: Vec<String> = to_revoke.iter().map(|grant| grant.revoke_statement("x")).collect();
        assert_eq!(
            revokes,
            ["REVOKE FILE ON *.* FROM x", "REVOKE ALL PRIVILEGES ON `old`.* FROM x"]
        );
        assert_eq!(to_grant, owner.get(..1).unwrap());
        assert_eq!(difference(&owner, &owner), (vec![], vec![]));
        let limited = parse(&[
            "GRANT SELECT ON *.* TO `shop`@`%`",
            "REVOKE SELECT ON `mysql`.* FROM `shop`@`%`",
        ]);
        let (to_revoke, to_grant) = difference(limited.get(..1).unwrap(), &limited);
        assert!(to_revoke.is_empty());
        assert_eq!(
            to_grant
                .iter()
                .map(|grant| grant.grant_statement("x", false))
                .collect::<Vec<_>>(),
            ["REVOKE SELECT ON `mysql`.* FROM x"]
        );
        let (to_revoke, to_grant) = difference(&limited, limited.get(..1).unwrap());
        assert!(to_grant.is_empty());
        assert_eq!(
            to_revoke
                .iter()
                .map(|grant| grant.revoke_statement("x"))
                .collect::<Vec<_>>(),
            ["GRANT SELECT ON `mysql`.* TO x"]
        );
        let all_privileges = [Grant::on(ALL, "`shop`.*")];
        let select_only = [Grant::on("SELECT", "`shop`.*")];
        assert_eq!(
            difference(&all_privileges, &select_only),
            (all_privileges.to_vec(), select_only.to_vec())
        );
        assert_eq!(
            difference(&select_only, &all_privileges),
            (vec![], all_privileges.to_vec())
        );
    }
}
