//! Advice for a client whose key the nodes do not accept.

use std::path::Path;

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::session;
use symbolon_cli_common::settings::Settings;
use symbolon_settings::identity_source::TEXT_ORIGIN;
use symbolon_wire::Code;

/// Adds to `error` the likely reasons why the nodes do not accept the key of the caller's identity. The nodes
/// themselves reveal little to unregistered clients.
pub(crate) fn explain_unknown_key(error: Error, settings: &Settings) -> Error {
    if error.code != Code::UnknownKey {
        return error;
    }
    let error = match session::identity(settings) {
        // The nodes have already reported what is wrong with its OIDC token.
        Ok(identity) if identity.tokens().is_some() => return error,
        Ok(identity) => {
            let file = settings.identity.as_deref().unwrap_or_else(|| Path::new(TEXT_ORIGIN));
            error.because(format!(
                "the identity in use is {}, from {}",
                identity.name(),
                file.display()
            ))
        }
        Err(_) => error,
    };
    let known_causes = ["is suspended", "was removed", "has expired", "has another key now"];
    let is_explained = |text: &String| known_causes.iter().any(|cause| text.contains(cause));
    if error.next.is_some() && (is_explained(&error.message) || error.because.iter().any(is_explained)) {
        return error;
    }
    error.next(
        "never registered: an operator runs symbolon agent register FILE.pub\n\
         expired or suspended: an operator runs symbolon agent change NAME --expires 90d, or symbolon agent resume NAME\n\
         removed or rekeyed: symbolon identity new, and have that registered; ids and keys cannot be reused\n\
         wrong cluster or file: --context NAME, --identity FILE; symbolon agent list shows who is known",
    )
}
