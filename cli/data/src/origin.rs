//! What is known about the request that some records answer.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use symbolon_tokenizer::field_names::is_shared_by_people;
use symbolon_tokenizer::field_names::{has_only_staff, is_word_for_patient, is_word_for_relative};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{
    ContinuedRequest, Document, Evidence, ImpliedOwner, IssuedStandIns, KeyVersion, Lookups, OpenRequest, PersonToken,
    Record, RestoredValue, Rules, SourceKind, StandIn, StandInKind, Tokenizer, field_words, ids_in_cell,
    is_integer_stand_in, is_name_token, is_plain_id, unescape,
};

use crate::named_people::{
    OTHER_PEOPLE, PEOPLE_MAX, RowIds, evidence_for_owner, has_things, is_graphql_request, is_telling, subject_of,
};
use crate::written_fields::{FieldChecker, UnsafeFields};
use crate::written_notes::{NoteRisk, RecordOwners};

/// The stand-ins that one API or server turns back.
pub type SharedStandIns = Arc<Mutex<IssuedStandIns>>;

/// One request to an API or a server. Files have the default.
#[derive(Default)]
pub struct Origin {
    pub(crate) issued: Option<SharedStandIns>,
    /// The path that the program has sent.
    pub(crate) path: String,
    /// The path by which the fields of a write are checked: that one, or the one behind a link or among a tool's arguments.
    pub(crate) written_path: String,
    /// The path that the API gets.
    pub(crate) api_path: String,
    pub(crate) api_host: String,
    /// The same path, or the name of the tool.
    pub(crate) subject: String,
    /// What the rules say that it returns.
    pub(crate) source_kind: SourceKind,
    /// The ids of the people whom the request names.
    pub(crate) named_people: Vec<String>,
    /// Whether the request has a parameter such as `mrn`, which is named after a person's id but is no person field.
    pub(crate) has_other_key: bool,
    /// Whether the request is in GraphQL.
    is_graphql: bool,
    /// What the ids identify that the request's SQL statements return.
    row_ids: Option<RowIds>,
    /// Whether the response has the status of an error.
    pub(crate) has_failed: bool,
    /// Whether the request can store its values.
    pub(crate) may_write: bool,
    pub(crate) unsafe_fields: UnsafeFields,
    /// The values that the request has in place of stand-ins.
    pub(crate) restored: Vec<RestoredValue>,
    /// Those values, and the ids in a link that the request follows.
    pub(crate) restored_texts: BTreeSet<String>,
    /// The numbers in the request that have the form of an integer stand-in.
    pub(crate) possible_stand_ins: BTreeSet<String>,
    /// The searches for those values in the response.
    pub(crate) echoes: Vec<OpenRequest>,
    topic: OnceLock<Topic>,
    /// The people whose values the request has in place of stand-ins.
    pub(crate) owners: BTreeSet<PersonToken>,
    pub(crate) record_owners: RecordOwners,
}

/// What a request asks for, after its cursor and its second ids have been looked up.
struct Topic {
    /// The named people's own ids.
    ids: Vec<String>,
    /// The path or the tool, without those ids.
    subject: String,
    owner: Option<ImpliedOwner>,
}

impl Origin {
    pub(crate) fn lookups(&self) -> Lookups {
        // Without the links of earlier pages, the values do not grow from page to page.
        let is_link =
            |restored: &&RestoredValue| restored.value().starts_with(['/', '?']) || restored.value().contains("://");
        let restored: BTreeSet<&RestoredValue> = self.restored.iter().filter(|restored| !is_link(restored)).collect();
        let topic = self.topic.get();
        let request = ContinuedRequest {
            restored: restored.into_iter().take(PEOPLE_MAX).cloned().collect(),
            named_people: topic.map_or(&self.named_people, |topic| &topic.ids).clone(),
            subject: topic.map_or(&self.subject, |topic| &topic.subject).clone(),
        };
        Lookups {
            request: (!request.restored.is_empty() || !request.named_people.is_empty()).then(|| Arc::new(request)),
            request_path: self.path.clone(),
            api_path: self.api_path.clone(),
            api_host: self.api_host.clone(),
            echoes: self.echoes.clone(),
            is_error: self.has_failed,
            ..Lookups::default()
        }
    }

