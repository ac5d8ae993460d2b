//! Encrypts private keys with a passphrase: PKCS#8 with scrypt and AES-256-GCM.

use pkcs8::pkcs5::{pbes2, scrypt};
use pkcs8::{EncryptedPrivateKeyInfoRef, PrivateKeyInfoRef};
use symbolon_crypto::secret::SecretBytes;

/// The PEM label of an encrypted private key.
pub(crate) const LABEL: &str = "ENCRYPTED PRIVATE KEY";
/// The base-2 logarithm of scrypt's cost N. Each guess of a passphrase takes 128 MiB of memory.
const LOG_N: u8 = 17;

/// Encrypts a PKCS#8 private key with a passphrase.
pub(crate) fn encrypt_key(key: &SecretBytes, passphrase: &SecretBytes) -> Option<SecretBytes> {
    let cost = scrypt::Params::new(LOG_N, 8, 1).ok()?;
    let parameters =
        pbes2::Parameters::scrypt_aes256gcm(cost, &crate::random::bytes::<16>(), crate::random::bytes()).ok()?;
    let encrypted = PrivateKeyInfoRef::try_from(key.expose())
        .ok()?
        .encrypt_with_params(parameters, passphrase.expose());
    Some(SecretBytes::copy_from(encrypted.ok()?.as_bytes()))
}

/// Decrypts a private key. Returns `None` if the passphrase is wrong or the key is damaged.
pub(crate) fn decrypt_key(encrypted: &SecretBytes, passphrase: &SecretBytes) -> Option<SecretBytes> {
    let key = EncryptedPrivateKeyInfoRef::try_from(encrypted.expose())
        .ok()?
        .decrypt(passphrase.expose());
    Some(SecretBytes::copy_from(key.ok()?.as_bytes()))
}
