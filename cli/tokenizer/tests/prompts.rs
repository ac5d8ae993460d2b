//! Prompts keep their amounts, flags and stand-ins, and lose values in any usual spelling.

use serde_json::json;
use symbolon_tokenizer::{KeyVersion, prompt};

use crate::{Run, blank, rules};

/// Returns what a model gets for `text`.
fn ask(run: &mut Run, text: &str) -> String {
    let rewritten = prompt::rewrite(&json!({"input": text}).to_string(), &mut |text| Ok(run.prompt(text))).unwrap();
    serde_json::from_str::<serde_json::Value>(&rewritten).unwrap()["input"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[test]
fn a_flag_or_a_state_in_a_personal_field_stays_a_word() {
    let mut run = Run::new("id=person; name=name; email=id; street=alias");
    run.json(
        &json!({"id": 1, "name": "Ann", "has_phone": false, "email": false, "street": ["pending", "Not recorded"]}),
    );
    let text = r#"{"allergic":false,"state":"pending","dose":"Not recorded"}"#;
    assert_eq!(ask(&mut run, text), text);
}

#[test]
fn a_stand_in_with_a_country_code_is_not_encrypted_again() {
    let mut run = Run::new("id=person; phone=number");
    for id in 3100..3150 {
        let shown = run
            .json(&json!({"id": id, "phone": format!("1-717-776-{id}")}))
            .to_string();
        assert_eq!(ask(&mut run, &shown), shown);
    }
}

#[test]
fn an_amount_that_equals_an_id_gets_no_other_digits() {
    for kind in ["person integer", "person number"] {
        let mut run = Run::with_keys(rules(&format!("patient={kind}; cost=keep")), false, KeyVersion::Two);
        let shown = run.json(&json!({"patient": 12500}));
        assert_eq!(blank(&ask(&mut run, "Refund $12500")), "Refund $_");
        assert_eq!(
            blank(&ask(&mut run, r#"{"sum":12500,"cost":[1,12500]}"#)),
            r#"{"sum":"_","cost":[1,12500]}"#
        );
        assert_eq!(ask(&mut run, r#"{"patient":12500}"#), shown.to_string());
    }
}

#[test]
fn values_and_patterns_are_found_in_other_spellings() {
    let mut run = Run::new("id=person; name=name; phone=number; ssn=number");
    run.json(&json!([{"id": 1, "name": "山田太郎", "phone": "(555) 123-4567", "ssn": "123-45-6789"}, {"id": 2, "name": "Sean O'Brien"}]));
    for (text, value) in [
        ("山田 太郎 様", "太郎"),
        ("Sean OBrien", "Brien"),
        ("call 15551234567", "5551234567"),
        ("123.45.6789", "6789"),
        ("_623-45-6789_", "6789"),
        ("623–45–6789", "6789"),
        ("(510)3041234", "3041234"),
        ("tel 06\u{a0}12\u{a0}34\u{a0}56\u{a0}78", "34\u{a0}56\u{a0}78"),
        ("ольга@example.ru", "ольга"),
        ("nguyễn.văn@example.vn", "nguy"),
    ] {
        assert!(!ask(&mut run, text).contains(value), "{text}");
    }
}

#[test]
fn a_name_that_goes_on_with_another_surname_is_not_attributed() {
    let mut run = Run::new("id=person; first=name; last=name");
    let person = run.json(&json!({"id": 1, "first": "Ana Maria", "last": "de la Silva"}))["id"].clone();
    let person = person.as_str().unwrap();
    for text in [
        "Ana Maria Costa called",
        "Ana Maria da Costa called",
        "Costa, Ana Maria called",
        "Ana Maria called",
    ] {
        let shown = run.prompt(text);
        assert!(!shown.contains(person) && !shown.contains("Maria"), "{shown}");
    }
    for text in [
        "Ana Silva Cardiology",
        "Ana Maria Silva MRN 1",
        "Ana Maria de la Silva Called",
        "Ana \"Nita\" Silva",
    ] {
        assert!(run.prompt(text).starts_with(person), "{text}");
    }
    assert_eq!(run.prompt("dolor de la rodilla"), "dolor de la rodilla");
    run.json(&json!({"id": 2, "first": "Van", "last": "Le"}));
    assert_eq!(blank(&run.prompt("ask Van Le")), "ask _");
}

#[test]
fn a_name_is_found_in_sql_and_in_the_name_of_a_file() {
    let mut run = Run::new("id=person; name=name; address=alias");
    run.json(&json!({"id": 1, "name": "Sean O'Brien", "address": "12 Larch Road, Dover"}));
    run.json(&json!({"id": 2, "name": "Maria Gonzalez"}));
    let shown = run.prompt("name = 'Sean O''Brien' in MariaGonzalez.pdf, at 12 Larch Road");
    assert_eq!(blank(&shown), "name = '_' in _.pdf, at _");
}

#[test]
fn a_name_is_found_in_the_tables_of_terminals_and_a_phone_without_its_country() {
    let mut run = Run::new("id=person; fname=name; lname=name; phone=number");
    run.json(&json!({"id": 1, "fname": "Annika", "lname": "Lindqvist", "phone": "+447946095812"}));
    for text in [
        "│ Annika │ Lindqvist │",
        "│ Annika ┆ Lindqvist │",
        r#"<td class="a">Annika</td><td class="b">Lindqvist</td>"#,
        "fname: Annika\nlname: Lindqvist",
    ] {
        assert_eq!(
            blank(&run.prompt(text)),
            text.replace("Annika", "_").replace("Lindqvist", "_")
        );
    }
    assert!(!run.prompt("call 07946095812").contains("7946095812"));
}

#[test]
fn a_full_name_is_found_after_many_others_and_a_condition_is_no_name() {
    let mut run = Run::new("id=person; name=name; first_name=name; last_name=name");
    let names = ["Bob Brandt", "Cy Carver", "Di Dunn", "Ed Evans", "Low blood pressure"];
    run.json(&json!({"id": 1, "items": names.map(|name| json!({"name": name}))}));
    run.json(&json!({"id": 1, "first_name": "Annika", "last_name": "Lindqvist"}));
    assert_eq!(
        blank(&run.prompt("Annika Lindqvist has high blood pressure")),
        "_ has high blood pressure"
    );
}

#[test]
fn a_name_across_a_line_break_does_not_join_two_rows() {
    let mut run = Run::new("id=person; name=name");
    run.json(&json!({"id": 1, "name": "Ann Smith"}));
    assert_eq!(blank(&run.prompt("5,Smith\nAnn,10")), "5,_\n_,10");
}

#[test]
fn a_prompt_keeps_labels_instructions_and_code() {
    let fields = "patient_id=person; id=id; first_name=name; last_name=name; drug_family_name=keep";
    let mut run = Run::with_keys(rules(fields), false, KeyVersion::Two);
    let relatives = r#"[{"first_name": "John", "last_name": "Smith"}, {"first_name": "Ann", "last_name": "Smith"}]"#;
    for (id, name) in [(1, "John"), (2, "Ann")] {
        run.json(&json!({"patient_id": id, "id": "title", "first_name": name, "last_name": "Smith"}));
    }
    let expected = ["John", "Ann", "Smith"]
        .iter()
        .fold(relatives.to_owned(), |text, name| text.replace(name, "_"));
    assert_eq!(blank(&ask(&mut run, relatives)), expected);
    for text in [
        r#"{"drug_family_name": "Penicillins", "last_name": "Leave empty if unknown"}"#,
        r#"{"code": "import x\n@app.route()"}"#,
        "Give the report a title",
    ] {
        assert_eq!(ask(&mut run, text), text);
    }
    let request = json!({"input": [{"type": "configuration_update"}, {"type": "compaction_trigger"}]}).to_string();
    assert_eq!(
        prompt::rewrite(&request, &mut |text| Ok(run.prompt(text))).unwrap(),
        request
    );
}

#[test]
fn the_names_in_a_labelled_list_or_object_are_replaced() {
    let mut run = Run::new("id=person; name=name");
    run.json(&json!({"id": 1, "name": "Hilda Okonkwo"}));
    assert_eq!(blank(&ask(&mut run, "Okonkwo, Mrs Hilda")), "_");
    for text in [
        r#"{"last_name":{"0":"@","1":"@"},"first_name":{"S":"@"}}"#,
        "{'last_name': ['@', '@'], 'code': ['Flu']}",
        r#"{"given":["@"],"use":"official","family":"@"}"#,
        r#"{"last_name":{"title":"Last Name"},"family":"Penicillins"}"#,
    ] {
        assert_eq!(
            blank(&ask(&mut run, &text.replace('@', "Dvorak"))),
            text.replace('@', "_")
        );
    }
}

#[test]
fn a_similar_name_gets_no_token_of_a_known_person() {
    let mut run = Run::new("id=person; name=name");
    let token = run.json(&json!({"id": 1, "name": "Robert A. Brown"}))["id"]
        .as_str()
        .unwrap()
        .to_owned();
    for name in ["Robert B. Brown", "Robert Bruce Brown", "Ann Brown, Robert Lee"] {
        let shown = ask(&mut run, name);
        assert!(!shown.contains(&token) && !shown.contains("Brown"), "{shown}");
    }
    for name in ["Robert Brown", "Robert Alan Brown", "Brown, Robert"] {
        assert!(ask(&mut run, name).contains(&token), "{name}");
    }
}

#[test]
fn another_process_s_integer_is_not_taken_for_a_card() {
    let mut run = Run::with_keys(rules("id=person integer"), false, KeyVersion::Two);
    assert_eq!(ask(&mut run, r#"{"id":378282246310005}"#), r#"{"id":378282246310005}"#);
    assert!(!ask(&mut run, r#"{"card":378282246310005}"#).contains("378282246310005"));
}

#[test]
fn a_member_with_the_rule_for_names_loses_even_an_unknown_one() {
    let mut run = Run::new("id=person; nom=name; lname=name; name=name; drug_name=name");
    let shown = ask(
        &mut run,
        r#"{"nom":"Dupont","lname":"Lee","name":"Aspirin","drug_name":"Aspirin"}"#,
    );
    assert_eq!(
        blank(&shown),
        r#"{"nom":"_","lname":"_","name":"Aspirin","drug_name":"Aspirin"}"#
    );
}

#[test]
fn a_name_is_found_across_marks_and_literals_but_not_made_of_two_strangers() {
    let mut run = Run::new("id=person; name=name; email=id");
    let patient = run.json(&json!({"id": 1, "name": "Steve Murray", "email": "steve@example.org"}));
    for gap in ["\n> ", "\n# ", "\n+", "\n     6\t", "', N'", "'::text, '", " '\n '"] {
        assert_eq!(blank(&ask(&mut run, &format!("Steve{gap}Murray"))), format!("_{gap}_"));
    }
    assert!(!ask(&mut run, "Dr Dave Murray; Steve Harris").contains(patient["id"].as_str().unwrap()));
    let email = patient["email"].as_str().unwrap();
    assert_eq!(ask(&mut run, "N'steve@example.org'"), format!("N'{email}'"));
}

#[test]
fn a_relative_and_an_amount_are_not_taken_for_the_patient() {
    let mut run = Run::new("id=person; name=name; zip=alias");
    let patient = run.json(&json!({"id": 1, "name": "Jose Garcia Lopez", "zip": "25000"}));
    let token = patient["id"].as_str().unwrap();
    assert!(!ask(&mut run, "Ana Garcia Lopez is pregnant").contains(token));
    assert!(ask(&mut run, "Mr Garcia Lopez has left").contains(token));
    assert_eq!(blank(&ask(&mut run, "Give LOPEZ/JOSE 25000 IU")), "Give _/_ 25000 IU");
}

#[test]
fn a_kept_diagnosis_reaches_the_model_although_it_has_somebodys_town() {
    let mut run = Run::new("id=person; name=name; city=alias; diagnosis=keep");
    run.lookups.is_from_program = true;
    run.json(&json!({"id": 1, "name": "Ann Lee", "city": "St. Louis", "diagnosis": "St. Louis"}));
    let visit = run.json(&json!({"diagnosis": "St. Louis encephalitis"})).to_string();
    assert_eq!(ask(&mut run, &visit), visit);
    run.json(&json!({"diagnosis": "Ann Lee has fever"}));
    for text in [
        r#"{"city":"St. Louis"}"#,
        "from St. Louis",
        r#"{"diagnosis":"Ann Lee has fever"}"#,
    ] {
        assert!(ask(&mut run, text).contains("TKN-"), "{text}");
    }
}

#[test]
fn a_kept_code_reaches_the_model_although_it_begins_with_an_id() {
    let mut run = Run::new("id=person; name=name; visit_id=id; code=keep");
    run.lookups.is_from_program = true;
    run.json(&json!({"id": 1, "name": "Ann Lee", "visit_id": "29463"}));
    let result = run.json(&json!({"code": "29463-7"})).to_string();
    assert_eq!(ask(&mut run, &result), result);
    assert!(ask(&mut run, "visit 29463").contains("TKN-"));
}

#[test]
fn the_end_of_one_line_and_the_start_of_the_next_are_nobodys_name() {
    let mut run = Run::new("id=person; first_name=name; last_name=name");
    let john = run.json(&json!({"id": 7, "first_name": "John", "last_name": "Smith"}));
    for text in ["Allergic: Bob Smith\nJohn Doe is not", "Pan,5 mg,Smith\nJohn Doe,50 mg"] {
        let shown = ask(&mut run, text);
        assert!(
            shown.contains('\n') && !shown.contains(john["id"].as_str().unwrap()),
            "{shown}"
        );
    }
}

#[test]
fn a_name_is_found_in_a_python_object_and_in_a_variable() {
    let mut run = Run::new("id=person; last_name=name");
    assert!(!ask(&mut run, "Patient(age=3, last_name='Okafor')").contains("Okafor"));
    let request = json!({"prompt": {"id": "p", "variables": {"last_name": "Okafor", "ward": "North"}}});
    let sent = symbolon_tokenizer::prompt::rewrite(&request.to_string(), &mut |text| Ok(run.prompt(text))).unwrap();
    assert!(!sent.contains("Okafor") && sent.contains("North"), "{sent}");
}

#[test]
fn a_full_name_may_have_two_equal_parts_or_a_surname_of_one_letter() {
    let mut run = Run::new("id=person; first_name=name; last_name=name");
    run.hide("id,first_name,last_name\n1,Yang,Yang\n2,Minji,O\n");
    assert_eq!(
        blank(&run.prompt("Call Yang Yang and Minji O today")),
        "Call _ and _ today"
    );
}

#[test]
fn metadata_a_numeric_variable_and_the_name_of_a_turn_are_searched() {
    let mut run = Run::new("id=person; name=name; ssn=number");
    run.hide(r#"{"id":1,"name":"Annika Lindqvist","ssn":"123456789"}"#);
    let request = r#"{"metadata":{"last_name":"Lindqvist"},"prompt":{"variables":{"ssn":123456789}},
        "messages":[{"role":"assistant","name":"Annika_Lindqvist","content":"x"}]}"#;
    let sent = symbolon_tokenizer::prompt::rewrite(request, &mut |text| Ok(run.prompt(text))).unwrap();
    assert!(!sent.contains("Lindqvist") && !sent.contains("123456789"), "{sent}");
}

#[test]
fn a_dose_that_equals_an_id_stays_and_a_name_in_two_cells_does_not() {
    let mut run = Run::new("id=person; name=name");
    run.hide(r#"{"id":50000,"name":"Carmen Villalobos"}"#);
    assert_eq!(run.prompt("Vitamin D 50000 IU"), "Vitamin D 50000 IU");
    let row = run.prompt(r#"{"f":[{"v":"Carmen"},{"v":"Villalobos"}]}"#);
    assert_eq!(crate::blank(&row), r#"{"f":[{"v":"_"},{"v":"_"}]}"#);
}

#[test]
fn an_address_that_is_made_of_a_token_stays_and_a_number_in_a_setting_does_not() {
    let mut run = Run::new("id=person; name=name; ssn=number");
    let shown = run.json(&json!({"id": 1001, "name": "Ann Kern", "ssn": 123_456_789}));
    let address = format!("{}@clinic.example", shown["id"].as_str().unwrap());
    assert_eq!(ask(&mut run, &address), address);
    assert!(!ask(&mut run, &format!("akern.{address}")).contains("akern"));
    let at_domain = |domain: &str| address.replace("clinic", domain);
    assert_eq!(ask(&mut run, &at_domain("münchen")), at_domain("münchen"));
    assert!(!ask(&mut run, &at_domain("ann-kern")).contains("kern"));
    let request = json!({"documents": [{"ssn": 123_456_789}], "max_tokens": 100}).to_string();
    let sent = prompt::rewrite(&request, &mut |text| Ok(run.prompt(text))).unwrap();
    assert!(!sent.contains("123456789") && sent.contains(":100"), "{sent}");
}

#[test]
fn a_name_in_quoted_printable_mail_is_replaced() {
    let mut run = Run::new("id=person; name=name");
    run.json(&json!({"id": 1, "name": "Jürgen Müller"}));
    for name in [
        "J=C3=BCrgen M=C3=BCller",
        "J=FCrgen M=FCl=\r\nler",
        "J=C3=\n=BCrgen Müller",
    ] {
        let start = "Thank you for your letter about the results of our patient";
        let shown = ask(
            &mut run,
            &format!("{start} {name}, code=E11\nuser=ADAM@EXAMPLE.ORG\nto=\nada@example.org"),
        );
        assert_eq!(blank(&shown), format!("{start} _, code=E11\nuser=_\nto=\n_"));
    }
}

#[test]
fn a_search_for_one_person_does_not_join_two_in_a_list() {
    let mut run = Run::new("id=person; name=name");
    let people = run.json(&json!([{"id": 1, "name": "Marisol Quintero"}, {"id": 2, "name": "Tobias Quintero"}]));
    let [first, second] = [0, 1].map(|position| people[position]["name"].as_str().unwrap());
    run.issued.restore(second).unwrap();
    drop(run.tokenizer.expect_echoes(run.issued.take_restored(), false).unwrap());
    assert_eq!(
        run.prompt("Vaccinate Marisol Quintero, Tobias Quintero"),
        format!("Vaccinate {first}, {second}")
    );
}
