//! The cluster's keys for JWTs, as the Workload API serves and uses them.

use std::collections::BTreeSet;

use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use prost_types::value::Kind;
use serde_json::{Map, Value, json};
use symbolon_cli_common::failure::Error;
use symbolon_client::Client;
use symbolon_token::{TokenSettings, trust_domain_of};

use super::grpc::Status;
use super::messages::{JwtBundlesResponse, ValidationRequest, ValidationResponse};

/// The keys with which the cluster's JWTs are verified.
#[derive(Debug, PartialEq)]
pub(super) struct KeySet {
    issuer: String,
    /// The trust domains for which the keys are served: that of jobs, and that of this client.
    trust_domains: BTreeSet<String>,
    keys: Vec<Value>,
}

impl KeySet {
    /// Fetches the keys. There are none if the cluster issues no tokens.
    pub(super) async fn fetch(client: &Client) -> Result<Self, Error> {
        let settings = TokenSettings::fetch_public(client).await?;
        let own_name = Some(client.identity().name()).filter(|name| name.starts_with("spiffe://"));
        let trust_domains = [settings.trust_domain(), own_name.map_or("", trust_domain_of)];
        Ok(Self {
            issuer: settings.issuer().to_owned(),
            trust_domains: trust_domains
                .into_iter()
                .filter(|name| !name.is_empty())
                .map(str::to_owned)
                .collect(),
            keys: settings.web_keys(client.now_ms()),
        })
    }

    /// Returns the keys as JWT bundles. Like those of SPIRE, they have no `use`, because libraries disagree about its value.
    pub(super) fn bundles(&self) -> JwtBundlesResponse {
        let mut keys = self.keys.clone();
        for key in keys.iter_mut().filter_map(Value::as_object_mut) {
            key.remove("use");
        }
        let key_set = json!({ "keys": keys }).to_string().into_bytes();
        let trust_domains = self.trust_domains.iter().filter(|_| !keys.is_empty());
        JwtBundlesResponse {
            bundles: trust_domains
                .map(|name| (format!("spiffe://{name}"), key_set.clone()))
                .collect(),
        }
    }

    /// Verifies a JWT's signature, issuer, audience and expiry, and returns its claims.
    pub(super) fn validate(&self, request: &ValidationRequest) -> Result<ValidationResponse, Status> {
        let invalid =
            |reason: &dyn std::fmt::Display| Status::InvalidArgument(format!("the JWT is not valid: {reason}"));
        let header = jsonwebtoken::decode_header(&request.jwt).map_err(|error| invalid(&error))?;
        let keys: JwkSet = serde_json::from_value(json!({ "keys": self.keys })).map_err(|error| invalid(&error))?;
        let key = header
            .kid
            .and_then(|id| keys.find(&id))
            .ok_or_else(|| invalid(&"its key is unknown"))?;
        let key = DecodingKey::from_jwk(key).map_err(|error| invalid(&error))?;

        let mut validation = Validation::new(Algorithm::RS256);
        validation.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
        validation.set_issuer(&[&self.issuer]);
        validation.set_audience(&[&request.audience]);
        validation.leeway = 0;
        let token = jsonwebtoken::decode::<Map<String, Value>>(&request.jwt, &key, &validation);
        let claims = token.map_err(|error| invalid(&error))?.claims;
        Ok(ValidationResponse {
            spiffe_id: claims.get("sub").and_then(Value::as_str).unwrap_or_default().to_owned(),
            claims: Some(to_struct(claims)),
        })
    }
}

fn to_struct(object: Map<String, Value>) -> prost_types::Struct {
    prost_types::Struct {
        fields: object
            .into_iter()
            .map(|(name, value)| (name, to_value(value)))
            .collect(),
    }
}

fn to_value(value: Value) -> prost_types::Value {
    let kind = match value {
        Value::Null => Kind::NullValue(0),
        Value::Bool(value) => Kind::BoolValue(value),
        Value::Number(number) => Kind::NumberValue(number.as_f64().unwrap_or_default()),
        Value::String(text) => Kind::StringValue(text),
        Value::Array(values) => Kind::ListValue(prost_types::ListValue {
            values: values.into_iter().map(to_value).collect(),
        }),
        Value::Object(object) => Kind::StructValue(to_struct(object)),
    };
    prost_types::Value { kind: Some(kind) }
}
