//! The use of one rule set by one command: joins the tokenizer with the cluster and the finder.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::printable;
use symbolon_client::renewal::{self, Renewal, Schedule};
use symbolon_client::{Client, Rights};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{
    Document, EarlierNames, FormCounts, IssuedStandIns, KeyVersion, Lookups, Notice, NoticeKind, Outcome, PersonToken,
    RecordReader, RestoredValue, Rules, StandIn, TEXT_BYTES_MAX, Tokenizer, prompt, unescape,
};
use symbolon_wire::Code;

use crate::general_tools::note_general_request;
use crate::people::{DECISION_LIFETIME, People};
use crate::related_ids::Ids;
use crate::replaced_members::{is_replaceable, is_unlisted_replacement, may_update};
use crate::rule_set::StoredKeys;
use crate::{Finder, Origin, RuleSet, SharedStandIns, named_people};

/// The time that a finder may take before its documents' people are looked up again.
const QUICK_SEARCH_MAX: Duration = Duration::from_secs(1);
/// The number of records of a file that are in memory together. With so few, each step reuses the small blocks that the
/// allocator has cached, which saves a fifth of the time.
const RECORDS_PER_STEP: usize = 8;

/// The settings of a [`Session`].
#[derive(Clone)]
pub struct SessionOptions {
    /// The user's reason for the access.
    pub purpose: String,
    /// The program that finds names in free text.
    pub finder: Option<Arc<Finder>>,
    /// Whether text outside records will be tokenized, so that all values must be remembered.
    pub serves_prompts: bool,
    /// The function that shows a message to the user.
    pub print: fn(&str),
}

/// A rule set that is in use.
pub struct Session {
    rule_set: RuleSet,
    client: Client,
    options: SessionOptions,
    pub(crate) tokenizer: Mutex<Tokenizer>,
    first_keys_version: u64,
    people: People,
    /// The stand-ins of each API and server. They all turn back those of prompts.
    all_stand_ins: Mutex<Vec<SharedStandIns>>,
    /// The other rule sets of the same run.
    neighbours: Mutex<Vec<Weak<Session>>>,
    /// The reason why no data may be shown at present.
    blocked: Mutex<Option<Error>>,
    has_reported_denial: AtomicBool,
    has_reported_short_list: AtomicBool,
}

/// The output for some records.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) bytes: Vec<u8>,
    /// The number of records that are shown.
    pub(crate) shown_count: usize,
    /// The reasons why records are left out.
    pub(crate) refusals: Vec<Error>,
    pub(crate) removed_fields: BTreeSet<String>,
}

/// The output for the results of an MCP tool.
pub struct TokenizedValues {
    /// The documents that are shown, as JSON.
    pub documents: Vec<String>,
    /// The fields whose values they lack.
    pub removed_fields: BTreeSet<String>,
}

/// Who has written a text that belongs to no record.
#[derive(Clone, Copy)]
enum TextSource {
    Program,
    Server,
}

/// Converts the tokenizer's reason for refusing `input`.
pub(crate) fn refused(input: &str, error: &symbolon_tokenizer::Error) -> Error {
    usage(format!("{input} was refused: {error}"))
}

async fn load(rule_set: &RuleSet, client: &Client, options: &SessionOptions) -> Result<(Rules, StoredKeys), Error> {
    let purpose = rule_set.purpose(&options.purpose);
    let (rules, keys) = tokio::join!(
        rule_set.read_rules(client, &purpose),
        rule_set.read_keys(client, &purpose)
    );
    let rules = rules?;
    if rules.needs_finder && options.finder.is_none() {
        return Err(
            usage(format!("the rules of {rule_set} need a program that finds names")).next("add --finder PROGRAM"),
        );
    }
    Ok((rules, keys?))
}

impl Session {
    /// Reads the rules and the keys of `rule_set`.
    pub async fn open(rule_set: &RuleSet, client: &Client, options: SessionOptions) -> Result<Self, Error> {
        let (rules, keys) = load(rule_set, client, &options).await?;
        Ok(Self {
            first_keys_version: keys.version,
            tokenizer: Mutex::new(Tokenizer::new(rules, keys.into_keys(), options.serves_prompts)),
            people: People::new(client.clone(), rule_set.clone(), rule_set.purpose(&options.purpose)),
            all_stand_ins: Mutex::default(),
            neighbours: Mutex::default(),
            rule_set: rule_set.clone(),
            client: client.clone(),
            options,
            blocked: Mutex::new(None),
            has_reported_denial: AtomicBool::new(false),
            has_reported_short_list: AtomicBool::new(false),
        })
    }

