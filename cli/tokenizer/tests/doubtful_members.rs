//! A member that may or may not describe an erased person is removed, and the record around it stays.

use serde_json::json;
use symbolon_tokenizer::{KeyVersion, NoticeKind, RecordReader};

use crate::{Run, blank, rules};

fn run_with(fields: &str, version: KeyVersion) -> Run {
    let mut run = Run::with_keys(rules(fields), true, version);
    run.release("7");
    run.release("8");
    run
}

#[test]
fn an_erasure_does_not_remove_a_record_whose_owner_or_ward_has_the_same_id() {
    let inner = json!({"id": 3, "name": "North", "code": "B20"});
    for version in [KeyVersion::One, KeyVersion::Two] {
        for (member, value, field) in [
            ("owner", inner.clone(), "owner.id"),
            ("manager", inner.clone(), "manager.id"),
            ("ward", json!({"parent": inner}), "parent.id"),
            ("insurance", json!({"member": inner}), "member.id"),
        ] {
            let record = json!({"id": 7, "dob": "1980-05-15", "code": "I10", member: value}).to_string();
            let mut run = run_with("id=person; name=name; dob=birthday; code=keep", version);
            let shown = run.hide(&record);
            assert!(shown.contains("I10") && !shown.contains("B20"), "{member}: {shown}");
            let notices = run.tokenizer.take_notices();
            let has_notice = |kind| {
                notices
                    .iter()
                    .any(|notice| notice.kind == kind && notice.field == field)
            };
            match version {
                KeyVersion::One => {
                    assert!(notices.iter().any(|notice| notice.kind == NoticeKind::DoubtfulMember));
                    assert!(has_notice(NoticeKind::DoubtfulId));
                }
                KeyVersion::Two => assert!(has_notice(NoticeKind::UndecidedId), "{member}: {notices:?}"),
            }

            // The rules can settle it either way.
            let fields = format!("id=person; name=name; dob=birthday; code=keep; {field}=");
            assert!(run_with(&format!("{fields}id"), version).hide(&record).contains("B20"));
            assert_eq!(run_with(&format!("{fields}person"), version).hide(&record), "");
        }
    }
}

#[test]
fn the_values_beside_an_erased_relative_go_with_them() {
    let mut run = run_with("id=person; name=name; dob=birthday; code=keep", KeyVersion::Two);
    for (list, role) in [
        ("dependents", "member"),
        ("family_history", "parent"),
        ("exposures", "contact"),
        ("births", "child"),
        ("treatment_plans", "partner"),
    ] {
        let item = json!({role: {"id": 3, "name": "Ann Lee"}, "code": "B20"});
        let shown = run.hide(&json!({"id": 7, "dob": "1980-05-15", "code": "I10", list: [item]}).to_string());
        assert!(shown.contains("I10") && !shown.contains("B20"), "{list}: {shown}");
    }
}

#[test]
fn a_visit_of_several_people_loses_its_own_values_if_one_of_them_is_erased() {
    let mut run = run_with("id=person; name=name; dob=birthday; code=keep", KeyVersion::Two);
    let visit = |code: &str, ids: [u8; 2]| {
        let patients = ids.map(|id| json!({"id": id, "dob": "1980-05-15"}));
        json!({"id": 90, "code": code, "patients": patients})
    };
    let shown = run.json(&json!([visit("B20", [3, 7]), visit("Z63", [7, 8])]));
    assert_eq!(shown[0]["patients"].as_array().unwrap().len(), 1);
    assert_eq!([&shown[0]["code"], &shown[1]["code"]], [&json!(null), &json!("Z63")]);
    let patients = &visit("", [3, 7])["patients"];
    let couple = json!([{"id": "8;3", "dob": "1980-05-15"}, patients[1]]);
    let unreadable = json!([{"id": "1e+05", "dob": "1980-05-15"}, patients[1]]);
    for document in [
        json!({"data": visit("B20", [3, 7])}),
        json!([{"id": 90, "diagnosis": {"code": "B20"}, "patients": patients}]),
        json!([{"id": 90, "code": "B20", "patients": {"data": patients}}]),
        json!([{"id": 90, "code": "B20", "patients": couple}]),
        json!([{"id": 90, "code": ["B20", "I10"], "patients": unreadable}]),
    ] {
        let shown = run.hide(&document.to_string());
        assert!(shown.contains("dob") && !shown.contains("B20"), "{document}: {shown}");
    }
}

