//! `cert list` and `cert revoke`, and the search for certificates that nobody renews.

use std::collections::BTreeMap;

use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::times::timestamp_json;
use symbolon_client::Client;
use symbolon_wire::{Code, v1};

use crate::CaSettings;

/// The number of hexadecimal digits with which a user may abbreviate a serial number.
const SERIAL_DIGITS_MIN: usize = 8;

/// Parses a serial number or its beginning, also as OpenSSL prints it: in upper case, with colons, or after `0x`.
pub(crate) fn parse_serial(text: &str) -> Result<String, String> {
    let digits = text
        .trim()
        .trim_start_matches("serial=")
        .trim_start_matches("0x")
        .replace(':', "")
        .to_ascii_lowercase();
    let is_valid =
        (SERIAL_DIGITS_MIN..=32).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    let problem = format!("a serial number has {SERIAL_DIGITS_MIN} to 32 hexadecimal digits; see symbolon cert list");
    is_valid.then_some(digits).ok_or(problem)
}

/// Fetches all certificates, or only the caller's own if it may not see the others.
async fn fetch(client: &Client) -> Result<Vec<v1::CertificateRecord>, Error> {
    match while_waiting("fetching certificates", client.certificates(false)).await {
        Err(error) if error.code == Code::Denied => {
            say("note: you may see only your own certificates");
            while_waiting("fetching certificates", client.certificates(true)).await
        }
        result => result,
    }
}

/// Warns while verifiers trust a key whose records of certificates a restore may have lost.
async fn warn_of_unknown_certificates(client: &Client, ca: &CaSettings) {
    if let Some(oldest) = ca
        .authority
        .keys
        .iter()
        .filter(|key| key.published_ms != 0)
        .min_by_key(|key| key.published_ms)
        && crate::ca::predates_restore(client, oldest, u64::MAX).await
    {
        say(
            "warning: the cluster has lost changes, so it may not know every certificate. Only their expiry or \
             replacing the CA's key ends those (docs/operations/backup.md)",
        );
    }
}

/// Returns the rows of `symbolon cert list`.
pub(crate) async fn list(client: &Client) -> Result<Vec<Record>, Error> {
    let mut certificates = fetch(client).await?;
    let ca = CaSettings::fetch(client).await?;
    warn_of_unknown_certificates(client, &ca).await;
    let now_s = client.certificate_time_s().await?;
    certificates.retain(|certificate| now_s < certificate.end_s);
    certificates.sort_by_cached_key(|certificate| (certificate.holder_name.clone(), certificate.start_s));
    let record = |certificate: &v1::CertificateRecord| describe(certificate).with("state", ca.state_of(certificate));
    Ok(certificates.iter().map(record).collect())
}

/// Revokes the certificate whose serial number begins with `serial`, and returns the command's result.
pub(crate) async fn revoke(client: &Client, serial: &str) -> Result<Record, Error> {
    let mut certificates = fetch(client).await?;
    certificates.retain(|certificate| hex::encode(&certificate.serial).starts_with(serial));
    let certificate = match certificates.as_slice() {
        [certificate] => certificate,
        [] => {
            warn_of_unknown_certificates(client, &CaSettings::fetch(client).await?).await;
            return Err(
                Error::new(Code::NotFound, format!("there is no unexpired certificate {serial}"))
                    .because("the certificates of CI jobs and pods are not recorded, and expire within an hour")
                    .next("symbolon cert list"),
            );
        }
        _ => return Err(usage(format!("several serial numbers begin with {serial}")).next("give all digits")),
    };
    let revocation = client.revoke_certificate(&certificate.holder, &certificate.serial);
    while_waiting("revoking", revocation).await?;
    say("the certificate is revoked; servers reject it once they have loaded the new ca.crl");
    say("  next     to keep its holder from getting another one: symbolon agent suspend NAME certs");
    Ok(describe(certificate).with("state", "revoked"))
}

fn describe(certificate: &v1::CertificateRecord) -> Record {
    Record::new()
        .with("serial", hex::encode(&certificate.serial))
        .with("holder", certificate.holder_name.as_str())
        .with("hosts", certificate.hosts.clone())
        .with("expires", timestamp_json(certificate.end_s * 1000))
}

/// Returns each host whose newest certificate has less than a tenth of its lifetime left, with that certificate.
/// `symbolon cert` would have renewed it well before.
pub fn overdue_renewals(certificates: &[v1::CertificateRecord], now_s: u64) -> Vec<(&str, &v1::CertificateRecord)> {
    let mut newest: BTreeMap<(&str, &str), &v1::CertificateRecord> = BTreeMap::new();
    for certificate in certificates.iter().filter(|certificate| certificate.revoked_ms == 0) {
        for host in &certificate.hosts {
            let known = newest.entry((&certificate.holder_name, host)).or_insert(certificate);
            if (known.start_s, known.end_s) < (certificate.start_s, certificate.end_s) {
                *known = certificate;
            }
        }
    }
    newest.retain(|_, certificate| {
        now_s + certificate.end_s.saturating_sub(certificate.start_s) / 10 > certificate.end_s
    });
    newest
        .into_iter()
        .map(|((_, host), certificate)| (host, certificate))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serial_number_can_be_pasted_from_openssl() {
        for text in ["5c1e07a9", "serial=5C1E07A9\n", "5c:1e:07:a9"] {
            assert_eq!(parse_serial(text).unwrap(), "5c1e07a9");
        }
        assert!(parse_serial("5c1e").is_err() && parse_serial("billing-bot").is_err());
    }

    #[test]
    fn a_server_is_overdue_only_if_no_certificate_has_replaced_its_expiring_one() {
        let certificate = |start_s, revoked_ms| v1::CertificateRecord {
            hosts: vec!["db".to_owned()],
            start_s,
            end_s: start_s + 1_000,
            revoked_ms,
            ..v1::CertificateRecord::default()
        };
        let count = |certificates: &[_], now_s| overdue_renewals(certificates, now_s).len();
        assert_eq!(count(&[certificate(0, 0)], 900), 0);
        assert_eq!(count(&[certificate(0, 0)], 901), 1);
        assert_eq!(count(&[certificate(800, 0), certificate(0, 0)], 901), 0);
        assert_eq!(count(&[certificate(800, 1), certificate(0, 0)], 901), 1);
        let replaced_long_one = v1::CertificateRecord {
            end_s: 90_000,
            ..certificate(0, 0)
        };
        assert_eq!(count(&[replaced_long_one, certificate(800, 0)], 1_701), 1);
    }
}
