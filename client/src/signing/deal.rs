//! Generates a signing key, and gives each node its share. The key is whole only in this process, and only until the
//! shares are wrapped.

use crate::client::{Client, Inner};
use crate::error::Error;
use crate::random;
use crate::resolve::ResolvedPath;
use crate::session::create_session;
use crate::submit::Level;
use crate::write::open_session;
use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::rsa::{KeyPair, KeySize};
use bytes::Bytes;
use pkcs8::PrivateKeyInfoRef;
use pkcs8::der::Decode;
use pkcs8::der::asn1::UintRef;
use symbolon_crypto::Hash;
use symbolon_crypto::dealing::Write;
use symbolon_crypto::provider::AwsLc;
use symbolon_crypto::seat_secret::{SeatSecrets, deal_carrier};
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::threshold_rsa::{KeyShare, PartialSignature, PublicKey, combine, deal_shares, is_suitable_prime};
use symbolon_wire::certificates::{USAGE_CERTIFICATES, check_trust_domain};
use symbolon_wire::ids::SecretId;
use symbolon_wire::signing::USAGE_TOKENS;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::x509::Issuer;
use symbolon_wire::{Code, jwt, v1};

impl Client {
    /// Generates a key for tokens, and gives each node its share. Returns the key's id. The caller must be an operator.
    ///
    /// The key signs nothing until operators publish it with [`v1::SetSigningKeys`]. It replaces any other key that is
    /// not published yet.
    ///
    /// # Errors
    /// The nodes' refusal, or an error that says why the command could not be submitted.
    pub async fn deal_token_key(&self) -> Result<Hash, Error> {
        let (key, shares) = self.generate_key(KeySize::Rsa2048).await?;
        self.inner().refresh_log_time().await;
        let (nonce, deal) = self.inner().deal_message(USAGE_TOKENS, &key, shares)?;
        let command = self.inner().signed_command(nonce, Payload::DealSigningKey(deal))?;
        self.submit_signed(command, Level::Committed).await?;
        Ok(jwt::key_id(key.modulus()))
    }

    /// Generates a key for the CA of `trust_domain`, signs its root certificate, and gives each node its share. Returns
    /// the key's id. The caller must be an operator.
    ///
    /// The key signs nothing else until operators publish it with [`v1::SetCaKeys`]. It replaces any other CA key that
    /// is not published yet.
    ///
    /// # Errors
    /// As [`Client::deal_token_key`].
    pub async fn deal_ca_key(&self, trust_domain: &str) -> Result<Hash, Error> {
        check_trust_domain(trust_domain).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        let (key, shares) = self.generate_key(KeySize::Rsa3072).await?;
        let root = signed_root(&key, &shares, trust_domain, self.certificate_time_s().await?)?;
        let (nonce, deal) = self.inner().deal_message(USAGE_CERTIFICATES, &key, shares)?;
        let payload = Payload::DealCaKey(v1::DealCaKey {
            key: Some(deal),
            root: Some(root),
        });
        let command = self.inner().signed_command(nonce, payload)?;
        self.submit_signed(command, Level::Committed).await?;
        Ok(jwt::key_id(key.modulus()))
    }

    /// Generates a key, and returns one share of it for each node. This takes seconds, during which log time may jump,
    /// so the caller must then ask for the time again.
    async fn generate_key(&self, size: KeySize) -> Result<(PublicKey, Vec<KeyShare>), Error> {
        let (share_count, threshold) = (self.roster().n(), self.roster().threshold);
        let generation = tokio::task::spawn_blocking(move || generate_primes(size, share_count));
        let primes = generation.await.map_err(generation_error)??;
        deal_shares(&mut random::rng(), primes.each_ref(), share_count, threshold).map_err(generation_error)
    }
}

/// Returns the root certificate and the certificate signing request of a new CA key, signed with its `shares`.
fn signed_root(
    key: &PublicKey,
    shares: &[KeyShare],
    trust_domain: &str,
    start_s: u64,
) -> Result<v1::RootCertificate, Error> {
    let sign = |message: Vec<u8>| {
        let part_bytes: Vec<Vec<u8>> = shares.iter().map(|share| share.sign(key, &message)).collect();
        let parts = (1..).zip(&part_bytes);
        let parts: Vec<_> = parts
            .map(|(position, bytes)| PartialSignature { position, bytes })
            .collect();
        let signature = combine(key, &message, &parts).ok_or_else(|| generation_error("its shares do not sign"))?;
        Ok::<_, Error>(Bytes::copy_from_slice(signature.expose()))
    };
    let root = v1::RootCertificate {
        trust_domain: trust_domain.to_owned(),
        start_s,
        ..v1::RootCertificate::default()
    };
    let issuer = Issuer {
        modulus: key.modulus(),
        root: &root,
    };
    Ok(v1::RootCertificate {
        signature: sign(issuer.unsigned_root())?,
        request_signature: sign(issuer.unsigned_request())?,
        ..root
    })
}

