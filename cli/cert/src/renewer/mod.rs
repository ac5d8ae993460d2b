//! Keeps the files in a certificate directory current: renews the certificate, and follows the CA's roots and
//! revocation lists.

mod revocation;
mod trust;

use std::collections::BTreeMap;
use std::time::Duration;

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, printable};
use symbolon_cli_common::times::{format_timestamp, timestamp_json};
use symbolon_client::renewal::{Outcome, RETRY_PAUSE, Renewal, Schedule, backoff};
use symbolon_client::{CertificateRequest, Client, Rights};
use symbolon_crypto::sign::SigningKey;
use symbolon_http::server_verifier::ClusterTrust;
use symbolon_token::faulty_node_warnings;
use symbolon_wire::Code;
use symbolon_wire::certificates::{LISTED_AFTER_END_S, SHORT_LIFETIME_S, Serial};
use symbolon_wire::jwt::format_key_id;

use crate::directory::Directory;
use crate::files::{Credential, Description, Files, Snapshot};
use crate::{CaSettings, chain, pem_blocks};

/// The longest pause between two updates. Each asks the nodes whether the certificate is still permitted.
const UPDATE_INTERVAL: Duration = Duration::from_secs(600);
/// How often a server asks whether the roots or the revocation lists have changed.
const SERVER_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The same for holders without hosts, of which there are many more. They verify their peers too.
const CLIENT_POLL_INTERVAL: Duration = Duration::from_secs(30);
/// By how many seconds the clocks of nodes may differ.
const CLOCK_TOLERANCE_S: u64 = 60;

/// The kind of program for which the files are maintained.
#[derive(Debug, Clone)]
pub enum Holder {
    /// A program that `symbolon cert` serves.
    Service {
        /// The hosts for its certificate, in ascending order.
        hosts: Vec<String>,
        /// The longest lifetime that it wants.
        lifetime: Option<Duration>,
    },
    /// The command of `run --cert`. Its certificate lasts an hour, and its files are deleted when it is denied.
    Command,
}

/// What an update has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Update {
    /// The files are as they were.
    Nothing,
    /// The roots or the revocation lists are new.
    TrustBundle,
    /// The certificate is new.
    Certificate,
}

/// Maintains the files of one certificate.
pub struct Renewer {
    client: Client,
    directory: Directory,
    holder: Holder,
    files: Files,
    /// What has changed in `files` since they were last written.
    unwritten: Update,
    /// The time on the nodes' clocks at the start of the last update, in seconds since 1970.
    now_s: u64,
    /// The number of requests for a new certificate that have failed in a row.
    failed_renewals: u32,
    /// Whether the nodes denied the last update.
    is_denied: bool,
    /// The recent certificates for the private key that a command uses now.
    certificates_of_key: Vec<Description>,
    /// For each replaced certificate, when the server was first seen to have loaded a later one.
    unloaded_s: BTreeMap<Serial, u64>,
    print: fn(&str),
}

impl Renewer {
    /// Prepares to maintain `directory`. A service continues with the files that are there. `print` shows a message.
    pub fn new(client: Client, directory: Directory, holder: Holder, print: fn(&str)) -> Result<Self, Error> {
        let files = match holder {
            Holder::Service { .. } => Files::load(&directory)?,
            Holder::Command => None,
        };
        let mut renewer = Self {
            client,
            directory,
            holder,
            files: files.unwrap_or_default(),
            unwritten: Update::Nothing,
            now_s: 0,
            failed_renewals: 0,
            is_denied: false,
            certificates_of_key: Vec::new(),
            unloaded_s: BTreeMap::new(),
            print,
        };
        renewer.check_cluster();
        Ok(renewer)
    }

    /// Returns the directory with the files.
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Returns the current certificate and trust bundle, or `None` while there is no certificate.
    pub fn snapshot(&self) -> Result<Option<Snapshot>, Error> {
        self.files.snapshot()
    }

    /// Returns what verifies the CA's certificates. It is kept current even without a certificate.
    pub fn trust(&self) -> ClusterTrust {
        ClusterTrust {
            roots: pem_blocks(&self.files.trust.roots_pem),
            crls: pem_blocks(&self.files.trust.crls_pem),
            destroyed_issuers: self.files.trust.version.destroyed_issuers.iter().cloned().collect(),
        }
    }

