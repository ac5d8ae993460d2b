//! Combines partial signatures into an RSA signature, and finds the wrong ones.

use crypto_bigint::modular::BoxedMontyForm;
use zeroize::Zeroizing;

use super::{PUBLIC_EXPONENT, PublicKey, public_power};
use crate::secret::SecretBytes;

/// The result of [`KeyShare::sign`](super::KeyShare::sign), and the position of the share that produced it.
#[derive(Debug, Clone, Copy)]
pub struct PartialSignature<'a> {
    /// The share's position, from 1.
    pub position: u16,
    /// The partial signature, big-endian.
    pub bytes: &'a [u8],
}

/// Returns the RSA signature of `message`, if any t of `parts` combine into a valid one. The signature is returned as a
/// secret, because it may complete a bearer token.
#[must_use]
pub fn combine(key: &PublicKey, message: &[u8], parts: &[PartialSignature<'_>]) -> Option<SecretBytes> {
    let encoded_message = key.encode_message(message);
    subsets(key, parts).find_map(|subset| combine_subset(key, &encoded_message, &subset))
}

/// Returns the positions of the parts that are certainly wrong, provided that fewer than t holders lie.
///
/// That can be decided only with the parts of all n holders, so the result is empty if one is missing. At least t of
/// them are then correct, and each correct part belongs to a subset that gives a valid signature. With fewer parts, two
/// liars whose errors cancel out could make a correct part look wrong.
#[must_use]
pub fn find_wrong_parts(key: &PublicKey, message: &[u8], parts: &[PartialSignature<'_>]) -> Vec<u16> {
    let mut suspects: Vec<u16> = (1..=key.share_count).collect();
    let has_part = |position: &u16| parts.iter().any(|part| part.position == *position);
    if !suspects.iter().all(has_part) {
        return Vec::new();
    }
    let encoded_message = key.encode_message(message);
    for subset in subsets(key, parts).filter(|subset| combine_subset(key, &encoded_message, subset).is_some()) {
        suspects.retain(|position| subset.iter().all(|part| part.position != *position));
    }
    // If no subset is valid, the key's shares are wrong, or t holders lie.
    match suspects.len() < usize::from(key.threshold) {
        true => suspects,
        false => Vec::new(),
    }
}

/// Returns every subset of t well-formed parts. Of several parts for one position, only the first counts.
fn subsets<'a>(
    key: &PublicKey,
    parts: &[PartialSignature<'a>],
) -> impl Iterator<Item = Vec<PartialSignature<'a>>> + use<'a> {
    let usable_parts: Vec<PartialSignature<'a>> = (1..=key.share_count)
        .filter_map(|position| parts.iter().find(|part| part.position == position))
        .filter(|part| part.bytes.len() == key.modulus.len())
        .copied()
        .collect();
    let threshold = u32::from(key.threshold);
    let selections = (0_u32..1 << usable_parts.len()).filter(move |bits| bits.count_ones() == threshold);
    selections.map(move |bits| {
        let numbered_parts = usable_parts.iter().enumerate();
        let selected = numbered_parts.filter(|(number, _)| bits & (1 << number) != 0);
        selected.map(|(_, part)| *part).collect()
    })
}

/// Combines exactly t parts, and returns the signature if it is valid.
///
/// Interpolation in the exponent gives w = x^(4Δ²d), where x is the encoded message and d the private exponent. With
/// integers a and b such that 4Δ²·a − e·b = 1, the signature x^d is w^a / x^b.
fn combine_subset(
    key: &PublicKey,
    encoded_message: &BoxedMontyForm,
    subset: &[PartialSignature<'_>],
) -> Option<SecretBytes> {
    let mut numerator = BoxedMontyForm::one(&key.montgomery);
    let mut denominator = numerator.clone();
    for part in subset {
        let coefficient = lagrange_coefficient(key, part.position, subset);
        let factor = public_power(&key.to_residue(part.bytes), 2 * coefficient.unsigned_abs());
        match coefficient > 0 {
            true => numerator *= factor,
            false => denominator *= factor,
        }
    }

    let scale = 4 * key.factorial().pow(2);
    let public_exponent = u64::from(PUBLIC_EXPONENT);
    // e is prime, so a = scale^(e − 2) is the inverse of scale modulo e. As e − 2 is 2¹⁶ − 1, its bits are all ones.
    let a = (0..16).fold(1, |power, _| power * power % public_exponent * scale % public_exponent);
    let b = (scale * a - 1) / public_exponent;
    let divisor = public_power(&denominator, a) * public_power(encoded_message, b);
    let signature = Zeroizing::new(public_power(&numerator, a) * divisor.invert().into_option()?);

    let is_valid = public_power(&signature, public_exponent) == *encoded_message;
    is_valid.then(|| SecretBytes::from_vec(Zeroizing::new(signature.retrieve()).to_be_bytes().into_vec()))
}

/// Returns n! times the Lagrange coefficient of `position`, for interpolation at zero. That is always an integer.
fn lagrange_coefficient(key: &PublicKey, position: u16, subset: &[PartialSignature<'_>]) -> i64 {
    let (mut numerator, mut denominator) = (key.factorial().cast_signed(), 1);
    for other in subset.iter().filter(|other| other.position != position) {
        numerator *= i64::from(other.position);
        denominator *= i64::from(other.position) - i64::from(position);
    }
    numerator / denominator
}
