//! Gets certificates and revocation lists from the cluster's CA, and revokes certificates
//! (docs/specs/certificates.md).

use super::parts::{PartReply, RETRY_PAUSES, SignedDocument};
use crate::client::{Client, Inner};
use crate::error::Error;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use symbolon_crypto::sign::VerifyingKey;
use symbolon_wire::certificates::{Serial, check_hosts};
use symbolon_wire::limits::TEXT_BYTES_MAX;
use symbolon_wire::v1::command_body::Payload;
use symbolon_wire::v1::request::Kind;
use symbolon_wire::{Code, v1, x509};

/// What a client wants in its certificate, besides its own name and the key.
#[derive(Debug, Clone, Copy, Default)]
pub struct CertificateRequest<'a> {
    /// The DNS names and IPv4 addresses for which it is valid, in ascending order.
    pub hosts: &'a [String],
    /// The longest lifetime that the client wants. Without it, the certificate lasts as long as permitted.
    pub lifetime: Option<Duration>,
    /// The reason for the request, which is recorded in the audit log.
    pub purpose: &'a str,
}

/// A certificate that the cluster has signed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct IssuedCertificate {
    /// The certificate, as DER.
    pub der: Vec<u8>,
    /// Its serial number.
    pub serial: Serial,
    /// The SPIFFE ID that it certifies.
    pub subject: String,
    /// When it was requested, in seconds since 1970. It is valid from an hour earlier.
    pub start_s: u64,
    /// When it expires, in seconds since 1970.
    pub end_s: u64,
    /// The id of the CA key that signed it.
    pub key_id: Bytes,
    /// The nodes that sent a wrong partial signature. The certificate is valid all the same.
    pub faulty_nodes: Vec<u16>,
}

/// A certificate revocation list that the cluster has signed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct IssuedCrl {
    /// The list, as DER.
    pub der: Vec<u8>,
    /// The nodes that sent a wrong partial signature. The list is valid all the same.
    pub faulty_nodes: Vec<u16>,
}

impl Client {
    /// Returns the time for requests to the CA, in seconds since 1970. It comes from the clocks of t nodes. Unlike log
    /// time, those cannot stay ahead, and one lying node cannot make the others reject the time.
    ///
    /// # Errors
    /// [`Code::NoQuorum`] if the clocks differ; node errors as for [`Client::get`].
    pub async fn certificate_time_s(&self) -> Result<u64, Error> {
        let attempt = |inner: Arc<Inner>| async move { inner.agreed_node_clock_ms().await };
        Ok(self.inner().with_retries(attempt).await? / 1000)
    }

    /// Returns the CA's keys and settings, once t nodes agree on them. They are empty if the cluster has no CA.
    ///
    /// # Errors
    /// Node errors as for [`Client::get`].
    pub async fn ca(&self) -> Result<v1::CaReply, Error> {
        let build_request = |_, min_index| Kind::Ca(v1::CaRequest { min_index });
        self.inner().ask_quorum("show the CA", build_request).await
    }

    /// Returns the unexpired certificates of all registered principals, or with `only_own`, those of this client. For
    /// all of them, the caller must be an operator, or be allowed to read the policies.
    ///
    /// # Errors
    /// [`Code::Denied`]; node errors as for [`Client::get`].
    pub async fn certificates(&self, only_own: bool) -> Result<Vec<v1::CertificateRecord>, Error> {
        let mut certificates: Vec<v1::CertificateRecord> = Vec::new();
        loop {
            let after = certificates
                .last()
                .map(|last| [&last.holder[..], &last.serial].concat());
            let after = Bytes::from(after.unwrap_or_default());
            let build_request = |_, min_index| {
                Kind::Certificates(v1::CertificatesRequest {
                    min_index,
                    after: after.clone(),
                    own: only_own,
                })
            };
            let page: v1::CertificatesReply = self.inner().ask_quorum("list the certificates", build_request).await?;
            certificates.extend(page.certificates);
            if !page.more {
                return Ok(certificates);
            }
        }
    }

    /// Checks that this client may have a certificate that starts at `now_s` by the nodes' clocks, and returns when
    /// that would end. Nothing is signed.
    ///
    /// # Errors
    /// As [`Client::issue_certificate`].
    pub async fn certificate_terms(
        &self,
        request: CertificateRequest<'_>,
        now_s: u64,
    ) -> Result<v1::CertificateTermsReply, Error> {
        check_hosts(request.hosts).map_err(|error| Error::new(Code::BadPath, error.to_string()))?;
        let build_request = |_, min_index| {
            Kind::CertificateTerms(v1::CertificateTermsRequest {
                min_index,
                purpose: request.purpose.to_owned(),
                hosts: request.hosts.to_vec(),
                start_s: now_s,
            })
        };
        let mut terms: v1::CertificateTermsReply = self.inner().ask_quorum("get a certificate", build_request).await?;
        if let Some(lifetime) = request.lifetime {
            terms.end_s = terms.end_s.min(now_s.saturating_add(lifetime.as_secs()));
        }
        Ok(terms)
    }