    /// Brings the files up to date. If the nodes deny the certificate, this revokes it and returns their denial.
    pub async fn update(&mut self, purpose: &str) -> Result<Update, Error> {
        let result = self.fetch_changes(purpose).await;
        let denial = result.as_ref().err().filter(|error| error.is_denial());
        self.is_denied = denial.is_some();
        let withdrawal = match denial {
            Some(denial) => self.withdraw(denial.code).await,
            None => Ok(()),
        };
        // New revocation lists are written even if the certificate could not be renewed.
        let written = self.write_changes();
        withdrawal.and(result).and(written)
    }

    /// Starts the loop that schedules further updates, after the first one had this `result`.
    pub fn start_renewal(&self, permissions: Rights, result: Result<Update, Error>) -> Renewal {
        let mut renewal = Renewal::new(permissions, Schedule::every(UPDATE_INTERVAL));
        self.record(&mut renewal, result);
        renewal
    }

    /// Like [`Self::update`], but also schedules the next update, and tells the user when updates begin to fail or
    /// succeed again.
    pub async fn update_and_report(&mut self, renewal: &mut Renewal, purpose: &str) -> Option<Update> {
        let result = self.update(purpose).await;
        self.record(renewal, result)
    }

    fn record(&self, renewal: &mut Renewal, result: Result<Update, Error>) -> Option<Update> {
        let (update, message) = match renewal.record(result) {
            Outcome::Renewed(update) => {
                renewal.set_pause(self.time_until_renewal());
                (Some(update), "has updated the certificate again".to_owned())
            }
            Outcome::Denied(error) => (None, format!("was denied the certificate: {}", error.in_one_line())),
            Outcome::Failed(error) | Outcome::Lapsed(error) => {
                // Each failed request may have used up a certificate.
                renewal.set_pause(renewal.pause().max(backoff(self.failed_renewals)));
                let reason = error.in_one_line();
                (
                    None,
                    format!("cannot update the certificate, and keeps trying: {reason}"),
                )
            }
        };
        if renewal.has_changed() {
            (self.print)(&printable(&format!("symbolon {message}")));
        }
        update
    }

    /// Waits until the next update is due, or until the files are incomplete or outdated.
    pub async fn wait(&self, renewal: &mut Renewal) {
        tokio::select! {
            () = renewal.wait() => {}
            () = self.wait_until_outdated() => {}
        }
    }

    async fn wait_until_outdated(&self) {
        let interval = match self.hosts() {
            [] => CLIENT_POLL_INTERVAL,
            _ => SERVER_POLL_INTERVAL,
        };
        loop {
            tokio::time::sleep(interval).await;
            if !self.files.are_in(&self.directory) || self.directory.is_replaced() {
                return;
            }
            match CaSettings::fetch(&self.client)
                .await
                .and_then(|ca| self.without_destroyed_keys(ca))
            {
                Ok(ca) if self.has_current_trust_bundle(&ca) => {}
                // A suspended holder has already been told, and learns of its resumption through its permissions.
                Err(error) if error.is_denial() && self.is_denied => {}
                // The update reports an error.
                _ => return,
            }
        }
    }

    /// Continues in the directory that is at the path now, if the previous one was deleted or moved away. Only a service
    /// may do that, because a sandboxed command could redirect the path.
    pub(crate) fn follow_directory(&mut self) -> Result<(), Error> {
        if self.directory.is_replaced() {
            self.directory.reopen()?;
            self.unwritten = self.unwritten.max(Update::TrustBundle);
            let path = self.directory.path().display();
            (self.print)(&printable(&format!(
                "{path} was replaced or deleted; writing its files again"
            )));
        }
        Ok(())
    }

    /// Returns the time on the nodes' clocks at the last update, in seconds since 1970.
    pub(crate) fn now_s(&self) -> u64 {
        self.now_s
    }

