//! The stand-in for each kind of value, and the records to which values belong.

use serde_json::{Value, json};
use symbolon_tokenizer::{Error, FHIR_RULES, KeyVersion, Keys, NoticeKind, Outcome, Rules, json};

use crate::{Run, blank, key, rules};

/// The vectors in the specification come from an independent implementation in Python.
#[test]
fn the_vectors_of_the_specification_hold() {
    let specification = include_str!("../../../docs/specs/tokenization.md");
    let table = specification.split_once("## Vectors").unwrap().1;
    let rows: Vec<Vec<&str>> = table
        .lines()
        .filter(|line| line.starts_with("| `"))
        .map(|line| line.split('`').collect())
        .collect();
    assert!(rows.len() > 12);
    for row in rows {
        let (kind, value, expected) = (row[1], row[3], row[5]);
        let version = if row[2].contains("version 1") {
            KeyVersion::One
        } else {
            KeyVersion::Two
        };
        let output = Run::with_keys(rules(&format!("id=person; value={kind}")), false, version)
            .json(&json!({"id": 12345, "value": value}));
        assert_eq!(output["value"], expected, "{kind} {value}");
    }
}

#[test]
fn with_stored_keys_a_record_needs_its_key() {
    let mut run = Run::with_rules(rules("id=person keep; name=name; total=keep"), true);
    run.release("12345");
    let (known, other) = (
        json!({"id": "12345", "name": "John Smith"}),
        json!({"id": "2", "name": "Ada"}),
    );
    let shown = json!({"id": "12345", "name": "TKN-vmdinaeltzj6-6sf6qc"});
    assert_eq!(
        run.json(&json!({"total": 2, "data": [other, known]})),
        json!({"total": 2, "data": [shown]})
    );
    assert_eq!(run.json(&json!({"data": [{"entry": other}]})), json!({"data": []}));
    assert_eq!(run.hide(&json!({"total": 1, "data": other}).to_string()), "");
    assert_eq!(run.hide("id,name\n2,Ada\n"), "id,name\n");
    assert_eq!(run.tokenizer.take_notices(), []);
    assert_eq!(run.hide("name\nAda\n"), "name\n");
    assert_eq!(run.tokenizer.take_notices()[0].kind, NoticeKind::NoPersonField);
    assert_eq!(
        run.json(&json!({"total": 1, "data": [{"name": "Ada"}]})),
        json!({"total": 1, "data": []})
    );
}

#[test]
fn a_record_needs_a_stored_key_however_it_names_its_person() {
    let mut run = Run::with_rules(rules("data.id=person keep; patient=person keep; code=keep"), true);
    run.release("1");
    for record in [
        json!({"id": "1", "patient": "2", "code": "E11"}),
        json!({"patient": ["1", "2"], "code": "E11"}),
        json!({"id": "1", "patient": "1.23457E+11", "code": "E11"}),
    ] {
        assert_eq!(run.json(&json!({"data": [record]})), json!({"data": []}));
    }
    assert_eq!(
        run.hide("patient,code\n1.23457E+11,E11\n1,I10\n"),
        "patient,code\n1,I10\n"
    );
    let map = json!({"first": {"patient": "1"}, "second": {"patient": "2"}});
    assert_eq!(run.json(&map), json!({"first": {"patient": "1"}}));

    run.tokenizer.update(
        Rules::parse(FHIR_RULES).unwrap(),
        Keys::new(key(0), key(32), true, KeyVersion::Two),
    );
    let about = |subject: &str| json!({"resourceType": "Condition", "subject": {"reference": subject}});
    let meeting =
        |actor: &str| json!({"resourceType": "Appointment", "participant": [{"actor": {"reference": actor}}]});
    for (resource, is_shown) in [
        (meeting("Patient/1"), true),
        (meeting("Patient/2"), false),
        (about("Location/2"), true),
        (about("Device/2"), false),
        (about("Encounter/2"), false),
        (about("urn:uuid:2"), false),
        (about("Patient?identifier=2"), false),
    ] {
        let entries = json!([{"resource": resource}, {"fullUrl": "Patient/2"}, {"resource": about("Patient/1")}]);
        let output = run.json(&json!({"resourceType": "Bundle", "entry": entries}));
        assert_eq!(
            output["entry"].as_array().unwrap().len(),
            1 + usize::from(is_shown),
            "{resource}"
        );
    }
}

