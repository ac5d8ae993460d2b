//! The CA certificates with which a program verifies the database of its lease.

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use symbolon_client::{Client, Code, Error};
use symbolon_http::server_verifier::ClusterIssuer;
use symbolon_wire::v1;
use symbolon_wire::x509::Issuer;
use tempfile::NamedTempFile;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::roles::{Role, RoleName, Verification};

/// The age at which a lease's CA file is written again, so that the cleaning of old temporary files spares it.
const CA_FILE_AGE_MAX: Duration = Duration::from_secs(3_600);

/// Encodes DER certificates as PEM.
pub fn to_pem<'a>(certificates: impl Iterator<Item = &'a [u8]>) -> Result<String, Error> {
    let encode = |der| pem_rfc7468::encode_string("CERTIFICATE", pem_rfc7468::LineEnding::LF, der);
    let pem: Result<String, _> = certificates.map(encode).collect();
    pem.map_err(|error| Error::new(Code::Local, format!("cannot write a CA certificate: {error}")))
}

/// Returns, as PEM, the CA certificates against which a program on this machine should verify a lease's database
/// server.
pub fn certificates_for(verification: &Verification) -> Result<String, Error> {
    let mut pem = verification.ca.clone().unwrap_or_default();
    if !verification.only_ca {
        pem += &to_pem(symbolon_http::trusted_certificates().iter().map(AsRef::as_ref))?;
    }
    if pem.is_empty() {
        return Err(Error::new(
            Code::Local,
            "this machine trusts no CA, so the database's certificate cannot be verified",
        )
        .next("install the ca-certificates package, or set SSL_CERT_FILE to the CA's file"));
    }
    Ok(pem)
}

/// Replaces the roots of the cluster's own CA in `verification` with those that it has now. A role stores the roots from
/// the day on which it was added, and their keys may have been replaced or leaked since.
pub(crate) async fn follow_cluster_ca(client: &Client, verification: &mut Verification) -> Result<(), Error> {
    let pem = verification.ca.as_deref().unwrap_or_default();
    let stored = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
    let mut stored = stored.map_err(|error| Error::new(Code::Local, format!("a role's CA is damaged: {error}")))?;
    if stored.iter().all(|root| ClusterIssuer::of(root).is_none()) {
        return Ok(());
    }
    let authority = client.ca().await?.authority.unwrap_or_default();
    let published = || authority.keys.iter().filter(|key| key.published_ms != 0);
    let is_own = |issuer: ClusterIssuer| {
        published().filter_map(Issuer::of).any(|key| key.name() == issuer.name)
            || authority.destroyed_issuers.iter().any(|name| *name == issuer.name)
    };
    let has_retired_key = published().any(|key| key.retired_ms != 0);
    let now_ms = if has_retired_key {
        client.certificate_time_s().await? * 1000
    } else {
        0
    };
    let is_needed = |key: &&v1::AuthorityKey| {
        key.retired_ms == 0 || now_ms < key.retired_ms.saturating_add(key.certificate_validity_ms())
    };
    let stored_count = stored.len();
    stored.retain(|root| !ClusterIssuer::of(root).is_some_and(is_own));
    if stored.len() < stored_count {
        stored.extend(
            published()
                .filter(is_needed)
                .filter_map(Issuer::of)
                .map(|key| key.root_certificate().into()),
        );
        verification.ca = Some(to_pem(stored.iter().map(AsRef::as_ref))?);
    }
    Ok(())
}

/// Creates a temporary file with these certificates in `directory`.
pub fn write_temporary(directory: &Path, pem: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new()
        .prefix("symbolon-ca-")
        .suffix(".pem")
        .tempfile_in(directory)?;
    // The certificates are public, and a forked worker may run as another user, whatever the umask.
    file.as_file().set_permissions(Permissions::from_mode(0o644))?;
    file.write_all(pem.as_bytes()).map(|()| file)
}

/// The file from which a program reads the CA certificates of its lease.
#[derive(Debug)]
pub(crate) struct CaFile {
    pub(crate) path: PathBuf,
    /// The settings from which it was last written.
    pub(crate) written: Verification,
}

impl CaFile {
    /// Writes the file again if `verification` has changed, or the file is gone or old.
    ///
    /// It is replaced without being opened, because a sandboxed program may have put a pipe or a link in its place.
    pub(crate) fn update(&mut self, verification: &Verification) -> Result<(), Error> {
        let age = || self.path.symlink_metadata().ok()?.modified().ok()?.elapsed().ok();
        if self.written == *verification && age().is_some_and(|age| age < CA_FILE_AGE_MAX) {
            return Ok(());
        }
        let file = write_temporary(
            self.path.parent().unwrap_or(&self.path),
            &certificates_for(verification)?,
        );
        file.and_then(|file| Ok(file.persist(&self.path)?))
            .map_err(|error| Error::new(Code::Local, format!("cannot write {}: {error}", self.path.display())))?;
        self.written = verification.clone();
        Ok(())
    }
}

/// Returns a warning if programs that lease this database role will not verify the database's TLS certificate. That is
/// the case for roles that an earlier version of Symbolon added.
pub fn unverified_warning(name: &RoleName, role: &Role) -> Option<String> {
    (role.address.tls && role.verification.is_none()).then(|| {
        format!(
            "programs do not verify the certificate of the database of {name}, because an earlier version added that role. \
             An operator can fix it with: symbolon lease add {name} --like {} --for {}s --set-role always",
            role.like, role.for_s
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_file_follows_its_role_and_returns_after_it_was_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let trusting = |pem: &str| Verification {
            only_ca: true,
            ca: Some(pem.to_owned()),
        };
        let mut file = CaFile {
            path: directory.path().join("ca.pem"),
            written: trusting("first"),
        };
        for pem in ["first", "second"] {
            file.update(&trusting(pem)).unwrap();
            assert_eq!(std::fs::read_to_string(&file.path).unwrap(), pem);
        }
        // Opening this link would fail.
        std::fs::remove_file(&file.path).unwrap();
        std::os::unix::fs::symlink(&file.path, &file.path).unwrap();
        file.update(&trusting("third")).unwrap();
        assert_eq!(std::fs::read_to_string(&file.path).unwrap(), "third");
        assert_eq!(directory.path().read_dir().unwrap().count(), 1);
    }
}
