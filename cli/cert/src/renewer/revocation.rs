//! Revokes the certificates that a holder no longer uses, or may no longer have.

use std::collections::BTreeSet;

use symbolon_cli_common::failure::Error;
use symbolon_client::{CertificateRequest, Code};

use super::{Holder, Renewer, Update};
use crate::files::Description;

/// How many seconds a replaced certificate stays valid after the server has loaded its successor.
const REPLACED_GRACE_S: u64 = 3_600;

impl Renewer {
    /// Revokes the certificates that the server has not used for an hour. Call it only while the server has loaded the
    /// current one.
    pub(crate) async fn revoke_replaced(&mut self) -> Result<(), Error> {
        // The server cannot have loaded a certificate that is not in its files yet.
        if self.unwritten == Update::Certificate {
            return Ok(());
        }
        let unloaded_s = |replaced: &Description| {
            self.unloaded_s
                .get(&replaced.serial)
                .map_or(self.now_s, |time_s| *time_s)
        };
        let (due, waiting): (Vec<_>, Vec<_>) = (self.files.replaced.iter().cloned())
            .partition(|replaced| self.now_s >= unloaded_s(replaced) + REPLACED_GRACE_S);
        self.revoke(&due).await?;
        self.unloaded_s = waiting
            .iter()
            .map(|replaced| (replaced.serial, unloaded_s(replaced)))
            .collect();
        self.files.replaced = waiting;
        Ok(())
    }

    /// Revokes the certificates from an earlier start with other hosts, if those are no longer permitted.
    pub(super) async fn revoke_denied_hosts(&self, purpose: &str) -> Result<(), Error> {
        let others = || {
            self.certificates()
                .filter(|certificate| certificate.hosts != self.hosts() && self.is_revocable(certificate))
        };
        for hosts in BTreeSet::from_iter(others().map(|certificate| &certificate.hosts)) {
            let request = CertificateRequest {
                hosts,
                lifetime: None,
                purpose,
            };
            match self.client.certificate_terms(request, self.now_s).await {
                Err(error) if error.is_denial() => {
                    let denied = others().filter(|certificate| certificate.hosts == *hosts);
                    self.revoke(&denied.cloned().collect::<Vec<_>>()).await?;
                }
                result => drop(result?),
            }
        }
        Ok(())
    }

    /// Gives up the certificates that the nodes no longer permit. A service keeps its files, because a server that
    /// cannot start is harder to diagnose than a revoked certificate.
    pub(super) async fn withdraw(&mut self, denial: Code) -> Result<(), Error> {
        // A denial of other hosts than the certificate's, such as a misspelled one, says nothing about it.
        let denied = self.certificates().filter(|denied| denied.hosts == self.hosts());
        let denied: Vec<Description> = denied.cloned().collect();
        let mut deletion = Ok(());
        if matches!(self.holder, Holder::Command) {
            self.files.credential = None;
            self.files.replaced.clone_from(&denied);
            deletion = self.directory.clear();
        }
        // The nodes have revoked the certificates of a suspended or removed principal themselves, and without a CA there
        // is nothing to revoke.
        if ![Code::UnknownKey, Code::NotFound].contains(&denial) {
            self.revoke(&denied).await?;
        }
        deletion
    }

    /// Returns the current certificate, and those that it has replaced.
    fn certificates(&self) -> impl Iterator<Item = &Description> {
        let current = self.files.credential.iter().map(|credential| &credential.description);
        current.chain(&self.files.replaced)
    }

    /// Returns whether this client has requested `certificate`, and it is still valid. Those of jobs are not recorded,
    /// and cannot be revoked.
    fn is_revocable(&self, certificate: &Description) -> bool {
        certificate.requester == self.requester()
            && certificate.subject == self.client.identity().name()
            && self.now_s < certificate.end_s
            && !self.files.is_revoked(certificate)
    }

    /// Revokes those of `certificates` that this client can.
    pub(super) async fn revoke(&self, certificates: &[Description]) -> Result<(), Error> {
        let holder = self.client.identity().principal();
        for certificate in certificates.iter().filter(|certificate| self.is_revocable(certificate)) {
            match self
                .client
                .revoke_certificate(holder.bytes(), &certificate.serial)
                .await
            {
                // It has expired, or belongs to an earlier cluster.
                Err(error) if error.code == Code::NotFound => {}
                result => result?,
            }
        }
        Ok(())
    }
}
