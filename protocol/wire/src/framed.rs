//! Length-prefixed records in a file, each as u32be(length) ‖ bytes (docs/specs/audit.md: exports and archives).

use bytes::Bytes;
use std::io::{self, ErrorKind, Read, Write};

/// Writes `bytes` as one record, preceded by its length as a big-endian `u32`.
///
/// # Errors
/// Any error of the writer, or [`ErrorKind::InvalidInput`] for 4 GiB or more.
pub fn write_framed(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(|_| io::Error::from(ErrorKind::InvalidInput))?;
    out.write_all(&length.to_be_bytes())?;
    out.write_all(bytes)
}

/// Reads the next record, which is a big-endian `u32` length followed by that many bytes. Returns `None` at the end of
/// the input.
///
/// # Errors
/// Any error of the reader, [`ErrorKind::UnexpectedEof`] if the record is truncated, or [`ErrorKind::InvalidData`] if
/// it has more than `bytes_max` bytes.
pub fn read_framed(reader: &mut impl Read, bytes_max: usize) -> io::Result<Option<Bytes>> {
    let Some(length) = read_array::<4>(reader)? else {
        return Ok(None);
    };
    let length = usize::try_from(u32::from_be_bytes(length)).map_err(|_| io::Error::from(ErrorKind::InvalidData))?;
    if length > bytes_max {
        let message = format!("a piece of {length} bytes; at most {bytes_max} are possible");
        return Err(io::Error::new(ErrorKind::InvalidData, message));
    }
    let mut bytes = vec![0; length];
    reader.read_exact(&mut bytes)?;
    Ok(Some(bytes.into()))
}

/// Reads the next `N` bytes. Returns `None` at the end of the input, and an error if fewer bytes remain.
///
/// # Errors
/// As [`read_framed`].
pub fn read_array<const N: usize>(reader: &mut impl Read) -> io::Result<Option<[u8; N]>> {
    let mut bytes = [0; N];
    let mut filled = 0;
    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match reader.read(rest) {
            Ok(0) if filled == 0 => return Ok(None),
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(bytes))
}