    /// Notes what the statements in a JSON body, or among the arguments of a tool, return.
    pub(crate) fn note_statements(&mut self, request: &Value, rules: &Rules) {
        self.note_rows(RowIds::of_request(request, rules));
        let query = request.member("query").and_then(Value::as_text);
        self.is_graphql |= query.is_some_and(|text| is_graphql_request("query", text));
    }

    /// Does the same for a query or a form.
    pub(crate) fn note_statements_in_form(&mut self, form: &str, rules: &Rules) {
        self.note_rows(RowIds::of_form(form, rules));
        self.is_graphql |= form_urlencoded::parse(form.as_bytes()).any(|(name, text)| is_graphql_request(&name, &text));
    }

    /// Notes what the SQL statements in a part of the request return.
    fn note_rows(&mut self, row_ids: Option<RowIds>) {
        self.row_ids = RowIds::merge(self.row_ids.take().into_iter().chain(row_ids));
    }

    /// Sets the subject to a path or a tool, or to the table that its SQL statements read.
    pub(crate) fn set_subject(&mut self, subject: &str) {
        let is_general = evidence_for_owner(subject, false) == Some(Evidence::Weak);
        self.subject = match &self.row_ids {
            Some(RowIds::People | RowIds::PeopleBesideOtherNames) => "people",
            Some(RowIds::Table(table)) if (is_general || has_things(table)) && is_telling(table) => table,
            _ => subject,
        }
        .to_owned();
    }

    /// Plans a record of the response, and relates it to the people whom the request names.
    pub(crate) fn plan(&self, record: Record, tokenizer: &mut Tokenizer) -> Document {
        let Topic { ids, owner, subject } = self.topic.get_or_init(|| self.find_topic(tokenizer));
        let mut document = tokenizer.plan_response(record, owner.as_ref(), self.has_failed);
        let has_things = owner
            .as_ref()
            .is_some_and(|owner| owner.evidence == Evidence::UnknownOwner)
            || ids.iter().any(|id| id == OTHER_PEOPLE) && self.evidence(subject, true).is_some();
        let has_relatives = tokenizer.keys().version() == KeyVersion::Two
            && asks_for_relatives(subject, !ids.is_empty(), tokenizer.rules());
        // An account may be a clerk's with a patient's id, or that of the patient in a portal.
        if self.source_kind != SourceKind::People && asks_for_accounts(subject, tokenizer.rules()) {
            document.distrust_names_without_birthday();
        }
        if has_relatives || self.row_ids.as_ref().is_some_and(RowIds::have_other_names) {
            document.distrust_names();
        }
        document.note_subject(subject);
        // A list of somebody's relatives says something about them too.
        document.attribute_to(ids, has_things || has_relatives, tokenizer.keys());
        document
    }

    /// Returns how certain it is that the request for `subject` returns somebody's things, unless it returns people.
    fn evidence(&self, subject: &str, names_people: bool) -> Option<Evidence> {
        match self.source_kind {
            SourceKind::People => None,
            SourceKind::Things => Some(Evidence::Things),
            SourceKind::Nobody => Some(Evidence::Weak),
            SourceKind::Any => evidence_for_owner(subject, names_people),
        }
    }

