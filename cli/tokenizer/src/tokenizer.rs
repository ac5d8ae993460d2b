//! Applies one rule set to records and texts, and remembers what they have in common.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use symbolon_crypto::secret::Secret;

use crate::Error;
use crate::common_days::CommonDays;
use crate::dates::Shift;
use crate::document::{Document, Field, Layout, Part};
use crate::echoes::{Echoes, OpenRequest, RestoredValue};
use crate::envelopes::Failure;
use crate::fhir::VERSION_ELEMENTS;
use crate::field_words::field_words;
use crate::hidden_notes::HiddenNotes;
use crate::implied_owners::{Evidence, ImpliedOwner};
use crate::incomplete_members::{IncompleteMembers, Loss};
use crate::json::Value;
use crate::keys::{KeyVersion, Keys, Person, PersonToken};
use crate::known_values::KnownValues;
use crate::links::{ContinuedRequest, Link};
use crate::moved_dates::{MovedDates, ShownDates};
use crate::name_owners::NamePart;
use crate::nearby_values::EarlierNames;
use crate::notices::{Notice, NoticeKind, Notices};
use crate::numbers::digits_of;
use crate::ordinary_words::{name_of_relative, without_words_for_places};
use crate::person_fields::is_named_id;
use crate::person_ids::{is_person_id, is_random_id, usual_spelling};
use crate::planner::Planner;
use crate::reader::Record;
use crate::recent::Recent;
use crate::related_people::has_relatives;
use crate::rows::TablePlan;
use crate::rules::{Kind, PersonForm, Rules};
use crate::stand_ins::{MissingKey, StandInWriter};
use crate::text::is_unspaced;
use crate::value_classes::{ValueClass, name_checksum};

/// The number of stand-in numbers that are recognized in prompts, and left as they are.
const SHOWN_NUMBERS_MAX: usize = 100_000;
/// The numbers of values in one document for which more people are remembered. With fewer, all fit into the usual memory.
/// With more, they would exceed the memory that a record may use, except in FHIR, which has many values for each person.
pub(crate) const LARGE_DOCUMENT_FIELDS: Range<usize> = 20_000..400_000;
/// The total length of the kept texts that are recognized in prompts, and left as they are.
const SHOWN_TEXTS_BYTES: usize = 2 * 1024 * 1024;
/// The number of cursors whose requests are remembered.
const CURSORS_MAX: usize = 1_000;

/// What the caller has looked up for some documents.
#[derive(Default)]
pub struct Lookups {
    /// The people whose stored keys the nodes have released. The records of all others are left out.
    pub people: HashMap<PersonToken, Arc<Person>>,
    /// The byte ranges of the names that a finder has found in each free text, after [`unescape`](crate::unescape).
    pub names: HashMap<String, Vec<Range<usize>>>,
    /// The path that the program has requested. A link keeps the segments that it has in common with this.
    pub request_path: String,
    /// The path that the API has received, to which its links can be relative.
    pub api_path: String,
    /// The name of the API's host.
    pub api_host: String,
    /// What a link to another page must know of the request.
    pub request: Option<Arc<ContinuedRequest>>,
    /// The values that the request has had in place of stand-ins. If this is empty, those of all open requests count.
    pub echoes: Vec<OpenRequest>,
    /// Whether the text is the program's own, and so repeats no value that was turned back.
    pub is_from_program: bool,
    /// Whether the run has no API or server with these rules, so that its tools get their stand-ins elsewhere.
    pub has_only_prompts: bool,
    /// Whether the document is an error, in which a field such as `name` has a message.
    pub is_error: bool,
}

/// The result of tokenizing a document.
pub enum Outcome {
    /// The document with its stand-ins.
    Shown(Value),
    /// The whole document is a record that cannot be shown, usually because its person's key is not available.
    LeftOut,
}

