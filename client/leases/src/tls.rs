//! The CA certificates with which a program verifies the database of its lease.

use symbolon_client::{Code, Error};

use crate::roles::{Role, RoleName, Verification};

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
