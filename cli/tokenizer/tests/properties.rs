//! Properties that hold for any input. Each test fails with its seeded bug.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use symbolon_tokenizer::{Error, KeyVersion, TokenizedFile};
use time::{Date, Month};

use crate::{Run, blank, rules};

const ALL_KINDS: &str =
    "p=person; n=name; a=alias; i=id; u=number; b=birthday; d=date; l=link; r=reference; x=remove; k=keep; t=text";

/// Generates documents whose members have the names in [`ALL_KINDS`], or no rule, and whose values are still empty.
fn shapes() -> impl Strategy<Value = Value> {
    Just(Value::Null).prop_recursive(4, 40, 8, |inner| {
        let members = prop::collection::btree_map("[pnaiubdlrxktyz_]", inner.clone(), 0..8);
        prop_oneof![
            1 => prop::collection::vec(inner, 0..3).prop_map(Value::Array),
            3 => members.prop_map(|members| members.into_iter().collect()),
        ]
    })
}

/// Gives each value of a shape its own mark, and lists each mark with its member's name.
fn mark(shape: &mut Value, name: &str, form: &str, marks: &mut Vec<(String, String)>) {
    match shape {
        Value::Array(items) => items.iter_mut().for_each(|item| mark(item, name, form, marks)),
        Value::Object(members) => members
            .iter_mut()
            .for_each(|(name, value)| mark(value, name, form, marks)),
        value => {
            let mark = format!("98765{:04}", marks.len());
            *value = form.replace('#', &mark).into();
            marks.push((name.to_owned(), mark));
        }
    }
}

fn parse_date(text: &Value) -> Date {
    let parts: Vec<i32> = text
        .as_str()
        .unwrap()
        .split('-')
        .map(|part| part.parse().unwrap())
        .collect();
    Date::from_calendar_date(parts[0], Month::try_from(parts[1] as u8).unwrap(), parts[2] as u8).unwrap()
}

/// Generates names with the characters that formats escape.
fn names() -> impl Strategy<Value = String> {
    ("[A-ZÉ][a-zëñ]{3,6}", "( |, | \"| '|; |\n)", "[A-ZÖ][a-zß]{4,6}")
        .prop_map(|(given, gap, family)| given + &gap + &family)
}

/// Returns `text` as JSON with only ASCII, as Python's bytes, in a URL, or in HTML.
fn escape(text: &str, form: u8) -> String {
    let escape_sign = |sign: char| {
        let bytes = |prefix: &str| {
            sign.to_string()
                .bytes()
                .map(|byte| format!("{prefix}{byte:02x}"))
                .collect()
        };
        match (form, sign) {
            _ if sign.is_ascii_alphanumeric() => sign.to_string(),
            (0 | 1, '\n') => "\\n".to_owned(),
            (0 | 1, '\\' | '"') => format!("\\{sign}"),
            (0 | 1 | 3, ' '..='~') if sign != '&' => sign.to_string(),
            (0, _) => format!("\\u{:04x}", u32::from(sign)),
            (1, _) => bytes("\\x"),
            (2, _) => bytes("%"),
            _ => format!("&#{};", u32::from(sign)),
        }
    };
    text.chars().map(escape_sign).collect()
}