/// A stand-in that appears in the output, with the value for which it stands.
#[derive(Clone)]
pub struct StandIn {
    /// The data token, or the number.
    pub shown: String,
    /// The real value.
    pub value: String,
    /// How the stand-in can be turned back.
    pub kind: StandInKind,
    /// The people whose keys were needed to show it. It must not be turned back once one of them is erased or denied.
    pub owners: Vec<PersonToken>,
    /// The person in whose record it was shown, even if no key is stored.
    pub(crate) record_owner: Option<PersonToken>,
    /// The value's type, and a checksum of the name of its field.
    pub(crate) json_type: Option<(JsonType, u16)>,
}

/// What a value was in JSON before its token made a string of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum JsonType {
    String,
    Number,
    /// MongoDB's `{"$oid": …}`.
    ObjectId,
}

/// The kinds of stand-ins that can be turned back.
#[derive(Clone)]
pub enum StandInKind {
    /// The token of this person, or of one of their names.
    Personal(Arc<Person>),
    /// Any other token.
    Token,
    /// The token for the id of a FHIR resource that describes no person. Its value may appear in responses.
    PublicId,
    /// A number.
    Number,
    /// The token in a link.
    Link(Link),
}

/// How many values of a field of dates or numbers had the right form.
#[derive(Debug, Clone, Copy, Default)]
pub struct FormCounts {
    /// The number of values that were replaced.
    pub fitting: usize,
    /// The number of values that were removed.
    pub wrong: usize,
    /// The number of those that would fit if the day and the month changed places.
    pub swapped: usize,
    /// The number of the removed values that are bare numbers.
    pub numbers: usize,
    /// The number of the replaced values that were taken for years.
    pub years: usize,
    /// Whether any value fits only the rule, and not the other order of the day and the month.
    pub is_confirmed: bool,
    /// Whether a date that fits both orders was moved before the rule was confirmed.
    pub has_ambiguous: bool,
}

/// Applies the rules of one rule set, and remembers the values that free text may repeat.
pub struct Tokenizer {
    pub(crate) rules: Rules,
    pub(crate) keys: Keys,
    pub(crate) serves_prompts: bool,
    /// Whether free text is shown only if more than one part of its person's name is known.
    pub(crate) needs_full_names: bool,
    /// Whether a rule is for a field such as `mother_id`, which may spell an id differently than its own record.
    has_relatives: bool,
    pub(crate) known_values: KnownValues,
    /// Whether some of those values are nobody's only because their person's key was not released.
    has_seen_denial: bool,
    /// Whether the values of any undecided member are remembered.
    pub(crate) has_undecided_values: bool,
    pub(crate) echoes: Echoes,
    pub(crate) moved_dates: MovedDates,
    pub(crate) shown_dates: ShownDates,
    pub(crate) common_days: CommonDays,
    pub(crate) incomplete_members: IncompleteMembers,
    pub(crate) hidden_notes: HiddenNotes,
    /// The people whom the earlier texts of the current prompt have named.
    pub(crate) earlier_names: EarlierNames,
    pub(crate) shown_numbers: Recent<String, ()>,
    /// The short texts that responses have had in kept fields.
    pub(crate) shown_texts: Recent<String, ()>,
    /// For the stand-in of a second id, such as a record number, the id of its person, unless several have it.
    pub(crate) second_ids: Recent<String, Option<String>>,
    /// The ids of the people in responses that could also be words, conditions or spellings of other ids.
    pub(crate) unusual_ids: Recent<String, ()>,
    /// For the stand-in of a cursor, the request that it continues, unless several have given it out.
    pub(crate) cursors: Recent<String, Option<Arc<ContinuedRequest>>>,
    pub(crate) notices: Notices,
    table: TablePlan,
    pub(crate) form_counts: BTreeMap<String, FormCounts>,
}

