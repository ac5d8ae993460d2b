//! Fuzz targets for input from identity providers, databases and programs: JWTs, vouchers, grants, and output to be
//! masked.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use symbolon_accounts::parse_grant;
use symbolon_client::voucher::Voucher;
use symbolon_logins::token::Token;
use symbolon_proxy::mask::{Mask, MaskedValues};
use symbolon_wire::rosters::Rosters;

use crate::fixture::base;

/// Fuzzes the parsing of a JWT. The input is a JWT, or lines of JSON: its header, its claims, and a key set. No key may
/// verify a token that nobody has signed.
pub(crate) fn jwt(data: &[u8]) {
    let mut lines = data.split(|byte| *byte == b'\n');
    let mut part = || URL_SAFE_NO_PAD.encode(lines.next().unwrap_or_default());
    let encoded = format!("{}.{}.{}", part(), part(), URL_SAFE_NO_PAD.encode([7; 64]));
    let keys = symbolon_logins::keys::parse_key_set(lines.next().unwrap_or_default()).unwrap_or_default();
    let raw = String::from_utf8_lossy(data);
    for token in [encoded.as_str(), &raw].into_iter().flat_map(Token::parse) {
        assert!(!token.issuer.is_empty() && token.claims.contains_key("sub"));
        assert!(keys.iter().all(|key| !token.is_signed_by(key)));
    }
}

/// Fuzzes the parsing of gateway requests and vouchers. The input is the body of a request, the text of a voucher, or a
/// voucher's parts before they are encoded: a receipt's JSON and its audit entry, on alternating lines. No voucher may
/// be accepted unless nodes have signed it.
pub(crate) fn gateway_request(data: &[u8]) {
    symbolon_gateway::fuzzing::request(data);
    let lines = data.split(|byte| *byte == b'\n');
    let lines: Vec<String> = lines.map(|line| URL_SAFE_NO_PAD.encode(line)).collect();
    let parts: Vec<String> = lines.chunks(2).map(|part| part.join(".")).collect();
    let encoded = parts.join("~");
    let raw = String::from_utf8_lossy(data);
    for voucher in [encoded.as_str(), &raw].into_iter().flat_map(Voucher::parse) {
        assert!(Voucher::parse(&voucher.expose()).is_ok());
        let rosters = Rosters::since(base().roster.as_ref().clone());
        assert!(voucher.check(&rosters, "leases/main/orders", "lease list").is_err());
    }
}

/// Fuzzes the parsing of a line of `SHOW GRANTS`. The statement that copies the grant must mean the same, and name only
/// the new account.
pub(crate) fn show_grants(data: &[u8]) {
    const ACCOUNT: &str = "`lease`@`%`";
    if let Ok(Some((grant, _))) = parse_grant(&String::from_utf8_lossy(data)) {
        let reparsed = parse_grant(&grant.grant_statement(ACCOUNT, false)).expect("our own statement parses");
        assert_eq!(reparsed.map(|(copied_grant, _)| copied_grant), Some(grant));
    }
}

/// Fuzzes the masking of output. The input is a chunk size, and output around a secret. The secret must never pass
/// through, however the output is split.
pub(crate) fn mask(data: &[u8]) {
    const SECRET: &[u8] = b"sk_live_\"canary\"+51f0/x";
    let Some((size, template)) = data.split_first() else {
        return;
    };
    // A byte 0xff stands for the secret, and 0xfe for its beginning.
    let expand = |byte: &u8| match byte {
        0xff => SECRET.to_vec(),
        0xfe => SECRET.iter().take(9).copied().collect(),
        byte => vec![*byte],
    };
    let text: Vec<u8> = template.iter().flat_map(expand).collect();
    let masked = Arc::new(MaskedValues::new([SECRET]).0);
    let mut stream = masked.stream(Mask::Short);
    let mut output = Vec::new();
    for chunk in text.chunks(usize::from(*size) + 1) {
        stream.push(chunk, &mut output);
    }
    stream.finish(&mut output);
    assert!(output.windows(SECRET.len()).all(|window| window != SECRET));
}