fn table(rows: &[Vec<String>], separator: char) -> String {
    let quote = |cell: &String| match cell.contains([separator, '"', '\n']) {
        true => format!("\"{}\"", cell.replace('"', "\"\"")),
        false => cell.clone(),
    };
    let line = |row: &Vec<String>| row.iter().map(quote).collect::<Vec<_>>().join(&separator.to_string()) + "\n";
    rows.iter().map(line).collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 200,
        max_shrink_iters: 200,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn only_kept_values_and_free_text_pass_unchanged(
        shape in shapes(),
        form in prop::sample::select(vec!["#", "Ada #", "2026-03-01 #", "https://#:x@h/#?#", "Patient/#", "x#?y", "Type?#"]),
    ) {
        let (mut document, mut marks) = (json!([shape]), Vec::new());
        mark(&mut document, "", form, &mut marks);
        let output = Run::new(ALL_KINDS).hide(&document.to_string());
        for (name, mark) in marks {
            prop_assert!(name == "k" || name == "t" || !output.contains(&mark), "{name} in {output}");
        }
    }

    #[test]
    fn different_numbers_stay_different(start in "[1-9][0-9]{3,17}") {
        let numbers: Vec<String> = (0..10).map(|digit| format!("0{start}-{digit}")).collect();
        let output = Run::new("u=number").json(&json!({ "u": numbers }));
        let shown: BTreeSet<&str> = output["u"].as_array().unwrap().iter().map(|number| number.as_str().unwrap()).collect();
        prop_assert_eq!(shown.len(), 10);
        for number in shown {
            prop_assert!(number.len() == start.len() + 3 && number.starts_with('0') && !number.starts_with("00"), "{number}");
        }
    }

    #[test]
    fn the_dates_of_a_person_keep_their_intervals(id in "[a-z]{5}", days in [2_441_000..2_465_000, 2_416_000..2_440_000]) {
        let dates = days.map(|day| Date::from_julian_day(day).unwrap());
        let mut run = Run::new("p=person; d=date; b=birthday");
        let outputs = dates.map(|date| run.json(&json!({"p": id, "d": date.to_string(), "b": date.to_string()})));
        let shifted = outputs.each_ref().map(|output| parse_date(&output["d"]));
        prop_assert_eq!(shifted[1] - shifted[0], dates[1] - dates[0]);
        prop_assert!((1..=365).contains(&(dates[0] - shifted[0]).whole_days()));
        let birthday = parse_date(&outputs[0]["b"]);
        prop_assert!(birthday != dates[0] && birthday.year() == dates[0].year());
    }

    #[test]
    fn only_stand_ins_that_were_given_out_are_turned_back(names in ["A[a-z]{1,9}", "B[a-z]{1,9}"], ssn in 100_000_000..999_999_999_u64) {
        let [mut run, mut other_run] = [(); 2].map(|()| Run::new("p=person; n=name; u=number"));
        let own = run.json(&json!({"p": 1, "n": names[0], "u": ssn.to_string()}));
        let foreign = other_run.json(&json!({"p": 1, "n": names[1], "u": (ssn + 1).to_string()}));
        let mut restore = |value: &Value| run.issued.restore(value.as_str().unwrap());
        prop_assert_eq!((restore(&own["n"]), restore(&own["u"])), (Ok(names[0].clone()), Ok(ssn.to_string())));
        prop_assert!(matches!(restore(&foreign["n"]), Err(Error::UnknownToken(_))));
        prop_assert_eq!(json!(restore(&foreign["u"]).unwrap()), foreign["u"].clone());
    }

    #[test]
    fn measurements_ids_and_times_pass_through_a_prompt_unchanged(
        floats in prop::collection::vec(prop_oneof![0.0..1.0, -1e3..1e6, any::<f64>()], 50),
        uuids in prop::collection::vec("[0-9]{8}-0[0-9]{3}-4[0-9]{3}-[89][0-9]{3}-[0-9]{12}", 10),
        hash in "[0-9a-f]{40,64}",
        time in "20[0-9]{2}-0[1-9]-1[0-9][T ]1[0-9]:[0-5][0-9]:[0-5][0-9](\\.[0-9]{3,9})?(Z| ?[+-](0[0-9]|10):?00)?",
        epoch in "1[0-9]{9}([0-9]{3}){0,3}",
        separator in prop::sample::select(vec![" ", ",", ", ", "\n"]),
    ) {
        let mut run = Run::new("p=person; n=name");
        run.json(&json!({"p": format!("{:.0}", f64::abs(floats[0]) % 1e6), "n": "Ada"}));
        let floats = floats.iter().map(|float| format!("{float:?}"));
        let text = floats.chain(uuids).chain([hash, time, epoch]).collect::<Vec<_>>().join(separator);
        prop_assert_eq!(run.prompt(&text), text);
    }

    #[test]
    fn a_known_value_is_replaced_under_any_escaping(name in names(), forms in prop::collection::vec(0..4_u8, 0..4)) {
        let mut run = Run::new("p=person; n=name");
        run.json(&json!({"p": 1, "n": name}));
        let escaped = |text: &str| forms.iter().fold(text.to_owned(), |text, form| escape(&text, *form));
        let shown = run.prompt(&format!("Summarize: {}", escaped(&format!("\n{name}\n123-45-6789\n"))));
        let around = escaped("\n");
        prop_assert_eq!(blank(&shown), format!("Summarize: {around}_{around}771-53-6827{around}"));
    }

    #[test]
    fn no_event_precedes_its_persons_birth(
        id in "[a-z]{5}",
        birth in 2_441_000..2_460_000,
        age in 0..400,
        lengths in [prop::sample::select(vec![4, 7, 10, 10]), prop::sample::select(vec![4, 7, 10, 10])],
    ) {
        let [born, event] = [birth, birth + age].map(|day| Date::from_julian_day(day).unwrap().to_string());
        let mut run = Run::with_keys(rules("p=person; d=date; b=birthday"), false, KeyVersion::Two);
        let output = run.json(&json!({"p": id, "b": born[..lengths[0]], "d": event[..lengths[1]]}));
        let [born, event] = ["b", "d"].map(|field| &output[field].as_str().unwrap()[..lengths[0].min(lengths[1])]);
        prop_assert!(born <= event, "{output}");
        if lengths == [10, 10] {
            prop_assert_eq!((parse_date(&output["d"]) - parse_date(&output["b"])).whole_days(), i64::from(age));
        }
    }

    #[test]
    fn revealing_a_hidden_table_gives_the_same_table(
        people in prop::collection::vec((names(), "[ -~]{0,6}[a-z]"), 1..5),
        separator in prop::sample::select(vec![',', ';', '\t']),
    ) {
        let mut rows = vec![["p", "n", "k"].map(str::to_owned).to_vec()];
        rows.extend((1..).zip(people).map(|(id, (name, kept))| vec![format!("{id}"), name, kept]));
        let input = table(&rows, separator);
        let mut run = Run::new("p=person; n=name; k=keep");
        let hidden = run.hide(&input);
        let tokens = symbolon_tokenizer::find_tokens(&hidden).map(|range| &hidden[range]);
        let values = tokens.map(|token| (token.to_owned(), run.issued.restore(token).unwrap())).collect();
        let revealed = TokenizedFile::decode(hidden.as_bytes()).unwrap().reveal(&values).unwrap();
        let mut reader = Run::new("p=keep; n=keep; k=keep");
        let without_quotes = |text: String| text.replace('"', "");
        prop_assert_eq!(without_quotes(reader.hide(&String::from_utf8(revealed.bytes).unwrap())), without_quotes(input));
    }

    #[test]
    fn a_restored_value_never_returns(
        name in names(),
        form in 0..4_u8,
        place in prop::sample::select(vec![r#"{"k":#}"#, r#"{"p":2,"n":"Ada","t":#}"#, r#"{#:{"k":1}}"#, r#"{"k":[#],#:1}"#]),
    ) {
        let mut run = Run::new(ALL_KINDS);
        let shown = run.json(&json!({"p": 1, "n": name, "u": "123-45-6789"}));
        for field in ["n", "u"] {
            let value = run.issued.restore(shown[field].as_str().unwrap()).unwrap();
            let _request = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
            let echo = json!(format!("no {}", escape(&value.to_uppercase(), form))).to_string();
            let output = run.hide(&place.replace('#', &echo)) + &format!("{:?}", run.tokenizer.take_removed_fields());
            prop_assert!(!output.contains(&echo[4..]), "{output}");
        }
    }

    #[test]
    fn an_erased_person_never_appears_in_any_order_or_selection_of_columns(
        order in Just(vec![0, 1, 2, 3]).prop_shuffle(),
        has_ids in any::<bool>(),
    ) {
        let mut run = Run::with_rules(rules("patient=person; mrn=person; n=name; k=keep"), true);
        ["M-1", "2", "M-2"].into_iter().for_each(|id| run.release(id));
        let rows = [["patient", "mrn", "n", "k"], ["1", "M-1", "Ada", "Sepsis"], ["2", "M-2", "Bob", "Flu"]];
        let columns = || order.iter().filter(|column| has_ids || **column > 1);
        let rows: Vec<Vec<String>> = rows.iter().map(|row| columns().map(|column| row[*column].to_owned()).collect()).collect();
        let output = run.hide(&table(&rows, ','));
        prop_assert!(!output.contains("Sepsis") && output.contains("Flu") == has_ids, "{output}");
    }

    #[test]
    fn no_value_changes_the_statement_around_it(
        name in prop_oneof![Just("O'Brien'; DROP TABLE patients; --".to_owned()), "[a-zë][ -~’]{0,4}[a-z]"],
    ) {
        let mut run = Run::new("p=person; n=name");
        let token = run.json(&json!({"p": 1, "n": name}))["n"].as_str().unwrap().to_owned();
        prop_assert_eq!(run.issued.restore(&token), Ok(name.clone()));
        match run.issued.restore(&format!("SELECT 1 WHERE name = '{token}'")) {
            Ok(statement) => {
                prop_assert_eq!(&statement, &format!("SELECT 1 WHERE name = '{name}'"));
                prop_assert!(!name.contains(['\'', '"', '\\', ';', '$', '`', '/', '%']) && !name.contains("--"), "{statement}");
            }
            Err(error) => prop_assert_eq!(error, Error::UnsafeValue(token)),
        }
    }
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