impl Tokenizer {
    /// Creates a tokenizer. With `serves_prompts`, it remembers values even if no field is free text, and the
    /// names of removed fields.
    pub fn new(rules: Rules, keys: Keys, serves_prompts: bool) -> Self {
        Self {
            needs_full_names: rules.may_show_only_given_name() && keys.version() == KeyVersion::Two,
            has_relatives: has_relatives(&rules),
            rules,
            keys,
            serves_prompts,
            known_values: KnownValues::new(),
            has_seen_denial: false,
            has_undecided_values: false,
            shown_numbers: Recent::new(SHOWN_NUMBERS_MAX),
            shown_texts: Recent::new(SHOWN_TEXTS_BYTES),
            second_ids: Recent::new(SHOWN_NUMBERS_MAX),
            unusual_ids: Recent::new(SHOWN_NUMBERS_MAX),
            cursors: Recent::new(CURSORS_MAX),
            echoes: Echoes::default(),
            moved_dates: MovedDates::new(),
            shown_dates: ShownDates::new(),
            common_days: CommonDays::default(),
            incomplete_members: IncompleteMembers::new(),
            hidden_notes: HiddenNotes::new(),
            earlier_names: EarlierNames::default(),
            notices: Notices::new(serves_prompts),
            table: TablePlan::default(),
            form_counts: BTreeMap::new(),
        }
    }

    /// Continues with a new version of the rules and the keys.
    pub fn update(&mut self, rules: Rules, keys: Keys) {
        self.needs_full_names = rules.may_show_only_given_name() && keys.version() == KeyVersion::Two;
        self.has_relatives = has_relatives(&rules);
        (self.rules, self.keys, self.table) = (rules, keys, TablePlan::default());
    }

    /// Remembers many more people, for a job that reads all names before the first note.
    pub fn remember_more_people(&mut self) {
        self.known_values.enlarge();
    }

    /// Returns the rules.
    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// Returns the keys.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Rates a cell as a column's name, for [`RecordReader::next_record`](crate::RecordReader::next_record).
    pub fn header_score(&self, cell: &str) -> usize {
        self.rules.header_score(cell)
    }

    /// Returns the notices that have not been returned before.
    pub fn take_notices(&mut self) -> Vec<Notice> {
        std::mem::take(&mut self.notices.unreported)
    }

    /// Forgets which fields had no rule, because their records are not in the output.
    pub fn forget_unruled_fields(&mut self) {
        self.notices.forget(NoticeKind::NoRule);
    }

    /// Returns whether texts were removed only because of the number of people or of other texts.
    pub fn has_lost_texts(&self) -> bool {
        self.notices.has(NoticeKind::Forgotten) || self.notices.has(NoticeKind::TooManyReplacements)
    }

    /// Returns the names of the fields that have lost a value since the last call. A program may see them.
    pub fn take_removed_fields(&mut self) -> BTreeSet<String> {
        let names = self.notices.take_removed().into_iter();
        names.filter(|name| self.echoes.find(name, &[]).is_empty()).collect()
    }

    /// Returns the fields of dates or numbers in which some values had the wrong form.
    pub fn fields_with_wrong_forms(&self) -> impl Iterator<Item = (&str, FormCounts)> {
        let fields = self.form_counts.iter().filter(|(_, counts)| counts.wrong > 0);
        fields.map(|(field, counts)| (field.as_str(), *counts))
    }

    /// Returns the fields of dates in which most people have the same day, which reveals how far their dates are moved.
    pub fn fields_with_common_day(&self) -> impl Iterator<Item = &str> {
        self.common_days.fields()
    }

    /// Starts the counts of forms and of common days again.
    pub fn reset_counts(&mut self) {
        self.form_counts.clear();
        self.common_days = CommonDays::default();
    }

    /// Remembers values that are about to be sent in place of stand-ins, so that no response shows them. `may_be_stored`
    /// says whether the request can write.
    pub fn expect_echoes(&mut self, restored: Vec<RestoredValue>, may_be_stored: bool) -> Result<OpenRequest, Error> {
        self.echoes.remember(restored, may_be_stored)
    }

    /// Replaces the values that were sent in place of stand-ins, in a text that passes otherwise.
    pub fn hide_echoes(&mut self, text: &str) -> String {
        let hidden = self.writer(&Lookups::default(), &mut Vec::new()).hide_echoes(text);
        hidden.unwrap_or_default()
    }

    /// Returns whether `text` repeats a passage of a note in which a date was moved.
    pub fn has_moved_date_in(&self, text: &str) -> bool {
        self.moved_dates.appear_in(text)
    }

