//! The parsers of tokenization: JSON, CSV, events, Python's notation, prompts and rules.

use symbolon_crypto::secret::Secret;
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::proposal::Sample;
use symbolon_tokenizer::{
    Error, Format, IssuedStandIns, KeyVersion, Keys, Lookups, RecordReader, Rules, Tokenizer, prompt, python,
};

/// Rules of every kind. None keeps a value, so that [`VALUE`] must never pass.
const RULES: &str = "[fields]\np = 'person'\nn = 'name'\na = 'alias'\ni = 'id'\nu = 'number'\nb = 'birthday'\n\
                     d = 'date MM/DD/YY'\ns = 'date unix'\nr = 'reference'\nx = 'remove'\n";
/// A value that is neither an identifier nor a part of any stand-in.
const VALUE: &str = "Zoë";

fn tokenizer(rules: &str) -> Tokenizer {
    let key = |byte| Secret::fill(|bytes| bytes.fill(byte));
    Tokenizer::new(
        Rules::parse(rules).expect("valid rules"),
        Keys::new(key(1), key(2), false, KeyVersion::Two),
        true,
    )
}

fn tokenize(
    rules: &str,
    input: &[u8],
    format: Option<Format>,
    chunk_bytes: usize,
) -> Result<(String, Option<Format>), Error> {
    let (mut tokenizer, mut reader) = (tokenizer(rules), RecordReader::new(format));
    let (mut output, mut sample) = (String::new(), Sample::default());
    for chunk in input.chunks(chunk_bytes).chain([&[][..]]) {
        reader.push(chunk, chunk.is_empty())?;
        while let Some(record) = reader.next_record(&|cell| tokenizer.header_score(cell))? {
            sample.add(&record);
            let document = tokenizer.plan(record);
            let outcome = tokenizer.tokenize(&document, &Lookups::default(), &mut Vec::new());
            reader.write(&document, &outcome, &mut output);
        }
    }
    sample.guesses();
    Ok((output, reader.format()))
}

/// Reads a file. JSON stays valid and loses its values, however it is split into chunks.
pub(crate) fn records(data: &[u8]) {
    let _ = tokenize(&format!("{RULES}t = 'text'\nl = 'link'\nk = 'keep'"), data, None, 5);
    let _ = tokenize(RULES, data, Some(Format::Events), 5);
    let _ = tokenize(symbolon_tokenizer::FHIR_RULES, data, None, usize::MAX);
    if let Ok((output, Some(Format::Json))) = tokenize(RULES, data, None, usize::MAX) {
        let mut documents = serde_json::Deserializer::from_str(&output).into_iter::<serde_json::Value>();
        assert!(documents.all(|document| document.is_ok()), "{output}");
        assert!(!output.contains(&format!(":\"{VALUE}")), "{output}");
        if data.is_ascii() {
            assert_eq!(tokenize(RULES, data, None, 3), Ok((output, Some(Format::Json))));
        }
    }
}

/// Reads a text as rules, as Python's notation, as a prompt and as a request.
pub(crate) fn texts(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(rules) = Rules::parse(&text) {
        assert_eq!(
            Rules::parse(&rules.to_toml()).map(|again| again.iter().count()),
            Ok(rules.iter().count())
        );
    }
    if let Ok(value) = python::parse(&text) {
        assert!(!matches!(Value::parse(&value.to_json()), Err(Error::InvalidJson(_))));
    }
    let (mut tokenizer, lookups, mut stand_ins) = (tokenizer(RULES), Lookups::default(), Vec::new());
    let patient = Value::parse(r#"{"p":1,"n":"Zoë Strauß","u":"123-45-6789"}"#).expect("valid JSON");
    let document = tokenizer.plan(patient.into());
    tokenizer.tokenize(&document, &lookups, &mut stand_ins);
    let mut replace = |text: &str| tokenizer.tokenize_text(text, &lookups, &mut stand_ins);
    assert!(replace(&text).is_ok());
    let rewritten = prompt::rewrite(&text, &mut replace);
    let mut issued = IssuedStandIns::default();
    issued.remember(stand_ins);
    let _ = (issued.restore_path(&text), issued.restore_form(&text, true));
    for json in [rewritten, issued.restore_json(&text)].into_iter().flatten() {
        assert!(!matches!(Value::parse(&json), Err(Error::InvalidJson(_))) || Value::parse(&text).is_err());
    }
}
