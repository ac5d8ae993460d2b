//! Reads the HSM token's PIN from a file, or from systemd (`LoadCredentialEncrypted=`).

use crate::token::TokenError;
use std::path::{Path, PathBuf};
use symbolon_hsm::Pin;
use zeroize::Zeroizing;

/// The maximum size, in bytes, of the file that holds the HSM token's PIN.
const PIN_BYTES_MAX: u64 = 4096;

pub(crate) fn read_pin(file: Option<&Path>, credential: Option<&str>) -> Result<Pin, TokenError> {
    let path = match (file, credential) {
        (Some(file), _) => file.to_owned(),
        (None, Some(name)) => {
            let directory = std::env::var_os("CREDENTIALS_DIRECTORY").ok_or(TokenError::NoCredentials)?;
            PathBuf::from(directory).join(name)
        }
        (None, None) => return Err(TokenError::NoCredentials),
    };
    let pin_error = |reason| TokenError::Pin {
        path: path.clone(),
        reason,
    };
    if std::fs::metadata(&path).map_err(pin_error)?.len() > PIN_BYTES_MAX {
        return Err(pin_error(std::io::Error::other("the file is too large for a PIN")));
    }
    let text = Zeroizing::new(std::fs::read_to_string(&path).map_err(pin_error)?);
    Ok(Pin::new(text.trim_end_matches(['\n', '\r']).to_owned()))
}