    fn find_topic(&self, tokenizer: &Tokenizer) -> Topic {
        let mut cursors = self
            .restored
            .iter()
            .filter_map(|restored| tokenizer.request_behind(restored));
        let first_request = cursors
            .next()
            .filter(|_| self.named_people.is_empty() && self.evidence(&subject_of(&self.subject), false).is_some());
        let (named_people, subject) = match first_request {
            Some(first) => (&first.named_people, &first.subject),
            None => (&self.named_people, &self.subject),
        };
        let own_id = |id: &String| self.own_id(id, tokenizer).to_owned();
        let mut ids: Vec<String> = named_people.iter().map(own_id).collect();
        // `8 7` can be a list, unless it has taken the place of one stand-in.
        let lists = named_people
            .iter()
            .filter(|id| id.contains(' ') && !self.restored_texts.contains(*id));
        ids.extend(lists.flat_map(|list| ids_in_cell(list)).map(str::to_owned));
        // A cursor may only be a position, so without its filter the page can have anybody's records.
        if first_request.is_some() && !ids.is_empty() && !ids.iter().any(|id| id == OTHER_PEOPLE) {
            ids.push(OTHER_PEOPLE.to_owned());
        }
        let subject = subject_of(subject);
        let segments = subject
            .split('/')
            .filter(|segment| !named_people.iter().any(|id| unescape(segment) == *id));
        let subject = segments.collect::<Vec<_>>().join("/");
        // The form of a record can show that it is a thing, whatever the request's words are.
        let may_have_things = self
            .evidence(&subject, true)
            .is_some_and(|evidence| evidence == Evidence::Things || tokenizer.rules().record_forms.are_known());
        if matches!(&*ids, [id] if ids == self.named_people && self.may_be_no_id(id, tokenizer)) && may_have_things {
            ids.push(OTHER_PEOPLE.to_owned());
        }
        let keys = tokenizer.keys();
        let owner = match (&*ids, self.evidence(&subject, !ids.is_empty())) {
            _ if self.row_ids == Some(RowIds::Mixed) && (keys.version() == KeyVersion::Two || keys.stores_people()) => {
                Some((String::new(), Evidence::MixedRows))
            }
            _ if matches!(self.row_ids, Some(RowIds::Unclear | RowIds::UnclearBesideOtherNames))
                && (keys.version() == KeyVersion::Two || keys.stores_people()) =>
            {
                Some((String::new(), Evidence::OtherTable))
            }
            _ if self.source_kind == SourceKind::People => Some((String::new(), Evidence::ListOfPeople)),
            _ if self.source_kind == SourceKind::Nobody => Some((String::new(), Evidence::Nobody)),
            // The account of a named patient is more likely their bill.
            _ if self.source_kind == SourceKind::Any
                && keys.version() == KeyVersion::Two
                && (ids.is_empty() || !subject.to_ascii_lowercase().contains("account"))
                && asks_for_accounts(&subject, tokenizer.rules()) =>
            {
                Some((String::new(), Evidence::Accounts))
            }
            // A patient's contacts have a table of their own.
            ([_, ..], _)
                if self.source_kind == SourceKind::Any
                    && keys.version() == KeyVersion::Two
                    && asks_for_contacts(&subject, tokenizer.rules()) =>
            {
                Some((String::new(), Evidence::OtherTable))
            }
            ([id], Some(evidence)) if id != OTHER_PEOPLE => Some((id.clone(), evidence)),
            (_, Some(Evidence::Things)) => Some((String::new(), Evidence::UnknownOwner)),
            _ if evidence_for_owner(&subject, false) == Some(Evidence::Things) => {
                Some((String::new(), Evidence::UnknownOwner))
            }
            // Doctors have ids of their own.
            (_, None | Some(Evidence::Weak))
                if has_only_staff(without_last_id(&subject)) || !ids.is_empty() && ends_with_staff(&subject) =>
            {
                Some((String::new(), Evidence::Staff))
            }
            ([], None) if !is_summary(&subject) => Some((String::new(), Evidence::ListOfPeople)),
            ([id], None) => Some((id.clone(), Evidence::People)),
            (_, None) => Some((String::new(), Evidence::People)),
            _ if self.is_graphql => Some((String::new(), Evidence::SeparateQueries)),
            _ => None,
        };
        let owner = owner.map(|(id, evidence)| ImpliedOwner { id, evidence });
        Topic { ids, subject, owner }
    }

    /// Returns the id of the person whom the request names by `id`, which may be their record number.
    fn own_id<'a>(&self, id: &'a str, tokenizer: &'a Tokenizer) -> &'a str {
        let restored = self.restored.iter().find(|restored| restored.value() == id);
        restored
            .and_then(|restored| tokenizer.person_with(restored.stand_in()))
            .unwrap_or(id)
    }

    /// Returns the people whom a write names, or in whose records its stand-ins were shown.
    pub(crate) fn affected_people(&self, tokenizer: &Tokenizer) -> BTreeSet<PersonToken> {
        let ids = self.named_people.iter().map(|id| self.own_id(id, tokenizer));
        let named = ids.map(|id| tokenizer.keys().person_token(id));
        // A person's own token is also shown in the records of their relatives.
        let restored = self
            .restored
            .iter()
            .filter_map(|restored| restored.stand_in().parse().ok());
        named.chain(restored).chain(self.record_owners.people()).collect()
    }

