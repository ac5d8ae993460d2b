//! Adds a CA, and requests for certificates, to the test fixture.

use super::signing::{assert_applied, grant, test_prime};
use super::{RequestParams, SecretFixture, record_ruling};
use bytes::Bytes;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::sign::SigningKey;
use symbolon_crypto::threshold_rsa::{PartialSignature, combine};
use symbolon_custody::gate::{self, Recorded, Ruling, SigningGrant, TermsDecision};
use symbolon_state::{ca_keys, certificates};
use symbolon_wire::Code;
use symbolon_wire::certificates::{Serial, USAGE_CERTIFICATES};
use symbolon_wire::v1::{self, command_body::Payload};
use symbolon_wire::x509::Issuer;

/// The lifetime of the fixture's certificates.
pub const LIFETIME_S: u32 = 7_200;

/// Lets the fixture's agent get certificates, also for the host `db`.
pub const CERTIFICATE_POLICY: &str = r#"
    permit(principal == Agent::"spiffe://test/agent", action == Action::"issue", resource == Secret::"certs/own");
    permit(principal == Agent::"spiffe://test/agent", action == Action::"issue", resource == Secret::"certs/hosts/db");"#;

/// A prime from `openssl prime -generate -bits 1536`, which makes a second CA key from the test vectors.
const OTHER_PRIME: &str = "\
    dae94e1e2b9e8ee45fedfbc4522a98d2771d4d6b032b3b2ec9e2bd37c3530a3592dbd06596df511bbf043bde5212cbbd\
    fdd1073eda296d63cf47e2cc83f74d8e31f79bf1adffd0f721fc11d9f17c01d28deea64708d509013211633ca82c7dda\
    500c8132dcc669e0db99ba87edb67107cf3d292ff42b01739e3a4c30de8a28e77bb348a281fecebdeee59f682178d31e\
    dda7214e72c96b5d03221365296875049c1e44d7822a3c480a342ea8f623163a329fc0011d46c6c1ea7b6adc39718f07";

/// An unsigned command that deals a CA key.
pub struct CaKeyDeal {
    pub key_id: Bytes,
    pub message: v1::DealCaKey,
    nonce: [u8; 32],
}

/// Records the decisions. Returns the grant that the last one allows, or the code of the first refusal.
fn into_grant(rulings: Vec<Ruling>) -> Result<SigningGrant, Code> {
    let mut permit = None;
    for ruling in rulings {
        match record_ruling(ruling).0 {
            Recorded::MaySign(signing_permit, _) => permit = Some(signing_permit),
            Recorded::Refused(refusal, _) => return Err(refusal.code),
            Recorded::Answered(..) | Recorded::Permitted(..) => {}
        }
    }
    Ok(grant(permit.unwrap()))
}

impl SecretFixture {
    /// Returns a cluster with a CA and [`CERTIFICATE_POLICY`]. Its agent is registered for a year.
    pub fn with_ca() -> Self {
        let mut fixture = Self::new();
        let key_id = fixture.deal_confirmed_ca_key(0, "test");
        assert_applied(&fixture.set_ca_keys(&[&key_id], &key_id));
        assert_applied(&fixture.world.set_policies(CERTIFICATE_POLICY));
        let change = v1::ChangePrincipal {
            expires_ms: fixture.world.log_time_ms() + 365 * 86_400_000,
            ..v1::ChangePrincipal::default()
        };
        fixture.change_agent(change);
        fixture
    }

    pub fn now_s(&self) -> u64 {
        self.world.log_time_ms() / 1000
    }

    /// Lets the clocks of all nodes show `time_s`, and log time follow them.
    pub fn advance_to(&mut self, time_s: u64) {
        for position in 0..self.world.roster.nodes.len() {
            self.world.boot(position);
        }
        self.world.tick_all(time_s * 1000);
        assert_eq!(self.now_s(), time_s);
    }

    pub fn agent_id(&self) -> Bytes {
        Bytes::copy_from_slice(self.agent.id.bytes())
    }

    /// Applies `change` to the fixture's agent.
    pub fn change_agent(&mut self, change: v1::ChangePrincipal) {
        let record = symbolon_state::query::key_owner(&self.world.records, &self.agent.fingerprint());
        assert_applied(&self.world.submit_as_operators(Payload::Change(v1::ChangePrincipal {
            id: self.agent_id(),
            previous: record.unwrap().unwrap().revision + 1,
            ..change
        })));
    }

    /// Prepares the command that deals the CA's test key `number`, which is 0 or 1.
    pub fn ca_key_deal(&mut self, number: usize, trust_domain: &str, start_s: u64) -> CaKeyDeal {
        let second_prime = match number {
            0 => test_prime(2, "q"),
            _ => SecretBytes::from_vec(hex::decode(OTHER_PRIME).unwrap()),
        };
        let (key, shares) = self.split_key([test_prime(2, "p"), second_prime]);
        let mut root = v1::RootCertificate {
            trust_domain: trust_domain.to_owned(),
            start_s,
            ..v1::RootCertificate::default()
        };
        let sign = |message: Vec<u8>| {
            let parts = [&shares[0], &shares[1]].map(|share| share.sign(&key, &message));
            let parts = [1, 2].map(|position| PartialSignature {
                position,
                bytes: &parts[usize::from(position) - 1],
            });
            Bytes::copy_from_slice(combine(&key, &message, &parts).unwrap().expose())
        };
        let modulus = key.modulus();
        root.signature = sign(Issuer { modulus, root: &root }.unsigned_root());
        root.request_signature = sign(Issuer { modulus, root: &root }.unsigned_request());
        let carrier = self.world.secret_id();
        let deal = self.deal_of(USAGE_CERTIFICATES, &key, &shares, carrier);
        CaKeyDeal {
            key_id: deal.key_id,
            nonce: deal.nonce,
            message: v1::DealCaKey {
                key: Some(deal.message),
                root: Some(root),
            },
        }
    }