#[test]
fn a_column_is_removed_with_its_parent() {
    let output = Run::new("address=remove; state=keep").hide("state,address.state\nopen,Ohio\n");
    assert_eq!(output, "state,address.state\nopen,\n");
}

#[test]
fn dates_keep_their_format_and_nothing_else_passes_with_them() {
    for (kind, value, expected) in [
        ("date", "2026-03-01T10:15:00+02:00", json!("2025-05-27T10:15:00+02:00")),
        ("date", "1.3.2026 10:15", json!("27.05.2025 10:15")),
        ("date", "March 1, 2026", json!("May 27, 2025")),
        ("date MM/DD/YYYY", "3/1/2026 9:05 PM", json!("05/27/2025 9:05 PM")),
        ("date MM/DD/YYYY", "2026-03-01", json!("2025-05-27")),
        ("date DD-MMM-YY", "01-MAR-26", json!("27-May-25")),
        ("date unix", "1772323261", json!("1748304061")),
        ("birthday", "1980-05-15T03:10:00Z", json!("1980-02-02")),
        ("birthday", "1980-02-02", json!("1980-02-03")),
        ("birthday", "1980-05", json!("1980")),
        ("date", "03/01/2026", Value::Null),
        ("date", "2026-02-30", Value::Null),
        ("date", "2026-03-01 John Smith", Value::Null),
        ("date", "2026-03-01 10:00 - 2026-03-02", Value::Null),
    ] {
        let output = Run::new(&format!("id=person; day={kind}")).json(&json!({"id": "12345", "day": value}));
        assert_eq!(output["day"], expected, "{value}");
    }
}

