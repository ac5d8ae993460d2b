//! Splits an RSA private key into shares.

use crypto_bigint::{BoxedUint, Limb, NonZero};
use rand_core::CryptoRng;
use zeroize::Zeroizing;

use super::{BadKey, KeyShare, PUBLIC_EXPONENT, PublicKey, to_integer};
use crate::secret::SecretBytes;

/// The extra random bytes of a coefficient. They make the bias of its reduction modulo m negligible.
const EXTRA_RANDOM_BYTES: usize = 32;

/// Returns whether the big-endian `prime` p can be a factor of a key with `share_count` shares.
///
/// No prime up to `share_count` may divide (p − 1) / 2. Otherwise the differences between the shares' positions would
/// have no inverse, and fewer than t shares would reveal something about the private exponent. About one prime in four
/// is suitable for three shares, and one in six for seven.
#[must_use]
pub fn is_suitable_prime(prime: &SecretBytes, share_count: u16) -> bool {
    let half = half_of_predecessor(prime, prime.len());
    let divisors = (2..=u32::from(share_count)).chain([PUBLIC_EXPONENT]);
    divisors
        .filter_map(|divisor| NonZero::new(Limb::from(divisor)).into_option())
        .all(|divisor| half.rem_limb(divisor) != Limb::ZERO)
}

/// Splits the RSA private key with the big-endian primes `p` and `q` into `share_count` shares, any `threshold` of
/// which can sign. Returns the public key, and the shares for the positions from 1 to `share_count`.
///
/// # Errors
/// [`BadKey`] if a prime is not suitable, or if the key's size or threshold is not supported.
pub fn deal_shares(
    rng: &mut (impl CryptoRng + ?Sized),
    [p, q]: [&SecretBytes; 2],
    share_count: u16,
    threshold: u16,
) -> Result<(PublicKey, Vec<KeyShare>), BadKey> {
    let are_suitable = [p, q].iter().all(|prime| is_suitable_prime(prime, share_count));
    if p.len() != q.len() || p.ct_eq(q) || !are_suitable {
        return Err(BadKey::Primes);
    }
    let width = 2 * p.len();
    let [first, second] = [p, q].map(|prime| Zeroizing::new(to_integer(prime.expose(), width)));
    let key = PublicKey::new(&first.wrapping_mul(&*second).to_be_bytes(), share_count, threshold)?;

    // Shares are computed modulo m = (p − 1)(q − 1) / 4, with room for a product before it is reduced.
    let working_width = width + EXTRA_RANDOM_BYTES;
    let [first, second] = [p, q].map(|prime| half_of_predecessor(prime, working_width));
    let order = NonZero::new(first.wrapping_mul(&*second)).into_option();
    let order = Zeroizing::new(order.ok_or(BadKey::Primes)?);
    let public_exponent = to_integer(&PUBLIC_EXPONENT.to_be_bytes(), working_width);
    let private_exponent = public_exponent.invert_mod(&order).into_option();

    let mut coefficients = vec![Zeroizing::new(private_exponent.ok_or(BadKey::Primes)?)];
    for _ in 1..threshold {
        let random_bytes = SecretBytes::fill(working_width, |bytes| rng.fill_bytes(bytes));
        let random = Zeroizing::new(to_integer(random_bytes.expose(), working_width));
        coefficients.push(Zeroizing::new(random.rem(&*order)));
    }
    let shares = (1..=share_count).map(|position| {
        let bytes = Zeroizing::new(evaluate(&coefficients, position, &order).to_be_bytes());
        let significant_bytes = bytes.get(EXTRA_RANDOM_BYTES..).unwrap_or_default();
        KeyShare::new(&key, SecretBytes::copy_from(significant_bytes))
    });
    let shares = shares.collect::<Result<_, _>>()?;
    Ok((key, shares))
}

/// Returns (p − 1) / 2 for the odd `prime` p, as an integer that has room for `width` bytes.
fn half_of_predecessor(prime: &SecretBytes, width: usize) -> Zeroizing<BoxedUint> {
    let mut half = Zeroizing::new(to_integer(prime.expose(), width));
    half.shr_assign(1);
    half
}

/// Evaluates the polynomial with these `coefficients`, lowest degree first, at `position` and modulo `order`.
fn evaluate(coefficients: &[Zeroizing<BoxedUint>], position: u16, order: &NonZero<BoxedUint>) -> Zeroizing<BoxedUint> {
    let position = BoxedUint::from(position);
    let mut sum = Zeroizing::new(BoxedUint::zero_with_precision(order.bits_precision()));
    for coefficient in coefficients.iter().rev() {
        sum = Zeroizing::new(sum.wrapping_mul(&position));
        sum.wrapping_add_assign(&**coefficient);
    }
    Zeroizing::new(sum.rem(order))
}