    pub fn submit_ca_deal(&mut self, deal: &CaKeyDeal) -> v1::Outcome {
        let payload = Payload::DealCaKey(deal.message.clone());
        let command = self
            .world
            .command_with(payload, &[&self.world.operators[0]], &deal.nonce);
        self.world.submit(&command)
    }

    pub fn deal_confirmed_ca_key(&mut self, number: usize, trust_domain: &str) -> Bytes {
        let deal = self.ca_key_deal(number, trust_domain, self.now_s());
        assert_applied(&self.submit_ca_deal(&deal));
        self.confirm_last_dealing();
        deal.key_id
    }

    pub fn ca(&self) -> v1::Authority {
        ca_keys::authority(&self.world.records).unwrap()
    }

    pub fn ca_keys_command(&self, published: &[&Bytes], signing: &Bytes) -> v1::SetCaKeys {
        v1::SetCaKeys {
            chain: None,
            previous: self.ca().revision,
            published: published.iter().map(|id| (*id).clone()).collect(),
            signing: signing.clone(),
            lifetime_s: LIFETIME_S,
        }
    }

    pub fn set_ca_keys(&mut self, published: &[&Bytes], signing: &Bytes) -> v1::Outcome {
        let command = self.ca_keys_command(published, signing);
        self.world.submit_as_operators(Payload::SetCaKeys(command))
    }

    /// Returns what an honest client proposes for a new key.
    pub fn proposal(&mut self, hosts: &[&str]) -> v1::CertificateProposal {
        v1::CertificateProposal {
            public_key: Bytes::copy_from_slice(SigningKey::generate(&mut self.world.rng).verifying_key().spki()),
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            start_s: self.now_s(),
            end_s: self.now_s() + u64::from(LIFETIME_S),
            key_id: self.ca().signing,
        }
    }

    /// Applies the agent's command that records `proposal`, as a node that checks no policy would propose it.
    pub fn certify(&mut self, proposal: &v1::CertificateProposal) -> v1::Outcome {
        let certify = Payload::Certify(v1::Certify {
            proposal: Some(proposal.clone()),
            purpose: String::new(),
        });
        let command = self.world.command(certify, &[&self.agent]);
        self.world.submit(&command)
    }

    pub fn recorded_proposal(&mut self, hosts: &[&str]) -> v1::CertificateProposal {
        let proposal = self.proposal(hosts);
        assert_applied(&self.certify(&proposal));
        proposal
    }

    pub fn terms(&self, params: &RequestParams, hosts: &[&str]) -> Result<v1::CertificateTermsReply, Code> {
        let request = v1::CertificateTermsRequest {
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            start_s: self.now_s(),
            ..v1::CertificateTermsRequest::default()
        };
        let decision = self.with_context(params, |context, requester| {
            gate::decide_terms(context, requester, &request)
        });
        match decision.unwrap() {
            TermsDecision::Permitted(terms) => Ok(terms),
            TermsDecision::Refused(rulings) => Err(into_grant(rulings).unwrap_err()),
        }
    }

    pub fn decide_certificate(&self, params: &RequestParams, proposal: &v1::CertificateProposal) -> Vec<Ruling> {
        self.with_context(params, |context, requester| {
            gate::decide_certificate(context, requester, proposal)
        })
        .unwrap()
    }

    /// Returns a node's permission to sign `proposal`, or the code of its refusal.
    pub fn certificate(
        &self,
        params: &RequestParams,
        proposal: &v1::CertificateProposal,
    ) -> Result<SigningGrant, Code> {
        into_grant(self.decide_certificate(params, proposal))
    }

    /// Returns the code with which a node refuses the agent's `proposal`, or `None` if it would sign.
    pub fn refusal_of(&self, proposal: &v1::CertificateProposal) -> Option<Code> {
        self.certificate(&self.request(), proposal).err()
    }

    pub fn crl_request(&self) -> v1::SignCrlRequest {
        v1::SignCrlRequest {
            key_id: self.ca().signing,
            start_s: self.now_s(),
            min_revision: 0,
        }
    }

    /// Returns the revocation list that a node would sign, or the code of its refusal.
    pub fn crl(&self, params: &RequestParams, request: &v1::SignCrlRequest) -> Result<Vec<u8>, Code> {
        let ruling = self.with_context(params, |context, requester| {
            gate::decide_crl(context, requester, request)
        });
        Ok(into_grant(vec![ruling.unwrap()])?.document().message().to_vec())
    }

    /// Returns whether the agent's certificate for `proposal` is in the revocation list of its key.
    pub fn is_revoked(&self, proposal: &v1::CertificateProposal) -> bool {
        let serial: Serial = proposal.serial(self.agent.id);
        let revocations = certificates::revocations(&self.world.records, &proposal.key_id).unwrap();
        revocations.iter().any(|revocation| revocation.serial == serial)
    }
}
