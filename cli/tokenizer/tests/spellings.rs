//! Notes and prompts lose a value in any usual spelling, and keep the words that only resemble it.

use serde_json::{Value, json};
use symbolon_tokenizer::{KeyVersion, NoticeKind, prompt};

use crate::{Run, blank, rules};

const FIELDS: &str = "patient_id=person; first_name=name; last_name=name; name=name; dob=birthday; card=id; email=id; \
                      phone=number; street=alias; url=link; note=text";

fn new_run(stores_people: bool) -> Run {
    let mut run = Run::with_keys(rules(FIELDS), stores_people, KeyVersion::Two);
    run.lookups.is_from_program = true;
    run
}

/// Returns the record of Ann Quill, with these `members` in addition or instead.
fn patient(members: Value) -> Value {
    let mut record = json!({"patient_id": 7, "first_name": "Ann", "last_name": "Quill", "dob": "1980-05-15"});
    record
        .as_object_mut()
        .unwrap()
        .extend(members.as_object().unwrap().clone());
    record
}

fn note_beside(members: Value, note: &str) -> String {
    let mut record = patient(members);
    record["note"] = json!(note);
    blank(new_run(false).json(&record)["note"].as_str().unwrap())
}

#[test]
fn a_known_value_is_found_with_other_punctuation() {
    for (field, value, written) in [
        ("card", "1EG4TE5MK73", "1EG4-TE5-MK73"),
        ("card", "1EG4-TE5-MK73", "1eg4 te5 mk73"),
        ("card", "12345678909", "123.456.789-09"),
        ("phone", "+45 20123456", "20123456"),
        ("phone", "+4520123456", "20123456"),
        ("card", "123-45-67", "1234567"),
        ("card", "87654321", "87 65 43 21"),
        ("Forename(s)", "Delyth", "Delyth"),
        ("child_given_name", "Delyth", "Delyth"),
        ("street", "12 Elm Street Apt 4", "12 Elm Street, Apt. 4"),
        ("street", "14 Oak St.", "14 Oak St"),
        (
            "last_name",
            "Παπαδόπουλος",
            "&Pi;&alpha;&pi;&alpha;&delta;ό&pi;&omicron;&upsilon;&lambda;&omicron;&sigmaf;",
        ),
        ("last_name", "Müller", "M&uuml;l&shy;ler"),
        ("dob", "1980-05-15", "15th May '80"),
        ("dob", "1980-05-15", "15 / 05 / 1980"),
        ("dob", "1980-05-15", "May the 15th, 1980"),
        ("dob", "1980-05-15", "15 - 05 - 80"),
        ("dob", "1980-05-15", "May15,1980"),
        ("dob", "1980-05-15", "May 15 00:00:00 CEST 1980"),
    ] {
        assert_eq!(
            note_beside(json!({field: value}), &format!("see {written} now")),
            "see _ now",
            "{written}"
        );
    }
    for (phone, written) in [
        ("1-617-555-0142", "6175550142"),
        ("6175550143", "16175550143"),
        ("0049 171 2345678", "01712345678"),
        ("447700900123", "07700900123"),
    ] {
        assert!(
            !note_beside(json!({"phone": phone}), written).contains(written),
            "{phone}"
        );
    }
    assert_eq!(
        note_beside(json!({"dob": "2010-10-10"}), "Insulin 10 - 10 - 10"),
        "Insulin 10 - 10 - 10"
    );
    let readings = "pulse 120, 110, 100; 14 oak stumps &unknown;";
    assert_eq!(
        note_beside(json!({"card": "120110100", "street": "14 Oak St."}), readings),
        readings
    );
}

#[test]
fn an_unknown_number_is_found_in_the_typography_of_other_countries() {
    for (note, value) in [
        ("電話０９０－１２３４－５６７８", "５６７８"),
        ("卡号４１１１ １１１１ １１１１ １１１１", "１１１１"),
        ("ｖｉｃｔｉｍ@example.com", "example"),
        ("Tel. +49 30 / 123 45 67", "123 45 67"),
        ("phone (312) 714 - 8142", "714 - 8142"),
        ("ssn 123－45－6789", "6789"),
        ("SSN123-45-6789", "123-45-6789"),
        ("tel (11) 91234-5678", "91234-5678"),
    ] {
        assert!(!note_beside(json!({}), note).contains(value), "{note}");
    }
    let amounts = "血圧１２０／８０, balance +1 200 / 2400 3000";
    assert_eq!(note_beside(json!({}), amounts), amounts);
}

