//! `data reveal`: turns the tokens of people and their names in a text back into values.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use futures::{StreamExt as _, stream};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{format_count, say, write_bytes};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::waiting::Waiting;
use symbolon_client::Client;
use symbolon_tokenizer::{
    Markup, PersonToken, RECORD_BYTES_MAX, RevealedFile, TokenizedFile, find_tokens, is_name_token, long_salesforce_id,
    usual_spelling, with_usual_prefixes,
};
use symbolon_wire::Code;

use crate::RuleSet;
use crate::input::{Input, parse_encoding};
use crate::people::{CONCURRENT_PEOPLE, People, Values};
use crate::related_ids::Relation;
use crate::session::refused;

/// The options of `symbolon data reveal`.
#[derive(Debug, Args)]
pub struct Reveal {
    /// Name of the rule set
    name: RuleSet,
    /// Text file with data tokens, or - for standard input
    file: PathBuf,
    /// Encoding of a file that is neither Unicode nor Windows-1252, such as windows-1250
    #[arg(long, value_parser = parse_encoding, value_name = "NAME")]
    encoding: Option<String>,
    /// Reason for the access, recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    purpose: String,
    /// How long to wait for an approval.
    #[command(flatten)]
    waiting: Waiting,
}

/// Runs `symbolon data reveal`. It prints the text even if some people cannot be revealed, and then fails.
pub async fn reveal(reveal: &Reveal, client: &Client) -> Result<(), Error> {
    let mut file = read_file(Input::open(&reveal.file)?, reveal.encoding.as_deref()).await?;
    let extension = reveal.file.extension().map(|extension| extension.to_ascii_lowercase());
    (file.is_table, file.markup) = match extension.as_ref().and_then(|extension| extension.to_str()) {
        Some("csv" | "tsv") => (Some(true), None),
        Some("html" | "htm") => (Some(false), Some(Markup::Html)),
        Some("xml") => (Some(false), Some(Markup::Xml)),
        Some("md") => (Some(false), Some(Markup::Markdown)),
        Some("eml") => (Some(false), None),
        _ => (None, None),
    };
    file.is_json =
        extension.is_some_and(|extension| ["json", "jsonl", "ndjson"].iter().any(|other| extension == *other));
    let text = file.text();
    let tokens: BTreeSet<PersonToken> = find_tokens(text).filter_map(|range| text[range].parse().ok()).collect();
    let names = find_tokens(text)
        .map(|range| &text[range])
        .filter(|token| is_name_token(token));
    let named_people: BTreeSet<PersonToken> = names.filter_map(|token| token.parse().ok()).collect();
    let has_other_case = find_tokens(&with_usual_prefixes(text)).count() > find_tokens(text).count();
    let people = People::new(
        client.clone(),
        reveal.name.clone(),
        reveal.name.purpose(&reveal.purpose),
    );
    let read_values = async |token: PersonToken| {
        let attempt = async || {
            let values = people.read_values(&people.read(token).await?).await?;
            check_related_people(client, &reveal.name, &people, (token, &values)).await?;
            Ok(values)
        };
        reveal
            .waiting
            .until_approved(client, attempt)
            .await
            .map_err(|error| match error.code {
                Code::NotFound => Error::new(Code::NotFound, format!("{token} cannot be revealed"))
                    .because(format!(
                        "the person was erased, or has had no record in the rule set {}",
                        reveal.name
                    ))
                    .next("check the rule set's name, and that it was added with --store"),
                _ => error,
            })
    };
    let results = stream::iter(tokens.clone())
        .map(read_values)
        .buffered(CONCURRENT_PEOPLE);
    let (mut values, mut failures) = (Values::new(), Vec::new());
    let mut unknown = Vec::new();
    for (token, result) in tokens
        .iter()
        .zip(while_waiting("reading", results.collect::<Vec<_>>()).await)
    {
        match result {
            Ok(person_values) => values.extend(person_values),
            // A name outside any record, such as a practitioner's, has the form of a person's token.
            Err(error) if error.code == Code::NotFound && !named_people.contains(token) => unknown.push(error),
            Err(error) => failures.push(error),
        }
    }
    if values.is_empty() {
        failures.append(&mut unknown);
    }

    let RevealedFile { bytes, remaining_count } = file.reveal(&values).map_err(|error| refused("the file", &error))?;
    if failures.is_empty() || !values.is_empty() {
        write_bytes(&bytes)?;
        say("warning: only names and people's ids are revealed. Dates and numbers can still be stand-ins");
        if remaining_count > 0 {
            say(&format!(
                "note: {} unchanged",
                format_count(remaining_count, "token is", "tokens are")
            ));
        }
    }
    if has_other_case {
        say("warning: tokens that do not begin with TKN in capitals are unchanged; restore their case first");
    }
    let other_count = failures.len().saturating_sub(1);
    match failures.into_iter().min_by_key(|error| error.code == Code::NotFound) {
        Some(error) if other_count > 0 => Err(error.because(format!(
            "{} failed too",
            format_count(other_count, "other person", "other people")
        ))),
        error => error.map_or(Ok(()), Err),
    }
}

/// Fails if `person` was erased under another spelling of their id, because a run may have stored this one during the
/// erasure. An unusual spelling and a list also need the permission for the ids that they stand for.
async fn check_related_people(
    client: &Client,
    rule_set: &RuleSet,
    people: &People,
    (person, values): (PersonToken, &Values),
) -> Result<(), Error> {
    let id = values
        .get(&person.to_string())
        .or_else(|| values.get(&person.integer()));
    // A kept id is not stored, so any of its spellings could be the usual one.
    let may_be_unusual = id.is_none_or(|id| usual_spelling(id).or_else(|| long_salesforce_id(id)).is_some());
    for other in Relation::Spelling.find(client, rule_set, person).await? {
        match people.read(other).await {
            // The user may be permitted to read this person's key, but not that of a rare spelling.
            Err(error) if may_be_unusual || !matches!(error.code, Code::Denied | Code::ApprovalMissing) => {
                return Err(error);
            }
            _ => {}
        }
    }
    for item in Relation::HasItem.find(client, rule_set, person).await? {
        people.read(item).await?;
    }
    Ok(())
}

async fn read_file(mut input: Input<'_>, encoding: Option<&str>) -> Result<TokenizedFile, Error> {
    let mut bytes = Vec::new();
    loop {
        let chunk = input.next_chunk().await?;
        if chunk.is_empty() {
            break;
        }
        bytes.extend(chunk);
        if bytes.len() > RECORD_BYTES_MAX {
            return Err(
                usage(format!("{} is larger than {} MiB", input.name, RECORD_BYTES_MAX >> 20)).next("split it"),
            );
        }
    }
    TokenizedFile::decode_with(&bytes, encoding).map_err(|_| {
        usage(format!("{} is not text", input.name))
            .next("export it as plain text, CSV or JSON, in UTF-8, or add --encoding")
    })
}
