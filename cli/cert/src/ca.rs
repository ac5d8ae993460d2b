//! `ca setup|rekey|keys|publish`: creates and replaces the key of the cluster's CA.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::times::{format_timestamp, parse_duration, timestamp_json};
use symbolon_client::Client;
use symbolon_settings::files::{Readers, replace_file};
use symbolon_token::key_life::{SWITCH_AFTER_MS, Stage, deal_and_confirm};
use symbolon_token::{Change, trust_domain_of};
use symbolon_wire::Code;
use symbolon_wire::certificates::{BadCertificate, LIFETIMES_S, check_trust_domain};
use symbolon_wire::jwt::format_key_id;
use symbolon_wire::signing::PUBLISHED_KEYS_MAX;
use symbolon_wire::v1::{self, command_body::Payload};

use crate::CaSettings;
use crate::chain::{self, CHAIN_STEP};
use crate::directory::ROOTS_FILE;

/// How many days before the root certificate expires `status` asks for a new key.
const ROOT_WARNING_DAYS: u64 = 180;

/// What an operator must do after the published keys have changed.
pub const PUBLISH_STEP: &str =
    "wherever you copied ca.crt, replace it: symbolon ca publish DIR. symbolon cert updates its own copy";

/// The options of `symbolon ca setup`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Setup {
    /// The CA certifies the names below spiffe://TRUST_DOMAIN/ [default: that of your own name]
    #[arg(value_name = "TRUST_DOMAIN")]
    trust_domain: Option<String>,
    /// Longest lifetime of a certificate, from 1m to 30d [default: 30d]
    #[arg(long = "for", value_parser = parse_lifetime_s, value_name = "TIME")]
    lifetime_s: Option<u32>,
}

/// The options of `symbolon ca rekey`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Rekey {
    /// Switch to the new key without waiting a day
    #[arg(long)]
    now: bool,
    /// Destroy the other keys at the switch; every earlier certificate becomes invalid
    #[arg(long, requires = "now")]
    drop_old: bool,
    /// Replace all keys at once; every earlier certificate becomes invalid
    #[arg(long, conflicts_with = "now")]
    leaked: bool,
    /// Give the new key another trust domain
    #[arg(long, requires = "leaked", value_name = "NAME")]
    trust_domain: Option<String>,
}

/// The options of `symbolon ca publish`.
#[derive(Debug, Args)]
pub struct Publish {
    /// Directory into which ca.crt is written
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

/// Parses the longest lifetime of a certificate.
pub fn parse_lifetime_s(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(parse_duration(text)?.as_secs()).ok();
    let lifetime_s = seconds.filter(|seconds| LIFETIMES_S.contains(seconds));
    lifetime_s.ok_or_else(|| BadCertificate::Lifetime.to_string())
}

impl CaSettings {
    pub(crate) fn next_key(&self) -> Option<&v1::AuthorityKey> {
        self.authority.keys.iter().find(|key| self.stage(key, 0) == Stage::Next)
    }

