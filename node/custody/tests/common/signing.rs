//! Adds signing keys, audiences and requests for tokens to the test fixture.

use super::{RequestParams, SecretFixture, record_ruling};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use serde_json::Value;
use symbolon_crypto::seat_secret::SeatSecrets;
use symbolon_crypto::secret::SecretBytes;
use symbolon_crypto::threshold_rsa::{KeyShare, PublicKey, deal_shares};
use symbolon_custody::fragments::FragmentCheck;
use symbolon_custody::freshness::Deadline;
use symbolon_custody::gate::{self, Document, Recorded, Refusal, Ruling, SigningGrant, SigningPermit};
use symbolon_state::records::VersionRecord;
use symbolon_state::signing_keys;
use symbolon_wire::ids::SecretId;
use symbolon_wire::jwt;
use symbolon_wire::signing::USAGE_TOKENS;
use symbolon_wire::v1::{self, command_body::Payload};

pub const ISSUER: &str = "https://id.test.example";

/// Lets the fixture's agent get tokens for the audience `crm`.
pub const TOKEN_POLICY: &str = r#"permit(principal == Agent::"spiffe://test/agent", action == Action::"issue", resource == Secret::"tokens/crm");"#;

/// An unsigned command that deals a key.
pub struct KeyDeal {
    pub key_id: Bytes,
    pub message: v1::DealSigningKey,
    pub nonce: [u8; 32],
}

pub fn audience(name: &str) -> v1::Audience {
    v1::Audience {
        name: name.to_owned(),
        aud: format!("api://{name}"),
        lifetime_s: 900,
        ..v1::Audience::default()
    }
}

pub fn grant(permit: SigningPermit) -> SigningGrant {
    SigningGrant::new(permit, Deadline::start(0), 0).unwrap()
}

/// Returns the token that `permit` allows.
pub fn token_of(permit: SigningPermit) -> v1::UnsignedToken {
    match grant(permit).document() {
        Document::Token(token) => token.clone(),
        other => panic!("{other:?}"),
    }
}

/// Returns the prime `name` of the test key `key`.
pub fn test_prime(key: usize, name: &str) -> SecretBytes {
    let vectors = include_str!("../../../../crypto/tests/vectors/threshold_rsa.json");
    let vectors: Value = serde_json::from_str(vectors).unwrap();
    SecretBytes::from_vec(hex::decode(vectors["keys"][key][name].as_str().unwrap()).unwrap())
}

/// Decodes the claims of a token.
pub fn claims_of(token: &v1::UnsignedToken) -> Value {
    let (_, claims) = token.signing_input.split_once('.').unwrap();
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap()
}

#[track_caller]
pub fn assert_applied(outcome: &v1::Outcome) {
    assert_eq!(outcome.code, 0, "{}", outcome.message);
}

impl SecretFixture {
    /// Returns a cluster of `n` nodes with a signing key, the audiences `crm` and `payroll`, and [`TOKEN_POLICY`].
    pub fn with_tokens(n: usize) -> Self {
        let mut fixture = Self::with_nodes(n);
        let key_id = fixture.deal_confirmed_key(0);
        assert_applied(&fixture.set_keys(&[&key_id], &key_id));
        for name in ["crm", "payroll"] {
            assert_applied(&fixture.set_audience(audience(name), 0));
        }
        assert_applied(&fixture.world.set_policies(TOKEN_POLICY));
        fixture
    }

    /// Prepares the command that deals the test key `number`, from 0 to 3, in a carrier with the id `carrier`.
    pub fn key_deal(&mut self, number: usize, carrier: SecretId) -> KeyDeal {
        let (key, shares) = self.split_key([test_prime(number % 2, "p"), test_prime(number / 2, "q")]);
        self.deal_of(USAGE_TOKENS, &key, &shares, carrier)
    }

    pub fn split_key(&mut self, primes: [SecretBytes; 2]) -> (PublicKey, Vec<KeyShare>) {
        let (n, t) = (self.world.roster.n(), self.world.roster.threshold);
        deal_shares(&mut self.world.rng, primes.each_ref(), n, t).unwrap()
    }