    /// Returns whether a write names nobody, and has no stand-ins or one that was not shown for exactly one person.
    pub(crate) fn may_affect_anyone(&self) -> bool {
        let has_owner = |restored: &RestoredValue| {
            restored.stand_in().parse::<PersonToken>().is_ok() || self.record_owners.get(restored.stand_in()).is_some()
        };
        self.named_people.iter().all(|id| id == OTHER_PEOPLE)
            && (self.record_owners.people().next().is_none() || !self.restored.iter().all(has_owner))
    }

    /// Returns whether a write gives a record to another person.
    pub(crate) fn moves_record(&self, tokenizer: &Tokenizer) -> bool {
        let token_of = |id: &str| tokenizer.keys().person_token(id);
        let ids = self.named_people.iter().filter(|id| *id != OTHER_PEOPLE);
        let named = ids.map(|id| token_of(self.own_id(id, tokenizer)));
        // A person's own id or name can be a relative's, but the key of a visit selects it.
        let keys = self
            .restored
            .iter()
            .filter(|restored| !is_name_token(restored.stand_in()));
        // Visit 7 of patient 7 has another stand-in than that patient.
        let is_own_id = |key: &RestoredValue, owner: &PersonToken| match key.stand_in() {
            token if token.starts_with("TKN") => token == owner.to_string(),
            number if is_integer_stand_in(number) => number == owner.integer(),
            _ => *owner == token_of(key.value()),
        };
        let owners = keys.filter_map(|key| {
            self.record_owners
                .get(key.stand_in())
                .filter(|owner| !is_own_id(key, owner))
        });
        let named: BTreeSet<PersonToken> = named.collect();
        let changes = &self.unsafe_fields.owner_changes;
        // Whatever a request for `/visits/7/…` is called, it has no use for another patient than that visit's.
        let segments = || self.written_path.split(['/', '(', ')']);
        let in_path = segments().filter_map(|segment| self.person_shown_as(segment, tokenizer));
        let stated: BTreeSet<PersonToken> = changes.new_owners().chain(in_path).collect();
        let has_visits = |name: &str| has_things(name) && !is_shared_by_people(name);
        let has_other_owner = |(name, key): (&str, &str)| {
            let owners = self.record_owners.possible_owners(key);
            has_visits(name) && !owners.is_empty() && stated.iter().any(|person| !owners.contains(person))
        };
        segments().zip(segments().skip(1)).any(has_other_owner)
            || changes.has_new_owner() && self.unsafe_fields.selection.lacks_key()
            || changes.has_any(&named.into_iter().chain(owners).collect())
    }

    /// Returns the person whose id has this token or integer. Visit 7 has another `stand_in` than patient 7.
    fn person_shown_as(&self, stand_in: &str, tokenizer: &Tokenizer) -> Option<PersonToken> {
        let id = self.restored.iter().find(|restored| restored.stand_in() == stand_in)?;
        Some(tokenizer.keys().person_token(id.value()))
            .filter(|person| person.to_string() == stand_in || person.integer() == stand_in)
    }

    /// Returns the field of a note that a write may replace although the program has not seen it.
    pub(crate) fn hidden_note_that_is_replaced(&self, tokenizer: &Tokenizer) -> Option<&str> {
        let field = self
            .unsafe_fields
            .replaced_note
            .as_deref()
            .filter(|_| !self.unsafe_fields.is_replaceable)?;
        let stand_ins = self.restored.iter().map(RestoredValue::stand_in);
        let has_exact_keys = !self.unsafe_fields.selection.is_wide;
        let keys: Vec<&str> = stand_ins
            .chain(self.written_path.split('/'))
            .filter(|_| has_exact_keys)
            .collect();
        tokenizer.may_select_hidden_note(&keys).then_some(field)
    }

