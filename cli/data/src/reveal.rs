//! `data reveal`: turns the tokens of people and their names in a text back into values.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use futures::{StreamExt as _, stream};
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{format_count, say, write_all};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::waiting::Waiting;
use symbolon_client::Client;
use symbolon_tokenizer::{PersonToken, RECORD_BYTES_MAX, find_tokens};
use symbolon_wire::Code;

use crate::RuleSet;
use crate::input::Input;
use crate::people::{CONCURRENT_PEOPLE, People, Values};

/// The options of `symbolon data reveal`.
#[derive(Debug, Args)]
pub struct Reveal {
    /// Name of the rule set
    name: RuleSet,
    /// Text file with data tokens, or - for standard input
    file: PathBuf,
    /// Reason for the access, recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    purpose: String,
    /// How long to wait for an approval.
    #[command(flatten)]
    waiting: Waiting,
}

/// Runs `symbolon data reveal`. It prints the text even if some people cannot be revealed, and then fails.
pub async fn reveal(reveal: &Reveal, client: &Client) -> Result<(), Error> {
    let text = read_text(Input::open(&reveal.file)?).await?;
    let tokens: BTreeSet<PersonToken> = find_tokens(&text)
        .filter_map(|range| text[range].parse().ok())
        .collect();
    let people = People::new(
        client.clone(),
        reveal.name.clone(),
        reveal.name.purpose(&reveal.purpose),
    );
    let read_values = async |token: PersonToken| {
        let attempt = async || people.read_values(&people.read(token).await?).await;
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
    let results = stream::iter(tokens).map(read_values).buffered(CONCURRENT_PEOPLE);
    let (mut values, mut failures) = (Values::new(), Vec::new());
    for result in while_waiting("reading", results.collect::<Vec<_>>()).await {
        match result {
            Ok(person_values) => values.extend(person_values),
            Err(error) => failures.push(error),
        }
    }

    let (revealed, remaining_count) = replace_tokens(&text, &values);
    if failures.is_empty() || !values.is_empty() {
        write_all(&revealed)?;
        say("warning: only names and people's ids are revealed. Dates and numbers can still be stand-ins");
        if remaining_count > 0 {
            say(&format!(
                "note: {} unchanged",
                format_count(remaining_count, "token is", "tokens are")
            ));
        }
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

async fn read_text(mut input: Input<'_>) -> Result<String, Error> {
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
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| usage(format!("{} is not UTF-8 text", input.name)).next("export it as plain text, CSV or JSON"))
}

/// Returns `text` with the known `values`, and the number of other tokens. In JSON, the values are escaped.
fn replace_tokens(text: &str, values: &Values) -> (String, usize) {
    let mut documents = serde_json::Deserializer::from_str(text).into_iter::<serde::de::IgnoredAny>();
    let is_json = documents.all(|document| document.is_ok());
    let (mut output, mut position, mut remaining_count) = (String::new(), 0, 0);
    for range in find_tokens(text) {
        // Models sometimes change the case.
        let value = values.get(&text[range.clone()].to_ascii_lowercase().replacen("tkn", "TKN", 1));
        // A name's token whose end is damaged begins with the token of the person's id.
        let token = &text[range.clone()];
        let is_damaged = token.matches('-').count() == 1
            && text[range.end..]
                .strip_prefix('-')
                .is_some_and(|rest| rest.starts_with(char::is_alphanumeric));
        let Some(value) = value.filter(|_| !is_damaged) else {
            remaining_count += 1;
            continue;
        };
        let quoted = serde_json::Value::from(value.as_str()).to_string();
        output.extend([
            &text[position..range.start],
            if is_json { &quoted[1..quoted.len() - 1] } else { value },
        ]);
        position = range.end;
    }
    (output + &text[position..], remaining_count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_token_is_not_revealed_as_the_id_of_its_person() {
        let values = [("TKN-vmdinaeltzj6", "12345"), ("TKN-vmdinaeltzj6-fd6deq", "Ada")];
        let values = values.map(|(token, value)| (token.to_owned(), value.to_owned())).into();
        assert_eq!(
            replace_tokens(
                "TKN-vmdinaeltzj6 TKN-vmdinaeltzj6-fd6deq-like TKN-vmdinaeltzj6-fd6d",
                &values
            ),
            ("12345 Ada-like TKN-vmdinaeltzj6-fd6d".to_owned(), 1)
        );
    }
}