impl Inner {
    /// Wraps the `shares` of `key` under the fragments of a new carrier. Returns the nonce that the command must have,
    /// and its message.
    fn deal_message(
        &self,
        usage: u32,
        key: &PublicKey,
        shares: Vec<KeyShare>,
    ) -> Result<([u8; 32], v1::DealSigningKey), Error> {
        let (roster, identity) = (&self.net.roster, &self.net.identity);
        let key_id = jwt::key_id(key.modulus());

        // Nodes repair fragments in the order of their ids, so these leading zeros put the carrier first.
        let carrier_id = SecretId(u128::from(u64::from_be_bytes(random::bytes())).to_be_bytes());
        let author = identity.principal();
        let write = Write {
            cluster: roster.cluster.bytes(),
            tenant: roster.first_tenant.bytes(),
            secret: carrier_id.bytes(),
            version: 1,
            author: author.bytes(),
            content_type: "",
        };
        let seat_secrets = SeatSecrets {
            key_hash: &key_id,
            secrets: &shares.iter().map(KeyShare::expose).collect::<Vec<_>>(),
        };
        let session = create_session(self)?;
        let sharing = &self.epochs.newest().sharing;
        let carrier = deal_carrier(
            &AwsLc,
            &mut random::rng(),
            identity.hedge(),
            &write,
            seat_secrets,
            sharing,
            &session,
        )
        .map_err(generation_error)?;

        let write_nonce = carrier.dealing.write_nonce;
        let target = ResolvedPath {
            tenant: roster.first_tenant,
            secret: carrier_id,
            latest: 0,
        };
        let put = v1::PutSecret {
            open: Some(open_session(&session)),
            ..self.put_message("", target, 0, 1, carrier.dealing, &session)
        };
        let deal = v1::DealSigningKey {
            usage,
            modulus: Bytes::copy_from_slice(key.modulus()),
            carrier: Some(put),
            wrapped_shares: carrier.wrapped.into_iter().map(Bytes::from).collect(),
        };
        Ok((write_nonce, deal))
    }
}

/// Returns two primes for an RSA key of this `size` with `share_count` shares.
///
/// The library generates only whole keys, and few primes are suitable. Taking the two primes from different keys needs
/// about five keys, where waiting for one key with two suitable primes would need 16 to 41.
fn generate_primes(size: KeySize, share_count: u16) -> Result<[SecretBytes; 2], Error> {
    let mut first_prime = None;
    loop {
        for prime in primes_of_new_key(size)? {
            if !is_suitable_prime(&prime, share_count) {
                continue;
            }
            match first_prime {
                Some(first_prime) => return Ok([first_prime, prime]),
                None => first_prime = Some(prime),
            }
        }
    }
}

/// Generates an RSA key, and returns its primes. The library chooses them so large that the product of any two has the
/// full `size`.
fn primes_of_new_key(size: KeySize) -> Result<[SecretBytes; 2], Error> {
    let key = KeyPair::generate(size).map_err(generation_error)?;
    let encoded: Pkcs8V1Der<'_> = key.as_der().map_err(generation_error)?;
    let key_info = PrivateKeyInfoRef::from_der(encoded.as_ref()).map_err(generation_error)?;
    let fields = Vec::<UintRef<'_>>::from_der(key_info.private_key.as_bytes()).map_err(generation_error)?;
    match fields.as_slice() {
        [_version, _n, _e, _d, p, q, ..] => Ok([p, q].map(|prime| SecretBytes::copy_from(prime.as_bytes()))),
        _ => Err(generation_error("the library's key has no primes")),
    }
}

fn generation_error(cause: impl std::fmt::Display) -> Error {
    Error::new(Code::Internal, format!("cannot generate a signing key: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_primes_give_a_key_of_2048_bits() {
        let primes = generate_primes(KeySize::Rsa2048, 3).unwrap();
        let (key, shares) = deal_shares(&mut random::rng(), primes.each_ref(), 3, 2).unwrap();
        assert_eq!((key.modulus().len(), shares.len()), (256, 3));
    }
}
