//! `token setup|rekey|keys`: creates and replaces the key that signs tokens.

use bytes::Bytes;
use clap::Args;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::times::{format_timestamp, timestamp_json};
use symbolon_client::Client;
use symbolon_wire::Code;
use symbolon_wire::jwt::format_key_id;
use symbolon_wire::signing::{PUBLISHED_KEYS_MAX, TOKEN_LIFETIMES_S, USAGE_TOKENS, check_issuer, check_trust_domain};
use symbolon_wire::v1::{self, command_body::Payload};

use crate::key_life::{SWITCH_AFTER_MS, Stage, deal_and_confirm};
use crate::publish::compare_hosted_keys;
use crate::{Change, TokenSettings, trust_domain_of};

/// How long an old key stays published: the longest lifetime of a token, and five minutes for verifiers' tolerance.
const RETIRED_FOR_MS: u64 = (*TOKEN_LIFETIMES_S.end() as u64 + 300) * 1000;

/// What an operator must do after the published keys have changed.
pub const PUBLISH_STEP: &str = "symbolon token publish DIR, and upload jwks.json wherever you uploaded it before";

/// The options of `symbolon token setup`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Setup {
    /// Issuer URL, under which you will host two static files; tokens name it as iss
    #[arg(value_name = "URL")]
    issuer: String,
    /// Trust domain in the SPIFFE IDs of CI jobs and pods [default: that of your own name]
    #[arg(long, value_name = "NAME")]
    trust_domain: Option<String>,
}

/// The options of `symbolon token rekey`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Rekey {
    /// Switch to the new key without waiting a day
    #[arg(long)]
    now: bool,
    /// Replace all keys at once; every earlier token becomes invalid when you publish the result
    #[arg(long, conflicts_with = "now")]
    leaked: bool,
}

impl TokenSettings {
    fn stage(&self, key: &v1::AuthorityKey, now_ms: u64) -> Stage {
        Stage::of(&self.authority, key, RETIRED_FOR_MS, now_ms)
    }

    /// Returns the keys that verifiers need at `now_ms`.
    pub(crate) fn needed_keys(&self, now_ms: u64) -> impl Iterator<Item = &v1::AuthorityKey> {
        let keys = self.authority.keys.iter();
        keys.filter(move |key| self.stage(key, now_ms).is_needed())
    }

    fn next_key(&self) -> Option<&v1::AuthorityKey> {
        self.authority.keys.iter().find(|key| self.stage(key, 0) == Stage::Next)
    }

    /// Returns the command that keeps the current settings, and drops only the keys whose tokens have all expired.
    fn current_command(&self, now_ms: u64) -> v1::SetSigningKeys {
        v1::SetSigningKeys {
            usage: USAGE_TOKENS,
            previous: self.authority.revision,
            issuer: self.authority.issuer.clone(),
            trust_domain: self.authority.trust_domain.clone(),
            published: self.needed_keys(now_ms).map(|key| key.id.clone()).collect(),
            signing: self.authority.signing.clone(),
        }
    }
}

/// Deals the cluster's first key for tokens, and returns the change that publishes it. If the cluster has a key but no
/// audiences yet, the change only corrects the issuer URL or the trust domain.
pub async fn setup(setup: &Setup, client: &Client) -> Result<Change, Error> {
    check_issuer(&setup.issuer).map_err(|error| usage(error.to_string()).next("such as https://id.example.org"))?;
    let settings = TokenSettings::fetch(client).await?;
    let own_domain = trust_domain_of(client.identity().name()).to_owned();
    let current_domain = settings.is_set_up().then(|| settings.authority.trust_domain.clone());
    let trust_domain = setup.trust_domain.clone().or(current_domain).unwrap_or(own_domain);
    check_trust_domain(&trust_domain).map_err(|error| usage(error.to_string()).next("--trust-domain NAME"))?;

    let mut command = v1::SetSigningKeys {
        issuer: setup.issuer.clone(),
        trust_domain,
        ..settings.current_command(client.ask_the_time().await)
    };
    if !settings.is_set_up() {
        command.signing = deal_key(client).await?;
        command.published = vec![command.signing.clone()];
    }
    let message = format!(
        "tokens of {} are signed with the key {}",
        command.issuer,
        format_key_id(&command.signing)
    );
    let next = format!(
        "symbolon token publish DIR, and serve that directory at {}",
        command.issuer
    );
    Ok(change(command, message, next))
}

/// Returns the change for the next step of a key's replacement: it first publishes a new key, and later switches to it.
pub async fn rekey(rekey: &Rekey, client: &Client) -> Result<Change, Error> {
    let settings = TokenSettings::fetch_existing(client).await?;
    let now_ms = client.ask_the_time().await;
    let mut command = settings.current_command(now_ms);
    if rekey.leaked {
        command.signing = deal_key(client).await?;
        command.published = vec![command.signing.clone()];
        let message = format!(
            "the key {} signs now. Verifiers reject it, and still accept the leaked key, until they have the new key set",
            format_key_id(&command.signing)
        );
        return Ok(change(command, message, PUBLISH_STEP.to_owned()));
    }

    if let Some(next_key) = settings.next_key() {
        check_may_switch(rekey, &settings, next_key, now_ms).await?;
        command.signing = next_key.id.clone();
        let message = format!("the key {} signs now", format_key_id(&command.signing));
        let next = format!(
            "in {} minutes, remove the old key: {PUBLISH_STEP}",
            RETIRED_FOR_MS / 60_000
        );
        return Ok(change(command, message, next));
    }

    if command.published.len() >= PUBLISHED_KEYS_MAX {
        let message = format!("{PUBLISHED_KEYS_MAX} keys are published already, and their tokens may still be valid");
        return Err(Error::new(Code::TooLarge, message).next("try again in an hour"));
    }
    let key_id = deal_key(client).await?;
    let message = format!("added the key {}; the old key still signs", format_key_id(&key_id));
    command.published.push(key_id);
    let switch = if rekey.now {
        "once verifiers have the new key, symbolon token rekey --now"
    } else {
        "a day later, symbolon token rekey"
    };
    Ok(change(command, message, format!("{PUBLISH_STEP}\n  then     {switch}")))
}

