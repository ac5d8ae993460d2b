//! Connects a command to its cluster, with a passphrase prompt, a progress line and warnings.

use std::sync::Arc;
use std::time::Duration;

use symbolon_client::tokens::Environment;
use symbolon_client::{Client, Identity, Unsealer};
use symbolon_settings::session;
use symbolon_wire::Code;
use symbolon_wire::path::Path;
use symbolon_wire::roster::Roster;

use crate::failure::Error;
use crate::limits::DEFAULT_TIMEOUT;
use crate::output::say;
use crate::progress::while_waiting;
use crate::settings::{Settings, Variables};

pub use symbolon_settings::session::{detect_roster_rollback, endpoint, roster_file};

/// Returns an error if this process runs inside `symbolon run --proxy`, where the user's identity, configuration and
/// logs are hidden.
pub fn ensure_outside_run() -> Result<(), Error> {
    session::ensure_outside_run(&Variables::of_this_process())
}

/// Returns the selected identity. Asks for its passphrase if it has one.
pub fn identity(settings: &Settings) -> Result<Arc<Identity>, Error> {
    session::identity(settings, &Environment::of_this_process(), |path, tokens| {
        crate::passphrase::open(path, |identity| {
            tokens.into_iter().fold(identity, Identity::with_tokens)
        })
    })
}

/// Connects to the cluster, and caches its roster. `--timeout` limits the total time of all requests from now on.
pub async fn connect(settings: &Settings) -> Result<Client, Error> {
    connect_with_deadline(settings, Some(settings.timeout)).await
}

/// Connects to the cluster for an operation that may take long, such as reading a log. `--timeout` limits the wait for
/// each response, and not the total time as in [`connect`].
pub async fn connect_without_deadline(settings: &Settings) -> Result<Client, Error> {
    connect_with_deadline(settings, None).await
}

async fn connect_with_deadline(settings: &Settings, deadline: Option<Duration>) -> Result<Client, Error> {
    let (endpoint, identity) = (endpoint(settings)?, identity(settings)?);
    // One attempt takes at most two seconds. A user who has raised the timeout wants to wait longer.
    let patience = settings.timeout.saturating_sub(DEFAULT_TIMEOUT) / 2;
    let connecting = session::retry_while_unreachable(patience, || {
        session::connect(settings, endpoint.clone(), Arc::clone(&identity), deadline)
    });
    let connection = while_waiting("connecting", connecting).await?;
    if let Some(warning) = connection.warning {
        say(&format!("warning: {warning}"));
    }
    Ok(connection.client)
}

/// Connects to nodes that may be sealed, and returns a client that can unseal them.
pub async fn unsealer(settings: &Settings) -> Result<Unsealer, Error> {
    let connecting = session::connect_for_unsealing(settings, endpoint(settings)?, identity(settings)?);
    while_waiting("connecting", connecting).await
}

/// Returns the roster of the selected cluster: from the cache, so that this works offline, or else from the nodes.
pub async fn roster(settings: &Settings) -> Result<Roster, Error> {
    match session::newest_cached_roster(settings, &endpoint(settings)?) {
        Some(roster) => Ok(roster),
        None => Ok(connect(settings).await?.roster().clone()),
    }
}

/// Returns the command that lists the folder of a secret, as advice when the secret is not found.
pub fn list_folder_hint(path: &Path) -> String {
    let (folder, _) = path.split();
    let command = format!("symbolon list {folder}");
    format!(
        "{}   (lists its siblings; to list a folder, pass its name)",
        command.trim_end()
    )
}

/// Parses the path of a secret or folder.
pub fn secret_path(text: &str) -> Result<Path, Error> {
    Path::parse(text).map_err(|error| {
        let printable_text = crate::output::printable(text);
        let trimmed = text.trim_end_matches('/');
        if trimmed != text && Path::parse(trimmed).is_ok() {
            return Error::new(
                Code::BadPath,
                format!("'{printable_text}': names have no trailing slash"),
            )
            .next(format!("write {trimmed}"));
        }
        Error::new(Code::BadPath, format!("'{printable_text}': {error}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_look_for_the_variable_that_the_proxy_sets() {
        assert_eq!(
            symbolon_settings::environment::INSIDE_RUN,
            symbolon_proxy::clients::RUN_VARIABLE
        );
    }

    #[test]
    fn a_trailing_slash_is_named_as_such_with_the_right_spelling() {
        let error = secret_path("prod/stripe/").unwrap_err();
        assert_eq!(error.message, "'prod/stripe/': names have no trailing slash");
        assert_eq!(error.next.as_deref(), Some("write prod/stripe"));
        assert!(secret_path("/").unwrap_err().message.contains("no '/' at either end"));
    }
}
