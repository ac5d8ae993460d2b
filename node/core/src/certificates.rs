//! Answers the requests to the cluster's certificate authority (docs/specs/certificates.md).

use crate::answers::{Answer, RequestContext};
use crate::member::error;
use crate::submit::require_feature_level;
use symbolon_custody::gate::{self, DecisionContext, TermsDecision};
use symbolon_policy::{Action, PrincipalKind};
use symbolon_state::{ca_keys, certificates, levels, signing_keys};
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::v1::{self, response};

/// The number of certificates in one reply. Even with the longest names and the most hosts, they take less than 1 MiB.
const PAGE_SIZE: usize = 500;

impl RequestContext<'_> {
    /// Returns the CA's keys and settings. Every active principal may see them, because it needs the roots.
    pub(crate) async fn ca(&self, request: v1::CaRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        let reply = self.with_caller(|context, caller| {
            let mut authority = ca_keys::authority(context.view)?;
            for key in &mut authority.keys {
                match caller.subject.kind {
                    PrincipalKind::Operator => key.confirmed_seats = signing_keys::confirmed_seats(context.view, key)?,
                    _ => key.dealer.clear(),
                }
            }
            Ok(v1::CaReply {
                authority: Some(authority),
                crl_revision: certificates::crl_revision(context.view)?,
                state_index: context.state_index,
            })
        });
        Ok(response::Result::Ca(reply?))
    }

    /// Returns one page of the caller's certificates, or of everyone's.
    pub(crate) async fn certificates(&self, request: v1::CertificatesRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        let page = |context: &DecisionContext<'_>, holder| {
            let certificates = certificates::list(context.view, holder, &request.after, PAGE_SIZE)?;
            Ok(v1::CertificatesReply {
                more: certificates.len() == PAGE_SIZE,
                certificates,
                state_index: context.state_index,
            })
        };
        let reply = match request.own {
            true => self.with_caller(|context, caller| page(context, Some(caller.subject.id))),
            false => {
                self.as_operator_or(Action::ReadPolicy, |context| page(context, None))
                    .await
            }
        };
        Ok(response::Result::Certificates(reply?))
    }

    /// Returns the terms on which the caller may have a certificate. A refusal is recorded in the audit log.
    pub(crate) async fn certificate_terms(&self, request: v1::CertificateTermsRequest) -> Answer {
        self.wait_until_current(request.min_index).await?;
        require_feature_level(self.member, levels::CERTIFICATES)?;
        match self.with_context(|context| gate::decide_terms(context, &self.asker(), &request))? {
            TermsDecision::Permitted(terms) => Ok(response::Result::CertificateTerms(terms)),
            TermsDecision::Refused(rulings) => {
                self.record_signing_decisions(rulings).await?;
                Err(error(Code::Internal, "a refusal allowed a signature", ""))
            }
        }
    }

    /// Decides on a request for a certificate, records the decision, and returns this node's partial signature.
    pub(crate) async fn sign_certificate(&self, request: v1::SignCertificateRequest) -> Answer {
        let proposal = request.proposal.unwrap_or_default();
        let decide = |context: &DecisionContext<'_>| gate::decide_certificate(context, &self.asker(), &proposal);
        self.sign_if_permitted(request.min_index, decide).await
    }

    /// Returns this node's partial signature of a revocation list.
    pub(crate) async fn sign_crl(&self, request: v1::SignCrlRequest) -> Answer {
        // Building a long list is work too, so it counts against the rate limit before it begins.
        let caller = self.member.require_caller(self.client)?;
        self.member.signing_limits.charge(caller.subject.id)?;
        let decide = |context: &DecisionContext<'_>| Ok(vec![gate::decide_crl(context, &self.asker(), &request)?]);
        self.sign_if_permitted(0, decide).await
    }

    /// Fails unless the caller is the `author` of `certify`, and may have that certificate.
    pub(crate) async fn check_may_certify(&self, author: PrincipalId, certify: &v1::Certify) -> Result<(), v1::Error> {
        self.wait_until_current(0).await?;
        match self.with_context(|context| gate::may_record_certificate(context, &self.asker(), author, certify))? {
            true => Ok(()),
            false => Err(error(
                Code::Denied,
                "the policies do not permit this certificate",
                "symbolon access --help",
            )),
        }
    }
}