    /// Gets a certificate that binds `public_key` to this client's SPIFFE ID, and to the requested hosts. `now_s`
    /// comes from [`Client::certificate_time_s`].
    ///
    /// The certificate is recorded before it is signed, and counts toward the client's limit even if signing fails.
    /// Do not repeat a failed call in a tight loop.
    ///
    /// # Errors
    /// [`Code::Denied`] or [`Code::ApprovalMissing`] if the policies do not allow it, [`Code::NotFound`] if the cluster
    /// has no CA, [`Code::Expired`] if `now_s` is wrong, or an error that says why too few nodes signed.
    pub async fn issue_certificate(
        &self,
        public_key: &VerifyingKey,
        request: CertificateRequest<'_>,
        now_s: u64,
    ) -> Result<IssuedCertificate, Error> {
        match self.try_issue_certificate(public_key, request, now_s).await {
            // The CA's key or an approval has changed since the nodes stated their terms.
            Err(error) if error.code == Code::Conflict => self.try_issue_certificate(public_key, request, now_s).await,
            result => result,
        }
    }

    async fn try_issue_certificate(
        &self,
        public_key: &VerifyingKey,
        request: CertificateRequest<'_>,
        now_s: u64,
    ) -> Result<IssuedCertificate, Error> {
        let terms = self.certificate_terms(request, now_s).await?;
        let proposal = v1::CertificateProposal {
            public_key: Bytes::copy_from_slice(public_key.spki()),
            hosts: request.hosts.to_vec(),
            start_s: now_s,
            end_s: terms.end_s,
            key_id: terms.key_id.clone(),
        };
        let min_index = match terms.needs_record {
            true => self.record_certificate(&proposal, request.purpose).await?,
            false => 0,
        };
        let signing_request = Kind::SignCertificate(v1::SignCertificateRequest {
            min_index,
            purpose: request.purpose.to_owned(),
            proposal: Some(proposal),
        });
        let signed = self.sign_x509("get a certificate", &signing_request).await?;
        let serial = Serial::try_from(signed.document.serial.as_ref());
        Ok(IssuedCertificate {
            der: signed.to_der(),
            serial: serial.map_err(|_| Error::new(Code::Malformed, "the certificate has no serial number"))?,
            subject: terms.subject,
            start_s: now_s,
            end_s: terms.end_s,
            key_id: terms.key_id,
            faulty_nodes: signed.faulty_nodes,
        })
    }

    /// Records a certificate in the replicated log, and returns the index of that entry.
    async fn record_certificate(&self, proposal: &v1::CertificateProposal, purpose: &str) -> Result<u64, Error> {
        // Policies see no more of a purpose than this.
        let purpose = purpose.get(..purpose.floor_char_boundary(2 * TEXT_BYTES_MAX));
        let certify = Payload::Certify(v1::Certify {
            proposal: Some(proposal.clone()),
            purpose: purpose.unwrap_or_default().to_owned(),
        });
        Ok(self.inner().sign_and_submit("get a certificate", certify).await?.index)
    }

    /// Gets the newest revocation list of the CA key `key_id`, which has at least the revision `min_revision` from
    /// [`Client::ca`]. `now_s` is the time on the nodes' clocks.
    ///
    /// # Errors
    /// [`Code::Conflict`] if the key is not published, [`Code::Expired`] if `now_s` is wrong, or an error that says why
    /// too few nodes signed.
    pub async fn issue_crl(&self, key_id: &[u8], min_revision: u64, now_s: u64) -> Result<IssuedCrl, Error> {
        let request = Kind::SignCrl(v1::SignCrlRequest {
            key_id: Bytes::copy_from_slice(key_id),
            start_s: now_s,
            min_revision,
        });
        let signed = self.sign_x509("get the revocation list", &request).await?;
        Ok(IssuedCrl {
            der: signed.to_der(),
            faulty_nodes: signed.faulty_nodes,
        })
    }

    /// Revokes a certificate of the principal with the id `holder`. The caller must be that principal, or an operator.
    /// Revoking it again changes nothing.
    ///
    /// # Errors
    /// [`Code::Denied`], [`Code::NotFound`] if it has expired, or an error that says why the command was not applied.
    pub async fn revoke_certificate(&self, holder: &[u8], serial: &[u8]) -> Result<(), Error> {
        let revoke = Payload::RevokeCertificate(v1::RevokeCertificate {
            holder: Bytes::copy_from_slice(holder),
            serial: Bytes::copy_from_slice(serial),
        });
        self.inner().sign_and_submit("revoke the certificate", revoke).await?;
        Ok(())
    }

    async fn sign_x509(&self, operation: &str, request: &Kind) -> Result<SignedDocument<v1::UnsignedX509>, Error> {
        let attempt = |inner: Arc<Inner>| async move {
            // Honest nodes differ while a change is being applied.
            let mut pauses = RETRY_PAUSES.into_iter();
            loop {
                let answers = match inner.collect_parts::<v1::X509Reply>(request.clone()).await {
                    Ok(signed) => return Ok(signed),
                    Err(answers) => answers,
                };
                match pauses.next().filter(|_| answers.are_inconclusive(inner.threshold())) {
                    Some(pause) => tokio::time::sleep(pause).await,
                    None => return Err(inner.signing_error(operation, answers)),
                }
            }
        };
        self.inner().with_retries(attempt).await
    }
}

impl SignedDocument<v1::UnsignedX509> {
    fn to_der(&self) -> Vec<u8> {
        x509::assemble(&self.document.to_be_signed, self.signature.expose())
    }
}

impl PartReply for v1::X509Reply {
    type Document = v1::UnsignedX509;

    fn document(&self) -> Option<&Self::Document> {
        self.unsigned.as_ref()
    }

    fn part(&self) -> &[u8] {
        &self.part
    }

    fn key_and_message(unsigned: &Self::Document) -> Option<(&v1::ThresholdKey, &[u8])> {
        Some((unsigned.key.as_ref()?, &unsigned.to_be_signed))
    }
}
