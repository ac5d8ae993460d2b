//! A rule set's secrets: its rules, its keys, and the folders for its people.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::marks::RULE_SET_KEY;
use symbolon_cli_common::output::{printable, say};
use symbolon_client::voucher::marked;
use symbolon_client::{Client, PutOptions};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use symbolon_crypto::secret::Secret;
use symbolon_proxy::rules::AllowRule;
use symbolon_tokenizer::json::Scalar;
use symbolon_tokenizer::{KeyVersion, Keys, PersonToken, Rules};
use symbolon_wire::Code;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

/// The name of a rule set.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleSet(String);

impl FromStr for RuleSet {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        match Path::parse(name) {
            Ok(_) if name.contains('/') => Err("write only the rule set's name, such as research".to_owned()),
            Ok(_) => Ok(Self(name.to_owned())),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl fmt::Display for RuleSet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl RuleSet {
    /// Returns the path of the rule set's secret or folder with this name.
    pub(crate) fn path(&self, name: &str) -> String {
        format!("data/{self}/{name}")
    }

    /// Returns the path of a person's key.
    pub(crate) fn person_path(&self, person: PersonToken) -> String {
        format!("{}/{}", self.path("people"), person.letters())
    }

    /// Returns the folder with the values for which a person's tokens stand.
    pub(crate) fn values_folder(&self, person: PersonToken) -> String {
        format!("{}/{}", self.path("values"), person.letters())
    }

    /// Returns the mark with which a purpose says that this rule set applies.
    pub fn mark(&self) -> String {
        format!("data {self}")
    }

    pub(crate) fn purpose(&self, words: &str) -> String {
        marked(words, &self.mark())
    }

    /// Returns the paths that must be readable in order to use the rule set.
    pub fn secret_paths(&self) -> [String; 2] {
        [self.path("rules"), self.path("keys")]
    }

    fn explain(&self, error: Error) -> Error {
        match error.code {
            Code::NotFound => Error::new(Code::NotFound, format!("there is no rule set {self}"))
                .because(error.message.clone())
                .next(format!(
                    "symbolon list data shows all; symbolon data add {self} SAMPLE creates it"
                )),
            Code::Denied => error.next(format!(
                "symbolon data policies {self} prints the policies that permit it"
            )),
            _ => error,
        }
    }

    pub(crate) async fn read_rules(&self, client: &Client, purpose: &str) -> Result<Rules, Error> {
        let path = self.path("rules");
        let secret = client
            .get(&path, None, purpose)
            .await
            .map_err(|error| self.explain(error))?;
        parse_rules(secret.value.expose()).map_err(|reason| {
            local(format!("the rules in {path} are not valid: {reason}")).next(format!("symbolon edit {path}"))
        })
    }

    pub(crate) async fn read_keys(&self, client: &Client, purpose: &str) -> Result<StoredKeys, Error> {
        let path = self.path("keys");
        let secret = client
            .get(&path, None, purpose)
            .await
            .map_err(|error| self.explain(error))?;
        StoredKeys::parse(secret.value.expose(), secret.version).ok_or_else(|| {
            local(format!("{path} does not hold the keys of a rule set"))
                .next(format!("restore an earlier version: symbolon history {path}"))
        })
    }

    /// Writes `keys` as the version after the one from which they were read.
    pub(crate) async fn write_keys(&self, client: &Client, keys: &StoredKeys) -> Result<(), Error> {
        let [people, identifiers] =
            [&keys.people, &keys.identifiers].map(|key| Zeroizing::new(hex::encode(key.expose())));
        let store = if keys.stores_people { "true" } else { "false" };
        let parts = [
            r#"{"people":""#,
            &people,
            r#"","identifiers":""#,
            &identifiers,
            r#"","store":"#,
            store,
            // Earlier builds reject this member, instead of giving people other birthdays.
            if keys.key_version == KeyVersion::Two {
                r#","version":2}"#
            } else {
                "}"
            },
        ];
        let json = Zeroizing::new(parts.concat());
        let options = PutOptions {
            cas: Some(keys.version),
            ..PutOptions::default()
        };
        client.put(&self.path("keys"), json.as_bytes(), options).await.map(drop)
    }

    /// Returns the person whom the user has named, by id or by a data token. For an id, it also returns the keys.
    pub(crate) async fn find_person(
        &self,
        client: &Client,
        name: &str,
        purpose: &str,
    ) -> Result<(PersonToken, Option<Keys>), Error> {
        let (name, keys) = (bare_id(name), self.read_stored_keys(client, purpose).await);
        if name.is_empty() {
            return Err(usage("the person's id is empty"));
        }
        let Some((_, letters)) = name
            .split_at_checked(4)
            .filter(|(prefix, _)| prefix.eq_ignore_ascii_case("TKN-"))
        else {
            let keys = keys?.into_keys();
            return Ok((keys.person_token(Scalar::Text(name.to_owned()).canonical()), Some(keys)));
        };
        // A token needs no permission to read the keys.
        if let Some(error) = keys.err().filter(|error| error.code != Code::Denied) {
            return Err(error);
        }
        let token = format!("TKN-{letters}").parse();
        Ok((
            token.map_err(|()| usage(format!("{} is not a person's token", printable(name))))?,
            None,
        ))
    }

    /// Reads the keys, and fails unless the rule set stores its people.
    pub(crate) async fn read_stored_keys(&self, client: &Client, purpose: &str) -> Result<StoredKeys, Error> {
        let keys = self.read_keys(client, purpose).await?;
        match keys.stores_people {
            true => Ok(keys),
            false => Err(usage(format!("the rule set {self} neither stores nor logs its people"))
                .next(format!("for the future: symbolon data add {self} --store --replace"))),
        }
    }
}

/// Returns the 7 of `Patient/7` or `https://clinic.example/Patient/7`. `InPatient/7` is an id as a whole.
pub(crate) fn without_patient_type(reference: &str) -> &str {
    let parts = reference.rsplit_once("Patient/");
    parts
        .filter(|(start, _)| !start.ends_with(char::is_alphanumeric))
        .map_or(reference, |(_, id)| id.trim_start())
}

/// Returns the id or the token in what the user has typed, which may be a FHIR reference.
pub(crate) fn bare_id(name: &str) -> &str {
    let id = without_patient_type(name.trim());
    id.split_once("/_history/").map_or(id, |(id, _)| id)
}

/// Parses rules, including their `allow` patterns, or says what is wrong with them.
pub(crate) fn parse_rules(bytes: &[u8]) -> Result<Rules, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "they are not UTF-8")?;
    let rules = Rules::parse(text).map_err(|reason| printable(&reason))?;
    for pattern in &rules.allow {
        pattern
            .parse::<AllowRule>()
            .map_err(|error| format!("allow: {error}"))?;
    }
    Ok(rules)
}

