//! `token publish`: writes the static files from which verifiers learn the cluster's keys. Also checks the hosted copies.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use symbolon_cli_common::confirmation::warn_and_pause;
use symbolon_cli_common::failure::{Error, file, local};
use symbolon_cli_common::output::{Record, printable, say};
use symbolon_http::GetRequest;
use symbolon_settings::files::{Readers, replace_file};
use symbolon_wire::jwt::{DISCOVERY_PATH, KEY_SET_PATH, format_key_id, json_web_key};
use symbolon_wire::v1;

use crate::TokenSettings;
use crate::platforms::Platform;

/// The maximum size in bytes of a hosted document.
const DOCUMENT_BYTES_MAX: usize = 256 * 1024;
/// The time limit for fetching one hosted document.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The member of the discovery document that names the cluster of each key which was published beside it. A cluster
/// forgets a leaked key, and could otherwise take it for another cluster's. Verifiers ignore unknown members.
const KEY_OWNERS_MEMBER: &str = "symbolon_key_owners";

/// The options of `symbolon token publish`.
#[derive(Debug, Args)]
pub struct Publish {
    /// Directory that your web server or bucket serves at the issuer URL
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Also publish the keys in this jwks.json, such as those of the cluster that this one replaces
    #[arg(long, value_name = "FILE")]
    also: Option<PathBuf>,
}

impl TokenSettings {
    /// Returns the keys that verifiers need at `now_ms`, as JSON Web Keys.
    pub fn web_keys(&self, now_ms: u64) -> Vec<Value> {
        self.needed_keys(now_ms).map(web_key).collect()
    }
}

/// Writes the discovery document and the key set, and returns the command's result. `cluster` is this cluster's id.
pub fn publish(publish: &Publish, cluster: &str, settings: &TokenSettings, now_ms: u64) -> Result<Record, Error> {
    let issuer = &settings.authority.issuer;
    let [discovery_path, key_set_path] = [DISCOVERY_PATH, KEY_SET_PATH].map(|name| publish.directory.join(name));
    let old_discovery = read_json(&discovery_path)?;
    if let Some(other) = old_discovery
        .as_ref()
        .map(|old| text(old, "issuer"))
        .filter(|other| other != issuer)
    {
        let message = format!(
            "nothing was written: {} belongs to the issuer {other}",
            discovery_path.display()
        );
        return Err(local(message).next("choose another directory, or delete that file"));
    }
    let old_keys = read_json(&key_set_path)?.as_ref().and_then(keys_of).unwrap_or_default();

    let mut keys = settings.web_keys(now_ms);
    let owners = old_discovery
        .as_ref()
        .and_then(|old| old.get(KEY_OWNERS_MEMBER)?.as_object());
    let mut owners = owners.cloned().unwrap_or_default();
    let was_own = |key: &&Value| owners.get(text(key, "kid")).is_some_and(|owner| owner == cluster);
    let is_among = |keys: &[Value], key: &Value| keys.iter().any(|other| is_same_key(other, key));
    let kept_keys: Vec<Value> = settings.authority.keys.iter().map(web_key).collect();
    if let Some(withdrawn) = keys.iter().filter(was_own).find(|key| !is_among(&old_keys, key))
        && old_keys.iter().filter(was_own).any(|key| !is_among(&kept_keys, key))
    {
        let message = format!(
            "nothing was written: the key {} was replaced, and a restore has brought it back",
            text(withdrawn, "kid")
        );
        return Err(local(message).next("symbolon token rekey --leaked"));
    }
    owners.extend(keys.iter().map(|key| (text(key, "kid").to_owned(), cluster.into())));
    for key in publish.also.as_deref().map_or(Ok(Vec::new()), read_public_keys)? {
        if !is_among(&keys, &key) {
            let key_id = printable(text(&key, "kid"));
            if !is_among(&kept_keys, &key) && owners.get(&key_id).is_some_and(|owner| owner == cluster) {
                say(&format!(
                    "warning: left out the key {key_id}, because this cluster has destroyed or lost it"
                ));
                continue;
            }
            say(&format!(
                "warning: anyone who has the key {key_id} can sign tokens too; never add a key that has leaked"
            ));
            keys.push(key);
        }
    }
    let dropped_keys = old_keys.iter().filter(|old| !is_among(&keys, old));
    let dropped_ids: Vec<&str> = dropped_keys.map(|key| text(key, "kid")).collect();
    let is_foreign = |key_id: &&str| owners.get(*key_id).is_some_and(|owner| owner != cluster);
    let foreign_ids: Vec<&str> = dropped_ids.iter().copied().filter(is_foreign).collect();
    if !foreign_ids.is_empty() {
        let warning = format!(
            "verifiers will reject the tokens of another cluster, because this withdraws {}; if programs still use \
             that cluster, publish its keys too, with --also",
            foreign_ids.join(", ")
        );
        warn_and_pause(&warning);
        if read_json(&key_set_path)?.as_ref().and_then(keys_of).as_ref() != Some(&old_keys) {
            let message = format!("nothing was written: {} has just changed", key_set_path.display());
            return Err(local(message).next("repeat this command"));
        }
    }
    let discovery = json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/{KEY_SET_PATH}"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["RS256"],
        "claims_supported": ["iss", "sub", "aud", "iat", "exp", "registration", "owner", "groups", "act"],
        KEY_OWNERS_MEMBER: owners,
    });
    write_json(&key_set_path, &json!({ "keys": keys }))?;
    write_json(&discovery_path, &discovery)?;

    for key_id in dropped_ids {
        say(&format!("note: the key {} is no longer published", printable(key_id)));
    }
    say(&format!(
        "wrote {} and {}; serve them at {issuer}",
        discovery_path.display(),
        key_set_path.display()
    ));
    let key_ids: Vec<&str> = keys.iter().map(|key| text(key, "kid")).collect();
    Ok(Record::new().with("issuer", issuer.as_str()).with("keys", key_ids))
}

