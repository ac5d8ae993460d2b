//! `ca csr` and `ca chain`: place a company's CA above the cluster's.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use symbolon_cli_common::failure::{Error, file, usage};
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::Client;
use symbolon_token::Change;
use symbolon_wire::jwt::format_key_id;
use symbolon_wire::x509::Issuer;
use symbolon_wire::{Code, v1};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::ParsedExtension;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer as _;

use crate::ca::change;
use crate::{CaSettings, name_constraints, to_pem, verifiers};

/// How many days before a chain expires `status` asks for a new one.
const WARNING_DAYS: u64 = 60;
/// The maximum size in bytes of the file with a chain.
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// What an operator must do so that a new key has a chain too.
pub(crate) const CHAIN_STEP: &str =
    "have your company's CA sign the output of symbolon ca csr, and run symbolon ca chain FILE";

/// The options of `symbolon ca chain`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Chain {
    /// PEM file with the certificate for the cluster's key, followed by any intermediate CAs
    #[arg(required_unless_present = "remove", value_name = "FILE")]
    file: Option<PathBuf>,
    /// Remove the chain of the key that signs
    #[arg(long, conflicts_with = "file")]
    remove: bool,
}

/// Returns the certificate signing request of the CA's newest key, as PEM.
pub async fn request_pem(client: &Client) -> Result<String, Error> {
    let settings = while_waiting("fetching the CA", CaSettings::fetch_existing(client)).await?;
    let key = settings.next_key().or(settings.authority.signing_key());
    let issuer = key.and_then(Issuer::of);
    let issuer = issuer.ok_or_else(|| Error::new(Code::NotFound, "the CA has no key"))?;
    to_pem("CERTIFICATE REQUEST", &issuer.request())
}

/// Returns the change that sets or removes the chain of a key.
pub async fn set(options: &Chain, client: &Client) -> Result<Change, Error> {
    let settings = while_waiting("fetching the CA", CaSettings::fetch_existing(client)).await?;
    let now_ms = client.certificate_time_s().await? * 1000;
    let (chain, outcome) = match &options.file {
        Some(path) => {
            let name_file = |error: Error| error.because(format!("{} was not used", path.display()));
            let certificates = read_certificates(path).map_err(name_file)?;
            let chain = check(&settings, certificates.clone(), now_ms).map_err(name_file)?;
            // The root is not stored, but its constraints count too.
            warn_about_current_hosts(client, &certificates, now_ms).await?;
            (chain, "now lead to your company's CA")
        }
        None => {
            // One command changes one key. Holders leave a retired key once the signing one has no chain.
            let keys = [settings.authority.signing_key(), settings.next_key()];
            let mut with_chain = keys.into_iter().flatten().filter(|key| !key.chain.is_empty());
            let key_id = with_chain.next().map_or(&settings.authority.signing, |key| &key.id);
            if with_chain.next().is_some() {
                say("warning: the CA's new key has a chain too; repeat this command to remove it");
            }
            let chain = v1::CaChain {
                key_id: key_id.clone(),
                certificates: Vec::new(),
            };
            (chain, "are now valid only for verifiers that have the cluster's ca.crt")
        }
    };
    let message = format!("the certificates of the key {} {outcome}", format_key_id(&chain.key_id));
    let command = v1::SetCaKeys {
        chain: Some(chain),
        ..settings.current_command(now_ms)
    };
    Ok(change(
        command,
        message,
        "symbolon cert and run --cert update tls.crt automatically",
    ))
}

/// Names the hosts that have a certificate today, and that `chain` does not allow.
async fn warn_about_current_hosts(client: &Client, chain: &[Bytes], now_ms: u64) -> Result<(), Error> {
    let certificates = while_waiting("fetching certificates", client.certificates(false)).await?;
    let valid = certificates
        .into_iter()
        .filter(|certificate| certificate.revoked_ms == 0);
    let hosts: BTreeSet<String> = valid.flat_map(|certificate| certificate.hosts).collect();
    for warning in warnings_for_hosts(chain, &Vec::from_iter(hosts), now_ms) {
        say(&format!("warning: {warning}"));
    }
    Ok(())
}