/// The content of a rule set's secret `keys`. It also says whether people are stored, because an edit of the rules must
/// not bring erased people back.
pub(crate) struct StoredKeys {
    people: Secret<32>,
    identifiers: Secret<32>,
    pub(crate) stores_people: bool,
    pub(crate) key_version: KeyVersion,
    /// The version of the secret, or 0 if the keys are new.
    pub(crate) version: u64,
}

impl StoredKeys {
    pub(crate) fn generate() -> Self {
        Self {
            people: Secret::random(&mut rand::rng()),
            identifiers: Secret::random(&mut rand::rng()),
            stores_people: false,
            key_version: KeyVersion::Two,
            version: 0,
        }
    }

    fn parse(json: &[u8], version: u64) -> Option<Self> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Fields<'a> {
            people: &'a str,
            identifiers: &'a str,
            store: bool,
            version: Option<u8>,
        }
        let fields: Fields<'_> = serde_json::from_slice(json).ok()?;
        let decode = |digits: &str| Secret::try_fill(|bytes| hex::decode_to_slice(digits, bytes)).ok();
        Some(Self {
            people: decode(fields.people)?,
            identifiers: decode(fields.identifiers)?,
            stores_people: fields.store,
            key_version: match fields.version {
                None => KeyVersion::One,
                Some(2) => KeyVersion::Two,
                Some(_) => return None,
            },
            version,
        })
    }

    pub(crate) fn into_keys(self) -> Keys {
        Keys::new(self.people, self.identifiers, self.stores_people, self.key_version)
    }
}

/// What can differ between two versions of a rule set's secret `keys`.
#[derive(Clone, Copy)]
pub struct KeySummary {
    /// The hash of the key for people's tokens, by which erasures name them.
    pub people: Hash,
    /// The hash of the key that `data rekey` replaces.
    pub identifiers: Hash,
    /// Whether the rule set stores its people, and so hides the erased ones.
    pub stores_people: bool,
}

impl KeySummary {
    /// Returns `None` if `value` does not hold the keys of a rule set.
    #[must_use]
    pub fn of(value: &[u8]) -> Option<Self> {
        StoredKeys::parse(value, 0).map(|keys| Self {
            people: sha256(keys.people.expose()),
            identifiers: sha256(keys.identifiers.expose()),
            stores_people: keys.stores_people,
        })
    }
}

/// Runs `symbolon data rekey`.
pub async fn rekey(rule_set: &RuleSet, client: &Client) -> Result<(), Error> {
    let mut keys = rule_set.read_keys(client, &rule_set.purpose("rekey")).await?;
    keys.identifiers = Secret::random(&mut rand::rng());
    rule_set.write_keys(client, &keys).await?;
    say(&format!(
        "{rule_set} has a new key for the kinds id, number, link and reference. People's tokens, names and dates stay"
    ));
    say(&format!(
        "  next     make existing copies again from their originals, so that they join with new ones\n           \
         symbolon destroy {} --versions {}   (first back up every node, or a restore can lose all keys; \
         afterwards, nobody can undo the numbers in old copies)",
        rule_set.path("keys"),
        (1..=keys.version)
            .map(|version| version.to_string())
            .collect::<Vec<_>>()
            .join(",")
    ));
    Ok(())
}

/// Returns whether `error` says that the client sees no metadata. Such a secret counts as having no rule set, because
/// existing policies may permit a value without its metadata.
pub fn is_hidden_metadata(error: &Error) -> bool {
    matches!(error.code, Code::Denied | Code::ApprovalMissing | Code::NotFound)
}

/// Returns the rule set that the metadata of the secret at `path` names.
pub async fn read_attached_rule_set(client: &Client, path: &str) -> Result<Option<RuleSet>, Error> {
    let metadata = client.metadata(path).await?;
    let Some(entry) = metadata.custom.iter().find(|entry| entry.key == RULE_SET_KEY) else {
        return Ok(None);
    };
    entry.text.parse().map(Some).map_err(|reason| {
        usage(format!(
            "the metadata '{RULE_SET_KEY}' of {path} must name a rule set for personal data"
        ))
        .because(reason)
        .next(format!(
            "symbolon metadata set {path} {RULE_SET_KEY}=NAME, or remove that entry"
        ))
    })
}