/// The difference between the keys that the issuer URL serves and the cluster's, as lists of key ids.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyDifference {
    /// The keys that verifiers need, but that are not served.
    pub(crate) missing: Vec<String>,
    /// The served keys that the cluster does not have.
    pub(crate) foreign: Vec<String>,
}

/// Fetches the hosted keys as AWS and Azure do, and compares them with the cluster's. Fetches nothing, and finds no
/// difference, if no audience is on such a platform. The error says why the keys cannot be fetched.
pub(crate) async fn compare_hosted_keys(settings: &TokenSettings, now_ms: u64) -> Result<KeyDifference, String> {
    let fetches_keys = |audience| matches!(Platform::of(audience), Ok(Some(platform)) if platform.fetches_keys());
    if !settings.all_audiences().any(fetches_keys) {
        return Ok(KeyDifference::default());
    }
    let issuer = &settings.authority.issuer;
    let key_set_url = format!("{issuer}/{KEY_SET_PATH}");
    let discovery = fetch_json(&format!("{issuer}/{DISCOVERY_PATH}")).await?;
    if text(&discovery, "issuer") != issuer || text(&discovery, "jwks_uri") != key_set_url {
        return Err(format!("{issuer}/{DISCOVERY_PATH} names another issuer or key set"));
    }
    let hosted = keys_of(&fetch_json(&key_set_url).await?).ok_or_else(|| format!("{key_set_url} is not a key set"))?;

    let is_hosted = |key: &&v1::AuthorityKey| hosted.iter().any(|hosted| is_same_key(hosted, &web_key(key)));
    let is_own = |hosted: &&Value| {
        settings
            .authority
            .keys
            .iter()
            .any(|key| is_same_key(hosted, &web_key(key)))
    };
    let missing = settings.needed_keys(now_ms).filter(|key| !is_hosted(key));
    let foreign = hosted.iter().filter(|key| !is_own(key));
    Ok(KeyDifference {
        missing: missing.map(|key| format_key_id(&key.id)).collect(),
        foreign: foreign.map(|key| text(key, "kid").to_owned()).collect(),
    })
}

async fn fetch_json(url: &str) -> Result<Value, String> {
    let request = symbolon_http::get(GetRequest {
        url,
        authorization: None,
        // Operators have signed this URL, and the request comes from an operator's own machine.
        allow_internal: true,
        bytes_max: DOCUMENT_BYTES_MAX,
    });
    let response = tokio::time::timeout(FETCH_TIMEOUT, request).await;
    let body = response
        .map_err(|_| format!("{url} did not answer in time"))?
        .map_err(|error| format!("cannot fetch {url}: {error}"))?;
    serde_json::from_slice(&body).map_err(|_| format!("{url} is not JSON"))
}

fn web_key(key: &v1::AuthorityKey) -> Value {
    let modulus = key.key.as_ref().map(|key| key.modulus.as_ref());
    serde_json::from_str(&json_web_key(modulus.unwrap_or_default())).unwrap_or_default()
}

/// Compares the keys themselves, because a forged key can have any id.
fn is_same_key(first: &Value, second: &Value) -> bool {
    ["kid", "kty", "n", "e"]
        .iter()
        .all(|member| first.get(member) == second.get(member))
}

/// Returns the string `member` of a JSON object, or an empty string.
fn text<'a>(object: &'a Value, member: &str) -> &'a str {
    object.get(member).and_then(Value::as_str).unwrap_or_default()
}

fn keys_of(key_set: &Value) -> Option<Vec<Value>> {
    key_set.get("keys")?.as_array().cloned()
}

/// Reads the key set of `--also`. Rejects anything but public RSA keys, so that no private key is ever published.
fn read_public_keys(path: &Path) -> Result<Vec<Value>, Error> {
    let key_set = read_json(path)?
        .ok_or_else(|| local(format!("--also: {} does not exist", path.display())).next("check its spelling"))?;
    let is_public = |key: &Value| {
        text(key, "kty") == "RSA"
            && !text(key, "n").is_empty()
            && ["d", "p", "q"].iter().all(|name| key.get(name).is_none())
    };
    let keys = keys_of(&key_set).filter(|keys| !keys.is_empty() && keys.iter().all(is_public));
    keys.ok_or_else(|| {
        local(format!(
            "nothing was written: {} is not a set of public RSA keys",
            path.display()
        ))
        .next("name a jwks.json that symbolon token publish wrote")
    })
}

/// Reads a JSON file, or returns `None` if it does not exist.
fn read_json(path: &Path) -> Result<Option<Value>, Error> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        result => result.map_err(|error| file(path, &error))?,
    };
    let without_bom = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes);
    serde_json::from_slice(without_bom).map(Some).map_err(|error| {
        local(format!(
            "nothing was written: {} is not valid JSON: {error}",
            path.display()
        ))
        .next("correct or remove it")
    })
}

fn write_json(path: &Path, document: &Value) -> Result<(), Error> {
    replace_file(path, format!("{document:#}\n").as_bytes(), Readers::All)
}