    /// Does the same as [`Self::tokenize_text`] for the next text of a prompt, whose `earlier` texts may have named people.
    pub fn tokenize_next_text(
        &mut self,
        earlier: &mut EarlierNames,
        text: &str,
        lookups: &Lookups,
        stand_ins: &mut Vec<StandIn>,
    ) -> Result<String, Error> {
        // The texts of several prompts can take turns.
        self.earlier_names = std::mem::take(earlier);
        let shown = self.tokenize_text(text, lookups, stand_ins);
        *earlier = std::mem::take(&mut self.earlier_names);
        shown
    }

    /// Returns the greatest loss of any list or object that this run has shown in a member of this `name`.
    pub fn loss_of_member(&self, name: &str) -> Option<Loss> {
        self.incomplete_members.loss_of(name)
    }

    /// Returns whether `digits` are those of a stand-in that this run has shown.
    pub fn has_shown_number(&self, digits: &str) -> bool {
        self.shown_numbers.get(digits).is_some()
    }

    /// Returns whether `field` is for birthdays.
    pub fn has_birthday_in(&self, field: &str) -> bool {
        let rule = self.rules.for_column(field);
        rule.is_some_and(|rule| rule.kind == Kind::Date(Shift::Birthday))
    }

    /// Returns the people for whom `day`, as [`Rules::dates_in`] writes it, is the stand-in of one of their dates.
    pub fn people_with_moved_date(&self, day: &str) -> Option<&BTreeSet<PersonToken>> {
        self.shown_dates.people_with(day)
    }

    /// Returns the name and the value of each kept element in the FHIR resource that a program is about to write.
    pub fn kept_elements(&self, resource: Value) -> Vec<(String, String)> {
        // Without stored people, no resource is left out for lack of a patient. These keys make no stand-in.
        let no_key = || Secret::fill(|_| {});
        let keys = Keys::new(no_key(), no_key(), false, self.keys.version());
        let mut notices = Notices::default();
        let document = Planner::new(&self.rules, &keys, &mut notices).plan_json(resource, Layout::Line);
        let is_kept = |field: &&Field| {
            field.is_fhir
                && matches!(field.kind, Kind::Keep | Kind::Label | Kind::Term)
                && !VERSION_ELEMENTS.contains(&&*field.rule.field)
        };
        let fields = document.fields.iter().filter(is_kept);
        fields
            .map(|field| (field.rule.field.clone(), field.value.as_str().to_owned()))
            .collect()
    }

    /// Makes prompts leave the numbers among `stand_ins` alone, which another rule set has given out.
    pub fn remember_foreign(&mut self, stand_ins: &[StandIn]) {
        for StandIn { shown, .. } in stand_ins
            .iter()
            .filter(|stand_in| !stand_in.shown.contains(char::is_alphabetic))
        {
            self.shown_numbers.insert(digits_of(shown), (), 1);
        }
    }

    /// Returns the id of the person whose record had `stand_in` for a second id, such as a record number.
    pub fn person_with(&self, stand_in: &str) -> Option<&str> {
        self.second_ids.get(stand_in)?.as_deref()
    }

    /// Returns whether a response has had a person with this `id`, which is not a [plain](crate::is_plain_id) one.
    pub fn has_shown_unusual_id(&self, id: &str) -> bool {
        self.unusual_ids.get(id).is_some()
    }

    /// Returns the request that `restored` continues, if that is a cursor.
    pub fn request_behind(&self, restored: &RestoredValue) -> Option<&ContinuedRequest> {
        self.cursors.get(&restored.stand_in)?.as_deref()
    }

    /// Matches the values of a record with their rules.
    pub fn plan(&mut self, record: Record) -> Document {
        self.plan_response(record, None, false)
    }