    /// Describes the certificate in one line and as a record, or returns `None` if there is none.
    pub(crate) fn summary(&self) -> Option<(String, Record)> {
        let certificate = &self.files.credential.as_ref()?.description;
        let serial = hex::encode(certificate.serial);
        let names = [std::slice::from_ref(&certificate.subject), &certificate.hosts].concat();
        let renewal_ms = certificate.renewal_s() * 1000;
        let line = format!(
            "certificate {serial} for {}; renewal at {}",
            names.join(", "),
            format_timestamp(renewal_ms)
        );
        let record = Record::new()
            .with("serial", serial)
            .with("subject", certificate.subject.as_str())
            .with("hosts", certificate.hosts.clone())
            .with("renewal", timestamp_json(renewal_ms))
            .with("expires", timestamp_json(certificate.end_s * 1000));
        Some((line, record))
    }

    fn hosts(&self) -> &[String] {
        match &self.holder {
            Holder::Service { hosts, .. } => hosts,
            Holder::Command => &[],
        }
    }

    /// Returns a name for the key with which this client logs in. Suspending or replacing it revokes its certificates.
    fn requester(&self) -> String {
        hex::encode(symbolon_crypto::enc::sha256(self.client.identity().spki()))
    }

    async fn fetch_changes(&mut self, purpose: &str) -> Result<(), Error> {
        self.now_s = self.client.certificate_time_s().await?;
        let trust_result = match self.fetch_trust_bundle().await {
            Err(no_ca) if no_ca.code == Code::NotFound => return Err(no_ca),
            result => result,
        };
        // A list that cannot be signed must not keep the certificate from being renewed or withdrawn.
        let renewal = self.renew_if_due(purpose).await;
        renewal.and(trust_result).and(self.revoke_denied_hosts(purpose).await)
    }

    async fn renew_if_due(&mut self, purpose: &str) -> Result<(), Error> {
        let hosts = self.hosts().to_vec();
        let request = CertificateRequest {
            hosts: &hosts,
            lifetime: match self.holder {
                Holder::Service { lifetime, .. } => lifetime,
                Holder::Command => Some(Duration::from_secs(SHORT_LIFETIME_S)),
            },
            purpose,
        };
        let terms = self.client.certificate_terms(request, self.now_s).await?;
        // If one of a key's certificates is revoked, the key may have leaked.
        let is_key_revoked = self
            .certificates_of_key
            .iter()
            .any(|earlier| self.files.is_revoked(earlier));
        if is_key_revoked {
            self.revoke(&self.certificates_of_key).await?;
        }
        let usable = self.files.credential.as_ref().filter(|credential| {
            let certificate = &credential.description;
            certificate.subject == terms.subject && self.is_usable(certificate) && !is_key_revoked
        });
        let is_current = |credential: &Credential| {
            let certificate = &credential.description;
            // Renewing is useless if an approval or the registration ends as early as this certificate.
            let is_recent = self.now_s < certificate.renewal_s() || terms.end_s <= certificate.end_s;
            // A shorter lifetime applies now, and not only after weeks.
            is_recent
                && certificate.end_s <= terms.end_s + CLOCK_TOLERANCE_S
                && !self.has_outdated_chain(certificate, &terms.key_id)
        };
        if usable.is_some_and(is_current) {
            return Ok(());
        }
        // A command opens the certificate and the key for each connection, one after the other. If it got a new key,
        // those two could belong to different versions.
        let key = match (&self.holder, usable) {
            (Holder::Command, Some(credential)) => SigningKey::from_scalar(&credential.key.to_scalar()).ok(),
            _ => None,
        };
        self.check_key_signs(&terms.key_id).await?;
        // A certificate counts toward the holder's limit, even if nobody can use it.
        self.files.check_storable(&self.directory)?;
        let result = self.renew(key, request).await;
        self.failed_renewals = if result.is_ok() { 0 } else { self.failed_renewals + 1 };
        result
    }

    /// Returns whether `certificate` is from a retired key whose chain ends too early, or whose chain the operators have
    /// given up or introduced since.
    fn has_outdated_chain(&self, certificate: &Description, signing_key_id: &[u8]) -> bool {
        let end_ms = |key_id: &String| chain::end_ms(&pem_blocks(self.files.trust.version.chains.get(key_id)?));
        match (end_ms(&certificate.key_id), end_ms(&format_key_id(signing_key_id))) {
            (Some(own_ms), Some(signing_ms)) => own_ms < signing_ms.min(certificate.end_s * 1000),
            (own_ms, signing_ms) => own_ms != signing_ms,
        }
    }

