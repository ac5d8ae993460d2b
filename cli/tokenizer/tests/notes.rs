//! Clinical notes lose their patient's values, and keep what they say.

use serde_json::json;
use symbolon_tokenizer::{KeyVersion, NoticeKind};

use crate::{Run, blank, rules};

#[test]
fn a_note_keeps_its_facts_and_loses_the_values_that_touch_a_label() {
    let mut run = Run::new("id=person; names=name; dob=birthday; phone=alias; note=text");
    for (note, expected) in [
        ("Hepatitis B, N/A", "Hepatitis B, N/A"),
        ("John B. Smith and JohnSmith", "_ _. _ and _"),
        (
            "Heparin 0600 25000 U; urine 0700-1900 850 cc",
            "Heparin 0600 25000 U; urine 0700-1900 850 cc",
        ),
        ("MRN 600123 CC: pain, 555-0101 cc Dr X", "MRN _ CC: pain, _ cc Dr X"),
        ("ANC 0530 12500, plt 250 180 1200", "ANC _, plt _"),
        (
            "MRN600123, 0600123, 555–0101x22, 1980-05-15T00:00",
            "MRN_, _, _ x22, _ T00:00",
        ),
        (
            "fe600123 600123ab 1600123 0.0600123",
            "fe600123 600123ab 1600123 0.0600123",
        ),
    ] {
        let names = ["John", "B", "Smith", "N/A"];
        let record = json!({"id": "600123", "names": names, "dob": "1980-05-15", "phone": "555-0101", "note": note});
        assert_eq!(blank(run.json(&record)["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn only_the_person_s_own_name_makes_a_note_safe() {
    for (members, is_shown) in [
        (json!({"drug": {"name": "Warfarin"}}), false),
        (json!({"ward": {"name": "East"}}), false),
        (json!({"doctor": {"last_name": "House"}}), false),
        (json!({"doctor_name": "House"}), false),
        (json!({"name": "J"}), false),
        (json!({"name": "Smith"}), true),
        (json!({"demographics": {"name": "Smith"}}), true),
    ] {
        let mut run = Run::new("patient=person; name=name; last_name=name; doctor_name=name; note=text");
        let mut record = members.clone();
        (record["patient"], record["note"]) = (json!("1"), json!("Smith stopped"));
        assert_eq!(run.json(&record)["note"].is_string(), is_shown, "{members}");
        let notices = run.tokenizer.take_notices();
        assert_eq!(notices.iter().all(|notice| notice.kind != NoticeKind::NoName), is_shown);
    }
}

#[test]
fn results_and_refusals_stay_and_many_ids_do_not_displace_a_record_number() {
    let mut run = Run::new("patient=person; name=name; mrn=id; result=id; note=text");
    let results: Vec<_> = (0..300).map(|number| format!("R{number:06}")).collect();
    let note = "Patient declined. MR-987654: B12 180 200-1100 pg/mL, BP 120 80 2026-03-01";
    let record = json!({"patient": "1", "name": ["Ann", "Patient Declined"], "mrn": "MR-987654", "result": results, "note": note});
    let expected = "Patient declined. _: B12 180 200-1100 pg/mL, BP 120 80 2026-03-01";
    assert_eq!(blank(run.json(&record)["note"].as_str().unwrap()), expected);
}

#[test]
fn a_missing_middle_name_does_not_hide_sodium() {
    let mut run = Run::new("patient=person; middle=name; family=name; note=text");
    for (patient, middle, family, expected) in [("1", "NA", "Lee", "Na 140"), ("2", "Ann", "NA", "_ 140")] {
        let record = json!({"patient": patient, "middle": middle, "family": family, "note": "Na 140"});
        assert_eq!(blank(run.json(&record)["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn a_note_loses_removed_and_padded_ids_and_phone_numbers_in_any_usual_form() {
    let mut run = Run::new("patient=person; name=name; nickname=name; account=id; phone=alias; note=text");
    let note = "4471923 Smitty 600123 6175550101, (212)-555-0101, 212/555-0101, 212-555-0101x22; Na 128";
    let record = json!({"patient": "1", "name": "Ann", "nickname": "NA", "patient_mrn": "4471923",
        "preferred_name": "Smitty", "account": "000600123", "phone": "+16175550101", "note": note});
    let shown = blank(run.json(&record)["note"].as_str().unwrap());
    assert!(
        shown.starts_with("_ _ _ _, (") && shown.ends_with("x22; Na 128"),
        "{shown}"
    );
    assert!(!shown.contains("555-0101"), "{shown}");
}

#[test]
fn a_note_loses_the_birthday_in_any_usual_spelling() {
    let note = "03/04/1975, 4.3.75, March 4th, 1975, 04-MAR-75, 1975-03-04, 19750304; seen 03/04/2026, dose 3-4-5";
    for birthday in ["1975-03-04", "1975-03-04 00:00:00.000", "03/04/1975", "04-MAR-1975"] {
        let mut run = Run::new("id=person; name=name; dob=birthday MM/DD/YYYY; note=text");
        let shown = run.json(&json!({"id": 1, "name": "Bo", "dob": birthday, "note": note}));
        let expected = "_, _, _, _, _, _; seen 03/04/2026, dose 3-4-5";
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected, "{birthday}");
    }
}

#[test]
fn a_note_loses_a_name_with_other_punctuation() {
    for (name, note, expected) in [
        ("OBRIEN", "Mr O'Brien", "Mr _"),
        ("DELACRUZ, ANA", "Ms De La Cruz", "Ms _"),
        ("SMITHJONES", "Smith-Jones's leg", "_'s leg"),
        ("Pat O'Neil", "ONEIL came", "_ came"),
        ("Notable", "not able to walk", "not able to walk"),
    ] {
        let shown = Run::new("id=person; name=name; note=text").json(&json!({"id": 1, "name": name, "note": note}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn the_name_of_a_doctor_in_any_column_does_not_make_a_note_safe() {
    for column in ["doctor", "attending_name", "dentist_name", "Provider.Name"] {
        let mut run = Run::new("mrn=person; name=name; doctor=name; attending_name=name; dentist_name=name; note=text");
        let shown = run.hide(&format!("mrn,{column},note\n1,Alan Grant,Maria has pain\n"));
        assert!(shown.ends_with(",\n"), "{shown}");
    }
}

#[test]
fn a_note_loses_the_identifiers_in_removed_columns() {
    let table = "mrn,surname,forename,phone_home,medical_record_no,note\n1,Lopez,Maria,555-0101,A7781234,Maria 555-0101 A7781234\n";
    let shown = Run::new("mrn=person; surname=name; note=text").hide(table);
    assert!(blank(&shown).ends_with(",_ _ _\n"), "{shown}");
}

#[test]
fn doses_and_counts_never_get_the_digits_of_a_phone_number() {
    for version in [KeyVersion::One, KeyVersion::Two] {
        let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, version);
        let shown = run.json(&json!({"id": 1, "name": "Ed", "note": "Keppra 500-500-1000; Platelets 0600 25000"}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), "Keppra _; Platelets _");
    }
    let mut run = Run::with_keys(rules("id=person"), false, KeyVersion::Two);
    assert_eq!(blank(&run.prompt("INV-001-234567, 12,050 48000")), "INV-_, 12,_");
    assert!(!run.prompt("Phone: 617-555-0101").contains("TKN-"));
}

#[test]
fn a_note_loses_further_forms_of_known_values() {
    let mut run = Run::new("id=person; name=name; dob=birthday; mrn=id; address=alias; note=text");
    let note = "Mueller, MR555001, 1 Elm Rd, Bath BA1, bed 1123 May 15,1980; 1980-May-15; 15/May/1980; DOB15/05/1980";
    let record = json!({"id": 1, "name": "MÜLLER", "dob": "1980-05-15", "mrn": "MR-555001",
        "address": "1 Elm Rd\nBath BA1", "note": note});
    assert_eq!(
        blank(run.json(&record)["note"].as_str().unwrap()),
        "_, _, _, bed 1123 _; _; _; DOB_"
    );
}

#[test]
fn balances_lenses_times_and_large_counts_are_no_phone_or_card_numbers() {
    let notes = [
        "Balance +1250 (2450-1200) mL; OD +2.25-0.75 175; Day +100 (2026-03-01); day +30 2026-03-01",
        "Doses at 0600-1200-1800-2400, of 1000-1500-2000-2500",
        "Platelets 150 000-450 000/µL, load 1 000 000 000, 12 045 678 901",
    ];
    for (note, version) in notes
        .into_iter()
        .flat_map(|note| [(note, KeyVersion::One), (note, KeyVersion::Two)])
    {
        let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, version);
        let shown = run.json(&json!({"id": 1, "name": "Ed", "note": note}));
        let day = if version == KeyVersion::Two {
            "2025-08-17"
        } else {
            "2026-03-01"
        };
        assert_eq!(shown["note"], note.replace("2026-03-01", day));
    }
}

#[test]
fn an_unknown_number_gets_other_digits_only_if_it_can_be_nothing_else() {
    let mut run = Run::with_keys(rules("id=person"), false, KeyVersion::Two);
    for number in ["+1250 2450 1200", "1234-5678-9012-3456", "+1200 (850) 350"] {
        assert_eq!(blank(&run.prompt(number)), "_", "{number}");
    }
    for number in [
        "+49 30 5550123",
        "+44 (0)20 7946 0958",
        "+1 617-555-0101",
        "(617) 555-0101",
        "4111-1111-1111-1111",
    ] {
        let shown = run.prompt(number);
        assert!(shown != number && shown.len() == number.len(), "{number}: {shown}");
    }
}

#[test]
fn a_note_loses_a_birthday_that_its_field_has_as_a_time_or_in_another_script() {
    for (kind, birthday) in [
        ("birthday unix", "327196800"),
        ("birthday unix-ms", "327189600000"),
        ("remove", "327196800000"),
        ("birthday", "1980-05-14T22:00:00.000Z"),
        ("birthday YYMMDD", "800515"),
        ("birthday", "1980年5月15日"),
    ] {
        let mut run = Run::new(&format!("id=person; name=name; dob={kind}; note=text"));
        let note = "15.05.1980, 1980年05月15日; seen 15.05.2026";
        let shown = run.json(&json!({"id": 1, "name": "Bo", "dob": birthday, "note": note}));
        assert_eq!(
            blank(shown["note"].as_str().unwrap()),
            "_, _; seen 15.05.2026",
            "{birthday}"
        );
    }
}

#[test]
fn a_specialist_s_name_does_not_make_a_note_safe() {
    for (field, is_own) in [
        ("pathologist_name", false),
        ("surgery_name", false),
        ("employer_name", false),
        ("radiologist", false),
        ("patFirstName", true),
        ("employee_name", true),
    ] {
        let mut run = Run::new(&format!("id=person; {field}=name; note=text"));
        let shown = run.json(&json!({"id": 1, field: "Bo Li", "note": "Ann Lee is ill"}));
        assert_eq!(shown["note"].is_string(), is_own, "{field}");
    }
}

#[test]
fn removed_identifiers_do_not_displace_those_of_other_fields() {
    let mut run = Run::new("id=person; name=name; note=text");
    let mut patient = json!({"id": 1, "name": "Ann", "chart_no": "48213", "illness_name": "Covid19"});
    (0..9).for_each(|number| patient[format!("phone{number}_raw")] = json!(format!("555-010{number}")));
    patient["note"] = json!("Chart 48213, Covid19");
    assert_eq!(blank(run.json(&patient)["note"].as_str().unwrap()), "Chart _, Covid19");
}

#[test]
fn a_note_has_no_birthday_in_a_file_name_and_no_real_date_of_a_program() {
    let rules = rules("id=person; name=name; dob=birthday; day=date; note=text");
    let mut run = Run::with_keys(rules, false, KeyVersion::Two);
    let mut hide = |note: &str| {
        let shown = run.json(&json!({"id": 7, "name": "Ann", "dob": "1980-05-15", "day": "2026-03-01", "note": note}));
        blank(
            &shown["note"]
                .as_str()
                .unwrap()
                .replace(shown["day"].as_str().unwrap(), "DAY"),
        )
    };
    for (note, expected) in [
        ("scan_19800515_1.pdf, 19800515120000, 1980_05_15", "scan___1.pdf, _, _"),
        ("born 1980-05-15, seen 2026-03-01.", "born _, seen DAY."),
        ("start: 2026-03-01T14:00:00-05:00 ~", "start: DAYT19:00:00Z ~"),
        (
            "2026-03-01/2026-03-01, a_2026-03-01_b.pdf",
            "DAY/DAY, a_[removed]_b.pdf",
        ),
        (
            "lot A-2026-03-01, 2026-03-01-7, 2026-13-01",
            "lot A-[removed], [removed]-7, 2026-13-01",
        ),
    ] {
        assert_eq!(hide(note), expected);
    }
}

#[test]
fn a_token_is_set_apart_from_the_latin_letters_after_a_japanese_name() {
    let shown =
        Run::new("id=person; name=name; note=text").json(&json!({"id": 1, "name": "山田 太郎", "note": "山田MRI"}));
    assert_eq!(blank(shown["note"].as_str().unwrap()), "_ MRI");
}

#[test]
fn a_search_engine_s_marks_hide_no_value() {
    let mut run = Run::new("id=person; name=name; note=text");
    let shown = run.json(&json!({"id": 1, "name": "Gonzalez", "note": "<em>Gon</em>zalez, <em>Gonzalez</em>"}));
    assert_eq!(blank(shown["note"].as_str().unwrap()), "<em>_, <em>_</em>");
    let shown = run.json(&json!({"id": 1, "name": "Ann Lee", "note": "Ann <em>Lee</em>"}));
    assert_eq!(shown["note"], format!("{}</em>", shown["name"].as_str().unwrap()));
    assert!(run.json(&json!({"id": "<em>1</em>0001", "name": "Ann"}))["id"].is_null());
}

#[test]
fn a_person_s_own_number_is_found_in_any_grouping() {
    let mut run = Run::new("id=person; name=name; numbers=number; note=text");
    for (note, digits) in [
        ("15/05/1980 943 476 5919 2026", "5919"),
        ("(07700) 900123", "900123"),
        ("06 12 34 56 78", "56 78"),
    ] {
        let numbers = ["9434765919", "+447700900123", "0612345678"];
        let shown = run.json(&json!({"id": 1, "name": "Ann", "numbers": numbers, "note": note}));
        assert!(!shown["note"].as_str().unwrap().contains(digits), "{shown}");
    }
}

#[test]
fn readings_that_could_be_a_card_number_get_no_other_digits() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    let shown = run.json(&json!({"id": 1, "name": "Ann", "note": "1230 4111 1111 1111 1111"}));
    assert_eq!(blank(shown["note"].as_str().unwrap()), "1230 _");
}

#[test]
fn a_moved_date_is_recognized_when_its_note_is_written_back() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    let shown = run.json(&json!({"id": 12345, "name": "John Smith", "note": "Admit-2026-03-01 with fever"}));
    assert_eq!(shown["note"], "Admit-2025-05-27 with fever");
    assert!(run.tokenizer.has_moved_date_in("Admit-2025-05-27. Now well."));
    run.json(&json!({"id": 12345, "note": "Due: 2026-03-01"}));
    assert!(run.tokenizer.has_moved_date_in("Called.\nDue: 2025-05-27"));
    assert!(!run.tokenizer.has_moved_date_in("Call back on 2025-05-27"));
}

#[test]
fn a_set_of_an_earlier_release_moves_the_dates_in_notes_unless_it_allows_writes() {
    for (allow, expected) in [
        (vec![], "Seen 2025-05-27"),
        (vec!["PUT /*".to_owned()], "Seen 2026-03-01"),
    ] {
        let mut rules = rules("id=person; name=name; note=text");
        rules.allow = allow;
        let record = json!({"id": 12345, "name": "John Smith", "note": "Seen 2026-03-01"});
        let mut run = Run::with_rules(rules, false);
        run.lookups.api_path = "/patients".to_owned();
        assert_eq!(run.json(&record)["note"], expected);
    }
}

#[test]
fn a_code_with_letters_is_found_with_and_without_its_spaces() {
    let mut run = Run::new("id=person; name=name; iban=id; zip=alias; note=text");
    let shown = run.json(
        &json!({"id": 1, "name": "Ann Lee", "iban": "DE89370400440532013000", "zip": "SW1A 1AA",
        "note": "pays from DE89 3704 0044 0532 0130 00 at SW1A1AA"}),
    );
    assert_eq!(blank(shown["note"].as_str().unwrap()), "pays from _ at _");
}

#[test]
fn the_name_of_a_drug_beside_a_patient_id_opens_no_note() {
    let mut run = Run::with_keys(
        rules("id=person; patient_id=person; name=name; note=text"),
        false,
        KeyVersion::Two,
    );
    let drug = json!({"id": 1, "patient_id": 7, "name": "Metformin", "note": "Ada Lovelace feels dizzy"});
    assert_eq!(
        run.json(&json!({"medications": [drug]}))["medications"][0].get("note"),
        None
    );
}

#[test]
fn a_time_in_a_note_loses_its_summer_time_and_a_month_does_not_pass_a_death() {
    let fields = "id=person; name=name; note=text; diagnosed=date; death_date=date";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    for id in 1..20 {
        let note = "2026-07-01 10:30:00+02:00 and 2026-07-01 22:00:00-06:00:00";
        let shown = run
            .json(&json!({"id": id, "name": "Ann", "note": note, "diagnosed": "2020-03", "death_date": "2020-03-05"}));
        let text = |field: &str| shown[field].as_str().unwrap();
        assert!(
            text("note").contains(" 08:30:00+00:00 ") && text("note").ends_with(" 22:00:00-06:00:00"),
            "{shown}"
        );
        assert!(text("death_date").starts_with(text("diagnosed")), "{shown}");
    }
}

#[test]
fn the_name_of_a_note_s_writer_does_not_make_it_safe() {
    let mut run = Run::with_keys(
        rules("patient_id=person; last_name=name; note=text"),
        false,
        KeyVersion::Two,
    );
    for (id, parent, is_shown) in [
        (1, "created_by", false),
        (2, "sender", false),
        (3, "personalInfo", true),
    ] {
        let shown = run.json(&json!({"patient_id": id, parent: {"last_name": "House"}, "note": "Okonkwo is well"}));
        assert_eq!(shown.get("note").is_some(), is_shown, "{parent}");
    }
}

#[test]
fn a_note_loses_a_name_that_touches_a_digit_and_more_forms_of_known_numbers() {
    let mut run = Run::new("id=person; name=name; dob=birthday; phone=number; note=text");
    for (note, expected) in [
        ("See smith2026.pdf, 2John and Smithy7", "See _ 2026.pdf, 2_ and Smithy7"),
        (
            "Born 051580 or 800515, not 051581 or 0.051580",
            "Born _ or _, not 051581 or 0.051580",
        ),
    ] {
        let record = json!({"id": 1, "name": "John Smith", "dob": "1980-05-15", "note": note});
        assert_eq!(blank(run.json(&record)["note"].as_str().unwrap()), expected);
    }
    let record = json!({"id": 1, "phone": "555-123-4567", "note": "Call 555/123-4567"});
    assert!(!run.json(&record)["note"].as_str().unwrap().contains("4567"));
}

#[test]
fn a_note_loses_names_and_birthdays_in_rarer_spellings() {
    let mut run = Run::new("id=person; name=name; dob=birthday; phone=alias; note=text");
    for (name, note) in [
        ("Dušan Ærø", "Du&scaron;an &AElig;r&oslash;"),
        ("Keʻala", "Ke'ala"),
        ("أحمد", "احمد"),
        ("Ann", "May-15-80 15 05 1980"),
    ] {
        let record = json!({"id": 1, "name": name, "dob": "1980-05-15", "note": note});
        let shown = blank(run.json(&record)["note"].as_str().unwrap());
        assert!(!shown.contains(char::is_alphanumeric), "{note}: {shown}");
    }
    let record = json!({"id": 1, "phone": "+447700900123", "note": "Call 07700900123"});
    assert!(!run.json(&record)["note"].as_str().unwrap().contains("7700900123"));
}

#[test]
fn a_time_keeps_its_form_and_hides_the_season() {
    let mut run = Run::with_keys(
        rules("id=person; name=name; day=date; month=date MMMM DD, YYYY; dob=birthday; note=text"),
        false,
        KeyVersion::Two,
    );
    let mut hide = |field: &str, value: serde_json::Value| {
        run.json(&json!({"id": 1, "name": "Ann", field: value}))[field].to_string()
    };
    for (field, time, end) in [
        ("day", "2026-03-01T10:07Z[Europe/London]", "T10:07Z"),
        ("day", "2026-04-01T11:07+01:00[Europe/London]", "T10:07Z"),
        ("day", "2026-03-01 10:07:00Z", " 10:07:00+00:00"),
        ("day", "2026-03-01T10:07Z[UTC]", "T10:07Z[UTC]"),
        ("day", "2026-03-01 10:07:00 +0000 UTC", " 10:07:00 +0000 UTC"),
        ("day", "2026-03-01T14:00-15:00", "T14:00-15:00"),
        ("note", "2026-03-01 10:07:00 -0500", " 15:07:00 +0000"),
    ] {
        let shown = hide(field, json!(time));
        assert!(
            shown.starts_with("\"202") && shown.trim_end_matches('"').ends_with(end),
            "{time}: {shown}"
        );
    }
    let month = hide("month", json!("May 5, 2026"));
    assert_eq!(
        month.len() > "\"Sep 05, 2026\"".len(),
        !month.contains("May"),
        "{month}"
    );
    assert!(hide("dob", json!({"$date": "1980-05-15T00:00:00Z"})).contains("T00:00:00Z"));
}

#[test]
fn a_placeholder_or_a_code_is_no_known_name_and_a_conjunction_is_no_part_of_one() {
    let hide = |name: &str| {
        Run::new("id=person; name=name; note=text").json(&json!({"id": 1, "name": name, "note": "Lee of Ohio"}))["note"]
            .clone()
    };
    for name in ["REDACTED", "Deleted User", "F12", "2026-03-01"] {
        assert!(hide(name).is_null(), "{name}");
    }
    assert_eq!(blank(hide("Baby of Mary Lee").as_str().unwrap()), "_ of Ohio");
}

#[test]
fn a_note_needs_its_own_persons_whole_name() {
    let fields = "id=person; first_name=name; last_name=name; note=text";
    let note_of = |mut record: serde_json::Value| {
        (record["id"], record["note"]) = (json!(1), json!("Ann Lee Lopez, X1234567"));
        Run::with_keys(rules(fields), false, KeyVersion::Two).json(&record)["note"]
            .as_str()
            .map(blank)
    };
    assert_eq!(note_of(json!({"first_name": "Ann"})), None);
    assert_eq!(
        note_of(json!({"contact": {"first_name": "Tom", "last_name": "Ray"}})),
        None
    );
    let record = json!({"first_name": "Ann", "last_name": "Lee", "last_name2": "Lopez", "passport_no": "X1234567"});
    assert_eq!(note_of(record).unwrap(), "_ _ _, _");
}

#[test]
fn degrees_particles_and_shorthand_are_neither_names_nor_addresses() {
    let mut run = Run::new("id=person; name=name; doctor_name=name; note=text");
    for (note, expected) in [
        ("DO NOT RESUSCITATE, says Roe", "DO NOT RESUSCITATE, says _"),
        ("last van de knie, zegt Van Dijk", "last van de knie, zegt _ _"),
        ("O2@2L.No distress, 10mg@hs.prn", "O2@2L.No distress, 10mg@hs.prn"),
        ("bo@163.com, bo@night.Org, bo@o2.Pl, bo.li@24h.Fr", "_, _, _, _"),
    ] {
        let shown = run.json(&json!({"id": 1, "name": "Jan van Dijk", "doctor_name": "Jane Roe, DO", "note": note}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn no_first_name_or_middle_name_stands_in_for_the_surname() {
    let fields = "id=person; first_name=name; middle_name=name; last_name=name; note=text";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    for (id, first) in (1..).zip(["Jürgen", "Mary Ann", "伟"]) {
        let record = json!({"id": id, "first_name": first, "middle_name": "B", "note": "Mr Quux"});
        assert!(run.json(&record)["note"].is_null(), "{first}");
        let shown = run.json(&json!({"id": id, "last_name": "Quux", "note": "Mr Quux"}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), "Mr _");
    }
}

#[test]
fn a_part_of_a_name_does_not_open_the_notes_of_a_person_who_may_have_been_forgotten() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    let others: String = (10_000..80_000).map(|id| format!("{id},Ann Lee,\n")).collect();
    let shown = run.hide(&format!("id,name,note\n1,Zed Quux,\n{others}1,Zed,Mr Quux\n"));
    assert!(!shown.contains("Quux"));
}

#[test]
fn a_name_that_looks_like_a_particle_or_a_degree_is_replaced() {
    let mut run = Run::new("id=person; name=name; note=text");
    for (id, (name, note)) in (1..).zip([("Della Smith", "della called"), ("Thi Lan, DO", "Do called")]) {
        let shown = run.json(&json!({"id": id, "name": name, "note": note}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), "_ called");
    }
}

#[test]
fn the_name_of_a_drug_does_not_open_its_patients_notes() {
    let fields = "id=id; patient_id=person; name=name; note=text";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    let shown = run.hide("id,patient_id,name,note\n1,7,Insulin glargine,Ann Meier injects it\n");
    assert!(!shown.contains("Meier"), "{shown}");
}

#[test]
fn a_name_is_found_with_its_umlauts_and_as_one_character() {
    let mut run = Run::new("id=person; name=name; note=text");
    for (id, (name, note, expected)) in (1..).zip([
        ("Juergen Mueller", "Jürgen Müller übt", "_ _ übt"),
        ("Joe Doe", "do not give, Größe", "do not give, Größe"),
        ("森 翔", "森さんは森林へ", "_さんは森林へ"),
        ("高 伟", "高先生有高血压", "_先生有高血压"),
        ("김 민수", "김 환자", "_ 환자"),
        ("John Smith, DO", "Do not resuscitate", "Do not resuscitate"),
        (
            "Linh Do",
            "Mrs Do not eating. MS. Do not give",
            "Mrs _ not eating. MS. Do not give",
        ),
        (
            "Ann Lee",
            "38.5@0800.Gave, 120/80@0800.Pt",
            "38.5@0800.Gave, 120/80@0800.Pt",
        ),
        ("Ann Lee", "Lantus-10u@2100.Then", "Lantus-10u@2100.Then"),
        ("Linh Do", "Mrs Do noted pain", "Mrs _ noted pain"),
        ("Ann Lee", "bo.li85@1800.Flowers, bo.ray2@rest.Health", "_, _"),
        ("Tom Ray, RN", "RN gave it", "RN gave it"),
        ("van Dijk, Jan", "dosis van 5 mg", "dosis van 5 mg"),
        (
            "Ann Lee",
            "bo@1800.Flowers, bo.85@1200.Health, Pt.O2@2L.Then",
            "_, _, Pt.O2@2L.Then",
        ),
        ("Ann Lee", "D5-0.45@100ml.Then", "D5-0.45@100ml.Then"),
        ("Ann Lee", "2mg@0800.Then stop", "2mg@0800.Then stop"),
    ]) {
        let shown = run.json(&json!({"id": id, "name": name, "note": note}));
        assert_eq!(blank(shown["note"].as_str().unwrap()), expected);
    }
}

#[test]
fn neither_a_placeholder_nor_a_drug_with_its_own_key_is_the_patients_name() {
    let fields = "medication_id=id; document_id=id; patient_id=person; name=name; note=text";
    for table in [
        "medication_id,patient_id,name,note\n1,7,Metformin,Ann Meier takes it\n",
        "document_id,patient_id,name,note\n1,7,Discharge letter,Ann Meier went home\n",
        "patient_id,name,note\n1,Unknown Male,Mr Meier\n2,Name withheld,Mr Meier\n3,(blank),Mr Meier\n",
    ] {
        let shown = Run::with_keys(rules(fields), false, KeyVersion::Two).hide(table);
        assert!(!shown.contains("Meier"), "{shown}");
    }
}

#[test]
fn a_large_array_keeps_the_notes_of_all_its_people() {
    let keys = symbolon_tokenizer::Keys::new(crate::key(0), crate::key(32), false, KeyVersion::Two);
    let mut run = Run::new("id=person");
    run.tokenizer = symbolon_tokenizer::Tokenizer::new(rules("id=person; name=name; note=text"), keys, false);
    let people: Vec<_> = (0..80_000)
        .map(|id| json!({"id": id, "name": "Ann Lee", "note": "well"}))
        .collect();
    assert_eq!(
        run.hide(&json!(people).to_string()).matches("\"well").count(),
        people.len()
    );
}

#[test]
fn only_the_patients_own_whole_name_lets_their_notes_pass() {
    let fields = "id=person; patient_id=person; name=name; nickname=name; first=name; last=name; last_name=name; \
                  consultant=name; gp_surname=name; assigned_to=name; note=text";
    for (name, value, is_shown) in [
        ("patient_name", json!("Ann Meier"), true),
        ("demographics", json!({"name": {"first": "Ann", "last": "Meier"}}), true),
        ("patient_name", json!("NA NA"), false),
        ("patient_name", json!("A. M."), false),
        ("nickname", json!("Bunny"), false),
        ("name", json!("Lipid Panel"), false),
        ("consultant", json!("Greg House"), false),
        ("gp_surname", json!("House"), false),
        ("assigned_to", json!("Greg House"), false),
        ("doctor", json!({"name": {"first": "Greg", "last": "House"}}), false),
        ("signer", json!({"profile": {"first": "Greg", "last": "House"}}), false),
    ] {
        let mut run = Run::with_keys(rules(&format!("{fields}; patient_name=name")), false, KeyVersion::Two);
        let shown = run.json(&json!({"patient_id": 1, name: value, "note": "Ann Meier is well"}));
        assert_eq!(shown["note"].is_string(), is_shown, "{name}: {shown}");
    }
    let mut run = Run::with_keys(
        rules("id=person; first=name; hirer_surname=name; note=text"),
        false,
        KeyVersion::Two,
    );
    assert!(
        !run.hide("id,first,hirer_surname,note\n1,Ann,,Mrs Meier\n")
            .contains("Meier")
    );
    for table in [
        "patient_id,assignee.last_name,note\n1,House,Ann Meier\n",
        "patient_id,name,note\n1,Metformin,Ann Meier\n",
    ] {
        let fields = rules("id=person; patient_id=person; name=name; last_name=name; note=text");
        assert!(
            !Run::with_keys(fields, false, KeyVersion::Two)
                .hide(table)
                .contains("Meier"),
            "{table}"
        );
    }
}

#[test]
fn a_note_loses_a_removed_passport_number_town_or_earlier_surname() {
    let table =
        "id,name,Passport No,Town,Previous Surname,note\n1,Ann Lee,X1234567,Ambridge,Meier,X1234567 Ambridge Meier\n";
    let shown = Run::new("id=person; name=name; note=text").hide(table);
    assert!(blank(&shown).ends_with(",_ _ _\n"), "{shown}");
}

#[test]
fn a_link_loses_a_personal_host_without_any_rule_for_text() {
    let mut run = Run::new("id=person");
    let keys = symbolon_tokenizer::Keys::new(crate::key(0), crate::key(32), false, KeyVersion::Two);
    run.tokenizer = symbolon_tokenizer::Tokenizer::new(rules("id=person; name=name; url=link"), keys, false);
    let shown = run.hide("id,name,url\n1,Ann Meier,https://ann-meier.example/me.jpg\n");
    assert!(!shown.contains("meier"), "{shown}");
}

#[test]
fn a_note_loses_the_values_of_the_other_people_in_its_record() {
    for (kind, stores_people) in [("person", false), ("person", true), ("person other", false)] {
        let fields =
            format!("patient_id=person; mother_id={kind}; doctor_id=person other; name=name; dob=birthday; note=text");
        let mut run = Run::with_keys(rules(&fields), stores_people, KeyVersion::Two);
        ["1", "2", "3"].into_iter().for_each(|id| run.release(id));
        let shown = run.hide(
            "patient_id,mother_id,name,dob,note\n1,,Eve Stone,1980-05-15,well\n\
             2,1,Tim Ray,2020-05-15,Eve brought Tim\n3,,Bo Li,2020-05-15,kidney stone\n",
        );
        assert!(
            blank(&shown).contains("_ brought _") && shown.contains("kidney stone"),
            "{shown}"
        );
        let shown = run.json(&json!([
            {"patient_id": 2, "visits": [{"patient_id": 2, "note": "Mrs Stone called"}], "mother_id": 1, "note": "Eve"},
            {"patient_id": 3, "doctor_id": 1, "note": "kidney stone"},
        ]));
        assert_eq!(blank(shown[0]["visits"][0]["note"].as_str().unwrap()), "Mrs _ called");
        assert_eq!(blank(shown[0]["note"].as_str().unwrap()), "_");
        assert_eq!(shown[1]["note"], "kidney stone");
    }
}

#[test]
fn a_note_keeps_a_prescribed_drug_and_an_answer_in_place_of_a_phone_number() {
    let mut run = Run::with_keys(rules("id=person; name=name; note=text"), false, KeyVersion::Two);
    let shown = run.json(&json!({
        "id": 7, "name": "Ann Lee", "prescriptions": [{"name": "Warfarin", "dose": "5 mg"}, {"name": "Tom Ray", "drug": "x", "dose": 1}],
        "phone": {"work": "Do not call"}, "address": {"home": "Rose Cottage", "other": "No stairs", "work": "rue des lilas"},
        "note": "Stop Warfarin. Do not call Tom Ray. No stairs in Rose Cottage, rue des lilas",
    }));
    assert_eq!(
        blank(shown["note"].as_str().unwrap()),
        "Stop Warfarin. Do not call _. No stairs in _, _"
    );
}

#[test]
fn a_relatives_id_can_be_in_a_list_in_another_spelling_or_kept() {
    for (kinds, own_id, id) in [
        ("id=person; mother_id=person other", "1", "3;1"),
        ("id=person; mother_id=person other", "1", "001"),
        ("id=person; mother_id=person other", "001", "1"),
        ("id=person; mother_id=person other", "001", "01"),
        ("id=person keep; mother_id=keep", "1", "1"),
    ] {
        let mut run = Run::with_keys(rules(&format!("{kinds}; name=name; note=text")), false, KeyVersion::Two);
        let shown = run.hide(&format!(
            "id,mother_id,name,note\n{own_id},,Eve Stone,well\n2,{id},Tim Ray,Eve came\n"
        ));
        assert!(blank(&shown).ends_with(",_ came\n"), "{shown}");
    }
}

#[test]
fn the_note_of_a_nested_child_loses_the_names_of_the_family() {
    let mut run = Run::with_keys(
        rules("id=person; name=name; dob=birthday; note=text"),
        false,
        KeyVersion::Two,
    );
    let child = |id: u8, name: &str| json!({"id": id, "name": name, "dob": "2020-05-15", "note": "Eve, Tim, Bo"});
    let children = [child(2, "Tim Ray"), child(3, "Bo Ray")];
    let shown = run.json(&json!({"id": 1, "name": "Eve Stone", "dob": "1980-05-15", "children": children}));
    assert_eq!(blank(shown["children"][0]["note"].as_str().unwrap()), "_, _, _");
}

#[test]
fn a_note_is_removed_if_a_relative_was_forgotten_but_not_for_a_second_id() {
    let fields = "patient_id=person; mrn=person; mother_id=person other; name=name; dob=birthday; note=text";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    let rows: String = (1..60_000)
        .map(|id| format!("{id},,,Eve Stone{},,\n", " Clay".repeat(20)))
        .collect();
    let shown = run.hide(&format!(
        "patient_id,mrn,mother_id,name,dob,note\n{rows}70001,,1,Tim Ray,,Eve came\n70002,M5,,Bo Li,,well\n"
    ));
    let rows: Vec<&str> = shown.lines().rev().take(2).collect();
    assert!(rows[0].ends_with(",well") && rows[1].ends_with(','), "{rows:?}");
}

#[test]
fn a_note_loses_earlier_names_and_moves_the_dates_of_research_data() {
    let mut run = Run::with_keys(
        rules("id=person; name=name; day=date; note=text"),
        false,
        KeyVersion::Two,
    );
    for (id, field) in (1..).zip(["previous_name", "married_name", "other_names", "alias", "name_at_birth"]) {
        let record =
            json!({"id": id, "name": "Ann Lee", field: "Meier", "day": "2164-10-23", "note": "Meier 2164-10-23"});
        let shown = run.json(&record);
        assert_eq!(
            blank(shown["note"].as_str().unwrap()),
            format!("_ {}", shown["day"].as_str().unwrap())
        );
    }
}