    /// Does the same for the response to a request that may have asked for the things of one person, their `owner`.
    /// `is_error` says whether it has the status of an error.
    pub fn plan_response(&mut self, mut record: Record, owner: Option<&ImpliedOwner>, is_error: bool) -> Document {
        if let Record::Verbatim(text) | Record::Json(_, Layout::Event(text)) = &mut record {
            *text = self.hide_echoes(text);
        }
        let mut planner = Planner::new(&self.rules, &self.keys, &mut self.notices);
        (planner.is_response, planner.is_error) = (self.serves_prompts, is_error);
        match owner {
            Some(request)
                if matches!(
                    request.evidence,
                    Evidence::ListOfPeople
                        | Evidence::People
                        | Evidence::Staff
                        | Evidence::Nobody
                        | Evidence::Accounts
                        | Evidence::OtherTable
                        | Evidence::MixedRows
                        | Evidence::SeparateQueries
                ) =>
            {
                planner.requested_people = Some(request.clone());
            }
            Some(owner) if is_person_id(&owner.id) || owner.evidence == Evidence::UnknownOwner => {
                planner.outer_owner = Some(owner.clone());
            }
            _ => {}
        }
        match record {
            Record::Json(value, layout) => planner.plan_json(value, layout),
            Record::Verbatim(text) => planner.finish(Part::Removed, Layout::Verbatim(text)),
            Record::Row(columns, cells) => {
                if !Arc::ptr_eq(&columns, &self.table.columns) {
                    self.table = TablePlan::new(columns, &self.rules, self.keys.version());
                }
                planner.plan_row(&mut self.table, cells)
            }
        }
    }

    /// Replaces the values of `document`, and adds each stand-in that can be turned back to `stand_ins`.
    pub fn tokenize(&mut self, document: &Document, lookups: &Lookups, stand_ins: &mut Vec<StandIn>) -> Outcome {
        let find_person = |(token, id): &(PersonToken, String)| match self.keys.stores_people() {
            #[cfg(feature = "sabotage")]
            true if symbolon_sabotage::Bug::RecordWithoutKey.on() => {
                Some(Arc::new(self.keys.derive_person(*token, id)))
            }
            true => lookups.people.get(token).cloned(),
            false => Some(Arc::new(self.keys.derive_person(*token, id))),
        };
        let people: Vec<Option<Arc<Person>>> = document.people.iter().map(find_person).collect();
        // All people of one document must be known at once.
        let count = document.fields.len();
        let has_room = count < LARGE_DOCUMENT_FIELDS.end || document.fields.iter().any(|field| field.is_fhir);
        if count >= LARGE_DOCUMENT_FIELDS.start && has_room && !self.serves_prompts {
            self.remember_more_people();
        }
        // A note can precede the name, so all values are remembered first.
        if self.serves_prompts
            || self.rules.have_free_text()
            || self.rules.have_kind(Kind::Link)
            || document.may_have_name_as_member()
        {
            self.remember_values(document, &people, lookups.is_error);
            self.remember_removed_values(document, &people);
            self.remember_undecided_values(document);
        }
        let mut writer = StandInWriter {
            fields: &document.fields,
            people: &people,
            ids: &document.people,
            mentioned_patients: Some(&document.mentioned_patients),
            lacks_key: people.iter().any(Option::is_none),
            ..self.writer(lookups, stand_ins)
        };
        if writer.lacks_key || document.omission.is_some() {
            writer.note_shortened_lists(&document.root);
        }
        let rendered = writer.render(&document.root);
        if let Ok(value) = &rendered {
            for (name, loss, is_in_record) in &document.removed_members {
                self.incomplete_members.remember_loss(name, *loss, *is_in_record);
            }
            self.incomplete_members
                .remember_list_at(&lookups.api_path, &document.root, value.as_ref());
        }
        if self.tracks_owners() {
            let usual_spellings: HashMap<PersonToken, PersonToken> =
                document.other_spellings(&self.keys).map(Into::into).collect();
            for StandIn { owners, .. } in stand_ins {
                owners.extend(owners.clone().iter().filter_map(|owner| usual_spellings.get(owner)));
            }
        }
        match rendered {
            Ok(value) => Outcome::Shown(value.unwrap_or_else(|| document.root.empty_value())),
            Err(MissingKey) => Outcome::LeftOut,
        }
    }

    /// Replaces the known full names, the patterns and the finder's names in a text that belongs to no record.
    pub fn tokenize_text(
        &mut self,
        text: &str,
        lookups: &Lookups,
        stand_ins: &mut Vec<StandIn>,
    ) -> Result<String, Error> {
        self.writer(lookups, stand_ins).prompt_text(text)
    }

