//! Changes a secret's metadata: public text entries, and settings for writes. None of it is encrypted: every node can
//! read it, and so can every client that may `readMetadata`.

use crate::client::Client;
use crate::error::Error;
use crate::limits::CONFLICT_ATTEMPTS;
use crate::resolve::{Intent, ResolvedSecret};
use crate::submit::Submitted;
use crate::write::back_off;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use symbolon_wire::path::Path;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::{Code, v1};

/// A change of a secret's metadata and settings. Anything that it does not name stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MetadataChange {
    /// The metadata key-value pairs to add or overwrite.
    pub set: BTreeMap<String, String>,
    /// The metadata keys to remove.
    pub remove: BTreeSet<String>,
    /// Whether to remove all metadata keys that are not in `set`.
    pub replace: bool,
    /// The number of versions of the secret to keep, or 0 for as many as possible. Older versions are destroyed.
    pub max_versions: Option<u64>,
    /// Whether writes to the secret must use check-and-set, that is, name the version that they replace.
    pub cas_required: Option<bool>,
    /// The expected current version of the metadata, for check-and-set. The change is applied only if this version is
    /// still the latest; 0 means that no metadata was ever set. With `None`, the change applies to the latest version.
    pub cas: Option<u64>,
}

impl Client {
    /// Changes the metadata or settings of the secret at `path`. The version in the result is the new version of the
    /// metadata.
    ///
    /// # Errors
    /// [`Code::BadPath`]; the recorded refusal: [`Code::NotFound`] if there is no secret, [`Code::Conflict`] with
    /// `cas`, [`Code::Denied`], which includes the case that fewer versions would be kept and the author may not
    /// `destroy`; node errors as for [`Client::get`].
    pub async fn set_metadata(&self, path: &str, change: &MetadataChange) -> Result<Submitted, Error> {
        let path = Path::parse(path).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        let operation = format!("change the metadata of {path}");
        let mut attempt = 0;
        loop {
            attempt += 1;
            let resolved = self.inner().resolve(&path, Intent::WriteMetadata).await?;
            if resolved.path.latest == 0 {
                return Err(Error::new(Code::NotFound, format!("there is no secret at {path}")));
            }
            let message = set_metadata_message(&path, &resolved, change);
            match self
                .inner()
                .sign_and_submit(&operation, Payload::Metadata(message))
                .await
            {
                Err(error) if error.code == Code::Conflict && change.cas.is_none() && attempt < CONFLICT_ATTEMPTS => {
                    back_off(attempt).await;
                }
                result => return result,
            }
        }
    }
}

fn set_metadata_message(path: &Path, resolved: &ResolvedSecret, change: &MetadataChange) -> v1::SetMetadata {
    let entries = change.set.iter().map(|(key, text)| v1::MetadataEntry {
        key: key.clone(),
        text: text.clone(),
    });
    let settings = v1::SecretSettings {
        max_versions: change.max_versions.unwrap_or(resolved.settings.max_versions),
        cas_required: change.cas_required.unwrap_or(resolved.settings.cas_required),
    };
    let changes_settings = change.max_versions.is_some() || change.cas_required.is_some();
    v1::SetMetadata {
        tenant: Bytes::copy_from_slice(resolved.path.tenant.bytes()),
        path: path.as_str().to_owned(),
        secret: Bytes::copy_from_slice(resolved.path.secret.bytes()),
        previous: change.cas.unwrap_or(resolved.metadata_version),
        replace: change.replace,
        set: entries.collect(),
        remove: change.remove.iter().cloned().collect(),
        settings: changes_settings.then_some(settings),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve::ResolvedPath;
    use symbolon_wire::ids::{SecretId, TenantId};

    fn resolved_secret() -> ResolvedSecret {
        ResolvedSecret {
            path: ResolvedPath {
                tenant: TenantId([1; 16]),
                secret: SecretId([2; 16]),
                latest: 3,
            },
            metadata_version: 7,
            settings: v1::SecretSettings {
                max_versions: 5,
                cas_required: true,
            },
        }
    }

    #[test]
    fn a_setting_that_is_not_named_stays_as_it_is() {
        let path = Path::parse("a/b").unwrap();
        let message_for = |change: MetadataChange| set_metadata_message(&path, &resolved_secret(), &change);
        let with_settings = message_for(MetadataChange {
            max_versions: Some(9),
            ..MetadataChange::default()
        });
        let (max_versions, cas_required) = (9, true);
        assert_eq!(
            with_settings.settings,
            Some(v1::SecretSettings {
                max_versions,
                cas_required
            })
        );
        assert_eq!(with_settings.previous, 7, "it follows what was found");
        let with_cas = message_for(MetadataChange {
            set: [("owner".to_owned(), "billing".to_owned())].into(),
            cas: Some(4),
            ..MetadataChange::default()
        });
        assert_eq!((with_cas.previous, with_cas.settings), (4, None));
    }
}