    /// Returns the command that keeps the current settings, and drops only the keys whose certificates have all expired.
    pub(crate) fn current_command(&self, now_ms: u64) -> v1::SetCaKeys {
        v1::SetCaKeys {
            previous: self.authority.revision,
            published: self.needed_keys(now_ms).map(|key| key.id.clone()).collect(),
            signing: self.authority.signing.clone(),
            lifetime_s: self.authority.lifetime_s,
            chain: None,
        }
    }
}

/// Deals the CA's first key, and returns the change that publishes it. If the cluster has a CA already, the change only
/// sets the lifetime of certificates.
pub async fn setup(setup: &Setup, client: &Client) -> Result<Change, Error> {
    let settings = while_waiting("fetching the CA", CaSettings::fetch(client)).await?;
    let mut command = settings.current_command(client.certificate_time_s().await? * 1000);
    let trust_domain = if settings.is_set_up() {
        command.lifetime_s = changed_lifetime_s(setup, &settings)?;
        settings.trust_domain()
    } else {
        let own_domain = trust_domain_of(client.identity().name());
        let trust_domain = setup.trust_domain.as_deref().unwrap_or(own_domain);
        check_has_principals(client, trust_domain).await?;
        warn_about_existing_policies(client).await?;
        command.signing = deal_key(client, trust_domain).await?;
        command.published = vec![command.signing.clone()];
        command.lifetime_s = setup.lifetime_s.unwrap_or(*LIFETIMES_S.end());
        trust_domain
    };
    let message = format!(
        "the CA of spiffe://{trust_domain} signs with the key {}; certificates last at most {}",
        format_key_id(&command.signing),
        humantime::format_duration(Duration::from_secs(command.lifetime_s.into()))
    );
    let next = "symbolon allow WHO --cert --expires 365d, with --host NAME for a server";
    Ok(change(command, message, next))
}

/// Returns the new lifetime for a CA that exists already, or an error if `setup` asks for anything else.
fn changed_lifetime_s(setup: &Setup, settings: &CaSettings) -> Result<u32, Error> {
    let trust_domain = settings.trust_domain();
    let exists = Error::new(
        Code::Exists,
        format!("this cluster already has a CA for spiffe://{trust_domain}; nothing was changed"),
    );
    match (&setup.trust_domain, setup.lifetime_s) {
        (Some(other), _) if other != trust_domain => Err(exists.next(format!(
            "to replace it, and invalidate its certificates: symbolon ca rekey --leaked --trust-domain {other}"
        ))),
        (_, None) => Err(exists.next("--for TIME changes the lifetime of certificates, and symbolon ca rekey the key")),
        (_, Some(lifetime_s)) => Ok(lifetime_s),
    }
}

/// Checks that `trust_domain` is valid and in use. With a misspelled one, nobody could get a certificate.
async fn check_has_principals(client: &Client, trust_domain: &str) -> Result<(), Error> {
    check_trust_domain(trust_domain)
        .map_err(|error| usage(error.to_string()).next("for spiffe://acme/…, write acme"))?;
    let principals = while_waiting("fetching principals", client.principals())
        .await?
        .principals;
    let mut domains: Vec<&str> = principals
        .iter()
        .map(|principal| trust_domain_of(&principal.name))
        .collect();
    domains.sort_unstable();
    domains.dedup();
    if domains.contains(&trust_domain) {
        return Ok(());
    }
    Err(
        usage(format!("no registered name begins with spiffe://{trust_domain}/"))
            .because(format!("the trust domains in use are {}", domains.join(", ")))
            .next("choose one of them, or register an agent in this one first"),
    )
}

/// Warns about policies that were written for tokens, and may permit certificates once there is a CA.
async fn warn_about_existing_policies(client: &Client) -> Result<(), Error> {
    let policies = while_waiting("fetching the policies", client.policies()).await?;
    let is_handwritten = |source: &&v1::PolicySource| !source.text.starts_with("// Made by: symbolon allow ");
    for source in policies.sources.iter().filter(is_handwritten) {
        if source.text.contains(r#""issue""#) {
            say(&format!(
                "warning: {:?} names the action issue. Unless it is limited to tokens, it also permits certificates \
                 for any host: symbolon access --path certs/hosts/any --action issue",
                source.name
            ));
        }
    }
    Ok(())
}

/// Returns the change for the next step of a key's replacement: it first publishes a new key, and later switches to it.
pub async fn rekey(rekey: &Rekey, client: &Client) -> Result<Change, Error> {
    let settings = while_waiting("fetching the CA", CaSettings::fetch_existing(client)).await?;
    let now_ms = client.certificate_time_s().await? * 1000;
    let mut command = settings.current_command(now_ms);
    let has_chain = settings
        .authority
        .signing_key()
        .is_some_and(|key| !key.chain.is_empty());
    if rekey.leaked {
        if has_chain {
            say(&format!(
                "warning: ask your company's CA to revoke the old key's certificate. Then {CHAIN_STEP}"
            ));
        }
        let trust_domain = rekey.trust_domain.as_deref().unwrap_or(settings.trust_domain());
        if rekey.trust_domain.is_some() {
            check_has_principals(client, trust_domain).await?;
        }
        command.signing = deal_key(client, trust_domain).await?;
        command.published = vec![command.signing.clone()];
        let message = format!(
            "the key {} signs now. Verifiers reject it, and still accept the old keys, until they have the new ca.crt",
            format_key_id(&command.signing)
        );
        return Ok(change(command, message, PUBLISH_STEP));
    }

    if let Some(next_key) = settings.next_key() {
        let key_id = format_key_id(&next_key.id);
        if has_chain && next_key.chain.is_empty() {
            let message = format!("nothing was changed: verifiers that trust your company's CA would reject {key_id}");
            let next = format!("{CHAIN_STEP}. To do without that CA: symbolon ca chain --remove");
            return Err(Error::new(Code::Conflict, message).next(next));
        }
        let switch_ms = next_key.published_ms.saturating_add(SWITCH_AFTER_MS);
        if now_ms < switch_ms && !rekey.now {
            let message = format!("nothing was changed: verifiers may not know the new key {key_id} yet");
            let next = format!("run this again after {}, or add --now", format_timestamp(switch_ms));
            return Err(Error::new(Code::Conflict, message).next(next));
        }
        command.signing = next_key.id.clone();
        if rekey.drop_old {
            if predates_restore(client, next_key, now_ms).await {
                return Err(Error::new(
                    Code::Conflict,
                    "nothing was changed: the new key is from before the cluster's restore",
                )
                .next("switch to it with symbolon ca rekey --now, and then add another one with symbolon ca rekey"));
            }
            command.published = vec![next_key.id.clone()];
            if has_chain {
                say("warning: ask your company's CA to revoke the certificates of the old keys");
            }
            let message =
                format!("the key {key_id} signs now. Verifiers accept the old keys until they have the new ca.crt");
            return Ok(change(command, message, PUBLISH_STEP));
        }
        let message = format!("the key {key_id} signs now; certificates of the old key stay valid until they expire");
        return Ok(change(command, message, "symbolon ca keys"));
    }

    if rekey.drop_old {
        return Err(
            Error::new(Code::Conflict, "nothing was changed: there is no new key to switch to")
                .next("symbolon ca rekey"),
        );
    }
    if command.published.len() >= PUBLISHED_KEYS_MAX {
        let message = format!("{PUBLISHED_KEYS_MAX} keys are published already, and their certificates may be valid");
        return Err(Error::new(Code::TooLarge, message).next("wait until symbolon ca keys shows one as expired"));
    }
    let key_id = deal_key(client, settings.trust_domain()).await?;
    let message = format!("added the key {}; the old key still signs", format_key_id(&key_id));
    command.published.push(key_id);
    let is_restored = match settings.authority.signing_key() {
        Some(key) => predates_restore(client, key, now_ms).await,
        None => false,
    };
    let switch = match rekey.now {
        _ if is_restored => {
            "if you have restored the cluster, symbolon ca rekey --now --drop-old; otherwise a day later, symbolon ca rekey"
        }
        true => "once verifiers have the new ca.crt, symbolon ca rekey --now",
        false => "a day later, symbolon ca rekey",
    };
    let steps = [Some(PUBLISH_STEP), has_chain.then_some(CHAIN_STEP), Some(switch)];
    let steps: Vec<&str> = steps.into_iter().flatten().collect();
    Ok(change(command, message, &steps.join("\n  then     ")))
}

/// Returns whether `key` came with the backups of a restored cluster. It may have signed certificates that nobody can revoke.
pub(crate) async fn predates_restore(client: &Client, key: &v1::AuthorityKey, now_ms: u64) -> bool {
    let statuses = while_waiting("querying every node", client.status()).await;
    statuses.into_iter().flat_map(|(_, status)| status).any(|status| {
        let losses = [
            status.restore.and_then(v1::RestoreStatus::cluster_loss),
            status.known_loss,
        ];
        let mut times = losses
            .into_iter()
            .flatten()
            .map(|loss| loss.time_ms)
            .chain([status.restore_confirmed_ms]);
        times.any(|time_ms| (key.published_ms..now_ms).contains(&time_ms))
    })
}

async fn deal_key(client: &Client, trust_domain: &str) -> Result<Bytes, Error> {
    let fetch = async || Ok(CaSettings::fetch(client).await?.authority);
    let result = deal_and_confirm(client, client.deal_ca_key(trust_domain), fetch).await;
    result.map_err(|error| match error.message.contains("log time") {
        true => error.next(
            "after an outage or a restore, the cluster's time needs up to two minutes to catch up, so try again; otherwise \
             compare the clocks: symbolon doctor",
        ),
        false => error,
    })
}

pub(crate) fn change(command: v1::SetCaKeys, message: String, next: &str) -> Change {
    let published: Vec<String> = command.published.iter().map(|id| format_key_id(id)).collect();
    let record = Record::new()
        .with("signing_key", format_key_id(&command.signing))
        .with("published_keys", published)
        .with("lifetime_s", command.lifetime_s);
    Change {
        payload: Payload::SetCaKeys(command),
        message,
        record,
        next: next.to_owned(),
    }
}

/// Returns the rows of `symbolon ca keys`.
pub async fn list(client: &Client) -> Result<Vec<Record>, Error> {
    let settings = while_waiting("fetching the CA", CaSettings::fetch(client)).await?;
    let now_ms = client.certificate_time_s().await? * 1000;
    let record = |key: &v1::AuthorityKey| {
        let root = key.root.clone().unwrap_or_default();
        Record::new()
            .with("key", format_key_id(&key.id))
            .with("state", settings.stage(key, now_ms).name())
            .with("published", timestamp_json(key.published_ms))
            .with("root_expires", timestamp_json(root.end_s() * 1000))
            .with("chain_expires", timestamp_json(chain::end_ms(&key.chain).unwrap_or(0)))
            .with("generated_by", key.dealer.as_str())
            .with("trust_domain", root.trust_domain)
    };
    Ok(settings.authority.keys.iter().map(record).collect())
}

/// Writes the root certificates that verifiers need, and returns the command's result.
pub async fn publish(publish: &Publish, client: &Client) -> Result<Record, Error> {
    let settings = while_waiting("fetching the CA", CaSettings::fetch_existing(client)).await?;
    let now_ms = client.certificate_time_s().await? * 1000;
    let path = publish.directory.join(ROOTS_FILE);
    let (previous_roots, roots_pem) = (read_replaceable_roots(&path)?, settings.roots_pem(now_ms)?);
    replace_file(&path, roots_pem.as_bytes(), Readers::All)?;
    let roots = crate::pem_blocks(&roots_pem);
    for der in previous_roots.iter().filter(|der| !roots.contains(der)) {
        let name = x509_parser::parse_x509_certificate(der).map(|(_, root)| root.subject().to_string());
        say(&symbolon_cli_common::output::printable(&format!(
            "warning: the root {} was removed from the file; if it is another cluster's, add it again",
            name.unwrap_or_default()
        )));
    }
    let keys: Vec<String> = settings.needed_keys(now_ms).map(|key| format_key_id(&key.id)).collect();
    say("note: this copy is not updated, and has no revocation lists. For a server, use symbolon cert --to DIR");
    Ok(Record::new().with("file", path.to_string_lossy()).with("keys", keys))
}

/// Returns the certificates in the file at `path`, if there is one. Fails unless all are roots of Symbolon clusters.
fn read_replaceable_roots(path: &std::path::Path) -> Result<Vec<Vec<u8>>, Error> {
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        result => result.map_err(|error| symbolon_cli_common::failure::file(path, &error))?,
    };
    let is_ours = |pem: &str| {
        let decoded = pem_rfc7468::decode_vec(pem.trim().as_bytes());
        decoded.is_ok_and(|(_, der)| der.windows(11).any(|window| window == b"Symbolon CA"))
    };
    if text
        .trim_end()
        .split_inclusive("-----END CERTIFICATE-----")
        .all(is_ours)
    {
        return Ok(crate::pem_blocks(&text));
    }
    let message = format!(
        "{} has other contents than Symbolon's roots; nothing was changed",
        path.display()
    );
    Err(Error::new(Code::Exists, message).next("choose another directory"))
}

/// Returns warnings about the CA's keys and their chains.
pub fn warnings(settings: &CaSettings, now_ms: u64) -> Vec<String> {
    let Some(root) = settings.authority.signing_key().and_then(|key| key.root.as_ref()) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    let has_waited = |key: &v1::AuthorityKey| now_ms >= key.published_ms.saturating_add(SWITCH_AFTER_MS);
    if settings.next_key().is_some_and(has_waited) {
        warnings.push("the CA's new key has waited for a day; switch to it: symbolon ca rekey".to_owned());
    }
    if now_ms / 1000 + ROOT_WARNING_DAYS * 86_400 > root.end_s() {
        let end = format_timestamp(root.end_s() * 1000);
        warnings.push(format!("the CA's root certificate expires at {end}: symbolon ca rekey"));
    }
    warnings.extend(
        settings
            .needed_keys(now_ms)
            .filter_map(|key| chain::expiry_warning(key, now_ms)),
    );
    warnings
}