    /// Replaces the known full names and addresses in a prompt that has other rules. These tokens are not given out, so they
    /// turn back only if a response has had them too.
    pub fn hide_known_names(&mut self, text: &str, lookups: &Lookups) -> Result<String, Error> {
        self.writer(lookups, &mut Vec::new()).without_known_names(text)
    }

    /// Returns the stand-in for a link in a header, which continues its request.
    pub fn tokenize_link(&mut self, link: &str, lookups: &Lookups, stand_ins: &mut Vec<StandIn>) -> String {
        self.writer(lookups, stand_ins).link(link, true)
    }

    /// Returns the stand-in for an entity tag or a cursor. If it `may_be_counter`, a short number stays.
    pub fn tokenize_tag(&mut self, tag: &str, may_be_counter: bool, stand_ins: &mut Vec<StandIn>) -> String {
        let lookups = Lookups::default();
        let mut writer = self.writer(&lookups, stand_ins);
        match may_be_counter || tag.is_empty() {
            true => writer.version(tag),
            false => writer.identifier(tag, StandInKind::Token),
        }
    }

    /// Returns whether stand-ins can be turned back, and their people be erased in the meantime.
    pub(crate) fn tracks_owners(&self) -> bool {
        self.serves_prompts && self.keys.stores_people()
    }

    /// Returns whether an empty object takes the place of each record that a list loses.
    pub(crate) fn keeps_positions(&self) -> bool {
        self.rules.keeps_positions && self.serves_prompts
    }