#[test]
fn a_surname_of_one_character_stays_inside_ordinary_words() {
    for (first, last, note, expected) in [
        (
            "小明",
            "高",
            "高小明有高血压，高先生血钾高于正常",
            "_ _有高血压，_先生血钾高于正常",
        ),
        ("伟", "周", "周伟每周一次，老周同意", "_ _每周一次，老_同意"),
        ("민수", "이", "이민수 이상 없음", "_ _ 이상 없음"),
        (
            "민수",
            "김",
            "김은 김치를 먹음, 환자김 내원",
            "_은 김치를 먹음, 환자_ 내원",
        ),
        (
            "伟",
            "林",
            "患者林今日来院，林说服阿司匹林",
            "患者_今日来院，_说服阿司匹林",
        ),
        ("太郎", "林", "林は林檎を食べた", "_は林檎を食べた"),
    ] {
        assert_eq!(
            note_beside(json!({"first_name": first, "last_name": last}), note),
            expected
        );
    }
}

#[test]
fn the_surname_no_stays_where_it_is_a_negation() {
    let negations = "NO known allergies. Pt has No pain. No HIV.";
    let shown = note_beside(
        json!({"last_name": "No"}),
        &format!("{negations} ANN NO came. No Ann came."),
    );
    assert_eq!(shown, format!("{negations} _ _ came. _ _ came."));
}

#[test]
fn a_preview_loses_the_name_at_which_it_was_cut_off() {
    for (note, expected) in [
        ("Sent to Mrs Lindqv…", "Sent to Mrs _…"),
        ("Sent to Lindqvis", "Sent to _"),
        ("Sent to Lin", "Sent to Lin"),
    ] {
        assert_eq!(note_beside(json!({"last_name": "Lindqvist"}), note), expected);
    }
}

#[test]
fn a_prompt_loses_a_full_name_in_forms_and_tables() {
    let mut run = new_run(false);
    run.json(&patient(
        json!({"street": "12 Harbour Road", "phone": "+1 415 555 0134"}),
    ));
    run.json(&patient(
        json!({"patient_id": 8, "first_name": "민준", "last_name": "김"}),
    ));
    for text in [
        "- cell \"Ann\" [ref=e12]\n- cell \"Quill\" [ref=e13]",
        "- textbox \"First name\" [ref=e3]: Ann\n- textbox \"Last name\" [ref=e4]: Quill",
        r#"[{"field":"first_name","value":"Ann"},{"field":"last_name","value":"Quill"}]"#,
        r#"<input name="first_name" value="Ann"><input type="text" name="last_name" value="Quill">"#,
        "| First name | Ann |\n| Last name | Quill |",
        "p.yml:3:first_name: Ann\np.yml:4:middle_name: null\np.yml:5:last_name: Quill",
        "WHERE first_name = 'Ann' AND last_name = 'Quill'",
        r#"<td>Ann</td><td class="b"><a href="/patient/change/">Quill</a></td>"#,
        r"Ann & Quill & E11.9 \\",
    ] {
        assert_eq!(blank(&run.prompt(text)), text.replace("Ann", "_").replace("Quill", "_"));
    }
    for text in [
        "Quill Jr., Ann",
        "Ann M.E. Quill",
        "12+Harbour+Road",
        "\u{1100}\u{1175}\u{11b7}\u{1106}\u{1175}\u{11ab}\u{110c}\u{116e}\u{11ab}",
    ] {
        assert_eq!(blank(&run.prompt(text)), "_", "{text}");
    }
    assert!(!run.prompt("phone=%2B1+415+555+0134").contains("555+0134"));
}