#[test]
fn the_full_name_of_a_drug_does_not_let_a_note_pass() {
    let fields = "patient_id=person; medication_id=id; full_name=name; note=text";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    let drug = json!({"patient_id": 7, "full_name": "Amoxicillin Sandoz", "note": "Ann Lee took it"});
    assert!(!run.hide(&json!({"medications": [drug]}).to_string()).contains("Lee"));
    let table = "patient_id,medication_id,full_name,note\n7,1,Amoxicillin Sandoz,Ann Lee took it\n";
    assert!(!run.hide(table).contains("Lee"));
    assert!(
        run.hide("patient_id,full_name,note\n7,Ann Lee,Ann Lee took it\n")
            .contains("took it")
    );
}

#[test]
fn a_new_set_asks_for_no_key_of_an_undecided_id() {
    let inner = json!({"id": 8, "last_name": "North", "code": "B20"});
    for (member, value) in [
        ("owner", inner.clone()),
        ("managers", json!([inner])),
        ("ward", json!({"parent": inner})),
        ("insurance", json!({"id": 55, "member": inner})),
    ] {
        let mut run = run_with(
            "id=person; last_name=name; dob=birthday; code=keep; note=text",
            KeyVersion::Two,
        );
        let record =
            json!({"id": 7, "last_name": "Lee", "dob": "1980-05-15", "note": "Ask North", member: value}).to_string();
        let mut reader = RecordReader::new(None);
        reader.push(record.as_bytes(), true).unwrap();
        let document = run
            .tokenizer
            .plan_response(reader.next_record(&|_| 0).unwrap().unwrap(), None, false);
        let own_token = run.tokenizer.keys().person_token("7");
        assert!(document.people().all(|person| person == own_token), "{member}");
        let shown = run.hide(&record);
        assert!(shown.contains("Ask TKN") && !shown.contains("B20"), "{member}: {shown}");
    }
}

#[test]
fn only_its_parent_or_its_type_makes_a_named_group_a_ward() {
    let mut run = run_with("id=person; name=name; dob=birthday; code=keep", KeyVersion::Two);
    let patients = [3, 7].map(|id| json!({"id": id, "dob": "1980-05-15"}));
    let group = json!({"id": 90, "name": "Couples therapy", "code": "Z63", "patients": patients});
    let mut ward = group.clone();
    ward["type"] = json!("ward");
    for (document, is_ward) in [
        (json!([group]), false),
        (json!({"sessions": [group]}), false),
        (json!({"icu_wards": [group]}), true),
        (json!({"units": {"edges": [{"node": group}]}}), true),
        (json!([ward]), true),
    ] {
        let shown = run.hide(&document.to_string());
        assert!(
            shown.contains("dob") && shown.contains("Z63") == is_ward,
            "{document}: {shown}"
        );
    }
}

#[test]
fn a_note_loses_the_values_of_an_undecided_member_to_tokens_that_are_nobodys() {
    let fields =
        "id=person; name=name; dob=birthday; label=name; badge=id; handle=alias; city=alias; address=alias; note=text";
    let mut run = run_with(fields, KeyVersion::Two);
    let spouse = json!({"id": 8, "name": "Zed O'Quill", "dob": "1950-01-02", "city": "Dorking", "address": "12 Elm Street Apt 4"});
    let owner = json!({"id": 3, "label": "Berta Nowak", "badge": "B77123", "handle": "bnowak77", "name": "B N", "spouse": spouse});
    let note = "Berta Nowak, B77123, bnowak77 and OQuill, 1950-01-02, Dorking, 12 Elm Street";
    let shown = run.json(&json!({"id": 7, "name": "Ann Lee", "dob": "1980-05-15", "note": note, "owner": owner}));
    let note = shown["note"].as_str().unwrap();
    assert_eq!(blank(note), "_, _, _ and _, _, _, _", "{shown}");
    assert!(
        shown["owner"].is_null() && !note.contains(shown["id"].as_str().unwrap()),
        "{shown}"
    );
}