    /// Returns a writer for values outside records.
    fn writer<'a>(&'a mut self, lookups: &'a Lookups, stand_ins: &'a mut Vec<StandIn>) -> StandInWriter<'a> {
        StandInWriter {
            tokenizer: self,
            lookups,
            stand_ins,
            fields: &[],
            people: &[],
            ids: &[],
            mentioned_patients: None,
            lacks_key: false,
            shortened_lists: BTreeMap::new(),
            lost_ids: BTreeSet::new(),
            owners: Vec::new(),
            replacement_count: 0,
            alias_key: None,
        }
    }

    fn remember_values(&mut self, document: &Document, people: &[Option<Arc<Person>>], is_error: bool) {
        let is_same_owner = |first: &Field, second: &Field| {
            first.person == second.person && (first.person.is_some() || first.resource == second.resource)
        };
        for fields in document.fields.chunk_by(is_same_owner) {
            let Some(first) = fields.first() else { continue };
            let person = first.person.and_then(|person| people.get(person)?.as_ref());
            let (mut values, mut resource_ids) = (Vec::new(), Vec::new());
            let is_choice = first.person.is_none() && fields.iter().all(|field| field.kind != Kind::Name);
            for field in fields {
                let is_message = (is_error
                    || field
                        .failure
                        .is_some_and(|failure| failure == Failure::Details || field.person.is_none()))
                    && field
                        .value
                        .as_str()
                        .rsplit_once(' ')
                        .is_some_and(|(_, last_word)| last_word.starts_with(char::is_lowercase));
                let value = self
                    .class_of(field, person)
                    .filter(|_| !is_message && !(is_choice && is_word_as_id(field)))
                    .map(|class| (class, searched_part(field)));
                // Another patient's procedure can be called like this one's ward.
                if self.serves_prompts && field.is_display() && field.referenced_patient.is_none() {
                    self.known_values.remember_possible_term(field.value.canonical());
                }
                // A conditional reference selects the patient by this.
                if field.is_fhir
                    && field.kind == Kind::Id
                    && field.rule.field.ends_with("value")
                    && !field.is_about_other
                    && let Some((patient, _)) = field.person.and_then(|person| document.people.get(person))
                {
                    let identifier = self.keys.token_for_identifier(field.value.canonical());
                    // Two systems can have the same value, which then selects nobody.
                    let is_unique = self
                        .known_values
                        .with_other_spelling(identifier)
                        .is_none_or(|other| other == *patient);
                    self.known_values
                        .remember_spelling(if is_unique { *patient } else { identifier }, identifier);
                }
                match field.is_fhir && field.is_about_other && field.rule.field == "id" && person.is_some() {
                    // The id of a contained drug can be its code.
                    true => resource_ids.extend(value.filter(|_| !field.is_public)),
                    false => values.extend(value),
                }
            }
            let id = first.person.and_then(|person| document.people.get(person));
            let token_without_key = || Some(withheld_token(&self.keys, id?.0));
            if let Some(person) = person.filter(|_| self.has_seen_denial)
                && let Some(token) = token_without_key()
            {
                self.known_values.assign(token, person);
            }
            let token = match (person, values.first()) {
                (Some(person), _) => person.token(),
                (None, Some(_)) if let Some(token) = token_without_key().filter(|_| !first.is_public) => {
                    self.has_seen_denial = true;
                    token
                }
                // What a response hides outside any record, or leaves out, must not pass in a prompt or in a text without a person either.
                (None, Some((_, value))) if self.serves_prompts && !first.is_public => {
                    self.keys.person_token(&format!("\0{value}"))
                }
                (None, _) => continue,
            };
            let is_thing =
                first.person.is_none() && values.iter().all(|(class, _)| matches!(class, ValueClass::Id(..)));
            if let Some((token, id)) =
                id.filter(|_| self.has_relatives && values.iter().any(|(class, _)| class.is_name()))
                && let Some(usual) = usual_spelling(id)
            {
                self.known_values
                    .remember_spelling(*token, self.keys.person_token(&usual));
            }
            self.known_values.remember(token, person, values.into_iter(), is_thing);
            if person.is_none() && first.person.is_some() {
                self.known_values.withhold(token);
            }
            if !resource_ids.is_empty() {
                self.known_values
                    .remember(token, person, resource_ids.into_iter(), true);
            }
        }
    }

    fn remember_removed_values(&mut self, document: &Document, people: &[Option<Arc<Person>>]) {
        for values in document.removed_values.chunk_by(|first, second| first.0 == second.0) {
            let owner = values
                .first()
                .and_then(|(person, ..)| people.get(*person).zip(document.people.get(*person)));
            let Some((person, (token, _))) = owner else { continue };
            let values = values.iter().map(|(_, class, value)| (*class, value.as_str()));
            let token = if person.is_some() {
                *token
            } else {
                withheld_token(&self.keys, *token)
            };
            self.known_values.remember(token, person.as_ref(), values, false);
            if person.is_none() {
                self.has_seen_denial = true;
                self.known_values.withhold(token);
            }
        }
    }

    /// Returns the token under which the values of `person` are remembered.
    pub(crate) fn token_for_values(&self, person: PersonToken) -> PersonToken {
        let withheld = self.has_seen_denial.then(|| withheld_token(&self.keys, person));
        withheld
            .filter(|token| self.known_values.has_values(*token))
            .unwrap_or(person)
    }

    /// Returns the class under which the value of `field` is looked for in text, if it is.
    pub(crate) fn class_of(&self, field: &Field, person: Option<&Arc<Person>>) -> Option<ValueClass> {
        let is_own_id = |id: &str| person.is_some_and(|person| self.keys.person_token(id) == person.token());
        let value = field.value.canonical();
        // In FHIR, ids such as `medication` and displays such as `Self` are ordinary words.
        let is_word = || {
            field.is_fhir
                && field.rule.field != "value"
                && !value.contains([' ', '@'])
                && value.matches(char::is_numeric).count() < 3
                && !is_random_id(value)
                && !(["line", "subscriberId", "text"].contains(&&*field.rule.field)
                    && value.contains(|sign: char| sign.is_numeric() || is_unspaced(sign)))
        };
        Some(match field.kind {
            // R writes NA for a missing value, but Na is a surname too.
            Kind::Name if value == "NA" && field.rule.name_part != Some(NamePart::Family) => return None,
            Kind::Name if field.names_thing && !field.is_fhir => return None,
            // A family's history can describe a relative instead, as "sister with asthma" does.
            Kind::Name if field.is_name_in_family_history() && name_of_relative(value).is_none() => {
                (!is_word()).then_some(ValueClass::Alias)?
            }
            Kind::Alias
                if field.is_display() && field.thing_class.is_some() && without_words_for_places(value).is_empty() =>
            {
                return None;
            }
            Kind::Name if let Some(class) = field.thing_class.filter(|_| field.person.is_some()) => class,
            Kind::Name if field.is_about_other && field.person.is_some() => ValueClass::Display,
            // Beside the German `Vorname`, `Name` has the surname.
            Kind::Name
                if field.rule.field.eq_ignore_ascii_case("name")
                    && !value.contains([' ', ','])
                    && self.rules.have_surname_in_name() =>
            {
                ValueClass::NamePart(NamePart::Family)
            }
            Kind::Name => field.rule.name_part.map_or(ValueClass::Name, ValueClass::NamePart),
            Kind::Alias if field.referenced_patient.as_deref().is_some_and(is_own_id) => {
                // `self-prescribed` has no name.
                let is_description = value.trim_start_matches('*').starts_with("self");
                (!is_description).then_some(ValueClass::Display)?
            }
            Kind::Person(PersonForm::Token) if value.contains(char::is_numeric) && !field.names_thing => {
                ValueClass::Id(field.kind, name_checksum(&field.rule.field))
            }
            Kind::Alias | Kind::Id | Kind::Person(_) if field.names_thing || is_word() => return None,
            // Notion has the id `title`, which is also a keyword of JSON schemas.
            Kind::Id if ["title", "name", "type", "description"].contains(&value) => return None,
            // The keys of a lookup table are ordinary words, as in `smoking_status_id: never`.
            Kind::Id if value.chars().all(char::is_alphabetic) && is_key_of_lookup(&field.rule.field) => return None,
            Kind::Alias => ValueClass::of_alias(&field.rule.field),
            // In FHIR, the identifiers of many results must not displace the patient's own.
            Kind::Id | Kind::IntegerId | Kind::Person(PersonForm::Token | PersonForm::Integer) => ValueClass::Id(
                field.kind,
                name_checksum(&field.rule.field) ^ u16::from(field.is_fhir && field.is_about_other),
            ),
            Kind::Number | Kind::Person(PersonForm::Number) => ValueClass::Number,
            Kind::Date(Shift::Birthday) => ValueClass::Birthday,
            _ => return None,
        })
    }
}

