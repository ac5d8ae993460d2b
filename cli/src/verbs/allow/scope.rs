//! Decides whether a path of `allow --read` means a secret or a folder.

use std::collections::BTreeSet;
use std::fmt;
use std::io::IsTerminal as _;

use symbolon_cli_common::confirmation::read_answer;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::secret_path;
use symbolon_client::Client;
use symbolon_leases::roles::LEASES;
use symbolon_policy::PolicySet;
use symbolon_wire::Code;
use symbolon_wire::path::Path;

/// The secret or folder to which a policy applies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Scope {
    Secret(Path),
    /// All secrets below the path, but not the secret of the same name.
    Folder(Path),
}

impl Scope {
    /// Determines whether the path `typed` names a secret or a folder, and prompts on a terminal if that is unclear.
    /// `only_secrets` is the flag `--secret`. `previous` is the text of the policy that this command renews, or empty.
    pub(super) async fn resolve(
        client: &Client,
        typed: &str,
        only_secrets: bool,
        previous: &str,
    ) -> Result<Self, Error> {
        let path = secret_path(typed.trim_end_matches('/'))?;
        let secret = Self::Secret(path.clone());
        let folder = Self::Folder(path.clone());
        if typed.ends_with('/') {
            return Ok(folder);
        }
        // `leases/main` is the permission to revoke leases, and `leases/main/orders` is a role.
        let is_lease_record = matches!(
            path.as_str().split('/').collect::<Vec<_>>()[..],
            [LEASES, _] | [LEASES, _, _]
        );
        if only_secrets || is_lease_record || previous.contains(&secret.to_string()) {
            return Ok(secret);
        }

        let is_secret = lookup_outcome(while_waiting("checking the path", client.metadata(path.as_str())).await)?;
        let entries = lookup_outcome(while_waiting("checking the folder", client.list(path.as_str(), "", 1)).await)?;
        let is_secret = is_secret.map(|metadata| metadata.is_some());
        let is_folder = entries.map(|page| page.is_some_and(|page| !page.entries.is_empty()));
        match (is_secret, is_folder) {
            (Some(true), is_folder) => {
                if is_folder == Some(true) {
                    say(&format!(
                        "note: {path} means the secret of that name; write {path}/ for the folder"
                    ));
                }
                Ok(secret)
            }
            (Some(false), Some(true)) => Ok(folder),
            _ if previous.contains(&folder.to_string()) => Ok(folder),
            _ if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() => {
                match read_answer(&format!("Is {path} a secret or a folder? Type secret or folder:"))?.as_str() {
                    "secret" => Ok(secret),
                    "folder" => Ok(folder),
                    _ => Err(ambiguous_path_error(&path)),
                }
            }
            // Scripts grant access to a folder before they fill it, and no existing secret is exposed.
            (Some(false), Some(false)) => {
                say(&format!(
                    "warning: there is nothing in {path} yet, so it is treated as a folder; add --secret if it is a secret"
                ));
                Ok(folder)
            }
            _ => Err(ambiguous_path_error(&path).because("you are not allowed to inspect that path")),
        }
    }

    /// Returns a sample path of a secret within this scope, against which policies can be evaluated.
    pub(super) fn sample_path(&self) -> String {
        match self {
            Self::Secret(path) => path.to_string(),
            Self::Folder(path) => format!("{path}/any"),
        }
    }

    /// Returns whether the secret at this path is within the scope.
    fn contains(&self, secret: &str) -> bool {
        match self {
            Self::Secret(path) => path.as_str() == secret,
            Self::Folder(path) => secret
                .strip_prefix(path.as_str())
                .is_some_and(|rest| rest.starts_with('/')),
        }
    }
}

/// Returns paths within `scopes` against which to evaluate `policies`: one for each scope, and those that they name.
pub(super) fn sample_paths(scopes: &[Scope], policies: &PolicySet) -> BTreeSet<String> {
    let named_paths = policies.names().filter_map(|name| match name.kind {
        "Secret" => Some(name.id),
        "Folder" => Some(format!("{}/any", name.id)),
        _ => None,
    });
    let inner_paths = named_paths.filter(|path| scopes.iter().any(|scope| scope.contains(path)));
    inner_paths.chain(scopes.iter().map(Scope::sample_path)).collect()
}

/// Writes the resource part of a Cedar policy's scope.
impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Secret(path) => write!(f, "resource == Secret::\"{path}\""),
            Self::Folder(path) => write!(f, "resource in Folder::\"{path}\""),
        }
    }
}

/// Separates the expected errors of a path lookup from real failures. Returns `None` if the lookup was denied, and
/// `Some(None)` if nothing exists at the path.
fn lookup_outcome<T>(lookup: Result<T, Error>) -> Result<Option<Option<T>>, Error> {
    match lookup {
        Ok(value) => Ok(Some(Some(value))),
        Err(error) if error.code == Code::NotFound => Ok(Some(None)),
        Err(error) if error.code == Code::Denied => Ok(None),
        Err(error) => Err(error),
    }
}

fn ambiguous_path_error(path: &Path) -> Error {
    usage(format!("{path} could be a secret or a folder; nothing was changed"))
        .next(format!("write {path}/ for the folder, or add --secret for the secret"))
}
