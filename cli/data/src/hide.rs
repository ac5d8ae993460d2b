//! `data hide`: tokenizes files.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::{format_count, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_client::Client;
use symbolon_client::renewal::Schedule;
use symbolon_tokenizer::{FormCounts, Format, RecordReader, Rules};
use symbolon_wire::Code;

use crate::Origin;
use crate::input::{Input, TableOptions, begins_with_patient, check_not_output};
use crate::session::{Batch, refused};
use crate::{Finder, RuleSet, Session, SessionOptions};

/// How often the rules are read again, and how long they are used while no node answers.
const RELOAD_SCHEDULE: Schedule = Schedule {
    interval: Duration::from_secs(30),
    offline_limit: Some(Duration::from_secs(300)),
};

/// The options of `symbolon data hide`.
#[derive(Debug, Args)]
pub struct Hide {
    /// Name of the rule set
    name: RuleSet,
    /// JSON, NDJSON or CSV file, or - for standard input; several files must all be JSON
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Read this file first, only to learn the names to replace in free text (repeatable)
    #[arg(long, value_name = "FILE")]
    names_from: Vec<PathBuf>,
    #[command(flatten)]
    tables: TableOptions,
    /// Fail if the policies deny any person, instead of leaving their records out
    #[arg(long)]
    fail_if_denied: bool,
    /// Program that finds further names in free text
    #[arg(long, value_name = "PROGRAM")]
    finder: Option<String>,
    /// Reason for the access, recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    purpose: String,
}

/// What becomes of a file's tokenized records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Discarded,
    Alone,
    WithOtherFiles,
}

/// What has become of the people in the files.
#[derive(Default)]
struct Tally {
    shown_count: usize,
    has_erased_people: bool,
    first_denial: Option<Error>,
}

/// Runs `symbolon data hide`.
pub async fn hide(hide: &Hide, client: &Client) -> Result<(), Error> {
    check_not_output(hide.files.iter().chain(&hide.names_from).map(PathBuf::as_path))?;
    let finder = match &hide.finder {
        Some(command) => Some(Arc::new(
            while_waiting("starting the finder", Finder::start(command)).await?,
        )),
        None => None,
    };
    let options = SessionOptions {
        purpose: hide.purpose.clone(),
        finder,
        serves_prompts: false,
        print: say,
    };
    let permissions = client.rights().await;
    let session = while_waiting("reading the rules", Session::open(&hide.name, client, options)).await?;
    if session.has_wrong_ages() {
        say(&format!(
            "warning: ages are wrong by up to two years, and can be negative, because {} moves birthdays independently of \
             other dates. A new rule set keeps them right",
            hide.name
        ));
    }
    tokio::select! {
        result = hide_files(hide, &session) => result,
        never = session.keep_current(permissions, RELOAD_SCHEDULE) => match never {},
    }
}