/// Checks that verifiers can know `next_key`, so that switching to it causes no outage.
async fn check_may_switch(
    rekey: &Rekey,
    settings: &TokenSettings,
    next_key: &v1::AuthorityKey,
    now_ms: u64,
) -> Result<(), Error> {
    let key_id = format_key_id(&next_key.id);
    let switch_ms = next_key.published_ms.saturating_add(SWITCH_AFTER_MS);
    if now_ms < switch_ms && !rekey.now {
        let message = format!("nothing was changed: verifiers may not know the new key {key_id} yet");
        let next = format!("run this again after {}, or add --now", format_timestamp(switch_ms));
        return Err(Error::new(Code::Conflict, message).next(next));
    }
    check_is_hosted(settings, &key_id, now_ms).await
}

/// Checks that the platforms that fetch the keys find the one with this id.
async fn check_is_hosted(settings: &TokenSettings, key_id: &str, now_ms: u64) -> Result<(), Error> {
    let problem = match compare_hosted_keys(settings, now_ms).await {
        Ok(difference) if difference.missing.iter().all(|missing| missing != key_id) => return Ok(()),
        Ok(_) => format!("{} does not serve it", settings.authority.issuer),
        Err(reason) => reason,
    };
    Err(Error::new(
        Code::Conflict,
        format!("nothing was changed: AWS or Azure would not find the new key {key_id}"),
    )
    .because(problem)
    .next("symbolon token publish DIR, and serve that directory"))
}

/// Checks a saved command again before it is submitted, because the hosted keys may have changed since it was made.
pub async fn check_saved_command(client: &Client, command: &v1::SetSigningKeys) -> Result<(), Error> {
    let settings = match TokenSettings::fetch(client).await {
        // Anyone may submit a signed command, even without permission to see the settings.
        Err(error) if error.code == Code::Denied => {
            say("warning: you may not see the token settings, so the hosted keys were not checked");
            return Ok(());
        }
        result => result?,
    };
    match settings.next_key().filter(|key| key.id == command.signing) {
        Some(key) => check_is_hosted(&settings, &format_key_id(&key.id), client.now_ms()).await,
        None => Ok(()),
    }
}

/// Generates a key, gives the nodes their shares, and waits for their confirmations. Returns the key's id.
async fn deal_key(client: &Client) -> Result<Bytes, Error> {
    let fetch = async || Ok(TokenSettings::fetch(client).await?.authority);
    deal_and_confirm(client, client.deal_token_key(), fetch).await
}

fn change(command: v1::SetSigningKeys, message: String, next: String) -> Change {
    let published: Vec<String> = command.published.iter().map(|id| format_key_id(id)).collect();
    let record = Record::new()
        .with("issuer", command.issuer.as_str())
        .with("signing_key", format_key_id(&command.signing))
        .with("published_keys", published);
    Change {
        payload: Payload::SetSigningKeys(command),
        message,
        record,
        next,
    }
}

/// Returns the rows of `symbolon token keys`.
pub fn list(settings: &TokenSettings, now_ms: u64) -> Vec<Record> {
    let record = |key: &v1::AuthorityKey| {
        Record::new()
            .with("key", format_key_id(&key.id))
            .with("state", settings.stage(key, now_ms).name())
            .with("published", timestamp_json(key.published_ms))
            .with("generated_by", key.dealer.as_str())
            .with("issuer", settings.authority.issuer.as_str())
    };
    settings.authority.keys.iter().map(record).collect()
}

/// Returns the warnings of `symbolon status` about the keys for tokens.
pub async fn warnings(client: &Client) -> Result<Vec<String>, Error> {
    let settings = TokenSettings::fetch(client).await?;
    let now_ms = client.now_ms();
    let mut warnings = Vec::new();
    if settings
        .next_key()
        .is_some_and(|key| now_ms >= key.published_ms.saturating_add(SWITCH_AFTER_MS))
    {
        warnings.push("the new key for tokens has waited for a day; switch to it: symbolon token rekey".to_owned());
    }
    let issuer = &settings.authority.issuer;
    match compare_hosted_keys(&settings, now_ms).await {
        Ok(difference) => {
            let missing = difference.missing.iter();
            warnings
                .extend(missing.map(|key| format!("{issuer} does not serve the key {key}: symbolon token publish")));
            let foreign = difference.foreign.iter();
            warnings.extend(foreign.map(|key| {
                format!(
                    "{issuer} serves the key {key}, which is not this cluster's; its holder can forge tokens. \
                     Unless you added it with --also, find out who did, and run symbolon token publish"
                )
            }));
        }
        Err(reason) => warnings.push(format!(
            "AWS and Azure may not find the keys for tokens: {reason}. Serve the files of symbolon token publish"
        )),
    }
    Ok(warnings)
}