/// Returns whether `field` is an `id` with an ordinary word, such as `never`. A random id is longer, or mixes cases.
fn is_word_as_id(field: &Field) -> bool {
    const WORD_BYTES_MAX: usize = 12;
    let value = field.value.canonical();
    field.kind == Kind::Id
        && !field.is_guarded
        && is_named_id(&field.rule.field)
        && value.len() <= WORD_BYTES_MAX
        && value.starts_with(char::is_alphabetic)
        && (value.chars().skip(1).all(char::is_lowercase) || value.chars().all(char::is_uppercase))
}

/// Returns whether a field such as `status_id` refers to a list of choices.
fn is_key_of_lookup(field: &str) -> bool {
    const CHOICES: &str = "category class frequency kind laterality level method outcome priority reason result role route \
                           severity side site state status type unit";
    let is_choice = |word: &String| CHOICES.split(' ').any(|choice| choice == word);
    matches!(&*field_words(field), [.., noun, last] if last == "id" && is_choice(noun))
}

/// Returns the part of a value that is looked for in text. A reference can describe its patient, as in `Ann Lee with asthma`.
fn searched_part(field: &Field) -> &str {
    let value = field.value.canonical();
    if field.is_name_in_family_history() {
        return name_of_relative(value).unwrap_or(value);
    }
    if !field.is_display() || field.referenced_patient.is_none() {
        return value;
    }
    let parts = value.split_once(" with ").or_else(|| value.split_once(", the "));
    parts.map_or(value, |(name, _)| name)
}

/// Returns the token under which the values of `person` are remembered while their key is not released.
fn withheld_token(keys: &Keys, person: PersonToken) -> PersonToken {
    keys.person_token(&format!("\0\0{person}"))
}
