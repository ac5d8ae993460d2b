//! Encodes the few ASN.1 types that certificates need, as DER.

use time::OffsetDateTime;

pub(super) const BOOLEAN_TRUE: &[u8] = &[0x01, 0x01, 0xff];
pub(super) const NULL: &[u8] = &[0x05, 0x00];

/// The last second of the year 9999, after which X.509 has no dates.
const TIME_S_MAX: u64 = 253_402_300_799;

/// Encodes one value with this tag, whose content is the concatenation of `parts`.
pub(super) fn tagged(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length_bytes = content.len().to_be_bytes();
    let length = without_leading_zeros(&length_bytes);
    let header = match content.len() {
        0..0x80 => vec![tag, content.len() as u8],
        _ => [&[tag, 0x80 | length.len() as u8], length].concat(),
    };
    [header, content].concat()
}

pub(super) fn sequence(parts: &[&[u8]]) -> Vec<u8> {
    tagged(0x30, parts)
}

/// Encodes a number that is given as unsigned big-endian bytes.
pub(super) fn integer(bytes: &[u8]) -> Vec<u8> {
    let digits = without_leading_zeros(bytes);
    let needs_sign_byte = digits.first().is_none_or(|first| *first >= 0x80);
    tagged(0x02, &[if needs_sign_byte { &[0] } else { &[] }, digits])
}

pub(super) fn bit_string(bytes: &[u8]) -> Vec<u8> {
    tagged(0x03, &[&[0], bytes])
}

pub(super) fn octet_string(bytes: &[u8]) -> Vec<u8> {
    tagged(0x04, &[bytes])
}

/// Wraps an object identifier whose arcs are already encoded.
pub(super) fn object_id(arcs: &[u8]) -> Vec<u8> {
    tagged(0x06, &[arcs])
}

/// Encodes seconds since 1970 as RFC 5280 demands: as `UTCTime` before 2050, and as `GeneralizedTime` from then on.
pub(super) fn time(seconds: u64) -> Vec<u8> {
    let time = OffsetDateTime::from_unix_timestamp(seconds.min(TIME_S_MAX).cast_signed());
    let time = time.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second) = time.to_hms();
    let after_year = format!("{:02}{day:02}{hour:02}{minute:02}{second:02}Z", u8::from(month));
    match year {
        ..2050 => tagged(0x17, &[format!("{:02}{after_year}", year % 100).as_bytes()]),
        _ => tagged(0x18, &[format!("{year}{after_year}").as_bytes()]),
    }
}

fn without_leading_zeros(bytes: &[u8]) -> &[u8] {
    let zero_count = bytes.iter().take_while(|byte| **byte == 0).count();
    bytes.get(zero_count..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_and_integers_have_their_shortest_form() {
        for (length, header) in [
            (127, &[4, 127][..]),
            (128, &[4, 0x81, 128]),
            (65_536, &[4, 0x83, 1, 0, 0]),
        ] {
            assert_eq!(octet_string(&vec![7; length]), [header, &vec![7; length]].concat());
        }
        assert_eq!(integer(&[0, 0]), [2, 1, 0]);
        assert_eq!(integer(&[0, 0x7f]), [2, 1, 0x7f]);
        assert_eq!(integer(&[0x80]), [2, 2, 0, 0x80]);
    }

    #[test]
    fn times_change_their_type_in_2050() {
        assert_eq!(time(2_524_607_999), b"\x17\x0d491231235959Z");
        assert_eq!(time(2_524_608_000), b"\x18\x0f20500101000000Z");
        assert_eq!(time(u64::MAX), b"\x18\x0f99991231235959Z");
    }
}
