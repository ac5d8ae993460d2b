//! Decides which files are hidden from the command.

use std::path::PathBuf;

use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::Settings;

use crate::Run;
use crate::sandbox::Isolation;

/// Returns the sandbox settings for the command, or `None` if it gets no sandbox. `must_hide` requires hiding the
/// credentials of `symbolon` itself. A command behind the credential proxy must not reach them. Neither may an MCP
/// server, because it could enable its own tools.
pub(crate) fn isolation_for(run: &Run, must_hide: bool, settings: &Settings) -> Result<Option<Isolation>, Error> {
    // Any command could try to guess an approver's passphrase.
    let private_files = settings
        .private_paths
        .iter()
        .filter(|path| !run.no_hide && (must_hide || symbolon_cli_common::passphrase::is_protected(path)));
    let local_identities = std::fs::read_dir(".")
        .into_iter()
        .flatten()
        .filter_map(|entry| Some(entry.ok()?.path()));
    let local_identities = Vec::from_iter(local_identities.filter(|path| {
        !run.no_hide
            && path.extension() == Some("identity".as_ref())
            && symbolon_cli_common::passphrase::is_protected(path)
    }));
    let mut private_files = private_files.chain(&local_identities).peekable();
    if let Some(file) = private_files
        .peek()
        .filter(|_| !must_hide && run.hide.is_empty() && !Isolation::is_possible())
    {
        say(&format!(
            "warning: this system cannot hide {} from the command; only its passphrase protects it",
            file.display()
        ));
        return Ok(None);
    }

    let absolute =
        |path: &PathBuf| std::path::absolute(path).map_err(|error| symbolon_cli_common::failure::file(path, &error));
    let hidden = private_files
        .chain(&run.hide)
        .map(absolute)
        .collect::<Result<Vec<_>, _>>()?;
    if let Some(missing) = run.hide.iter().find(|path| !path.exists()) {
        return Err(usage(format!("--hide: {} does not exist", missing.display())).next("check its spelling"));
    }
    let current_dir = std::env::current_dir().map_err(|error| local(format!("no current directory: {error}")))?;
    match hidden.iter().find(|path| current_dir.starts_with(path)) {
        Some(path) => Err(usage(format!(
            "{} is hidden from the command, which would start in it",
            path.display()
        ))
        .next("start it in another directory")),
        None => Ok((!hidden.is_empty()).then_some(Isolation {
            hidden,
            ..Isolation::default()
        })),
    }
}