    /// Returns why the notes of the request must not be stored.
    pub(crate) fn risk_in_notes(&self, tokenizer: &Tokenizer) -> Option<NoteRisk> {
        let notes = Some(&self.unsafe_fields.notes).filter(|notes| !notes.are_empty())?;
        let ids = self.named_people.iter().filter(|id| *id != OTHER_PEOPLE);
        let named = ids.map(|id| tokenizer.keys().person_token(self.own_id(id, tokenizer)));
        let path = if self.path.split('/').any(has_things) {
            &*self.path
        } else {
            ""
        };
        notes.risk(named.collect(), path, &self.record_owners)
    }

    /// Returns whether `id` may be a word, as in `/patients/discharged/visits`, another spelling of an id, or only
    /// another key, as an email address.
    fn may_be_no_id(&self, id: &str, tokenizer: &Tokenizer) -> bool {
        let is_address = id.contains('@');
        let was_shown_as_id = |restored: &RestoredValue| {
            restored.value() == id
                && !is_name_token(restored.stand_in())
                && (!is_address || restored.stand_in().parse::<PersonToken>().is_ok())
        };
        // An API can have operators that are not known, as in `isdistinct.7`, and take 0 for everybody.
        let may_be_condition = id == "0"
            || id.contains(['(', '{'])
            || is_comparison_or_range(id)
            || id.contains(['.', ':']) && self.api_path.split('/').all(|segment| unescape(segment) != id);
        let is_doubtful = (is_address || may_be_condition || !is_plain_id(id))
            && !self.restored.iter().any(was_shown_as_id)
            && tokenizer.person_with(id).is_none()
            && !tokenizer.has_shown_unusual_id(id);
        tokenizer.keys().version() == KeyVersion::Two && id != OTHER_PEOPLE && (is_doubtful || self.has_other_key)
    }

    /// Returns what searches the request for fields that must not be stored, if it can write.
    pub(crate) fn field_checker<'a>(&'a mut self, tokenizer: &'a Tokenizer) -> Option<FieldChecker<'a>> {
        self.may_write
            .then(|| FieldChecker::new(tokenizer, &self.restored, &self.record_owners, &mut self.unsafe_fields))
    }

    /// Gives the links in a response the owners of the request, because the link to the next page repeats its values.
    pub(crate) fn share_links(&self, stand_ins: &mut [StandIn]) {
        let links = stand_ins
            .iter_mut()
            .filter(|stand_in| matches!(stand_in.kind, StandInKind::Link(_)));
        links.for_each(|link| link.owners.extend(&self.owners));
    }

    /// Begins a request to the API or server that has given out `issued`.
    pub fn new(issued: &SharedStandIns, may_write: bool) -> Self {
        Self {
            issued: Some(Arc::clone(issued)),
            may_write,
            ..Self::default()
        }
    }
}

/// Returns whether `text` is like `gt7` or `1-100`.
fn is_comparison_or_range(text: &str) -> bool {
    const OPERATORS: [&str; 9] = ["ge", "gt", "gte", "le", "lt", "lte", "ne", "neq", "not"];
    let (start, end) = text.split_at(text.trim_end_matches(char::is_numeric).len());
    // An id with two parts usually has leading zeros, or a year.
    let number = |digits: &str| digits.parse::<u64>().ok().filter(|number| number.to_string() == digits);
    let bounds = start.strip_suffix('-').and_then(number).zip(number(end));
    OPERATORS.contains(&start.trim_end_matches(['-', '_']))
        || bounds.is_some_and(|(first, last)| first < last && first < 1000)
}

/// Returns whether a path or a tool such as `/patients/stats` returns figures about its people, and not their records.
fn is_summary(subject: &str) -> bool {
    let words = field_words(subject);
    words
        .iter()
        .any(|word| ["stats", "count", "counts", "summary"].contains(&word.as_str()))
}

/// Returns whether a path or a tool returns guardians or the like, whose records can have their patient's id beside their
/// own name. Unless the request `names_people`, children are more likely the patients.
fn asks_for_relatives(subject: &str, names_people: bool, rules: &Rules) -> bool {
    field_words(subject).last().is_some_and(|word| {
        is_word_for_relative(word) && !rules.cover_people(word) && (names_people || !word.starts_with("child"))
    })
}

