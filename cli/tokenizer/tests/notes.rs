//! Clinical notes lose their patient's values, and keep what they say.

use serde_json::json;
use symbolon_tokenizer::NoticeKind;

use crate::{Run, blank};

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
