//! The use of one rule set by one command: joins the tokenizer with the cluster and the finder.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::printable;
use symbolon_client::{Client, Rights};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{
    Document, IssuedStandIns, Keys, Lookups, NoticeKind, Outcome, RecordReader, Rules, StandIn, Tokenizer, prompt,
};
use symbolon_wire::Code;
use symbolon_wire::codes::Exit;

use crate::people::{DECISION_LIFETIME, People};
use crate::{Finder, RuleSet};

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
    people: People,
    /// The reason why no data may be shown at present.
    blocked: Mutex<Option<Error>>,
    has_reported_denial: AtomicBool,
}

/// The output for some records.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) bytes: Vec<u8>,
    /// The number of people's records that are shown.
    pub(crate) shown_count: usize,
    /// The reason for each person whose records are left out.
    pub(crate) refusals: Vec<Error>,
}

/// Converts the tokenizer's reason for refusing `input`.
pub(crate) fn refused(input: &str, error: &symbolon_tokenizer::Error) -> Error {
    usage(format!("{input} was refused: {error}"))
}

async fn load(rule_set: &RuleSet, client: &Client, options: &SessionOptions) -> Result<(Rules, Keys), Error> {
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
    Ok((rules, keys?.into_keys()))
}

impl Session {
    /// Reads the rules and the keys of `rule_set`.
    pub async fn open(rule_set: &RuleSet, client: &Client, options: SessionOptions) -> Result<Self, Error> {
        let (rules, keys) = load(rule_set, client, &options).await?;
        Ok(Self {
            tokenizer: Mutex::new(Tokenizer::new(rules, keys, options.serves_prompts)),
            people: People::new(client.clone(), rule_set.clone(), rule_set.purpose(&options.purpose)),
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

    /// Fails while the rules or the keys cannot be read.
    pub fn check_open(&self) -> Result<(), Error> {
        self.blocked.lock().clone().map_or(Ok(()), Err)
    }

    /// Reads the rules and the keys again at each `interval`, and whenever permissions change. Blocks the session if
    /// that is denied, if they are invalid, or if no node has answered for `offline_limit`.
    pub async fn keep_current(
        &self,
        mut permissions: Rights,
        interval: Duration,
        offline_limit: Duration,
    ) -> Infallible {
        let mut permissions_for_people = permissions.clone();
        let forget_people = async {
            loop {
                permissions_for_people.changed(DECISION_LIFETIME).await;
                self.people.forget();
            }
        };
        let reload = async {
            let mut confirmed_at = Instant::now();
            loop {
                permissions.changed(interval).await;
                let time_left = offline_limit.saturating_sub(confirmed_at.elapsed()).max(interval);
                let result = tokio::time::timeout(time_left, load(&self.rule_set, &self.client, &self.options)).await;
                match result.unwrap_or_else(|_| Err(Error::new(Code::Timeout, "no node answers"))) {
                    Ok((rules, keys)) => {
                        self.tokenizer.lock().update(rules, keys);
                        self.set_blocked(None);
                        confirmed_at = Instant::now();
                    }
                    Err(error) if is_outage(&error) && confirmed_at.elapsed() < offline_limit => {}
                    Err(error) => self.set_blocked(Some(error)),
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
            self.print(&format!(
                "warning: the records of some people are left out: {}",
                denial.message
            ));
        }
    }

    /// Returns the fields of dates or numbers in which no value had the right form.
    pub(crate) fn unusable_fields(&self) -> Vec<String> {
        self.tokenizer.lock().unusable_fields().map(printable).collect()
    }

    /// Tokenizes the records that have arrived in `reader`. `input` names them in errors.
    pub(crate) async fn tokenize_records(
        &self,
        reader: &mut RecordReader,
        input: &str,
        issued: Option<&Mutex<IssuedStandIns>>,
    ) -> Result<Batch, Error> {
        let documents = self.plan(reader).map_err(|error| refused(input, &error))?;
        let (outcomes, refusals) = self.tokenize(&documents, issued).await?;
        let (mut output, mut shown_count) = (String::new(), 0);
        for (document, outcome) in documents.iter().zip(&outcomes) {
            reader.write(document, outcome, &mut output);
            shown_count += usize::from(matches!(outcome, Outcome::Shown(_)) && document.people().next().is_some());
        }
        Ok(Batch {
            bytes: reader.encode(output),
            shown_count,
            refusals,
        })
    }

    fn plan(&self, reader: &mut RecordReader) -> Result<Vec<Document>, symbolon_tokenizer::Error> {
        let mut tokenizer = self.tokenizer.lock();
        let mut documents = Vec::new();
        while let Some(record) = reader.next_record(&|cell| tokenizer.header_score(cell))? {
            documents.push(tokenizer.plan(record));
        }
        Ok(documents)
    }

    /// Tokenizes several documents, and returns them as JSON. Fails if all of them are left out.
    pub async fn tokenize_values(
        &self,
        values: Vec<Value>,
        issued: &Mutex<IssuedStandIns>,
    ) -> Result<Vec<String>, Error> {
        let documents: Vec<Document> = values
            .into_iter()
            .map(|value| self.tokenizer.lock().plan(value.into()))
            .collect();
        let (outcomes, mut refusals) = self.tokenize(&documents, Some(issued)).await?;
        self.report_notices();
        self.report_denials(&refusals);
        let shown = outcomes.iter().filter_map(|outcome| match outcome {
            Outcome::Shown(value) => Some(value.to_json()),
            Outcome::LeftOut => None,
        });
        let shown: Vec<String> = shown.collect();
        refusals.pop().filter(|_| shown.is_empty()).map_or(Ok(shown), Err)
    }

    /// Returns the outcome for each document, and the reason for each person who is left out.
    async fn tokenize(
        &self,
        documents: &[Document],
        issued: Option<&Mutex<IssuedStandIns>>,
    ) -> Result<(Vec<Outcome>, Vec<Error>), Error> {
        self.check_open()?;
        let mut lookups = Lookups::default();
        let mut refusals = Vec::new();
        let stores_people = self.tokenizer.lock().keys().stores_people();
        if stores_people {
            let tokens: BTreeSet<_> = documents.iter().flat_map(Document::people).collect();
            for (token, decision) in self.people.decide(tokens).await? {
                match decision {
                    Ok(person) => drop(lookups.people.insert(token, person)),
                    Err(refusal) => refusals.push(refusal),
                }
            }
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
            let mut stand_ins = Vec::new();
            let outcome = self.tokenizer.lock().tokenize(document, &lookups, &mut stand_ins);
            let is_needed = matches!(outcome, Outcome::Shown(_)) && (stores_people || issued.is_some());
            (outcome, if is_needed { stand_ins } else { Vec::new() })
        };
        let (outcomes, stand_ins): (Vec<Outcome>, Vec<Vec<StandIn>>) = documents.iter().map(tokenize).unzip();
        self.give_out(stand_ins, issued).await?;
        if refusals.is_empty() && outcomes.iter().any(|outcome| matches!(outcome, Outcome::LeftOut)) {
            refusals.push(Error::new(Code::Denied, "a record's person cannot be identified"));
        }
        Ok((outcomes, refusals))
    }

    async fn find_names(&self, texts: Vec<String>, lookups: &mut Lookups) -> Result<(), Error> {
        if let Some(finder) = &self.options.finder {
            for text in texts {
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
        issued: Option<&Mutex<IssuedStandIns>>,
    ) -> Result<(), Error> {
        let stores_people = self.tokenizer.lock().keys().stores_people();
        if stores_people {
            self.people.store_values(&stand_ins).await?;
        }
        if let Some(issued) = issued {
            stand_ins
                .into_iter()
                .for_each(|stand_ins| issued.lock().remember(stand_ins));
        }
        self.check_open()
    }

    /// Returns the stand-in for a link in a header.
    pub(crate) fn tokenize_link(&self, link: &str, issued: &Mutex<IssuedStandIns>) -> Result<String, Error> {
        self.check_open()?;
        let mut stand_ins = Vec::new();
        let shown = self.tokenizer.lock().tokenize_link(link, &mut stand_ins);
        issued.lock().remember(stand_ins);
        Ok(shown)
    }

    /// Replaces known names and patterns in a text that belongs to no record.
    pub async fn tokenize_text(&self, text: &str) -> Result<String, Error> {
        self.tokenize_texts("the text", |replace| replace(text)).await
    }

    /// Tokenizes the texts that `rewrite` passes to its argument, and returns its result. It is called twice, first to
    /// collect the texts for the finder.
    pub(crate) async fn tokenize_texts(
        &self,
        input: &str,
        rewrite: impl Fn(prompt::Replacer<'_>) -> Result<String, symbolon_tokenizer::Error>,
    ) -> Result<String, Error> {
        self.check_open()?;
        let mut lookups = Lookups::default();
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
        self.give_out(vec![stand_ins], None).await?;
        Ok(result)
    }
}

/// Returns whether `error` means that the nodes could not decide.
pub(crate) fn is_outage(error: &Error) -> bool {
    matches!(
        error.code.exit(),
        Exit::Unavailable | Exit::Timeout | Exit::OutcomeUnknown
    )
}
