//! The two forms in which settings give an identity: a file, which may be replaced while a program runs, or its text.

use std::ffi::OsString;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use symbolon_client::{Client, Error, Identity, IdentityError};
use zeroize::Zeroizing;

use crate::errors::local;
use crate::settings::Settings;

/// The length from which base64 text counts as an identity, which has over 500 characters, and not as a path.
const BASE64_CHARS_MIN: usize = 200;
/// How often a running program reads its identity file again.
pub const IDENTITY_INTERVAL: Duration = Duration::from_secs(3);
/// The name of an [`IdentityText`] in messages.
pub const TEXT_ORIGIN: &str = "the identity that was given as text";

/// The content of an identity file, which was given in place of its path. It cannot be printed.
#[derive(Clone)]
pub struct IdentityText(Arc<Zeroizing<String>>);

impl IdentityText {
    /// Returns the text in `value`, or `None` if that is a path. A damaged identity counts as text too, because errors
    /// quote paths.
    pub fn recognize(value: &Path) -> Option<Self> {
        let text = value.to_string_lossy();
        let is_base64 =
            |byte: u8| byte.is_ascii_alphanumeric() || byte.is_ascii_whitespace() || b"+/=-_\"'".contains(&byte);
        let is_text = ["PRIVATE KEY", "client_secret ="]
            .iter()
            .any(|mark| text.contains(mark))
            || text.trim().contains('\n')
            || text.len() >= BASE64_CHARS_MIN && text.bytes().all(is_base64);
        (is_text && !value.exists()).then(|| Self(Arc::new(Zeroizing::new(text.into_owned()))))
    }

    pub(crate) fn parse(&self) -> Result<Identity, Error> {
        Identity::parse(&self.0, TEXT_ORIGIN).map_err(|error| {
            local(error.to_string()).next("use an identity without a passphrase, encoded as one line: base64 -w0 FILE")
        })
    }

    /// Returns the value of `SYMBOLON_IDENTITY` for another program.
    pub(crate) fn expose(&self) -> OsString {
        self.0.as_str().into()
    }
}

impl fmt::Debug for IdentityText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IdentityText")
    }
}

/// An identity file that can be read again.
#[derive(Debug, Clone)]
pub struct IdentityFile(PathBuf);

impl IdentityFile {
    /// Returns the selected identity's file, unless there is none or it is a pipe.
    pub fn of(settings: &Settings) -> Option<Self> {
        let path = std::path::absolute(settings.identity.as_ref()?).ok()?;
        path.is_file().then_some(Self(path))
    }

    /// Returns the file's absolute path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Makes `client` use the key in the file, and returns that identity, if the key is new. Fails unless the nodes accept
    /// it.
    pub async fn switch(&self, client: &Client) -> Result<Option<Arc<Identity>>, Error> {
        let Some(identity) = self.successor_of(client.identity())? else {
            return Ok(None);
        };
        let result = client.switch_identity(Arc::clone(&identity)).await;
        // Another task may have been faster.
        if client.identity().fingerprint() != identity.fingerprint() {
            result?;
        }
        Ok(Some(identity))
    }

    /// Returns the identity in the file if it has another key than `current`. Fails if it has another name, because a
    /// running program must not become somebody else.
    pub fn successor_of(&self, current: &Identity) -> Result<Option<Arc<Identity>>, Error> {
        if !self.0.is_file() {
            return Ok(None);
        }
        let identity = match Identity::load(&self.0) {
            Ok(identity) if identity.fingerprint() != current.fingerprint() => identity,
            // A running program cannot ask for a passphrase.
            Ok(_) | Err(IdentityError::Locked { .. }) => return Ok(None),
            Err(IdentityError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        if identity.name() != current.name() {
            let (path, name) = (self.0.display(), identity.name());
            let message = format!("{path} now holds {name} instead of {}", current.name());
            return Err(local(message).next("restart the program to use that identity"));
        }
        let tokens = current.tokens().cloned();
        Ok(Some(Arc::new(tokens.into_iter().fold(identity, Identity::with_tokens))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use symbolon_client::Overwrite;

    fn save(name: &str, path: &Path) -> Identity {
        let identity = Identity::generate(name, &mut rand::rng()).unwrap();
        identity.save(path, Overwrite::Replace).unwrap();
        identity
    }

    #[test]
    fn an_identity_is_read_from_its_text_and_no_error_quotes_that() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bot");
        let identity = save("spiffe://acme/bot", &path);
        assert!(IdentityText::recognize(&path).is_none() && IdentityText::recognize("missing/bot".as_ref()).is_none());
        let text = std::fs::read_to_string(&path).unwrap();
        let base64 = std::process::Command::new("base64").arg(&path).output().unwrap();
        let base64 = String::from_utf8(base64.stdout).unwrap();
        let parse = |form: &str| IdentityText::recognize(form.as_ref()).unwrap().parse();
        for form in [&text, &text.replace('\n', "\\n"), &base64, &base64.replace('\n', "")] {
            assert_eq!(parse(form).unwrap().fingerprint(), identity.fingerprint());
        }
        for damaged in [&text.replace('\n', " "), &text[100..], &base64.replace('\n', "")[1..]] {
            let error = parse(damaged).unwrap_err().to_string();
            assert!(
                error.contains("base64") && !error.contains(&damaged[150..170]),
                "{error}"
            );
        }
    }

    #[test]
    fn only_a_new_key_of_the_same_name_succeeds_an_identity() {
        let directory = tempfile::tempdir().unwrap();
        let file = IdentityFile(directory.path().join("bot"));
        let first = save("spiffe://acme/bot", file.path());
        assert!(file.successor_of(&first).unwrap().is_none());
        let second = save("spiffe://acme/bot", file.path());
        assert_eq!(
            file.successor_of(&first).unwrap().unwrap().fingerprint(),
            second.fingerprint()
        );
        save("spiffe://acme/operator", file.path());
        assert!(file.successor_of(&first).is_err());
    }
}
