//! The ids that belong together: the spellings of one id, the person fields of one record, and a list and its items.
//!
//! Each id has its own token and key, and a token does not reveal its id. So a run stores each relation in the folders of
//! both people, where `data erase` finds it.

use std::collections::{BTreeSet, HashMap};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use symbolon_cli_common::failure::Error;
use symbolon_client::Client;
use symbolon_tokenizer::json::Scalar;
use symbolon_tokenizer::{Document, Keys, PersonToken, long_salesforce_id, unpadded_spelling, usual_spelling};
use symbolon_wire::Code;

use crate::RuleSet;
use crate::people::{CONCURRENT_PEOPLE, Decision, People};
use crate::rule_set::bare_id;

/// The width up to which ids with leading zeros are looked for.
const PADDED_DIGITS_MAX: usize = 20;

/// The value of each secret that relates two ids. Only its path matters.
pub const RELATION_VALUE: &[u8] = b"related";

/// Returns whether the secret at `path` relates two ids of people.
pub fn is_relation(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    crate::erase::is_personal(path)
        && [
            Relation::Spelling,
            Relation::SharedRecord,
            Relation::HasItem,
            Relation::InList,
        ]
        .iter()
        .any(|relation| name.starts_with(relation.prefix()))
}

/// How two ids belong together.
#[derive(Clone, Copy)]
pub(crate) enum Relation {
    /// They are spellings of one id.
    Spelling,
    /// Both say whose one record is. They may be one person's, or two people's.
    SharedRecord,
    /// The first is a list such as `7;8`, which has the second.
    HasItem,
    /// The reverse of that.
    InList,
}

impl Relation {
    fn prefix(self) -> &'static str {
        match self {
            Self::Spelling => "same-",
            Self::SharedRecord => "with-",
            Self::HasItem => "has-",
            Self::InList => "in-",
        }
    }

    /// Returns the relation that the second id has to the first.
    pub(crate) fn reverse(self) -> Self {
        match self {
            Self::HasItem => Self::InList,
            Self::InList => Self::HasItem,
            symmetric => symmetric,
        }
    }

    /// Returns the name of the secret that relates the owner of its folder to `other`.
    pub(crate) fn secret_name(self, other: PersonToken) -> String {
        [self.prefix(), other.letters()].concat()
    }

    /// Returns the people who have this relation to `person`.
    pub(crate) async fn find(
        self,
        client: &Client,
        rule_set: &RuleSet,
        person: PersonToken,
    ) -> Result<Vec<PersonToken>, Error> {
        let paths = client.secrets_below(&rule_set.values_folder(person)).await?;
        let letters = paths
            .iter()
            .filter_map(|path| path.split().1.strip_prefix(self.prefix()));
        Ok(letters
            .filter_map(|letters| format!("TKN-{letters}").parse().ok())
            .collect())
    }
}

/// The people in some documents.
pub(crate) struct Ids {
    people: BTreeSet<PersonToken>,
    /// Each person whose id has a more usual spelling, and the person with that one.
    spellings: BTreeSet<[PersonToken; 2]>,
    shared_records: BTreeSet<[PersonToken; 2]>,
    list_members: BTreeSet<[PersonToken; 2]>,
}

impl Ids {
    pub(crate) fn in_documents(documents: &[Document], keys: &Keys) -> Self {
        Self {
            people: documents.iter().flat_map(Document::people).collect(),
            spellings: documents
                .iter()
                .flat_map(|document| document.other_spellings(keys))
                .collect(),
            shared_records: documents.iter().flat_map(Document::shared_records).copied().collect(),
            list_members: documents.iter().flat_map(Document::list_members).copied().collect(),
        }
    }