/// Returns whether a path or a tool returns contacts, although the rules are for patients.
fn asks_for_contacts(subject: &str, rules: &Rules) -> bool {
    let is_word = |word: &String| ["contacts", "kin"].contains(&word.as_str());
    rules.cover_only_patients() && field_words(subject).last().is_some_and(is_word)
}

/// Returns whether a path or a tool returns users, employees or the like, although the rules are for patients.
fn asks_for_accounts(subject: &str, rules: &Rules) -> bool {
    const ACCOUNTS: [&str; 7] = ["account", "admin", "employee", "me", "staff", "user", "whoami"];
    let is_account = |word: &String| ACCOUNTS.contains(&word.trim_end_matches('s'));
    let words = field_words(without_last_id(subject));
    // In `get_user_by_email`, the first noun says what is returned, and so it does in `visits_for_user`.
    let mut nouns = words.split(|word| ["by", "for", "of"].contains(&&**word));
    let mut segments = subject.trim_end_matches('/').rsplit('/');
    let follows_account = segments.next().is_some_and(|last| !has_things(last))
        && segments.next().is_some_and(|folder| ["me", "users"].contains(&folder));
    rules.cover_only_patients()
        && (follows_account || nouns.next().and_then(<[String]>::last).is_some_and(is_account))
        && !words.iter().any(|word| is_word_for_patient(word))
}

/// Returns whether `path` is like `/patients/doctors`. `/patients/same-doctor` returns patients.
fn ends_with_staff(path: &str) -> bool {
    let segment = path.rsplit('/').next().unwrap_or_default();
    let is_comparison = |word: &String| ["same", "shared", "other", "common"].contains(&word.as_str());
    has_only_staff(segment) && !field_words(segment).iter().any(is_comparison)
}

/// Returns the `/doctors` of `/doctors/8`.
fn without_last_id(path: &str) -> &str {
    let parts = path.trim_end_matches('/').rsplit_once('/');
    parts
        .filter(|(_, id)| {
            // `panel-2026` is no id.
            let start = id.split(|sign: char| !sign.is_alphabetic()).next().unwrap_or_default();
            id.contains(char::is_numeric) && (start.len() <= 3 || start.bytes().all(|byte| byte.is_ascii_hexdigit()))
        })
        .map_or(path, |(folder, _)| folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_can_ask_for_relatives() {
        for (path, names_people, expected) in [
            ("/dependents", false, true),
            ("/patients/children", true, true),
            ("/children", false, false),
        ] {
            assert_eq!(
                asks_for_relatives(path, names_people, &Rules::default()),
                expected,
                "{path}"
            );
        }
    }

    #[test]
    fn a_path_can_ask_for_accounts() {
        let rules = Rules::parse("[fields]\nid = 'person'\npatient_id = 'person'").unwrap();
        assert_eq!(
            ["/v1/users/7", "/me", "list_employees", "get_user_by_email"].map(|path| asks_for_accounts(path, &rules)),
            [true; 4]
        );
        assert!(asks_for_accounts("/users/jdoe", &rules) && asks_for_accounts("/me/profile", &rules));
        assert!(!asks_for_accounts("visits_for_user", &rules) && !asks_for_accounts("/me/visits", &rules));
        assert!(!asks_for_accounts("/patients/me", &rules) && !asks_for_accounts("/users", &Rules::default()));
    }

    #[test]
    fn a_comparison_and_a_range_are_no_ids() {
        assert_eq!(["gt7", "ne-7", "1-100"].map(is_comparison_or_range), [true; 3]);
        assert_eq!(
            ["7", "P1001", "12-0345", "2026-3104", "90-12"].map(is_comparison_or_range),
            [false; 5]
        );
    }

    #[test]
    fn a_path_can_ask_for_one_doctor_or_for_those_of_a_patient() {
        for path in ["/doctors/8", "/v1/therapists/8/"] {
            assert!(has_only_staff(without_last_id(path)), "{path}");
        }
        for path in ["/doctors/8/patients", "/doctors/panel-2026"] {
            assert!(!has_only_staff(without_last_id(path)), "{path}");
        }
        assert!(ends_with_staff("/patients/primary-doctor") && !ends_with_staff("/patients/same-doctor"));
    }
}