    /// Checks that the nodes can sign with this key, by asking for its revocation list unless this update just did.
    /// Each attempt to get a certificate counts toward the holder's limit until it would have expired.
    async fn check_key_signs(&mut self, key_id: &[u8]) -> Result<(), Error> {
        let version = &self.files.trust.version;
        if !version.key_ids.contains(&format_key_id(key_id)) {
            return self.fetch_trust_bundle().await;
        }
        if version.signed_s != self.now_s {
            self.client.issue_crl(key_id, 0, self.now_s).await?;
        }
        Ok(())
    }

    /// Returns whether `certificate` is for this client's hosts, and verifiers accept it.
    fn is_usable(&self, certificate: &Description) -> bool {
        certificate.hosts == self.hosts()
            && (certificate.requester == self.requester() || self.client.login().is_some())
            && self.now_s < certificate.end_s
            && self.files.trust.version.key_ids.contains(&certificate.key_id)
            && !self.files.is_revoked(certificate)
    }

    /// Gets a new certificate for `key`, or for a new key.
    async fn renew(&mut self, key: Option<SigningKey>, request: CertificateRequest<'_>) -> Result<(), Error> {
        let keeps_key = key.is_some();
        let key = key.unwrap_or_else(|| SigningKey::generate(&mut rand::rng()));
        let issued = self.client.issue_certificate(key.verifying_key(), request, self.now_s);
        let certificate = issued.await?;
        faulty_node_warnings(&certificate.faulty_nodes).for_each(|warning| (self.print)(&warning));
        let credential = Credential::new(key, certificate, self.requester(), request.hosts)?;
        // The CA may have got another key since the roots were fetched.
        if !self
            .files
            .trust
            .version
            .key_ids
            .contains(&credential.description.key_id)
        {
            self.fetch_trust_bundle().await?;
        }
        let chain = self.files.trust.version.chains.get(&credential.description.key_id);
        let chain = chain.map(|pem| pem_blocks(pem)).unwrap_or_default();
        for warning in chain::warnings_for_hosts(&chain, request.hosts, self.now_s * 1000) {
            (self.print)(&printable(&format!("warning: {warning}")));
        }
        if matches!(self.holder, Holder::Command) {
            let may_be_listed = |earlier: &Description| self.now_s < earlier.end_s + LISTED_AFTER_END_S;
            self.certificates_of_key
                .retain(|earlier| keeps_key && may_be_listed(earlier));
            self.certificates_of_key.push(credential.description.clone());
        }
        let previous = self.files.credential.replace(credential);
        self.files
            .replaced
            .extend(previous.map(|previous| previous.description));
        self.files.replaced.retain(|replaced| self.now_s < replaced.end_s);
        self.unwritten = Update::Certificate;
        Ok(())
    }

    fn write_changes(&mut self) -> Result<Update, Error> {
        if self.unwritten != Update::Nothing || !self.files.are_in(&self.directory) {
            for path in self.directory.move_foreign_files_aside()? {
                let path = path.display();
                (self.print)(&printable(&format!(
                    "warning: another file had replaced a link, and would have hidden all updates; it is now {path}"
                )));
            }
            if let Some(warning) = self.files.store(&self.directory)? {
                let reason = warning.in_one_line();
                (self.print)(&printable(&format!(
                    "warning: an old version was not deleted: {reason}"
                )));
            }
            self.unwritten = self.unwritten.max(Update::TrustBundle);
        }
        Ok(std::mem::replace(&mut self.unwritten, Update::Nothing))
    }

    fn time_until_renewal(&self) -> Duration {
        let certificate = self.files.credential.as_ref().map(|credential| &credential.description);
        let deadlines_s = certificate
            .into_iter()
            .flat_map(|certificate| [certificate.renewal_s(), certificate.end_s]);
        let next_s = deadlines_s.filter(|deadline_s| *deadline_s > self.now_s).min();
        next_s.map_or(RETRY_PAUSE, |next_s| Duration::from_secs(next_s - self.now_s))
    }
}
