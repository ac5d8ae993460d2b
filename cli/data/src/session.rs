//! The use of one rule set by one command: joins the tokenizer with the cluster and the finder.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::printable;
use symbolon_client::renewal::{self, Renewal, Schedule};
use symbolon_client::{Client, Rights};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{
    Document, FormCounts, IssuedStandIns, KeyVersion, Lookups, NoticeKind, Outcome, PersonToken, RecordReader, Rules,
    StandIn, TEXT_BYTES_MAX, Tokenizer, prompt, unescape,
};
use symbolon_wire::Code;

use crate::named_people::PEOPLE_MAX;
use crate::people::{DECISION_LIFETIME, People};
use crate::related_ids::Ids;
use crate::rule_set::StoredKeys;
use crate::{Finder, Origin, RuleSet, SharedStandIns, named_people};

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
    tokenizer: Mutex<Tokenizer>,
    first_keys_version: u64,
    people: People,
    /// The stand-ins of each API and server. They all turn back those of prompts.
    all_stand_ins: Mutex<Vec<SharedStandIns>>,
    /// The reason why no data may be shown at present.
    blocked: Mutex<Option<Error>>,
    has_reported_denial: AtomicBool,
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
            rule_set: rule_set.clone(),
            client: client.clone(),
            options,
            blocked: Mutex::new(None),
            has_reported_denial: AtomicBool::new(false),
        })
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
        origin
            .restored_texts
            .extend(restored.iter().map(|value| value.value().to_owned()));
        origin
            .restored_values
            .push(self.tokenizer.lock().expect_echoes(restored, origin.may_write)?);
        Ok(result)
    }

    /// Turns the stand-ins in a request's JSON back, and notes the people whom it names. `subject` is its path or tool.
    pub fn restore_json(
        &self,
        origin: &mut Origin,
        subject: &str,
        json: &str,
    ) -> Result<String, symbolon_tokenizer::Error> {
        let restored = self.restore(origin, |issued| issued.restore_json(json))?;
        subject.clone_into(&mut origin.subject);
        self.with_rules(|rules| named_people::in_json(&restored, subject, rules, &mut origin.named_people));
        Ok(restored)
    }

    /// Fails if a request has the values of a person who was erased or denied after the program got their stand-ins, or
    /// if it names more people than can be checked.
    pub async fn check_owners(&self, origin: &Origin) -> Result<(), Error> {
        if origin.named_people.len() > PEOPLE_MAX && self.tokenizer.lock().keys().stores_people() {
            return Err(usage(format!(
                "a request may name at most {PEOPLE_MAX} people; split it"
            )));
        }
        let refusals = self.refusals_among(origin.owners.clone()).await?;
        refusals.into_values().next().map_or(Ok(()), Err)
    }

    /// Fails if a write names a person by a number that this run has not given out. It could be a stand-in from an earlier
    /// run, and so another person's real id. The rule sets of earlier releases accepted it.
    pub fn check_numbers_of_write(&self, origin: &Origin) -> Result<(), Error> {
        let tokenizer = self.tokenizer.lock();
        let is_checked = tokenizer.keys().version() == KeyVersion::Two && tokenizer.rules().have_person_numbers();
        let is_unknown =
            |id: &String| tokenizer.keys().person_shown_as(id).is_some() && !origin.restored_texts.contains(id);
        match is_checked && origin.named_people.iter().any(is_unknown) {
            true => Err(usage(
                "this write names a person by a number that this run has not given out, and that could be another person's \
                 real id; fetch the record again",
            )),
            false => Ok(()),
        }
    }

    /// Returns those of `people` whose keys the nodes do not release, with the reasons.
    async fn refusals_among(&self, people: BTreeSet<PersonToken>) -> Result<BTreeMap<PersonToken, Error>, Error> {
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

    /// Returns whether texts were removed only because there were too many people to remember.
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

    /// Returns the fields of dates or numbers in which some values have had the wrong form since the last call.
    pub(crate) fn take_wrong_forms(&self) -> Vec<(String, FormCounts)> {
        let mut tokenizer = self.tokenizer.lock();
        let fields = tokenizer.fields_with_wrong_forms();
        let fields = fields.map(|(field, counts)| (printable(field), counts)).collect();
        tokenizer.reset_form_counts();
        fields
    }

    /// Tokenizes the records that have arrived in `reader`. `input` names them in errors.
    pub(crate) async fn tokenize_records(
        &self,
        reader: &mut RecordReader,
        input: &str,
        origin: &Origin,
    ) -> Result<Batch, Error> {
        let mut batch = Batch::default();
        let documents = self
            .plan(reader, origin, &mut batch)
            .map_err(|error| refused(input, &error))?;
        let outcomes = self.tokenize(&documents, origin, &mut batch).await?;
        let mut output = String::new();
        for (document, outcome) in documents.into_iter().zip(outcomes) {
            batch.shown_count += usize::from(matches!(outcome, Outcome::Shown(_)) && document.has_values());
            reader.write(&document, &outcome, &mut output);
        }
        batch.bytes = reader.encode(output);
        Ok(batch)
    }

    fn plan(
        &self,
        reader: &mut RecordReader,
        origin: &Origin,
        batch: &mut Batch,
    ) -> Result<Vec<Document>, symbolon_tokenizer::Error> {
        let mut tokenizer = self.tokenizer.lock();
        let mut documents = Vec::new();
        while let Some(record) = reader.next_record(&|cell| tokenizer.header_score(cell))? {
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

        let outcomes = self.tokenize(&documents, origin, &mut batch).await?;
        self.report_notices();
        self.report_denials(&batch.refusals);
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
        if stores_people {
            let ids = Ids::in_documents(documents, self.tokenizer.lock().keys());
            for (token, decision) in ids.decide(&self.people).await? {
                match decision {
                    Ok(person) => drop(lookups.people.insert(token, person)),
                    Err(refusal) => batch.refusals.push(refusal),
                }
            }
        }
        if !batch.refusals.is_empty() {
            batch.removed_fields.insert("(records)".to_owned());
        }
        if self.options.finder.is_some() {
            let is_shown = |person| !stores_people || lookups.people.contains_key(&person);
            let texts = documents
                .iter()
                .flat_map(Document::texts)
                .filter(|(_, person)| person.is_none_or(is_shown));
            let texts = texts.map(|(text, _)| text.to_owned()).collect();
            self.find_names(texts, &mut lookups).await?;
        }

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
        let all_stand_ins = self.all_stand_ins.lock().clone();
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

    /// Returns the stand-in for an entity tag.
    pub(crate) fn tokenize_version(&self, tag: &str, origin: &Origin) -> String {
        let mut stand_ins = Vec::new();
        let shown = self.tokenizer.lock().tokenize_version(tag, &mut stand_ins);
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
        }
        let mut stand_ins = Vec::new();
        let result = rewrite(&mut |text| self.tokenizer.lock().tokenize_text(text, &lookups, &mut stand_ins));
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

/// Returns the error for a record that is left out although the nodes deny nobody.
fn explain_omission(reason: NoticeKind) -> Error {
    match reason {
        NoticeKind::Modified => usage("a resource has a modifier that the rules cannot keep")
            .next("add a rule for a flag that R4 does not define; a modifierExtension cannot be tokenized"),
        _ => Error::new(
            Code::Denied,
            "a record's person cannot be identified; include the field that says whose it is",
        )
        .next("use a rule set without --store for data that is not about people"),
    }
}
