//! The name index, derived from records: snapshots carry records only, and the receiver rebuilds the index.

use crate::keys;
use crate::records::{PrincipalRecord, SecretRecord};
use crate::view::{Fault, Records, decode};
use bytes::Bytes;
use symbolon_wire::ids::{SecretId, TenantId};
use symbolon_wire::path::Path;

/// One entry of the name index, which looks up secrets, folders and principals by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameEntry {
    /// The name index that this entry belongs to: the one for secrets, folders or principals.
    pub kind: u8,
    /// The scope in which the name is unique: the tenant for a principal, or tenant ‖ folder for a secret or folder.
    pub parent: Vec<u8>,
    /// The name of the secret, folder or principal, as bytes.
    pub name: Vec<u8>,
    /// The id that the name refers to; empty for a folder.
    pub value: Bytes,
}

/// Returns the entries that a stored record contributes to the name index, which looks up secrets, folders and
/// principals by name.
pub fn names_of(key: &[u8], value: &Bytes) -> Result<Vec<NameEntry>, Fault> {
    let corrupt = |kind| Fault::Corrupt { kind };
    match key.first() {
        Some(&keys::SECRET) => {
            let record: SecretRecord = decode(key, value.clone())?;
            let tenant = TenantId::parse(&record.tenant).map_err(|_| corrupt(keys::SECRET))?;
            let id = SecretId::parse(&record.id).map_err(|_| corrupt(keys::SECRET))?;
            let path = Path::parse(&record.path).map_err(|_| corrupt(keys::SECRET))?;
            Ok(path_names(tenant, &path, id))
        }
        Some(&keys::PRINCIPAL) => {
            let record: PrincipalRecord = decode(key, value.clone())?;
            let entry = |kind| NameEntry {
                kind,
                parent: record.tenant.to_vec(),
                name: record.name.clone().into_bytes(),
                value: record.id.clone(),
            };
            let current = (!record.removed).then_some(keys::NAME_CURRENT_PRINCIPAL);
            Ok(current.into_iter().chain([keys::NAME_PRINCIPAL]).map(entry).collect())
        }
        _ => Ok(Vec::new()),
    }
}

/// Returns the entries with which the name index finds a secret by its path: one for the secret in its folder, and one
/// for each folder in its parent.
fn path_names(tenant: TenantId, path: &Path, id: SecretId) -> Vec<NameEntry> {
    let (folder, name) = path.split();
    let secret = NameEntry {
        kind: keys::NAME_SECRET,
        parent: keys::folder(tenant, folder),
        name: name.as_bytes().to_vec(),
        value: Bytes::copy_from_slice(id.bytes()),
    };
    let folders = path.folders().map(|folder| {
        let (parent_folder, name) = folder.rsplit_once('/').unwrap_or(("", folder));
        NameEntry {
            kind: keys::NAME_FOLDER,
            parent: keys::folder(tenant, parent_folder),
            name: name.as_bytes().to_vec(),
            value: Bytes::new(),
        }
    });
    std::iter::once(secret).chain(folders).collect()
}

/// Adds a new secret's path to the name index, in which paths are looked up. Also adds those of its folders that are
/// not there yet.
pub(crate) fn index_secret(
    records: &mut dyn Records,
    tenant: TenantId,
    path: &Path,
    id: SecretId,
) -> Result<(), Fault> {
    for entry in path_names(tenant, path, id) {
        // Folders are shared: most exist already.
        if entry.kind == keys::NAME_SECRET || records.name_get(entry.kind, &entry.parent, &entry.name)?.is_none() {
            records.name_put(entry.kind, &entry.parent, &entry.name, entry.value);
        }
    }
    Ok(())
}