    /// Returns the nodes' decision on each person. The usual spelling of their id needs its key too, because a denial
    /// could hide an erasure.
    pub(crate) async fn decide(self, people: &People) -> Result<HashMap<PersonToken, Decision>, Error> {
        let usual_spellings = self.spellings.iter().map(|[_, usual]| *usual).collect();
        let usual_decisions: HashMap<_, _> = people.decide(usual_spellings).await?.into_iter().collect();
        let refusal = |[person, usual]: &[PersonToken; 2]| {
            let error = usual_decisions.get(usual)?.as_ref().err()?;
            Some((*person, Err(with_other_token(error, usual, person))))
        };
        let mut decisions: HashMap<PersonToken, Decision> = self.spellings.iter().filter_map(refusal).collect();
        let others = self.people.into_iter().filter(|person| !decisions.contains_key(person));
        decisions.extend(people.decide(others.collect()).await?);

        // An earlier release has erased only the spelling that it was given.
        for [person, usual] in &self.spellings {
            let erasure = decisions.get(person).and_then(|decision| decision.as_ref().err());
            if let Some(erasure) = erasure.filter(|error| error.code == Code::NotFound) {
                let erasure = with_other_token(erasure, person, usual);
                decisions.entry(*usual).and_modify(|decision| *decision = Err(erasure));
            }
        }

        let is_permitted = |person| {
            let decision = decisions.get(person).or(usual_decisions.get(person));
            decision.is_some_and(|decision| decision.as_ref().err().is_none_or(|error| error.code == Code::NotFound))
        };
        let is_shown = |person| {
            decisions
                .get(person)
                .or(usual_decisions.get(person))
                .is_some_and(Result::is_ok)
        };
        let spellings = self.spellings.iter().map(|pair| (Relation::Spelling, pair));
        let relations = spellings.chain(self.shared_records.iter().map(|pair| (Relation::SharedRecord, pair)));
        let requests: Vec<_> = relations
            .chain(self.list_members.iter().map(|pair| (Relation::HasItem, pair)))
            .filter(|(_, pair)| pair.iter().all(is_permitted) && pair.iter().any(is_shown))
            .map(|(relation, pair)| people.store_relation(relation, *pair))
            .collect();
        stream::iter(requests)
            .buffer_unordered(CONCURRENT_PEOPLE)
            .try_collect::<()>()
            .await?;
        Ok(decisions)
    }
}

/// Returns `refusal` with the token that was `shown` in place of the `refused` one, which the user has never seen.
fn with_other_token(refusal: &Error, refused: &PersonToken, shown: &PersonToken) -> Error {
    let mut error = refusal.clone();
    error.message = error.message.replace(&refused.to_string(), &shown.to_string());
    error
}

/// Returns the person whom the user has named, by id or by a data token, and then the other spellings of their id.
pub(crate) async fn find_spellings(
    client: &Client,
    rule_set: &RuleSet,
    name: &str,
    purpose: &str,
) -> Result<Vec<PersonToken>, Error> {
    let (person, keys) = rule_set.find_person(client, name, purpose).await?;
    let people = match keys {
        Some(keys) => {
            spellings_of_id(
                client,
                rule_set,
                Scalar::Text(bare_id(name).to_owned()).canonical(),
                &keys,
            )
            .await?
        }
        None => vec![person],
    };
    with_stored_spellings(client, rule_set, people).await
}

/// Returns `people`, and then all other spellings that runs have stored for them.
pub(crate) async fn with_stored_spellings(
    client: &Client,
    rule_set: &RuleSet,
    mut people: Vec<PersonToken>,
) -> Result<Vec<PersonToken>, Error> {
    let mut position = 0;
    while let Some(person) = people.get(position).copied() {
        for other in Relation::Spelling.find(client, rule_set, person).await? {
            if !people.contains(&other) {
                people.push(other);
            }
        }
        position += 1;
    }
    Ok(people)
}

/// Returns the people with `id` and with its usual spelling. Earlier releases stored no relations, so it adds the common
/// other spellings that have stored values.
async fn spellings_of_id(
    client: &Client,
    rule_set: &RuleSet,
    id: &str,
    keys: &Keys,
) -> Result<Vec<PersonToken>, Error> {
    let usual = usual_spelling(id).unwrap_or_else(|| id.to_owned());
    let mut people = vec![keys.person_token(id), keys.person_token(&usual)];
    people.dedup();
    let others = unpadded_spelling(id).into_iter().chain(long_salesforce_id(&usual));
    people.extend(others.map(|other| keys.person_token(&other)));
    let padded = (usual.len()..=PADDED_DIGITS_MAX).map(|width| format!("{usual:0>width$}"));
    for other in padded.chain([usual.to_lowercase(), usual.to_uppercase()]) {
        let person = keys.person_token(&other);
        let is_new_spelling = usual_spelling(&other).as_ref() == Some(&usual) && !people.contains(&person);
        if is_new_spelling && has_values(client, rule_set, person).await? {
            people.push(person);
        }
    }
    Ok(people)
}

/// Returns whether a run has stored more for `person` than their relations to other ids, under which the names can be.
pub(crate) async fn has_own_values(client: &Client, rule_set: &RuleSet, person: PersonToken) -> Result<bool, Error> {
    let paths = client.secrets_below(&rule_set.values_folder(person)).await?;
    Ok(paths.iter().any(|path| !is_relation(path.as_str())))
}

/// Returns whether a run has stored anything for `person`.
pub(crate) async fn has_values(client: &Client, rule_set: &RuleSet, person: PersonToken) -> Result<bool, Error> {
    Ok(!client.secrets_below(&rule_set.values_folder(person)).await?.is_empty())
}
