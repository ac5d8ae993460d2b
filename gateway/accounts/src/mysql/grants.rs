//! Privileges, as `SHOW GRANTS` lists them.

use std::collections::BTreeSet;

const ALL: &str = "ALL PRIVILEGES";

/// A grant of privileges on an object, or a grant of roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The privileges, such as `SELECT`, or the roles.
    pub(super) rights: BTreeSet<String>,
    /// The object to which the privileges apply, or `None` for roles.
    pub(super) object: Option<String>,
    /// Whether the account may grant them to others.
    pub(super) is_grantable: bool,
    /// Whether this is a partial revoke, which subtracts from the account's global privileges (`partial_revokes`).
    pub(super) is_taken: bool,
}

impl Grant {
    pub(super) fn on(right: &str, object: &str) -> Self {
        Self {
            rights: [right.to_owned()].into(),
            object: Some(object.to_owned()),
            is_grantable: false,
            is_taken: false,
        }
    }

    /// Returns the statement that applies this grant to `account`, optionally with the grant option.
    #[must_use]
    pub fn to(&self, account: &str, is_grantable: bool) -> String {
        if self.is_taken {
            return format!("REVOKE {} FROM {account}", self.privilege_clause());
        }
        let option = match (is_grantable || self.is_grantable, &self.object) {
            (false, _) => "",
            (true, Some(_)) => " WITH GRANT OPTION",
            (true, None) => " WITH ADMIN OPTION",
        };
        format!("GRANT {} TO {account}{option}", self.privilege_clause())
    }

    pub(super) fn from(&self, account: &str) -> String {
        match self.is_taken {
            true => format!("GRANT {} TO {account}", self.privilege_clause()),
            false => format!("REVOKE {} FROM {account}", self.privilege_clause()),
        }
    }

    /// Splits the grant into one grant for each privilege.
    pub(super) fn split(&self) -> Vec<Self> {
        let single = |right: &String| Self {
            rights: [right.clone()].into(),
            ..self.clone()
        };
        self.rights.iter().map(single).collect()
    }

    /// Returns whether the grant gives any of these privileges on this object.
    pub(super) fn gives_any(&self, rights: &[&str], object: &str) -> bool {
        let gives = |right: &&str| self.rights.contains(*right);
        !self.is_taken && self.object.as_deref() == Some(object) && (gives(&ALL) || rights.iter().any(gives))
    }

    fn privilege_clause(&self) -> String {
        let rights: Vec<&str> = self.rights.iter().map(String::as_str).collect();
        match &self.object {
            Some(object) => format!("{} ON {object}", rights.join(", ")),
            None => rights.join(", "),
        }
    }
}

/// Returns the grants to revoke and the grants to add, so that an account with `had` can do what an account with
/// `wanted` can. The revokes must run first, because `ALL PRIVILEGES` cannot be reduced in one statement.
pub(super) fn difference(had: &[Grant], wanted: &[Grant]) -> (Vec<Grant>, Vec<Grant>) {
    let privileges_on = |grants: &[Grant], like: &Grant| -> BTreeSet<String> {
        let same = grants
            .iter()
            .filter(|grant| grant.object == like.object && grant.is_taken == like.is_taken);
        same.flat_map(|grant| grant.rights.clone()).collect()
    };
    let mut to_revoke = Vec::new();
    let mut to_grant = Vec::new();
    for had in had {
        let kept = privileges_on(wanted, had);
        let rights: BTreeSet<String> = had.rights.difference(&kept).cloned().collect();
        if !rights.is_empty() && !kept.contains(ALL) {
            to_revoke.push(Grant { rights, ..had.clone() });
        }
    }
    for wanted in wanted {
        let has = privileges_on(had, wanted);
        let loses = privileges_on(&to_revoke, wanted);
        if loses.contains(ALL) || !wanted.rights.is_subset(&has) {
            to_grant.push(wanted.clone());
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
        let statements: Vec<String> = owner.iter().map(|grant| grant.to("`x`@`%`", false)).collect();
        assert_eq!(
            statements,
            [
                "GRANT INSERT, SELECT (`Host`), SELECT (`User`) ON `shop`.`a ON b` TO `x`@`%` WITH GRANT OPTION",
                "GRANT `r`@`%` TO `x`@`%`",
                "GRANT BACKUP_ADMIN, CLONE_ADMIN ON *.* TO `x`@`%`",
            ]
        );
        let had = parse(&[
            "GRANT BACKUP_ADMIN, CLONE_ADMIN, FILE ON *.* TO `shop`@`%`",
            "GRANT ALL PRIVILEGES ON `old`.* TO `shop`@`%`",
            "GRANT `r`@`%` TO `shop`@`%`",
        ]);
        let (taken, given) = difference(&had, &owner);
        let taken: Vec<String> = taken.iter().map(|grant| grant.from("x")).collect();
        assert_eq!(
            taken,
            ["REVOKE FILE ON *.* FROM x", "REVOKE ALL PRIVILEGES ON `old`.* FROM x"]
        );
        assert_eq!(given, owner.get(..1).unwrap());
        assert_eq!(difference(&owner, &owner), (vec![], vec![]));
        let limited = parse(&[
            "GRANT SELECT ON *.* TO `shop`@`%`",
            "REVOKE SELECT ON `mysql`.* FROM `shop`@`%`",
        ]);
        let (taken, given) = difference(limited.get(..1).unwrap(), &limited);
        assert!(taken.is_empty());
        assert_eq!(
            given.iter().map(|grant| grant.to("x", false)).collect::<Vec<_>>(),
            ["REVOKE SELECT ON `mysql`.* FROM x"]
        );
        let (taken, given) = difference(&limited, limited.get(..1).unwrap());
        assert!(given.is_empty());
        assert_eq!(
            taken.iter().map(|grant| grant.from("x")).collect::<Vec<_>>(),
            ["GRANT SELECT ON `mysql`.* TO x"]
        );
        let all = [Grant::on(ALL, "`shop`.*")];
        let some = [Grant::on("SELECT", "`shop`.*")];
        assert_eq!(difference(&all, &some), (all.to_vec(), some.to_vec()));
        assert_eq!(difference(&some, &all), (vec![], all.to_vec()));
    }
}
