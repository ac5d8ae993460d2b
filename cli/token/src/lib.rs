//! `symbolon token` sets up the cluster as an OIDC issuer, and gets the JWTs that its nodes sign (docs/tokens.md).
//!
//! Commands that operators must sign return a [`Change`], which the caller submits or saves for more signatures.
#![forbid(unsafe_code)]

pub mod audiences;
mod aws_config;
pub mod exchange;
mod get;
pub mod key_life;
pub mod keys;
pub mod platforms;
pub mod publish;

use symbolon_cli_common::failure::Error;
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::Client;
use symbolon_wire::Code;
use symbolon_wire::certificates::CERTS_FOLDER;
use symbolon_wire::signing::{TOKENS_FOLDER, token_path};
use symbolon_wire::v1::{self, command_body::Payload};

pub use get::{Get, get, issue, reissue};

/// A change that as many operators must sign as a change of identities, and what to print once it is applied.
pub struct Change {
    /// The command.
    pub payload: Payload,
    /// The message that says what has changed.
    pub message: String,
    /// The command's result, for `--output`.
    pub record: Record,
    /// What the operator should do next.
    pub next: String,
}

/// Returns whether `path` is that of an audience, or the folder of all audiences. No secret needs to exist there. Also
/// returns `false` if the audiences cannot be fetched.
pub async fn covers_an_audience(client: &Client, path: &str) -> bool {
    let is_covered = |audience: &v1::Audience| path == TOKENS_FOLDER || path == token_path(&audience.name);
    let covers_any = |settings: TokenSettings| settings.all_audiences().any(is_covered);
    path.starts_with(TOKENS_FOLDER) && TokenSettings::fetch(client).await.is_ok_and(covers_any)
}

/// Prints a hint if a command is about reading at `path`, where the user probably means tokens or certificates.
pub fn hint_at_issue_action(action: &str, path: &str) {
    let issued = match path.split('/').collect::<Vec<_>>()[..] {
        [TOKENS_FOLDER, ..] => "tokens",
        [CERTS_FOLDER, "own" | "hosts", ..] => "certificates",
        _ => return,
    };
    if action == "read" {
        say(&format!(
            "note: this is about reading secrets at {path}; for {issued}, add --action issue"
        ));
    }
}

/// Returns the trust domain of a SPIFFE ID.
pub fn trust_domain_of(spiffe_id: &str) -> &str {
    spiffe_id.split('/').nth(2).unwrap_or_default()
}

/// Returns a warning about each of `nodes`, which sent a wrong partial signature.
pub fn faulty_node_warnings(nodes: &[u16]) -> impl Iterator<Item = String> {
    nodes.iter().map(|node| {
        format!("warning: node {node} sent a wrong partial signature: it is faulty, or it was dealt a wrong share")
    })
}

/// The cluster's token issuer and its audiences.
pub struct TokenSettings {
    authority: v1::Authority,
    audiences: Vec<v1::StoredAudience>,
    /// The revision that a new audience follows.
    last_removal: u64,
}

impl TokenSettings {
    /// Fetches the settings. They are empty before `token setup`.
    pub async fn fetch(client: &Client) -> Result<Self, Error> {
        let reply = while_waiting("fetching the token settings", client.authorities()).await?;
        Ok(Self::from_reply(reply))
    }

    /// Fetches the settings that need no permission: the published keys, and the names of the audiences for people.
    pub async fn fetch_public(client: &Client) -> Result<Self, Error> {
        client.public_authorities().await.map(Self::from_reply)
    }

    fn from_reply(reply: v1::AuthoritiesReply) -> Self {
        let v1::Audiences {
            audiences,
            last_removal,
        } = reply.audiences.unwrap_or_default();
        Self {
            authority: reply.tokens.unwrap_or_default(),
            audiences,
            last_removal,
        }
    }

    /// Fetches the settings, and fails if the cluster issues no tokens yet.
    pub async fn fetch_existing(client: &Client) -> Result<Self, Error> {
        let settings = Self::fetch(client).await?;
        match settings.is_set_up() {
            true => Ok(settings),
            false => Err(Error::new(Code::NotFound, "this cluster has no key for tokens yet")
                .next("symbolon token setup https://id.example.org")),
        }
    }

    /// Returns the trust domain in the SPIFFE IDs of jobs.
    pub fn trust_domain(&self) -> &str {
        &self.authority.trust_domain
    }

    /// Returns the audience `name`, or an error that lists the existing ones.
    pub fn audience(&self, name: &str) -> Result<&v1::Audience, Error> {
        self.all_audiences()
            .find(|audience| audience.name == name)
            .ok_or_else(|| {
                let names: Vec<&str> = self.all_audiences().map(|audience| audience.name.as_str()).collect();
                let error = Error::new(Code::NotFound, format!("there is no audience '{name}'"));
                match names.is_empty() {
                    true => error,
                    false => error.because(format!("the audiences are {}", names.join(", "))),
                }
                .next("symbolon token add --help")
            })
    }

    /// Returns the audience `name`, or an error unless agents may act for people there.
    pub fn audience_for_people(&self, name: &str) -> Result<&v1::Audience, Error> {
        let audience = self.audience(name).ok().filter(|audience| audience.for_people);
        audience.ok_or_else(|| {
            let next =
                format!("if its verifier checks the act claim: symbolon token add {name} --for-people --replace");
            Error::new(Code::NotFound, format!("agents may not act for people at {name}")).next(next)
        })
    }

    /// Returns the issuer URL, which is empty before `token setup`.
    pub fn issuer(&self) -> &str {
        &self.authority.issuer
    }

    fn is_set_up(&self) -> bool {
        self.authority.signing_key().is_some()
    }

    fn all_audiences(&self) -> impl Iterator<Item = &v1::Audience> {
        self.audiences.iter().filter_map(|stored| stored.audience.as_ref())
    }

    /// Returns the revision that a change of the audience `name` must follow.
    fn revision_of(&self, name: &str) -> u64 {
        let has_name = |stored: &&v1::StoredAudience| stored.audience.as_ref().is_some_and(|known| known.name == name);
        self.audiences
            .iter()
            .find(has_name)
            .map_or(self.last_removal, |stored| stored.revision)
    }
}
