//! Checks that no crate that `deny.toml` denies is built.

use serde::Deserialize;

use crate::Finding;

#[derive(Deserialize)]
struct Policy {
    bans: Bans,
}

#[derive(Deserialize)]
struct Bans {
    deny: Vec<Ban>,
}

/// A denied crate.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Ban {
    /// The name of the crate.
    #[serde(rename = "crate")]
    pub name: String,
    /// The reason why the crate is denied, or how it probably came in.
    pub reason: String,
}

/// Reads the denied crates from the text of `deny.toml`.
///
/// # Errors
/// If it is not TOML, or denies a crate without a reason.
pub fn parse(deny: &str) -> Result<Vec<Ban>, toml::de::Error> {
    Ok(toml::from_str::<Policy>(deny)?.bans.deny)
}

/// Returns a finding for each denied crate among the packages in `built`.
#[must_use]
pub fn check(bans: &[Ban], built: &[String]) -> Vec<Finding> {
    let banned = bans.iter().filter(|ban| built.contains(&ban.name));
    banned
        .map(|ban| Finding::new(&ban.name, format!("is built, but denied: {}", ban.reason)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denied_crate_is_found_with_the_reason() {
        let bans = parse("[bans]\ndeny = [{ crate = \"ring\", reason = \"aws-lc is enough\" }]").unwrap();
        let built = ["serde", "ring"].map(str::to_owned);
        assert_eq!(
            check(&bans, &built),
            [Finding::new("ring", "is built, but denied: aws-lc is enough")]
        );
        assert_eq!(check(&bans, &built[..1]), []);
    }

    #[test]
    fn a_denial_without_a_reason_is_refused() {
        assert!(parse("[bans]\ndeny = [{ crate = \"ring\" }]").is_err());
    }
}