    pub fn deal_of(&mut self, usage: u32, key: &PublicKey, shares: &[KeyShare], carrier: SecretId) -> KeyDeal {
        let key_id = jwt::key_id(key.modulus());
        let seat_secrets = SeatSecrets {
            key_hash: &key_id,
            secrets: &Vec::from_iter(shares.iter().map(KeyShare::expose)),
        };
        let (put, wrapped_shares) = self.world.carrier(carrier, seat_secrets);
        KeyDeal {
            key_id: Bytes::copy_from_slice(&key_id),
            nonce: put.dealt.write_nonce,
            message: v1::DealSigningKey {
                usage,
                modulus: Bytes::copy_from_slice(key.modulus()),
                carrier: Some(put.message),
                wrapped_shares,
            },
        }
    }

    pub fn new_key_deal(&mut self, number: usize) -> KeyDeal {
        let carrier = self.world.secret_id();
        self.key_deal(number, carrier)
    }

    /// Returns the command for `deal`, signed by the first operator.
    pub fn deal_command(&self, deal: &KeyDeal) -> v1::Command {
        let payload = Payload::DealSigningKey(deal.message.clone());
        self.world
            .command_with(payload, &[&self.world.operators[0]], &deal.nonce)
    }

    pub fn submit_deal(&mut self, deal: &KeyDeal) -> v1::Outcome {
        let command = self.deal_command(deal);
        self.world.submit(&command)
    }

    /// Deals the test key `number`, and lets t nodes confirm their shares. Returns the key's id.
    pub fn deal_confirmed_key(&mut self, number: usize) -> Bytes {
        let deal = self.new_key_deal(number);
        assert_applied(&self.submit_deal(&deal));
        self.confirm_last_dealing();
        deal.key_id
    }

    /// Lets t nodes confirm their fragments of the dealing in the last log entry.
    pub fn confirm_last_dealing(&mut self) {
        let index = self.world.index;
        for position in 0..usize::from(self.world.roster.threshold) {
            self.world.boot(position);
            self.world.confirm(position, &[index]);
        }
    }

    pub fn authority(&self) -> v1::Authority {
        signing_keys::token_authority(&self.world.records).unwrap()
    }

    pub fn carrier_of(&self, key_id: &[u8]) -> VersionRecord {
        signing_keys::carrier(&self.world.records, self.authority().key(key_id).unwrap()).unwrap()
    }

    pub fn keys_command(&self, published: &[&Bytes], signing: &Bytes) -> v1::SetSigningKeys {
        v1::SetSigningKeys {
            usage: USAGE_TOKENS,
            previous: self.authority().revision,
            issuer: ISSUER.to_owned(),
            trust_domain: "test".to_owned(),
            published: published.iter().map(|id| (*id).clone()).collect(),
            signing: signing.clone(),
        }
    }

    pub fn set_keys(&mut self, published: &[&Bytes], signing: &Bytes) -> v1::Outcome {
        let command = self.keys_command(published, signing);
        self.world.submit_as_operators(Payload::SetSigningKeys(command))
    }

    pub fn set_audience(&mut self, audience: v1::Audience, previous: u64) -> v1::Outcome {
        self.world.submit_as_operators(Payload::SetAudience(v1::SetAudience {
            audience: Some(audience),
            previous,
            remove: false,
        }))
    }

    /// Returns the fragment of `carrier` that the node at `position` stores.
    pub fn carrier_fragment(&self, position: usize, carrier: &VersionRecord) -> Bytes {
        match self
            .holder(position)
            .check(carrier, Some(&self.session(carrier)))
            .unwrap()
        {
            Some(FragmentCheck::Good { at_rest }) => Bytes::copy_from_slice(&at_rest),
            other => panic!("{other:?}"),
        }
    }

    /// Returns the request that an honest client sends for a token.
    pub fn token_request(&self, audience: &str) -> v1::IssueRequest {
        v1::IssueRequest {
            audience: audience.to_owned(),
            start_s: self.world.log_time_ms() / 1000 - 60,
            ..v1::IssueRequest::default()
        }
    }

    pub fn decide_issue(&self, params: &RequestParams, request: &v1::IssueRequest) -> Ruling {
        self.with_context(params, |context, requester| {
            gate::decide_issue(context, requester, request)
        })
        .unwrap()
    }

    /// Decides on a request for a token, and records the decision.
    pub fn issue(&self, params: &RequestParams, request: &v1::IssueRequest) -> Result<SigningPermit, Refusal> {
        match record_ruling(self.decide_issue(params, request)).0 {
            Recorded::MaySign(permit, _) => Ok(permit),
            Recorded::Refused(refusal, _) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }
}
