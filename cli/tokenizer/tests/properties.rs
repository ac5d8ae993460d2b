//! Properties that hold for any input. Each test fails with its seeded bug.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use symbolon_tokenizer::Error;
use time::{Date, Month};

use crate::Run;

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
    fn the_dates_of_a_person_keep_their_intervals(id in "[a-z]{5}", days in [2_400_000..2_500_000, 2_400_000..2_500_000]) {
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
        let restore = |value: &Value| run.issued.restore(value.as_str().unwrap());
        prop_assert_eq!((restore(&own["n"]), restore(&own["u"])), (Ok(names[0].clone()), Ok(ssn.to_string())));
        prop_assert!(matches!(restore(&foreign["n"]), Err(Error::UnknownToken(_))));
        prop_assert_eq!(json!(restore(&foreign["u"]).unwrap()), foreign["u"].clone());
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