async fn hide_files(hide: &Hide, session: &Session) -> Result<(), Error> {
    let mut tally = Tally::default();
    let output = match hide.files.len() {
        1 => Output::Alone,
        _ => Output::WithOtherFiles,
    };
    if hide.files.len() + hide.names_from.len() > 1 {
        session.remember_more_people();
    }
    // The shell puts a bulk export's conditions before its patients.
    let is_fhir = session.with_rules(Rules::writes_fhir);
    let has_patients = |path: &&PathBuf| is_fhir && hide.files.len() > 1 && begins_with_patient(path, &hide.tables);
    let later_files = hide.files.iter().skip_while(has_patients);
    let patient_files: Vec<&PathBuf> = later_files
        .filter(|path| has_patients(path) && !hide.names_from.contains(path))
        .collect();
    let name_files = hide
        .names_from
        .iter()
        .chain(patient_files)
        .map(|path| (path, Output::Discarded));
    for (path, output) in name_files.chain(hide.files.iter().map(|path| (path, output))) {
        let mut reader = hide.tables.new_reader();
        let mut input = Input::open(path)?;
        let is_complete = copy(session, &mut input, &mut reader, output, &mut tally).await?;
        if !is_complete {
            return Ok(());
        }
        reader
            .notes()
            .for_each(|note| say(&format!("note: {}: {note}", input.name)));
        if output == Output::Discarded {
            session.take_wrong_forms();
            session.tokenizer.lock().forget_unruled_fields();
        }
        // A failed export must not pass for an empty table.
        if reader.format().is_none() {
            return Err(usage(format!("{} is empty", input.name)));
        }
    }
    session.report_notices();
    for field in session.tokenizer.lock().fields_with_common_day().map(printable) {
        say(&format!(
            "warning: most people have the same day in {field}, so its moved dates reveal their real birthdays and other dates. \
             To prevent that: symbolon data add {} --replace --rule '{field}=remove'",
            hide.name
        ));
    }
    if tally.has_erased_people {
        say("note: the records of erased people were left out");
    }
    match tally.first_denial {
        Some(denial) if tally.shown_count == 0 || hide.fail_if_denied => return Err(denial),
        denial => session.report_denials(denial.as_slice()),
    }
    if session.has_lost_texts() {
        return Err(usage("the output lacks some notes, or the texts of some codes")
            .because("one JSON document is too large, or there are too many people to remember all their names")
            .next("write a JSON array as NDJSON, with jq -c '.[]'; pass up to 250,000 patients in a file of their own, with --names-from"));
    }
    let mut unusable = Vec::new();
    for (field, counts) in session.take_wrong_forms() {
        let FormCounts {
            fitting,
            wrong,
            swapped,
            numbers,
            years,
            is_confirmed,
            has_ambiguous,
        } = counts;
        match fitting {
            0 => unusable.push(field),
            // A few numbers of days look like years.
            _ if fitting == years && numbers > fitting => unusable.push(field),
            // In such a file, three dates in five have a day above 12.
            _ if 4 * swapped > fitting + wrong || swapped > 0 && has_ambiguous && !is_confirmed => {
                return Err(usage(format!("the dates in {field} are wrong in the output"))
                    .because(format!(
                        "{swapped} of them fit the rule only if the day and the month change places"
                    ))
                    .next(format!(
                        "symbolon edit {}, and state this file's format",
                        hide.name.path("rules")
                    )));
            }
            _ => say(&format!(
                "warning: {field} has lost {wrong} of {} values, which do not fit its rule",
                fitting + wrong
            )),
        }
    }
    if !unusable.is_empty() {
        let fields = format_count(unusable.len(), "field is", "fields are");
        let path = hide.name.path("rules");
        return Err(usage(format!(
            "{fields} missing from the output, or wrong in it, because no value fits the rule: {}",
            unusable.join(", ")
        ))
        .next(format!(
            "symbolon edit {path}, and state the format, as in \"date MM/DD/YYYY\", or another kind"
        )));
    }
    Ok(())
}

/// Writes the tokenized `input` to standard output. Returns false if that is closed before the end.
async fn copy(
    session: &Session,
    input: &mut Input<'_>,
    reader: &mut RecordReader,
    output: Output,
    tally: &mut Tally,
) -> Result<bool, Error> {
    let progress = progress_bar(input.size);
    loop {
        let chunk = input.next_chunk().await?;
        reader
            .push(&chunk, chunk.is_empty())
            .map_err(|error| refused(&input.name, &error))?;
        if output == Output::WithOtherFiles && reader.format() == Some(Format::Csv) {
            return Err(usage(format!("{} is a table, which needs its own output", input.name))
                .next("pass one file at a time, and the table with the names as --names-from"));
        }
        let mut batch = session
            .tokenize_records(reader, &input.name, &Origin::default())
            .await?;
        if output == Output::Discarded {
            batch = Batch::default();
        }
        tally.shown_count += batch.shown_count;
        for refusal in batch.refusals {
            match refusal.code {
                Code::NotFound => tally.has_erased_people = true,
                _ => drop(tally.first_denial.get_or_insert(refusal)),
            }
        }
        match io::stdout().write_all(&batch.bytes).and_then(|()| io::stdout().flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(false),
            result => result.map_err(|error| local(format!("cannot write the output: {error}")))?,
        }
        progress.inc(chunk.len() as u64);
        if chunk.is_empty() {
            return Ok(true);
        }
    }
}

/// Returns a progress bar that is drawn only on a terminal that does not also show the output.
fn progress_bar(size: Option<u64>) -> ProgressBar {
    if io::stdout().is_terminal() {
        return ProgressBar::hidden();
    }
    let (bar, template) = match size {
        Some(size) => (
            ProgressBar::new(size),
            "{wide_bar} {bytes} of {total_bytes}, {eta} left",
        ),
        None => (ProgressBar::new_spinner(), "{spinner} {bytes}"),
    };
    // If the library rejects the template, only the style is lost.
    bar.with_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()))
}