#[test]
fn a_double_first_name_in_json_gets_the_token_of_its_record() {
    let mut run = new_run(false);
    let record = run.json(&patient(json!({"first_name": "Mary Ann"})));
    let request = json!({"input": r#"{"first_name": "Mary Ann", "last_name": "Quill"}"#}).to_string();
    let shown = prompt::rewrite(&request, &mut |text| Ok(run.prompt(text))).unwrap();
    for field in ["first_name", "last_name"] {
        assert!(shown.contains(record[field].as_str().unwrap()), "{shown}");
    }
}

#[test]
fn a_prompt_does_not_encrypt_a_stand_in_without_its_country_code_again() {
    let mut run = new_run(false);
    let record = run.json(&patient(json!({"phone": "+1 415 555 0134"})));
    let digits = record["phone"].as_str().unwrap().replace(['+', ' '], "");
    let national = format!("({}) {}-{}", &digits[1..4], &digits[4..7], &digits[7..]);
    assert_eq!(run.prompt(&national), national);
}

#[test]
fn the_values_of_an_erased_person_get_tokens_that_never_turn_back() {
    let mut run = new_run(true);
    run.release("8");
    let erased = patient(json!({"email": "ann@mail.example", "street": "12 Harbour Road"}));
    let husband = patient(json!({"patient_id": 8, "first_name": "Bob", "street": "12 Harbour Road"}));
    run.json(&json!([erased, husband]));
    for (value, turns_back) in [
        ("Ann Quill", false),
        ("ann@mail.example", false),
        ("12 Harbour Road", true),
    ] {
        let token = run.prompt(value);
        assert_eq!(
            (blank(&token).as_str(), run.issued.restore(&token).is_ok()),
            ("_", turns_back),
            "{value}"
        );
    }
}

#[test]
fn the_name_of_a_drug_stays_in_a_prompt_and_that_on_a_prescription_does_not() {
    let mut run = new_run(false);
    run.json(&patient(
        json!({"medications": [{"name": "Folic Acid"}], "prescriptions": [{"name": "Tom Lee"}]}),
    ));
    assert_eq!(blank(&run.prompt("Folic acid for Tom Lee")), "Folic acid for _");
}

#[test]
fn a_removed_name_is_looked_for_behind_the_word_with() {
    assert_eq!(
        note_beside(json!({"nickname": "lives with Kowalski"}), "Kowalski called"),
        "_ called"
    );
}

#[test]
fn a_link_outside_records_loses_a_host_that_has_the_name_beside_it() {
    let shown = new_run(false).json(&json!({"last_name": "Cantwell", "terms": [{"url": "https://cantwell.example"}, {"url": "https://senate.example"}]}));
    assert_eq!(
        blank(&shown["terms"].to_string()),
        r#"[{"url":"_"},{"url":"https://senate.example/_"}]"#
    );
}

#[test]
fn a_unix_time_is_no_date_with_eight_digits_and_may_be_midnight_further_east() {
    let mut run = Run::with_keys(
        rules("id=person; day=date unix; dob=birthday unix-ms"),
        false,
        KeyVersion::Two,
    );
    assert!(run.json(&json!({"id": 7, "day": 20_260_301, "dob": 327_189_600_000_i64}))["day"].is_null());
    assert!(
        run.tokenizer
            .take_notices()
            .iter()
            .any(|notice| notice.kind == NoticeKind::EasternMidnight)
    );
}

#[test]
fn a_removed_answer_or_result_stays_in_its_note() {
    let members = json!({"tests": [{"name": "HIV negative"}], "address": {"home": "Owned"}, "last_name": "Blackwell"});
    assert_eq!(
        note_beside(members, "Strep negative, home owned, stool: Black"),
        "Strep negative, home owned, stool: Black"
    );
    assert_eq!(
        note_beside(json!({"last_name": "No"}), "Ann no longer smokes"),
        "_ no longer smokes"
    );
    let note = "Consent: yes. Copy number 12.345. Allergic to CAS 15687-27-1";
    assert_eq!(
        note_beside(
            json!({"given": "Yes", "copy_number": "12.345", "cas_number": "15687-27-1"}),
            note
        ),
        note
    );
}

#[test]
fn a_month_of_beginning_does_not_follow_an_end_on_the_next_day() {
    let mut run = Run::with_keys(rules("id=person; start=date; end=date"), false, KeyVersion::Two);
    for id in 0..200 {
        let shown = run.json(&json!({"id": id, "start": "2026-02", "end": "2026-03-01"}));
        assert!(shown["start"].as_str() < shown["end"].as_str(), "{shown}");
    }
}

#[test]
fn a_note_loses_the_values_in_a_removed_list_or_group() {
    let removed = json!({"addresses": ["12 Elm Street"], "phones": {"home": "555-0142"}, "given_names": ["Delyth"]});
    assert_eq!(note_beside(removed, "Delyth at 12 Elm Street"), "_ at _");
    assert!(!note_beside(json!({"phones": {"home": "555-0142"}}), "555-0142").contains("555-0142"));
}

#[test]
fn a_token_is_refused_if_a_line_ends_inside_it() {
    let mut run = new_run(false);
    let record = run.json(&patient(json!({})));
    let wrapped = record["last_name"].as_str().unwrap().replace('-', "-\n");
    assert!(run.issued.restore(&format!("Mrs {wrapped}")).is_err());
}

#[test]
fn the_output_of_a_function_must_be_text() {
    for (output, is_text) in [
        (json!("Ann"), true),
        (json!([{"type": "input_text", "text": "Ann"}]), true),
        (json!({"first_name": "Ann"}), false),
    ] {
        let request = json!({"input": [{"type": "function_call_output", "output": output}]}).to_string();
        assert_eq!(
            prompt::rewrite(&request, &mut |text| Ok(text.to_owned())).is_ok(),
            is_text
        );
    }
}

#[test]
fn a_removed_value_under_a_label_is_found_without_a_digit() {
    let members = json!({"address": {"home": "Rose Cottage"}, "mother_name": {"primary": "Greta Holm"}});
    assert_eq!(note_beside(members, "at Rose Cottage with Greta Holm"), "at _ with _");
}

#[test]
fn the_surname_no_is_found_after_a_hyphen() {
    assert!(!note_beside(json!({"last_name": "No"}), "Ann-No came").contains("No"));
}
