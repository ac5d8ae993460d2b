//! RFC 3394 block by block, for tokens that support AES encryption but not AES key wrapping. The key stays in the
//! token, and the wrapped secret has the same 40 bytes.

use symbolon_crypto::secret::Secret;
use zeroize::Zeroizing;

use crate::{
    limits::{SECRET_BYTES, WRAPPED_BYTES},
    root::Wrapped,
};

/// The initial value of RFC 3394 (2.2.3.1). Unwrapping must recover it together with the secret, which proves the
/// secret's integrity.
const INITIAL_VALUE: u64 = 0xa6a6_a6a6_a6a6_a6a6;
/// The length of a secret to be wrapped, in 64-bit units. Each unit is half of an AES block.
const HALF_BLOCKS: usize = SECRET_BYTES / 8;
const ROUNDS: usize = 6;
const _: () = assert!(WRAPPED_BYTES == SECRET_BYTES + 8);

/// One AES block as two halves: the integrity check value, and 64 bits of the secret.
type Block = (u64, u64);

/// Wraps `secret` according to RFC 3394. `encrypt` asks the token to encrypt one AES block.
pub(super) fn wrap<E>(
    secret: &Secret<SECRET_BYTES>,
    mut encrypt: impl FnMut(Block) -> Result<Block, E>,
) -> Result<Wrapped, E> {
    let mut halves = Zeroizing::new([0_u64; HALF_BLOCKS]);
    for (half, bytes) in halves.iter_mut().zip(secret.expose().as_chunks::<8>().0) {
        *half = u64::from_be_bytes(*bytes);
    }

    let (mut check, mut step) = (INITIAL_VALUE, 0);
    for _ in 0..ROUNDS {
        for half in halves.iter_mut() {
            step += 1;
            let (first, second) = encrypt((check, *half))?;
            (check, *half) = (first ^ step, second);
        }
    }

    let mut wrapped = [0; WRAPPED_BYTES];
    let output_chunks = wrapped.as_chunks_mut::<8>().0;
    for (chunk, half) in output_chunks.iter_mut().zip([check].iter().chain(halves.iter())) {
        *chunk = half.to_be_bytes();
    }
    Ok(wrapped)
}

/// Unwraps a secret according to RFC 3394. `decrypt` asks the token to decrypt one AES block. Returns `None` if the
/// bytes are damaged or another key wrapped them.
pub(super) fn unwrap<E>(
    wrapped: &Wrapped,
    mut decrypt: impl FnMut(Block) -> Result<Block, E>,
) -> Result<Option<Secret<SECRET_BYTES>>, E> {
    let mut halves = Zeroizing::new([0_u64; HALF_BLOCKS]);
    let mut check = 0;
    let mut step = (ROUNDS * HALF_BLOCKS) as u64;
    let chunks = wrapped.as_chunks::<8>().0;
    for (half, bytes) in [&mut check].into_iter().chain(halves.iter_mut()).zip(chunks) {
        *half = u64::from_be_bytes(*bytes);
    }

    for _ in 0..ROUNDS {
        for half in halves.iter_mut().rev() {
            (check, *half) = decrypt((check ^ step, *half))?;
            step -= 1;
        }
    }

    if check != INITIAL_VALUE {
        return Ok(None);
    }
    Ok(Some(Secret::fill(|bytes: &mut [u8; SECRET_BYTES]| {
        for (chunk, half) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(halves.iter()) {
            *chunk = half.to_be_bytes();
        }
    })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use aes_kw::{
        KeyInit, KwAes256,
        aes::{
            Aes256,
            cipher::{BlockCipherDecrypt, BlockCipherEncrypt},
        },
    };

    fn block((first, second): Block) -> [u8; 16] {
        (u128::from(first) << 64 | u128::from(second)).to_be_bytes()
    }

    fn halves(block: [u8; 16]) -> Block {
        let block = u128::from_be_bytes(block);
        ((block >> 64) as u64, block as u64)
    }

    #[test]
    fn block_wrapping_gives_the_same_bytes_as_key_wrap() {
        let key = [7; 32];
        let secret =
            Secret::fill(|bytes: &mut [u8; SECRET_BYTES]| *bytes = std::array::from_fn(|position| position as u8));
        let aes = Aes256::new(&key.into());
        let wrapped = wrap(&secret, |plain| {
            let mut bytes = block(plain).into();
            aes.encrypt_block(&mut bytes);
            Ok::<_, ()>(halves(bytes.into()))
        })
        .unwrap();
        let mut expected = [0; WRAPPED_BYTES];
        KwAes256::new(&key.into())
            .wrap_key(secret.expose(), &mut expected)
            .unwrap();
        assert_eq!(wrapped, expected);
        let open = |wrapped: &Wrapped| {
            unwrap(wrapped, |sealed| {
                let mut bytes = block(sealed).into();
                aes.decrypt_block(&mut bytes);
                Ok::<_, ()>(halves(bytes.into()))
            })
            .unwrap()
        };
        assert!(open(&wrapped).is_some_and(|opened| opened.ct_eq(&secret)));
        for position in 0..WRAPPED_BYTES {
            let mut changed = wrapped;
            changed[position] ^= 1;
            assert!(open(&changed).is_none(), "byte {position}");
        }
    }
}
