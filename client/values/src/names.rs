//! Converts between the names of variables and the names of secrets. Paths have no upper-case letters, so
//! `database_url` stands for `DATABASE_URL`. A variable with lower-case letters gets a secret whose name ends with `-`,
//! in which `-x` stands for an upper-case letter: `http_proxy-` for `http_proxy`, and `api-key-` for `apiKey`.

/// Converts a secret's name into the name of its environment variable, such as `database_url` into `DATABASE_URL`.
pub fn variable(name: &str) -> String {
    let prefix = name.starts_with(|c: char| c.is_ascii_digit()).then_some('_');
    let sanitize = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    let Some(encoded) = name.strip_suffix('-').filter(|encoded| !encoded.is_empty()) else {
        return prefix
            .into_iter()
            .chain(name.chars().map(|c| sanitize(c).to_ascii_uppercase()))
            .collect();
    };
    let mut variable = String::from_iter(prefix);
    let mut uppercase_next = false;
    for letter in encoded.chars() {
        match std::mem::take(&mut uppercase_next) {
            true => variable.push(sanitize(letter).to_ascii_uppercase()),
            false if letter == '-' => uppercase_next = true,
            false => variable.push(sanitize(letter)),
        }
    }
    variable
}

/// Returns whether a variable affects how programs are found and started, so that no folder of secrets may set it.
pub fn is_protected(variable: &str) -> bool {
    // LaunchDarkly's `LD_SDK_KEY` is no setting of the dynamic loader.
    let is_credential = ["_KEY", "_TOKEN", "_ID"].iter().any(|end| variable.ends_with(end));
    ["PATH", "HOME", "SHELL", "IFS", "PWD", "BASH_ENV"].contains(&variable)
        || variable.starts_with("LD_") && !is_credential
}

/// Converts the name of an environment variable into a secret's name, such as `DATABASE_URL` into `database_url`.
/// [`variable`] reverses this, except for property names that contain dots.
pub fn secret(variable: &str) -> String {
    // `spring.datasource.password` is SPRING_DATASOURCE_PASSWORD as a variable.
    if variable.contains('.') || !variable.contains(|c: char| c.is_ascii_lowercase()) {
        return variable.to_ascii_lowercase();
    }
    let mut name = String::new();
    for letter in variable.chars() {
        if letter.is_ascii_uppercase() {
            name.push('-');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name.push('-');
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_secrets_become_names_of_variables() {
        for (secret, name) in [
            ("database_url", "DATABASE_URL"),
            ("api-key.v2", "API_KEY_V2"),
            ("2fa", "_2FA"),
            ("http_proxy-", "http_proxy"),
            ("-", "_"),
        ] {
            assert_eq!(variable(secret), name);
        }
    }

    #[test]
    fn settings_of_the_loader_are_protected_but_not_keys_with_their_prefix() {
        assert_eq!(
            ["LD_PRELOAD", "LD_AUDIT", "LD_SDK_KEY"].map(is_protected),
            [true, true, false]
        );
    }

    #[test]
    fn a_variable_comes_back_with_its_letters() {
        for name in [
            "DATABASE_URL",
            "http_proxy",
            "apiKey",
            "ApiKey",
            "npm_config__auth",
            "_x",
            "A1b2",
            "X",
        ] {
            let secret = secret(name);
            assert_eq!(variable(&secret), name, "{secret}");
            assert!(
                symbolon_wire::path::Path::parse(&format!("prod/{secret}")).is_ok(),
                "{secret}"
            );
        }
        assert_eq!(
            (secret("apiKey").as_str(), secret("API_KEY").as_str()),
            ("api-key-", "api_key")
        );
    }
}