    /// Makes two rule sets of one run recognize each other's names in prompts, and each other's stand-in numbers, which
    /// they would take for real ones.
    pub fn connect(self: &Arc<Self>, other: &Arc<Self>) {
        self.neighbours.lock().push(Arc::downgrade(other));
        other.neighbours.lock().push(Arc::downgrade(self));
    }

    fn neighbours(&self) -> Vec<Arc<Self>> {
        self.neighbours.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Returns the rule set's name.
    pub fn rule_set(&self) -> &RuleSet {
        &self.rule_set
    }

    /// Passes the current rules to `inspect`.
    pub fn with_rules<T>(&self, inspect: impl FnOnce(&Rules) -> T) -> T {
        inspect(self.tokenizer.lock().rules())
    }

    /// Returns an empty set of stand-ins for one API or server.
    pub fn new_stand_ins(&self) -> SharedStandIns {
        let issued = SharedStandIns::default();
        self.all_stand_ins.lock().push(Arc::clone(&issued));
        issued
    }

    /// Lets `restore` turn the stand-ins in a request back, and keeps their values out of the responses.
    pub(crate) fn restore<T>(
        &self,
        origin: &mut Origin,
        restore: impl FnOnce(&mut IssuedStandIns) -> Result<T, symbolon_tokenizer::Error>,
    ) -> Result<T, symbolon_tokenizer::Error> {
        let issued = origin.issued.clone().unwrap_or_default();
        let mut issued = issued.lock();
        let (result, restored) = (restore(&mut issued), issued.take_restored());
        origin.owners.append(&mut issued.take_owners());
        let result = result?;
        for stand_in in restored
            .iter()
            .filter(|_| origin.may_write)
            .map(RestoredValue::stand_in)
        {
            origin.record_owners.insert(stand_in, issued.record_owners_of(stand_in));
        }
        origin
            .restored_texts
            .extend(restored.iter().map(|value| value.value().to_owned()));
        origin.restored.extend_from_slice(&restored);
        origin
            .echoes
            .push(self.tokenizer.lock().expect_echoes(restored, origin.may_write)?);
        Ok(result)
    }

    /// Turns the stand-ins in the JSON body of a request for `path` back, and notes the people whom it names.
    pub(crate) fn restore_body(
        &self,
        origin: &mut Origin,
        path: &str,
        json: &str,
    ) -> Result<String, symbolon_tokenizer::Error> {
        let restored = self.restore(origin, |issued| issued.restore_json(json))?;
        self.check_fields(origin, json)?;
        let body = Value::parse(&restored)?;
        self.with_rules(|rules| origin.note_statements(&body, rules));
        origin.subject = named_people::subject_of_batch(&body).unwrap_or_default().to_owned();
        self.with_rules(|rules| named_people::in_json(&body, path, rules, &mut origin.named_people));
        Ok(restored)
    }

    /// Does the same for the arguments of a `tool`.
    pub fn restore_arguments(
        &self,
        origin: &mut Origin,
        tool: &str,
        json: &str,
    ) -> Result<String, symbolon_tokenizer::Error> {
        origin.unsafe_fields.may_update = may_update(tool);
        origin.unsafe_fields.add_operation(tool);
        let body = note_general_request(origin, &Value::parse(json)?);
        origin.unsafe_fields.is_replaceable = self.with_rules(|rules| is_replaceable(tool, rules));
        origin.unsafe_fields.has_unlisted_replacement =
            self.with_rules(|rules| is_unlisted_replacement(tool, false, rules));
        let restored = self.restore(origin, |issued| issued.restore_arguments(json))?;
        self.check_fields(origin, json)?;
        body.map_or(Ok(()), |body| self.check_fields(origin, &body))?;
        let arguments = Value::parse(&restored)?;
        self.with_rules(|rules| origin.note_statements(&arguments, rules));
        let subject = named_people::subject_of_call(tool, &arguments);
        self.with_rules(|rules| named_people::in_json(&arguments, subject, rules, &mut origin.named_people));
        if !origin.named_people.is_empty() && named_people::selects_others(tool) {
            named_people::add(named_people::OTHER_PEOPLE, &mut origin.named_people);
        }
        if let Value::Object(members) = &arguments {
            let is_other_key = |name| self.with_rules(|rules| named_people::is_other_key(name, rules));
            origin.has_other_key = members.iter().any(|(name, _)| is_other_key(name));
        }
        origin.set_subject(subject);
        Ok(restored)
    }

    /// Returns those of `people` whose keys the nodes do not release, with the reasons.
    pub(crate) async fn refusals_among(
        &self,
        people: BTreeSet<PersonToken>,
    ) -> Result<BTreeMap<PersonToken, Error>, Error> {
        if !self.tokenizer.lock().keys().stores_people() {
            return Ok(BTreeMap::new());
        }
        let decisions = self.people.decide(people).await?.into_iter();
        Ok(decisions
            .filter_map(|(person, decision)| Some((person, decision.err()?)))
            .collect())
    }

    /// Replaces the values that requests have had in place of stand-ins.
    pub fn hide_echoes(&self, text: &str) -> String {
        self.tokenizer.lock().hide_echoes(text)
    }

    /// Returns whether birthdays and other dates move independently, so that ages are wrong.
    pub(crate) fn has_wrong_ages(&self) -> bool {
        let tokenizer = self.tokenizer.lock();
        tokenizer.keys().version() == KeyVersion::One && tokenizer.rules().have_ages()
    }

    /// Remembers many more people, for a job that reads all names before the first note.
    pub(crate) fn remember_more_people(&self) {
        self.tokenizer.lock().remember_more_people();
    }

    /// Returns whether texts were removed only because of the number of people or of other texts.
    pub(crate) fn has_lost_texts(&self) -> bool {
        self.tokenizer.lock().has_lost_texts()
    }

    /// Fails while the rules or the keys cannot be read.
    pub fn check_open(&self) -> Result<(), Error> {
        self.blocked.lock().clone().map_or(Ok(()), Err)
    }

    /// Reads the rules and the keys again according to `schedule`, and whenever permissions change. Blocks the session
    /// if that is denied, if they are invalid, or if no node has answered within the offline limit.
    pub async fn keep_current(&self, permissions: Rights, schedule: Schedule) -> Infallible {
        let mut permissions_for_people = permissions.clone();
        let forget_people = async {
            loop {
                permissions_for_people.changed(DECISION_LIFETIME).await;
                self.people.forget();
            }
        };
        let reload = async {
            let mut renewal = Renewal::new(permissions, schedule);
            loop {
                match renewal.next(load(&self.rule_set, &self.client, &self.options)).await {
                    // A file with the stand-ins of two keys, or of two versions of the rules, would not join with itself.
                    renewal::Outcome::Renewed((_, keys))
                        if !self.options.serves_prompts && keys.version != self.first_keys_version =>
                    {
                        self.set_blocked(Some(Error::new(Code::Conflict, "its keys have changed; start again")));
                    }
                    renewal::Outcome::Renewed((rules, _))
                        if !self.options.serves_prompts && self.with_rules(|first| *first != rules) =>
                    {
                        self.set_blocked(Some(Error::new(Code::Conflict, "its rules have changed; start again")));
                    }
                    renewal::Outcome::Renewed((rules, keys)) => {
                        self.tokenizer.lock().update(rules, keys.into_keys());
                        self.set_blocked(None);
                    }
                    renewal::Outcome::Failed(error) if error.is_temporary() => {}
                    renewal::Outcome::Denied(error)
                    | renewal::Outcome::Failed(error)
                    | renewal::Outcome::Lapsed(error) => {
                        self.set_blocked(Some(error));
                    }
                }
            }
        };
        tokio::select! {
            never = forget_people => never,
            never = reload => never,
        }
    }

    fn set_blocked(&self, reason: Option<Error>) {
        let rule_set = &self.rule_set;
        match (std::mem::replace(&mut *self.blocked.lock(), reason.clone()), reason) {
            (None, Some(error)) => self.print(&format!("symbolon blocked the data of {rule_set}: {}", error.message)),
            (Some(_), None) => self.print(&format!("symbolon restored access to the data of {rule_set}")),
            _ => {}
        }
    }

    fn print(&self, message: &str) {
        (self.options.print)(&printable(message));
    }

    /// Prints the notices about fields since the last call.
    pub(crate) fn report_notices(&self) {
        let mut fields: BTreeMap<NoticeKind, Vec<String>> = BTreeMap::new();
        for notice in self.tokenizer.lock().take_notices() {
            fields.entry(notice.kind).or_default().push(notice.field);
        }
        for (kind, fields) in fields {
            self.print(&format!(
                "note: {} {}: {}",
                self.rule_set,
                kind.description(),
                fields.join(", ")
            ));
        }
    }

    /// Tells the user, once, that the nodes deny some people. An erased person needs no message.
    pub(crate) fn report_denials(&self, refusals: &[Error]) {
        let denial = refusals.iter().find(|refusal| refusal.code != Code::NotFound);
        if let Some(denial) = denial.filter(|_| !self.has_reported_denial.swap(true, Ordering::Relaxed)) {
            self.print(&format!("warning: some records are left out: {}", denial.message));
        }
    }

    /// Tells the user, once, that a response which is shown has lost records, for these reasons.
    pub(crate) fn report_short_lists(&self, refusals: &[Error]) {
        let is_short = !refusals.is_empty() && self.with_rules(|rules| !rules.keeps_positions && !rules.writes_fhir());
        if is_short && !self.has_reported_short_list.swap(true, Ordering::Relaxed) {
            self.print(&format!(
                "warning: a response lacks records that may not be shown. If the client takes a short page for the last, \
                 add keep_positions = true at the top of {}",
                self.rule_set.path("rules")
            ));
        }
    }

    /// Returns the fields of dates or numbers in which some values have had the wrong form since the last call.
    pub(crate) fn take_wrong_forms(&self) -> Vec<(String, FormCounts)> {
        let mut tokenizer = self.tokenizer.lock();
        let fields = tokenizer.fields_with_wrong_forms();
        let fields = fields.map(|(field, counts)| (printable(field), counts)).collect();
        tokenizer.reset_counts();
        fields
    }

    /// Tokenizes the records that have arrived in `reader`. `input` names them in errors.
    pub(crate) async fn tokenize_records(
        &self,
        reader: &mut RecordReader,
        input: &str,
        origin: &Origin,
    ) -> Result<Batch, Error> {
        let (mut batch, mut output) = (Batch::default(), String::new());
        // Stored people are looked up concurrently, so their records must be planned together.
        let count_max = match self.options.serves_prompts || self.tokenizer.lock().keys().stores_people() {
            true => usize::MAX,
            false => RECORDS_PER_STEP,
        };
        loop {
            let documents = self
                .plan(reader, count_max, origin, &mut batch)
                .map_err(|error| refused(input, &error))?;
            let is_last_step = documents.len() < count_max;
            let outcomes = self.tokenize(&documents, origin, &mut batch).await?;
            for (document, outcome) in documents.into_iter().zip(outcomes) {
                batch.shown_count += usize::from(matches!(outcome, Outcome::Shown(_)) && document.has_values());
                reader.write(&document, &outcome, &mut output);
            }
            if is_last_step {
                break;
            }
        }
        reader
            .check_encodable(&output)
            .map_err(|error| refused(input, &error))?;
        batch.bytes = reader.encode(output);
        Ok(batch)
    }

    fn plan(
        &self,
        reader: &mut RecordReader,
        count_max: usize,
        origin: &Origin,
        batch: &mut Batch,
    ) -> Result<Vec<Document>, symbolon_tokenizer::Error> {
        let mut tokenizer = self.tokenizer.lock();
        if tokenizer.keys().version() == KeyVersion::Two {
            reader.expect_unknown_headers();
        }
        let mut documents = Vec::new();
        while documents.len() < count_max
            && let Some(record) = reader.next_record(&|cell| tokenizer.header_score(cell))?
        {
            let document = origin.plan(record, &mut tokenizer);
            batch.removed_fields.append(&mut tokenizer.take_removed_fields());
            documents.push(document);
        }
        Ok(documents)
    }

    /// Tokenizes several documents. Fails if all of them are left out.
    pub async fn tokenize_values(&self, values: Vec<Value>, origin: &Origin) -> Result<TokenizedValues, Error> {
        let mut batch = Batch::default();
        let plan = |value: Value| {
            let mut tokenizer = self.tokenizer.lock();
            let document = origin.plan(value.into(), &mut tokenizer);
            batch.removed_fields.append(&mut tokenizer.take_removed_fields());
            document
        };
        let documents: Vec<Document> = values.into_iter().map(plan).collect();

        let mut outcomes = self.tokenize(&documents, origin, &mut batch).await?;
        self.report_notices();
        self.report_denials(&batch.refusals);
        if outcomes.iter().any(|outcome| matches!(outcome, Outcome::Shown(_))) {
            self.report_short_lists(&batch.refusals);
        }
        // A part without a person may describe the one before it, or pair with a list by position.
        if documents.len() > 1 && !batch.refusals.is_empty() {
            for (document, outcome) in documents.iter().zip(&mut outcomes) {
                if document.has_only_unowned_values() {
                    *outcome = Outcome::LeftOut;
                    batch.removed_fields.insert("(parts)".to_owned());
                }
            }
        }
        let shown = outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Shown(value) => Some(value.to_json()),
            Outcome::LeftOut => None,
        });
        let values = TokenizedValues {
            documents: shown.collect(),
            removed_fields: batch.removed_fields,
        };
        batch
            .refusals
            .pop()
            .filter(|_| values.documents.is_empty())
            .map_or(Ok(values), Err)
    }

    /// Returns the outcome for each document, and adds to `batch` what is left out.
    async fn tokenize(
        &self,
        documents: &[Document],
        origin: &Origin,
        batch: &mut Batch,
    ) -> Result<Vec<Outcome>, Error> {
        self.check_open()?;
        let mut lookups = origin.lookups();
        let stores_people = self.tokenizer.lock().keys().stores_people();
        let mut refusals = self.look_up_people(documents, &mut lookups).await?;
        if self.options.finder.is_some() {
            let is_shown = |person| !stores_people || lookups.people.contains_key(&person);
            let version = self.tokenizer.lock().keys().version();
            let messages = documents.iter().filter(|_| self.options.serves_prompts);
            let texts = documents
                .iter()
                .flat_map(Document::texts)
                .chain(messages.flat_map(|document| document.messages(origin.has_failed, version)))
                .filter(|(_, person)| person.is_none_or(is_shown));
            let texts = texts.map(|(text, _)| text.to_owned()).collect();
            let started_at = Instant::now();
            self.find_names(texts, &mut lookups).await?;
            // Somebody may have been erased in the meantime.
            if started_at.elapsed() > QUICK_SEARCH_MAX {
                refusals = self.look_up_people(documents, &mut lookups).await?;
            }
        }
        if !refusals.is_empty() {
            batch.removed_fields.insert("(records)".to_owned());
        }
        batch.refusals.append(&mut refusals);

        let tokenize = |document| {
            let (mut tokenizer, mut stand_ins) = (self.tokenizer.lock(), Vec::new());
            let outcome = tokenizer.tokenize(document, &lookups, &mut stand_ins);
            batch.removed_fields.append(&mut tokenizer.take_removed_fields());
            origin.share_links(&mut stand_ins);
            let is_needed = matches!(outcome, Outcome::Shown(_)) && (stores_people || origin.issued.is_some());
            (outcome, if is_needed { stand_ins } else { Vec::new() })
        };
        let (outcomes, stand_ins): (Vec<Outcome>, Vec<Vec<StandIn>>) = documents.iter().map(tokenize).unzip();
        self.give_out(stand_ins, origin.issued.as_slice(), IssuedStandIns::remember)
            .await?;
        let omission = documents.iter().find_map(Document::omission);
        if let Some(omission) = omission.filter(|_| batch.refusals.iter().all(|refusal| refusal.code == Code::NotFound))
        {
            batch.refusals.insert(0, explain_omission(omission));
        }
        Ok(outcomes)
    }

    /// Puts the stored people of `documents` into `lookups`, and returns why any are missing.
    async fn look_up_people(&self, documents: &[Document], lookups: &mut Lookups) -> Result<Vec<Error>, Error> {
        let mut refusals = Vec::new();
        if self.tokenizer.lock().keys().stores_people() {
            let ids = Ids::in_documents(documents, self.tokenizer.lock().keys());
            lookups.people.clear();
            for (token, decision) in ids.decide(&self.people).await? {
                match decision {
                    Ok(person) => drop(lookups.people.insert(token, person)),
                    Err(refusal) => refusals.push(refusal),
                }
            }
        }
        Ok(refusals)
    }

    async fn find_names(&self, texts: Vec<String>, lookups: &mut Lookups) -> Result<(), Error> {
        if let Some(finder) = &self.options.finder {
            for text in texts.iter().filter(|text| text.len() <= TEXT_BYTES_MAX) {
                let text = unescape(text).into_owned();
                let ranges = finder.find(&text).await?;
                lookups.names.insert(text, ranges);
            }
        }
        Ok(())
    }

    /// Does what must happen before stand-ins are shown.
    async fn give_out(
        &self,
        stand_ins: Vec<Vec<StandIn>>,
        receivers: &[SharedStandIns],
        remember: fn(&mut IssuedStandIns, Vec<StandIn>),
    ) -> Result<(), Error> {
        let stores_people = self.tokenizer.lock().keys().stores_people();
        if stores_people {
            self.people.store_values(&stand_ins).await?;
        }
        let mut all_stand_ins = self.all_stand_ins.lock().clone();
        for neighbour in self.neighbours() {
            all_stand_ins.extend(neighbour.all_stand_ins.lock().iter().cloned());
            let mut tokenizer = neighbour.tokenizer.lock();
            stand_ins
                .iter()
                .for_each(|stand_ins| tokenizer.remember_foreign(stand_ins));
        }
        for other in all_stand_ins
            .iter()
            .filter(|other| !receivers.iter().any(|receiver| Arc::ptr_eq(receiver, other)))
        {
            stand_ins
                .iter()
                .for_each(|stand_ins| other.lock().remember_foreign(stand_ins));
        }
        if let Some((last, others)) = receivers.split_last() {
            for stand_ins in stand_ins {
                others
                    .iter()
                    .for_each(|issued| remember(&mut issued.lock(), stand_ins.clone()));
                remember(&mut last.lock(), stand_ins);
            }
        }
        self.check_open()
    }

    /// Returns the stand-in for a link in a header.
    pub(crate) fn tokenize_link(&self, link: &str, origin: &Origin) -> Result<String, Error> {
        self.check_open()?;
        let lookups = origin.lookups();
        let mut stand_ins = Vec::new();
        let shown = self.tokenizer.lock().tokenize_link(link, &lookups, &mut stand_ins);
        origin.share_links(&mut stand_ins);
        if let Some(issued) = &origin.issued {
            issued.lock().remember(stand_ins);
        }
        Ok(shown)
    }

    /// Returns the stand-in for an entity tag or a cursor. If it `may_be_counter`, a short number stays.
    pub(crate) fn tokenize_tag(&self, tag: &str, may_be_counter: bool, origin: &Origin) -> String {
        let mut stand_ins = Vec::new();
        let shown = self.tokenizer.lock().tokenize_tag(tag, may_be_counter, &mut stand_ins);
        if let Some(issued) = &origin.issued {
            issued.lock().remember(stand_ins);
        }
        shown
    }

    /// Replaces known names and patterns in a server's text that belongs to no record.
    pub async fn tokenize_text(&self, text: &str, issued: &SharedStandIns) -> Result<String, Error> {
        self.tokenize_texts(TextSource::Server, std::slice::from_ref(issued), |replace| {
            replace(text)
        })
        .await
    }

    /// Tokenizes a request to a language model. Its values come from the program, so every API may get them back.
    pub(crate) async fn tokenize_prompt(&self, json: &str) -> Result<String, Error> {
        let receivers = self.all_stand_ins.lock().clone();
        self.tokenize_texts(TextSource::Program, &receivers, |replace| {
            prompt::rewrite(json, replace)
        })
        .await
    }

    /// Tokenizes the texts that `rewrite` passes to its argument, and returns its result. It is called twice, first to
    /// collect the texts for the finder.
    async fn tokenize_texts(
        &self,
        source: TextSource,
        receivers: &[SharedStandIns],
        rewrite: impl Fn(prompt::Replacer<'_>) -> Result<String, symbolon_tokenizer::Error>,
    ) -> Result<String, Error> {
        self.check_open()?;
        let is_from_program = matches!(source, TextSource::Program);
        let input = if is_from_program { "the prompt" } else { "the text" };
        let mut lookups = Lookups {
            is_from_program,
            has_only_prompts: receivers.is_empty(),
            ..Lookups::default()
        };
        if self.options.finder.is_some() {
            let mut texts = Vec::new();
            let collected = rewrite(&mut |text| {
                texts.push(text.to_owned());
                Ok(text.to_owned())
            });
            collected.map_err(|error| refused(input, &error))?;
            self.find_names(texts, &mut lookups).await?;
            share_found_names(&mut lookups);
        }
        let mut stand_ins = Vec::new();
        let neighbours = self.neighbours();
        let mut earlier_names = EarlierNames::default();
        let result = rewrite(&mut |text| {
            let text = self
                .tokenizer
                .lock()
                .tokenize_next_text(&mut earlier_names, text, &lookups, &mut stand_ins)?;
            let hide_names = |text: String, other: &Arc<Self>| other.tokenizer.lock().hide_known_names(&text, &lookups);
            neighbours.iter().try_fold(text, hide_names)
        });
        let result = result.map_err(|error| refused(input, &error))?;
        // The name of an erased person is still replaced, but neither stored nor turned back.
        let refusals = self
            .refusals_among(stand_ins.iter().flat_map(|stand_in| stand_in.owners.clone()).collect())
            .await?;
        stand_ins.retain(|stand_in| !stand_in.owners.iter().any(|owner| refusals.contains_key(owner)));
        self.give_out(vec![stand_ins], receivers, IssuedStandIns::remember_from_prompt)
            .await?;
        Ok(result)
    }
}