#[test]
fn json_numbers_keep_their_type_and_their_digits() {
    let mut run = Run::new("id=person; ssn=number; amount=keep");
    assert_eq!(
        run.hide(r#"{"id":12345.0,"ssn":123456789,"amount":9007199254740993.10}"#),
        "{\"id\":\"TKN-vmdinaeltzj6\",\"ssn\":771536827,\"amount\":9007199254740993.10}\n"
    );
}

#[test]
fn the_longest_rule_decides_and_everything_else_is_removed_and_named_once() {
    let mut run =
        Run::new("display=alias; coding.display=keep; Customer.Id=person; id=id; meta=remove; done=keep; ssn=number");
    let input = json!({
        "object": "customer", "ID": "c1", "display": "Ada", "Coding": [{"dis_play": "Flu"}], "ward": "3", "ssn": "12",
        "meta": {"done": true}, "done": {"_": "Ada"}, "opt_outs": {"ada@example.org": {"done": true}, "Ada B": "x"},
    });
    let expected =
        json!({"ID": "_", "display": "_", "Coding": [{"dis_play": "Flu"}], "opt_outs": {"_": {"done": true}}});
    for _ in 0..2 {
        assert_eq!(
            serde_json::from_str::<Value>(&blank(&run.hide(&input.to_string()))).unwrap(),
            expected
        );
    }
    let mut notices = run.tokenizer.take_notices();
    notices.sort();
    let notices: Vec<_> = notices
        .iter()
        .map(|notice| (notice.kind, notice.field.as_str()))
        .collect();
    let no_rule = ["(unnamed)", "_", "object", "ward"].map(|field| (NoticeKind::NoRule, field));
    let others = [(NoticeKind::WrongForm, "ssn"), (NoticeKind::ValueAsName, "(unnamed)")];
    assert_eq!(notices, [&no_rule[..], &others].concat());
}

#[test]
fn tables_join_on_people_and_on_ids() {
    let mut run = Run::new("Id=person; PATIENT=person; ENCOUNTER=id");
    let mut cells = |table: &str| -> Vec<String> {
        run.hide(table)
            .lines()
            .nth(1)
            .unwrap()
            .split(',')
            .map(str::to_owned)
            .collect()
    };
    let (patient, encounter) = (cells("Id\np1\n"), cells("Id,PATIENT\ne1,p1\n"));
    assert_eq!(cells("PATIENT,ENCOUNTER\np1,e1\n"), [&*patient[0], &encounter[0]]);
    assert_eq!(encounter[1], patient[0]);
}

#[test]
fn a_placeholder_or_a_rounded_number_is_nobodys_id() {
    let output = Run::new("id=person; day=date").hide("id,day\nNULL,2026-03-01\n1.23457E+11,2026-03-01\n");
    assert_eq!(output, "id,day\n,\n,\n");
}

#[test]
fn a_rounded_number_is_recognized_however_a_program_writes_it() {
    let mut run = Run::new("id=person keep; code=keep");
    for (id, is_rounded) in [
        ("1.23457e+11", true),
        ("1.23457E11", true),
        ("1,2e11", true),
        ("123e456", false),
        ("E+1", false),
    ] {
        let expected = if is_rounded { "" } else { id };
        assert_eq!(
            run.hide(&format!("id;code\n{id};I10\n")),
            format!("id;code\n{expected};I10\n")
        );
    }
}

#[test]
fn stand_ins_turn_back_in_paths_forms_and_json() {
    let mut run = Run::new("id=person; name=name; ssn=number; zip=number; next=link");
    let link = "https://user:pw@clinic.example/find?family=Smith";
    let shown = run.json(&json!({"id": "a/b", "name": "O'Brien", "ssn": "123-45-6789", "zip": "80331", "next": link}));
    let text = |field: &str| shown[field].as_str().unwrap();
    assert_eq!(blank(text("next")), "https://clinic.example/_");
    assert_eq!(
        run.issued
            .link(text("next").rsplit('/').next().unwrap())
            .unwrap()
            .address,
        link
    );
    assert_eq!(
        run.issued.restore_path(&format!("/p%20q/{}", text("id"))).unwrap(),
        "/p%20q/a%2Fb"
    );
    for argument in ["#", "#.json", "0#", "SELECT * FROM p WHERE zip IN (1,#)", "#.0"] {
        let result = run.issued.restore(&argument.replace('#', text("zip")));
        assert!(matches!(result, Err(Error::ShortNumber(_))), "{argument}");
    }
    for quantity in ["0.#", "#.5", "7715.36827"].map(|form| form.replace('#', text("zip"))) {
        assert_eq!(run.issued.restore(&quantity), Ok(quantity));
    }
    let form = format!("a=x+y&name={}&ssn=771+53+6827", text("name").to_uppercase(),);
    let expected = "a=x+y&name=O%27Brien&ssn=123%2045%206789";
    assert_eq!(run.issued.restore_form(&form, false).unwrap(), expected);
    let body = format!(
        r#"{{ "n": ["{}", 771536827, 1.10], "q": "7 771536827 x" }}"#,
        text("name")
    );
    assert_eq!(
        run.issued.restore_json(&body).unwrap(),
        r#"{ "n": ["O'Brien", 123456789, 1.10], "q": "7 123456789 x" }"#
    );
}

#[test]
fn a_stand_in_belongs_to_all_people_of_its_record_and_to_their_usual_spellings() {
    let mut run = Run::with_rules(crate::rules("mrn=person; mother=person; email=id"), true);
    ["007", "8"].into_iter().for_each(|id| run.release(id));
    let shown = run.json(&json!({"mrn": "007", "mother": "8", "email": "a@example.org"}));
    run.issued.restore(shown["email"].as_str().unwrap()).unwrap();
    let expected = ["007", "7", "8"].map(|id| run.tokenizer.keys().person_token(id));
    assert_eq!(run.issued.take_owners(), expected.into());
}

#[test]
fn a_number_in_any_format_and_a_name_in_any_script_turn_back() {
    let mut run = Run::new("id=person; name=name; phone=number");
    for phone in [
        "0171 / 2345678",
        "555–123–4569",
        "0171.1234567",
        "121212+1212",
        "123,456,780",
    ] {
        let shown = run.json(&json!({"id": 7, "name": "प्रिया शर्मा", "phone": phone}));
        let [name, number] = ["name", "phone"].map(|field| shown[field].as_str().unwrap());
        let restored = run.issued.restore(&format!("{name} at {number}"));
        assert_eq!(restored, Ok(format!("प्रिया शर्मा at {phone}")));
    }
}

#[test]
fn a_kept_id_does_not_repeat_a_value_that_was_turned_back() {
    let mut run = Run::new("id=person keep; name=name");
    let name = run.json(&json!({"id": 7, "name": "John Smith"}))["name"].clone();
    run.issued.restore(name.as_str().unwrap()).unwrap();
    let _request = run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap();
    assert_eq!(run.json(&json!({"id": "John Smith"}))["id"], name);
}

#[test]
fn an_erasure_takes_only_its_own_items_from_a_page_and_no_shared_id() {
    let mut run = Run::with_rules(crate::rules("id=person; visit=id; ward=id; of=link; n=keep"), true);
    ["6", "7"].into_iter().for_each(|id| run.release(id));
    let visits = [6, 7, 8].map(|id| json!({"visit": id, "ward": "W1", "patient": {"id": id}}));
    let notes = [7, 8].map(|id| json!({"n": id, "of": format!("https://clinic.example/patients/{id}/")}));
    let page = run.json(&json!({"visits": visits, "notes": notes}));
    assert_eq!(
        ["visits", "notes"].map(|list| page[list].as_array().unwrap().len()),
        [2, 1]
    );
    run.issued.restore(page["visits"][0]["ward"].as_str().unwrap()).unwrap();
    assert!(run.issued.take_owners().is_empty());
}

#[test]
fn a_list_beside_a_patient_is_shown_with_that_patient_s_key() {
    let mut run = Run::with_rules(crate::rules("patient.id=person; id=id; code=keep"), true);
    run.release("1");
    let charts = [1, 2].map(|id| json!({"allergies": [{"id": 9, "code": "Z88.0"}], "patient": {"id": id}}));
    let shown = run.json(&json!(charts));
    assert_eq!(
        (&shown[0]["allergies"][0]["code"], shown.get(1)),
        (&json!("Z88.0"), None)
    );
}

#[test]
fn an_integer_that_turns_back_takes_no_neighbour_with_it() {
    let mut run = Run::new("id=person integer; ssn=number");
    let shown = run.json(&json!({"id": 7, "ssn": "123456789"}));
    let statement = format!("VALUES (0, {}, 0, {})", shown["id"], shown["ssn"].as_str().unwrap());
    assert_eq!(run.issued.restore(&statement).unwrap(), "VALUES (0, 7, 0, 123456789)");
}

#[test]
fn a_damaged_token_never_turns_into_another_value() {
    let mut run = Run::new("id=person; name=name");
    let shown = run.json(&json!({"id": "10001", "name": "White"}));
    let [id, name] = ["id", "name"].map(|field| shown[field].as_str().unwrap());
    for damaged in [&name[..name.len() - 1], &format!("{name}x")] {
        assert!(matches!(run.issued.restore(damaged), Err(Error::UnknownToken(_))));
    }
    assert_eq!(run.issued.restore(&name.to_lowercase()).unwrap(), "White");
    assert_eq!(run.issued.restore(&format!("{id}-notes")).unwrap(), "10001-notes");
}

#[test]
fn rules_survive_their_text_form_and_mistakes_are_named() {
    let rules =
        Rules::parse("allow = ['POST /a']\nfinder = true\n[fields]\ncoding.display = 'keep'\n'Pat.-Nr.' = 'person'")
            .unwrap();
    assert_eq!(Rules::parse(&rules.to_toml()), Ok(rules));
    for (text, expected) in [
        ("[fields]\nname = 'nmae'", "unknown kind 'nmae'"),
        ("[fields]\ndob = 'birthday dd.mm.yyyy'", "invalid date format"),
        ("[fields]\nfirst_name = 'name'\nFirstName = 'keep'", "the same field"),
        ("alow = []\n[fields]", "line 1: unknown field `alow`"),
        ("[fields]\nname = name", "line 2"),
        ("", "missing field `fields`"),
    ] {
        let error = Rules::parse(text).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_placeholder_date_reveals_no_shift_and_a_year_may_have_two_digits_or_four() {
    for (kind, value, expected) in [
        ("date", "9999-12-31", json!("9999-12-31")),
        ("date", "0001-01-01T00:00:00Z", json!("0001-01-01T00:00:00Z")),
        ("birthday", "1900-01-01", json!("1900-01-01")),
        ("date unix", "0", json!("0")),
        ("date unix", "253402214400", json!("253402214400")),
        ("date", "9999-09-09", Value::Null),
        ("birthday", "1970-01-01", Value::Null),
        ("date MM/DD/YYYY", "12/31/99", Value::Null),
        ("date MM/DD/YYYY", "3/1/26", json!("05/27/25")),
        ("date MM/DD/YY", "3/1/2026", json!("05/27/2025")),
        ("date", "2026-03", json!("2025-06")),
    ] {
        let mut run = Run::with_keys(rules(&format!("id=person; day={kind}")), false, KeyVersion::Two);
        assert_eq!(
            run.json(&json!({"id": "12345", "day": value}))["day"],
            expected,
            "{value}"
        );
    }
}

#[test]
fn integer_ids_stay_numbers_join_and_turn_back() {
    let mut run = Run::new("id=person integer; patient=person integer; doctor=person other; visit=id integer");
    let shown = run.json(&json!([{"id": 7, "visit": 3}, {"id": 3, "patient": 7, "doctor": 7}]));
    assert!(shown[0]["id"].is_u64() && shown[0]["id"] == shown[1]["patient"] && shown[0]["id"] == shown[1]["doctor"]);
    assert!(shown[0]["visit"].is_u64() && shown[0]["visit"] == shown[1]["id"]);
    assert_eq!(
        run.issued.restore_json(&shown[0].to_string()).unwrap(),
        r#"{"id":7,"visit":3}"#
    );
}

#[test]
fn a_program_learns_the_removed_fields_but_not_the_keys_of_a_map() {
    let mut run = Run::new("id=person; ssn=number; notes=remove");
    run.json(&json!({"id": 1, "ssn": "x", "notes": "x", "ward": 3, "empty": null, "visitors": {"smith": 1}}));
    assert!(
        run.tokenizer
            .take_removed_fields()
            .iter()
            .eq(["notes", "ssn", "visitors", "ward"])
    );
}

#[test]
fn a_response_without_ids_needs_the_keys_of_the_people_whom_its_request_names() {
    let mut run = Run::with_rules(rules("id=person; code=keep"), true);
    run.release("1");
    for (id, is_shown) in [("1", true), ("2", false)] {
        let mut document = run
            .tokenizer
            .plan(json::Value::parse(r#"{"code":"E11"}"#).unwrap().into());
        document.attribute_to(&[id.to_owned()], false, run.tokenizer.keys());
        let outcome = run.tokenizer.tokenize(&document, &run.lookups, &mut Vec::new());
        assert_eq!(matches!(outcome, Outcome::Shown(_)), is_shown);
    }
}

#[test]
fn a_short_name_is_an_echo_only_for_its_request_or_if_that_could_store_it() {
    for (may_be_stored, later) in [(false, [Some("Low"), Some("low")]), (true, [None, Some("low")])] {
        let mut run = Run::new("id=person; name=name; low=keep");
        let shown = run.json(&json!({"id": 1, "name": "Low"}));
        run.issued.restore(shown["name"].as_str().unwrap()).unwrap();
        let request = run
            .tokenizer
            .expect_echoes(run.issued.take_restored(), may_be_stored)
            .unwrap();
        let mut hide = || blank(run.hide(r#"{"low":["Low","low"]}"#).trim());
        assert_eq!(hide(), r#"{"low":["_","_"]}"#);
        drop(request);
        assert_eq!(hide(), json!({"low": later}).to_string());
        let [own, other] = [1, 2].map(|id| run.json(&json!({"id": id, "low": "Low"}))["low"].take());
        match may_be_stored {
            true => assert!(own == shown["name"] && other.is_null(), "{own} {other}"),
            false => assert!(own == "Low" && other == "Low", "{own} {other}"),
        }
    }
}

#[test]
fn the_id_of_a_visit_is_never_taken_for_its_person() {
    let mut run = Run::with_rules(rules("id=person keep; patient=person keep; day=date; mail=id"), true);
    run.release("1");
    let visits = json!([{"id": 2, "day": "2026-03-01"}, {"id": 3, "day": "2026-03-01"}]);
    let shown = run.json(&json!({"id": 1, "visits": visits}))["visits"].take();
    assert!(
        shown[0]["day"].is_string() && shown[0]["day"] == shown[1]["day"],
        "{shown}"
    );
    assert_eq!(run.hide("id,patient\n1,\n1,NA\n"), "id,patient\n");
    for record in [
        json!({"mail": "a@b.org", "tags": []}),
        json!({"mail": "a@b.org", "people": [{"id": 2}]}),
    ] {
        assert_eq!(run.hide(&record.to_string()), "");
    }
}

#[test]
fn items_keep_their_positions_and_a_partial_beginning_does_not_follow_its_end() {
    let mut run = Run::with_keys(
        rules("id=person; days=date; onset=date; end=date; mail=id"),
        false,
        KeyVersion::Two,
    );
    let shown = run.json(&json!({"id": 12345, "days": ["x", "2026-03-01"], "mail": "NULL"}));
    assert_eq!(
        (&shown["days"], &shown["mail"]),
        (&json!([null, "2025-05-27"]), &json!("NULL"))
    );
    assert_eq!(
        run.json(&json!({"id": 12345, "onset": "2026-03", "end": "2026-03-01"}))["onset"],
        "2025-05"
    );
}

#[test]
fn another_column_called_id_neither_hides_an_erasure_nor_causes_one() {
    let rules = rules("id=person keep; patient=person keep; name=name");
    let mut run = Run::with_keys(rules, true, KeyVersion::Two);
    run.release("1");
    for (table, is_shown) in [
        ("id,id\n2,1\n", false),
        ("id,room.id\n2,1\n", false),
        ("id,room.id\n1,2\n", true),
        ("_id,patient\n2,1\n", true),
    ] {
        assert_eq!(run.hide(table).lines().count() == 2, is_shown, "{table}");
    }
    for (member, is_shown) in [("insurer", true), ("spouse", false)] {
        let record = json!({"id": 1, member: {"id": 2, "name": "Acme"}});
        assert_eq!(!run.hide(&record.to_string()).is_empty(), is_shown, "{member}");
    }
}

#[test]
fn a_stand_in_is_refused_if_it_is_another_apis_or_its_echo_would_be_missed() {
    let mut run = Run::new("id=person; ssn=number");
    let document = run
        .tokenizer
        .plan(json::Value::parse(r#"{"ssn":"123-45-6789"}"#).unwrap().into());
    let mut stand_ins = Vec::new();
    run.tokenizer.tokenize(&document, &run.lookups, &mut stand_ins);
    run.issued.remember_foreign(&stand_ins);
    assert!(matches!(run.issued.restore("771536827"), Err(Error::UnknownToken(_))));
    let shown = run.json(&json!({"id": 10001}));
    let result = run
        .issued
        .restore(&format!("{}\u{200b}x", shown["id"].as_str().unwrap()));
    assert!(matches!(result, Err(Error::TokenInWord(_))));
}

#[test]
fn a_time_shows_neither_its_real_season_nor_a_wrong_interval() {
    let mut run = Run::with_keys(
        crate::rules("id=person; at=date"),
        false,
        symbolon_tokenizer::KeyVersion::Two,
    );
    for (time, expected) in [
        ("2026-03-01T21:00:00-05:00", "2025-05-27T14:00:00-12:00"),
        ("2150-12-30 22:23:00", "2150-03-27 22:23:00"),
        ("2151-12-31", "2151-03-28"),
        ("2205-12-30 16:00:00", "2205-03-27 16:00:00"),
        ("2150-12-31 23:59:59", "2150-12-31 23:59:59"),
    ] {
        assert_eq!(
            run.json(&serde_json::json!({"id": "12345", "at": time}))["at"],
            expected
        );
    }
}

#[test]
fn a_birthday_in_seconds_is_not_taken_for_milliseconds() {
    let rules = crate::rules("id=person; dob=birthday unix-ms");
    let mut run = Run::with_keys(rules, false, symbolon_tokenizer::KeyVersion::Two);
    assert!(!run.hide(r#"{"id":7,"dob":327196800}"#).contains("dob"));
    assert!(run.hide(r#"{"id":7,"dob":4320000000}"#).contains("dob"));
}

#[test]
fn a_flag_or_a_missing_value_stays_what_it_is() {
    let fields = "id=person keep; name=name; history=text; notes=text; url=link; photo=link; spouse_name=name";
    let mut run = Run::with_keys(rules(fields), false, symbolon_tokenizer::KeyVersion::Two);
    run.json(&json!({"id": 1, "name": "Ann"}));
    let record = json!({"id": 1, "history": false, "notes": 0, "url": false, "photo": "\\N", "spouse_name": "NULL"});
    assert_eq!(run.json(&record), record);
}

#[test]
fn a_date_without_separators_needs_all_its_digits() {
    let mut run = Run::new("id=person keep; day=date YYMMDD");
    assert_eq!(run.json(&json!({"id": 1, "day": 50115})), json!({"id": 1}));
}

#[test]
fn a_birthday_as_mongodb_writes_it_moves_and_one_at_local_midnight_gets_a_notice() {
    let mut run = Run::with_keys(rules("id=person; dob=birthday"), false, KeyVersion::Two);
    let shown = run.json(&json!({"id": 1, "dob": {"$date": {"$numberLong": "-315619200000"}}}));
    let time: i64 = shown["dob"]["$date"]["$numberLong"].as_str().unwrap().parse().unwrap();
    assert!((1..=365).contains(&((-315_619_200_000 - time) / 86_400_000)), "{shown}");
    for (dob, has_notice) in [("1980-05-15T00:00:00Z", false), ("1980-05-14T22:00:00.000Z", true)] {
        run.json(&json!({"id": 1, "dob": dob}));
        let mut notices = run.tokenizer.take_notices().into_iter();
        assert_eq!(
            notices.any(|notice| notice.kind == NoticeKind::EasternMidnight),
            has_notice
        );
    }
}

#[test]
fn a_removed_type_takes_only_its_own_object_away() {
    let mut run = Run::new("id=person; code=keep; card=remove");
    let shown = run.json(&json!({"id": 7, "code": "A", "source": {"object": "card", "code": "B"}}));
    assert!(shown["code"] == "A" && shown["source"].is_null(), "{shown}");
}

#[test]
fn a_kept_value_or_code_yields_to_its_personal_parent() {
    let mut run = Run::new("id=person; name=name; ssn=number; onset=date; value=keep; code=keep");
    let lab = json!({"code": "2345-7", "value": 5.4, "first": {"value": 6.1}, "onset": {"value": 3}});
    let shown = run.json(
        &json!({"id": 1, "name": {"value": "Ann Meier"}, "ssn": {"value": "123-45-6789"},
        "zip": {"code": "01970"}, "onset": {"value": "2026-03-01"}, "lab": lab}),
    );
    let text = shown.to_string();
    assert!(
        ["Meier", "123-45-6789", "01970", "2026-03-01"]
            .iter()
            .all(|value| !text.contains(value)),
        "{text}"
    );
    assert_eq!(shown["lab"], lab);

    let mut run = Run::new("id=person; zip=id; onset=date unix; note=text; value=keep; code=keep");
    let record = json!({"id": 1, "zip": {"code": "01970"}, "onset": {"value": 1.7e18}, "note": {"value": -5.5}});
    let shown = run.json(&record);
    assert!(
        shown["zip"] != record["zip"] && shown["onset"] != record["onset"],
        "{shown}"
    );
    assert_eq!(shown["note"], record["note"]);
}

#[test]
fn a_list_without_a_rule_keeps_its_length_and_a_year_gets_a_notice() {
    let mut run = Run::with_keys(rules("id=person; day=date"), false, KeyVersion::Two);
    assert_eq!(run.json(&json!(["Penicillin"])), json!([null]));
    run.json(&json!({"id": 1, "day": "2020"}));
    let notices = run.tokenizer.take_notices();
    assert!(notices.iter().any(|notice| notice.kind == NoticeKind::PartialDate));
}

#[test]
fn an_iso_date_can_have_its_day_and_month_the_other_way_round() {
    let mut run = Run::new("id=person; day=date");
    run.hide("id,day\n1,2025-01-03\n1,2025-28-03\n");
    let (_, counts) = run.tokenizer.fields_with_wrong_forms().next().unwrap();
    assert!(counts.swapped == 1 && !counts.is_confirmed);
}

#[test]
fn a_visit_with_the_id_0_still_joins() {
    let mut run = Run::with_keys(
        rules("id=person; patient_id=person; visit_id=id"),
        false,
        KeyVersion::Two,
    );
    let shown = run.json(&json!([{"id": 0, "patient_id": 5}, {"visit_id": 0, "patient_id": 5}]));
    assert_eq!(shown[0]["id"], shown[1]["visit_id"]);
}

#[test]
fn a_link_loses_a_host_that_is_named_after_its_person() {
    let mut run = Run::new("id=person; name=name; url=link");
    let shown = run.json(&json!({"id": 7, "name": "Ann Okafor", "url": "https://annokafor.example/"}));
    assert_eq!(blank(shown["url"].as_str().unwrap()), "_");
}

#[test]
fn a_value_a_code_or_a_text_yields_to_a_personal_parent_in_any_form() {
    let mut run = Run::new("id=person; name=name; value=keep; code=keep; text=text; description=text; id_card=alias");
    let shown = run.json(
        &json!({"id": 1, "name": "Ann Lee", "emails": [{"value": "secret@example.org"}],
        "phoneNumbers": [{"value": "secret"}], "passport": {"code": "secret"}, "address": {"#text": "secret"},
        "ssn": {"description": "secret"}, "id_card": {"text": "secret"},
        "email": {"text": "Hello"}, "finding": {"text": "cough"}}),
    );
    assert!(!shown.to_string().contains("secret"), "{shown}");
    assert_eq!([&shown["email"]["text"], &shown["finding"]["text"]], ["Hello", "cough"]);
}

#[test]
fn the_lists_and_sets_of_dynamodb_get_the_rule_of_their_field() {
    let mut run = Run::with_keys(rules("id=person; code=keep; visits=id"), false, KeyVersion::Two);
    for codes in [json!({"L": [{"S": "B20"}]}), json!({"SS": ["B20"]})] {
        let shown = run.json(&json!({"id": {"S": "1"}, "code": codes, "visits": {"NS": ["12"]}}));
        assert_eq!(shown["code"], codes);
        assert_eq!(blank(&shown["visits"].to_string()), r#"{"SS":["_"]}"#);
    }
}

#[test]
fn different_months_stay_different() {
    let mut run = Run::with_keys(
        crate::rules("id=person; month=date"),
        false,
        symbolon_tokenizer::KeyVersion::Two,
    );
    for id in 0..200 {
        let months: Vec<String> = (1..=12).map(|month| format!("2026-{month:02}")).collect();
        let shown = run.json(&json!({"id": id, "month": months}));
        let shown = shown["month"].as_array().unwrap();
        assert!(
            shown.is_sorted_by(|first, second| first.as_str() < second.as_str()),
            "{shown:?}"
        );
    }
}

#[test]
fn a_table_with_records_above_its_header_or_with_two_encodings_is_refused() {
    let mut run = Run::new("patient_id=person; name=name; code=keep");
    for sorted in [
        "101,Ann Ash,E11.9\n102,Bob Beech,I10\npatient_id,name,code\n",
        "101,E11.9\npatient_id,code\n102,I10\n",
    ] {
        assert_eq!(
            run.stream(sorted.as_bytes(), None, usize::MAX),
            Err(symbolon_tokenizer::Error::RecordAboveHeader)
        );
    }
    assert!(run.hide("2026,Export\npatient_id,code\n102,I10\n").contains("I10"));
    assert!(
        run.hide("Column1,Column2,Column3\npatient_id,name,code\n101,Ann,I10\n")
            .contains("I10")
    );
    let mixed = b"patient_id,name,code\nbob,O\x92Neil,I10\njos\xc3\xa9,Ann,I10\n";
    assert!(matches!(
        run.stream(mixed, None, usize::MAX),
        Err(symbolon_tokenizer::Error::MixedEncodings(_))
    ));
}