#[test]
fn a_member_is_not_undecided_if_it_needs_no_other_key_or_has_a_birthday() {
    let fields = "id=person; last_name=name; dob=birthday; code=keep";
    for (stores_people, member) in [
        (true, json!({"id": 7, "last_name": "Lee"})),
        (true, json!({"id": 8, "last_name": "Lee", "dob": "1950-01-02"})),
        (false, json!({"id": 8, "last_name": "Lee"})),
    ] {
        let mut run = Run::with_keys(rules(fields), stores_people, KeyVersion::Two);
        run.release("7");
        run.release("8");
        let insurance = json!({"id": 55, "code": "PPO", "member": member});
        let shown = run.json(&json!({"id": 7, "dob": "1980-05-15", "insurance": insurance}));
        assert_eq!(shown["insurance"]["code"], "PPO", "{member}");
    }
}

#[test]
fn another_patient_without_a_name_is_no_part_of_the_record_around_them() {
    let text = "person_record = ['name', 'dob', 'diagnosis', 'status', 'notes']\n[fields]\nid = 'person'\n\
                name = 'name'\ndob = 'birthday'\ndiagnosis = 'keep'\nstatus = 'keep'\nnotes = 'text'";
    let show = |stores_people: bool, member: &str, value: serde_json::Value| {
        let rules = symbolon_tokenizer::Rules::parse(text).unwrap();
        let mut run = Run::with_keys(rules, stores_people, KeyVersion::Two);
        run.release("7");
        run.hide(
            &json!({"id": 7, "name": "Ann Lee", "dob": "1980-05-15", "diagnosis": "I10", member: value}).to_string(),
        )
    };
    let other = json!({"id": 3, "diagnosis": "B20", "notes": "Mr Stone is stable"});
    let shown = show(true, "index_case", other.clone());
    assert!(shown.contains("I10") && !shown.contains("B20"), "{shown}");
    for member in ["index_case", "donor"] {
        let shown = show(false, member, other.clone());
        assert!(shown.contains("B20") && !shown.contains("Stone"), "{shown}");
    }
    assert!(!show(true, "donor", json!({"id": 3, "notes": "Mr Stone is stable"})).contains("stable"));
    let shown = show(true, "duplicate_check", json!({"id": 3, "status": "done"}));
    assert!(shown.contains("I10") && !shown.contains("done"), "{shown}");
    let record = json!({"id": 7, "name": "Ann Lee", "donor": {"id": 3, "name": "Eve Stone", "code": "B20"}});
    let shown = run_with("id=person; name=name; code=keep", KeyVersion::Two).json(&record);
    assert!(shown["id"].is_string() && shown["donor"].is_null(), "{shown}");
    assert!(show(true, "last_visit", other).contains("B20"));
    assert!(show(true, "pump", json!({"id": 3, "status": "running"})).contains("running"));
}

#[test]
fn a_record_whose_id_has_a_name_beside_it_is_left_out() {
    for (id, is_shown) in [
        ("Eve Stone (3)", false),
        ("Stone, Eve [MRN 3]", false),
        ("3 - Eve Stone", false),
        ("Eve B Stone #3", false),
        ("Stone (3)", false),
        ("Subject (3)", false),
        ("J D - 3", false),
        ("Site North - 101", true),
        ("Site 3", true),
        ("Site A - 101", true),
    ] {
        let mut run = run_with("patient_id=person; code=keep", KeyVersion::Two);
        run.release(id);
        let shown = run.hide(&json!({"patient_id": id, "code": "B20"}).to_string());
        assert_eq!(shown.contains("B20"), is_shown, "{id}");
    }
}

#[test]
fn a_failed_item_that_is_left_out_still_reports_an_error() {
    let mut run = run_with("patient_id=person; email=id; error=keep", KeyVersion::Two);
    let results = json!([{"email": "ann@example.org", "error": "conflict"}]);
    assert_eq!(run.json(&results), json!([{"error": "[removed]"}]));
}
