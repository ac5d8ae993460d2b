//! Tells by the prefixes of their names whether fields belong to one login. `DB_HOST` goes with `PGUSER`, and `SMTP_HOST`
//! does not. All prefixes are in lowercase.

/// The words that only say that a field is about a database. Each comes before those that it contains.
const DATABASE_WORDS: [&str; 14] = [
    "postgresql",
    "postgres",
    "datasource",
    "database",
    "mariadb",
    "mongo",
    "oracle",
    "aurora",
    "mysql",
    "mssql",
    "sql",
    "rds",
    "db",
    "pg",
];

/// The words that set a privileged account apart from the one that programs use.
const PRIVILEGED_WORDS: [&str; 5] = ["admin", "root", "master", "superuser", "owner"];

/// Returns whether a field may be about the same service as a login. Without a prefix, either can be about any service.
pub(crate) fn may_share_service(field_prefix: &str, login_prefix: &str) -> bool {
    let [field, login] = [field_prefix, login_prefix].map(|prefix| without(prefix, &PRIVILEGED_WORDS));
    let [field_service, login_service] = [&field, &login].map(|prefix| without(prefix, &DATABASE_WORDS));
    match login_service.is_empty() {
        true => {
            login.is_empty()
                || field.is_empty()
                || field_prefix
                    .split(|letter: char| !letter.is_alphanumeric())
                    .any(names_database)
        }
        false => field_service.contains(&login_service) || login_service.contains(&field_service),
    }
}

/// Returns whether a password field may hold the password of `user`.
pub(crate) fn may_share_account(user: &str, user_prefix: &str, password_prefix: &str) -> bool {
    let is_privileged = |name: &str| PRIVILEGED_WORDS.iter().any(|word| name.contains(word));
    let user = user.to_lowercase();
    let may_be_privileged = is_privileged(user_prefix) || is_privileged(&user) || ["postgres", "sa"].contains(&&*user);
    may_share_service(password_prefix, user_prefix) && (may_be_privileged || !is_privileged(password_prefix))
}

/// `sandbox` and `cards` only happen to contain such a word.
fn names_database(prefix: &str) -> bool {
    DATABASE_WORDS
        .iter()
        .any(|word| prefix.starts_with(word) || *word != "rds" && prefix.ends_with(word))
}

fn without(prefix: &str, words: &[&str]) -> String {
    words.iter().fold(
        prefix.replace(|letter: char| !letter.is_alphanumeric(), ""),
        |rest, word| rest.replace(word, ""),
    )
}