/// Marks each text that is nothing but a name which the finder has found in another one. The strings of JSON are replaced
/// one by one, but a finder may need the whole document to recognize them.
fn share_found_names(lookups: &mut Lookups) {
    let texts = lookups.names.iter();
    let names = texts.flat_map(|(text, ranges)| ranges.iter().filter_map(|range| text.get(range.clone())));
    for name in names.map(str::to_owned).collect::<BTreeSet<_>>() {
        if let Some(ranges) = lookups.names.get_mut(&name) {
            ranges.push(0..name.len());
        }
    }
}

/// Returns the error for a record that is left out although the nodes deny nobody.
fn explain_omission(Notice { kind, field }: &Notice) -> Error {
    let field = printable(field);
    match kind {
        NoticeKind::UnknownResource => usage("the type of this resource is not in FHIR R4, and no rule shows any of its elements"),
        NoticeKind::Modified => usage("a resource has a modifier that the rules cannot keep")
            .next("add a rule for a flag that R4 does not define; a modifierExtension cannot be tokenized"),
        NoticeKind::TwoIds => usage(format!("it is unclear whether 'id' or '{field}' says whose record it is")).next(
            format!("if it is '{field}', add --rule '{field}=person' with symbolon data add --replace; otherwise give it the kind id, and include the person's name"),
        ),
        NoticeKind::JoinedIds => usage("a record has the ids of two tables, so it is unclear whose it is")
            .next("give the person's id a name of its own, as in SELECT p.id AS patient_id, and the kind person"),
        NoticeKind::Account => usage("it is unclear whether the 'id' of an account is a patient's or an employee's")
            .next("state \"people\" or \"nobody\" for this path or tool under [sources] in the rules"),
        NoticeKind::UnknownForm => usage(
            "it is unclear whether a record's 'id' is a person's, because neither person_record nor other_records in the \
             rules has all its fields; for a person, request the birthday too",
        )
        .next("pass such a record as a sample to symbolon data add --replace"),
        _ => Error::new(
            Code::Denied,
            format!("the person of a record with '{field}' cannot be identified; include the field that says whose it is"),
        )
        .next("use a rule set without --store for data that is not about people"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_the_finder_has_found_in_a_document_is_also_one_on_its_own() {
        let mut lookups = Lookups::default();
        for (text, range) in [(r#"{"by":"Ada"}"#, Some(7..10)), ("Ada", None), ("Bob", None)] {
            lookups.names.insert(text.to_owned(), range.into_iter().collect());
        }
        share_found_names(&mut lookups);
        assert_eq!(lookups.names["Ada"].first(), Some(&(0..3)));
        assert!(lookups.names["Bob"].is_empty());
    }
}