/// Returns the reasons why verifiers that trust only a company's CA would reject a certificate for `hosts` that comes
/// with `chain`.
pub(crate) fn warnings_for_hosts(chain: &[impl AsRef<[u8]>], hosts: &[String], now_ms: u64) -> Vec<String> {
    let parsed = chain
        .iter()
        .filter_map(|der| X509Certificate::from_der(der.as_ref()).ok());
    let certificates: Vec<X509Certificate<'_>> = parsed.map(|(_, certificate)| certificate).collect();
    let is_forbidden = |host: &&String| {
        let mut certificates = certificates.iter();
        !certificates.all(|certificate| name_constraints::allows_host(certificate, host))
    };
    let forbidden = hosts.iter().filter(is_forbidden);
    let mut reasons: Vec<String> = forbidden
        .map(|host| format!("its name constraints do not permit {host}"))
        .collect();
    if let Some(end_ms) = end_ms(chain).filter(|end_ms| *end_ms <= now_ms) {
        reasons.push(format!(
            "the chain to it expired at {}; {CHAIN_STEP}",
            format_timestamp(end_ms)
        ));
    }
    let warning =
        |reason| format!("verifiers that trust only your company's CA reject the certificate, because {reason}");
    reasons.into_iter().map(warning).collect()
}

/// Reads the certificates in a PEM or DER file.
fn read_certificates(path: &Path) -> Result<Vec<Bytes>, Error> {
    let mut content = Vec::new();
    let read = std::fs::File::open(path).and_then(|input| input.take(FILE_BYTES_MAX + 1).read_to_end(&mut content));
    if read.map_err(|error| file(path, &error))? as u64 > FILE_BYTES_MAX {
        return Err(usage(format!("the file has more than {FILE_BYTES_MAX} bytes")));
    }
    if X509Certificate::from_der(&content).is_ok_and(|(rest, _)| rest.is_empty()) {
        return Ok(vec![content.into()]);
    }
    let text = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&content);
    let certificates = Pem::iter_from_buffer(text).map(|block| match block {
        Ok(block) if block.label == "CERTIFICATE" && block.parse_x509().is_ok() => Ok(Bytes::from(block.contents)),
        Ok(block) => Err(usage(format!(
            "the file's {} block is not a valid certificate",
            printable(&block.label)
        ))),
        Err(error) => Err(usage(format!(
            "the file is neither a DER certificate nor valid PEM: {error}"
        ))),
    });
    let certificates: Result<Vec<_>, _> = certificates.collect();
    certificates.map_err(|error| error.next("pass only certificates; openssl pkcs7 -print_certs converts a .p7b file"))
}

/// Checks that verifiers would accept the cluster's certificates with this chain, and returns it without a root.
fn check(settings: &CaSettings, mut encoded: Vec<Bytes>, now_ms: u64) -> Result<v1::CaChain, Error> {
    let parse = |der| X509Certificate::from_der(der).map(|(_, certificate)| certificate);
    let certificates: Result<Vec<_>, _> = encoded.iter().map(|der| parse(der)).collect();
    let certificates = certificates.map_err(|error| usage(format!("a certificate is not valid: {error}")))?;
    let first = certificates
        .first()
        .ok_or_else(|| usage("the file has no certificate").next(CHAIN_STEP))?;
    let mut issuers = settings
        .needed_keys(now_ms)
        .filter_map(|key| Some((key, Issuer::of(key)?)));
    let Some((key, issuer)) = issuers.find(|(_, issuer)| issuer.key_info() == first.public_key().raw) else {
        let error = usage("the first certificate is not for a current key of this cluster's CA");
        return Err(error
            .because("the file must begin with that one, followed by its issuers")
            .next(CHAIN_STEP));
    };
    let next = "ask for a certificate with the subject and the extensions of symbolon ca csr";
    check_names_issuer(first, issuer).map_err(|reason| usage(format!("the first certificate {reason}")).next(next))?;

    // Verifiers have the root already. A certificate in which a CA's old key certifies its new one is not a root.
    let is_root = |last: &X509Certificate<'_>| {
        let names_own_key = matches!(key_identifiers(last), (Some(own), Some(issuers)) if own == issuers);
        is_self_issued(last) && (names_own_key || last.verify_signature(None).is_ok())
    };
    let ends_with_root = certificates.last().is_some_and(is_root);
    let mut warnings = BTreeSet::new();
    for (position, certificate) in certificates.iter().enumerate() {
        let describe = |reason: &str| printable(&format!("the certificate of {} {reason}", certificate.subject()));
        let reject = |reason: String| usage(describe(&reason)).next("docs/certificates.md shows what the chain needs");
        let parent = certificates.get(position + 1);
        for objection in verifiers::objections(certificate, position, ends_with_root && parent.is_none()) {
            let consequence = format!("{} will reject this chain", objection.verifiers);
            if objection.is_fatal {
                return Err(reject(objection.reason).because(consequence));
            }
            warnings.insert(format!("warning: {consequence}: {}", describe(&objection.reason)));
        }
        check_link(certificate, parent, position, now_ms)
            .and_then(|()| name_constraints::check(certificate, &issuer.root.trust_domain))
            .map_err(reject)?;
    }
    warnings.iter().for_each(|warning| say(warning));
    if !ends_with_root {
        say("note: the file has no root, so its key and its constraints were not checked; append it to check them");
    }
    drop(certificates);
    if ends_with_root {
        encoded.pop();
        say("note: the last certificate is a root, and is left out because verifiers must have their own copy");
    }
    let chain = v1::CaChain {
        key_id: key.id.clone(),
        certificates: encoded,
    };
    if chain.size() > v1::CaChain::BYTES_MAX {
        return Err(usage(format!("a chain has at most {} bytes", v1::CaChain::BYTES_MAX)));
    }
    Ok(chain)
}

fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// Returns the identifiers of a certificate's own key, and of its issuer's.
fn key_identifiers<'a>(certificate: &'a X509Certificate<'_>) -> (Option<&'a [u8]>, Option<&'a [u8]>) {
    let (mut own, mut issuers) = (None, None);
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => own = Some(id.0),
            ParsedExtension::AuthorityKeyIdentifier(authority) => {
                issuers = authority.key_identifier.as_ref().map(|id| id.0)
            }
            _ => {}
        }
    }
    (own, issuers)
}

/// Checks that verifiers would recognize `certificate` as that of `issuer`. The error completes a sentence about it.
fn check_names_issuer(certificate: &X509Certificate<'_>, issuer: Issuer<'_>) -> Result<(), &'static str> {
    if is_self_issued(certificate) {
        return Err("is the cluster's own root");
    }
    if certificate.subject().as_raw() != issuer.name() {
        return Err("has another subject than the request, or another encoding of it");
    }
    if key_identifiers(certificate)
        .0
        .is_some_and(|id| id != issuer.key_identifier())
    {
        return Err("has another subject key identifier than the request");
    }
    match certificate.key_usage() {
        Ok(Some(usage)) if usage.value.key_cert_sign() && usage.value.crl_sign() => Ok(()),
        _ => Err("needs the key usages keyCertSign and cRLSign"),
    }
}

/// Checks the certificate at `position` in a chain, whose successor is `parent`. The error completes a sentence about it.
fn check_link(
    certificate: &X509Certificate<'_>,
    parent: Option<&X509Certificate<'_>>,
    position: usize,
    now_ms: u64,
) -> Result<(), String> {
    let constraints = certificate.basic_constraints().ok().flatten();
    let Some(constraints) = constraints.filter(|constraints| constraints.value.ca) else {
        return Err("is not a CA certificate".to_owned());
    };
    if constraints
        .value
        .path_len_constraint
        .is_some_and(|length| (length as usize) < position)
    {
        return Err("has a path length that allows no further CA below it".to_owned());
    }
    let validity = certificate.validity();
    let [start_ms, end_ms] = [validity.not_before, validity.not_after].map(to_ms);
    if !(start_ms..end_ms).contains(&now_ms) {
        return Err(format!(
            "is valid only from {} to {}",
            format_timestamp(start_ms),
            format_timestamp(end_ms)
        ));
    }
    let is_signed_by = |parent: &X509Certificate<'_>| {
        let identifiers = key_identifiers(parent).0.zip(key_identifiers(certificate).1);
        parent.subject().as_raw() == certificate.issuer().as_raw()
            && identifiers.is_none_or(|(parents, named)| parents == named)
            && certificate.verify_signature(Some(parent.public_key())).is_ok()
    };
    match parent.is_none_or(is_signed_by) {
        true => Ok(()),
        false => {
            Err("is not signed by the next certificate in the file, or with an unsupported key or algorithm".to_owned())
        }
    }
}

fn to_ms(time: x509_parser::time::ASN1Time) -> u64 {
    u64::try_from(time.timestamp()).unwrap_or(0) * 1000
}

/// Returns when the first certificate in `chain` expires, or `None` if that is empty.
pub(crate) fn end_ms(chain: &[impl AsRef<[u8]>]) -> Option<u64> {
    let certificates = chain
        .iter()
        .filter_map(|der| X509Certificate::from_der(der.as_ref()).ok());
    certificates
        .map(|(_, certificate)| to_ms(certificate.validity().not_after))
        .min()
}

/// Returns a warning if the chain of `key` expires soon, and before its certificates do.
pub(crate) fn expiry_warning(key: &v1::AuthorityKey, now_ms: u64) -> Option<String> {
    let end_ms = end_ms(&key.chain).filter(|end_ms| now_ms + WARNING_DAYS * 86_400_000 > *end_ms)?;
    let next = match key.retired_ms {
        0 => CHAIN_STEP,
        retired_ms if end_ms < retired_ms + key.certificate_validity_ms() => {
            "wherever symbolon cert does not keep running, run it again, so that it moves to the new key"
        }
        _ => return None,
    };
    let (key_id, end) = (format_key_id(&key.id), format_timestamp(end_ms));
    Some(format!("the chain of the CA's key {key_id} expires at {end}: {next}"))
}
