//! The rules that are proposed for a sample.

use symbolon_tokenizer::RecordReader;
use symbolon_tokenizer::field_names::header_score;
use symbolon_tokenizer::proposal::{Guess, Sample};

fn propose(input: &str) -> String {
    let (mut reader, mut sample) = (RecordReader::new(None), Sample::default());
    reader.push(input.as_bytes(), true).unwrap();
    while let Some(record) = reader.next_record(&header_score).unwrap() {
        sample.add(&record);
    }
    let describe = |(name, _, guess): (String, _, Guess)| match guess {
        Guess::Unknown => format!("{name}=?"),
        Guess::Kind(kind) => format!("{name}={kind}"),
        Guess::Ambiguous(kinds) => format!("{name}={}", kinds.join(" or ")),
    };
    if let Some(question) = sample.person_questions().first() {
        let names: Vec<&str> = sample.candidates_of(question).map(|field| &*field.name).collect();
        return names.join(" or ") + "?";
    }
    sample
        .guesses()
        .into_iter()
        .map(describe)
        .collect::<Vec<_>>()
        .join("; ")
}

#[test]
fn a_table_gets_rules_from_its_header_and_its_values() {
    let table = "Patients of Dr. Weiß;;;;;;;\nPat.-Nr.;Full Name;DOB;Seen;Phone;Case Number;Ward;Notes\n\
                 1;Ada;05/15/1980;01/02/2026;030 5550123;A-1;3;x\n";
    assert_eq!(
        propose(table),
        "Pat.-Nr.=person; Full Name=name; DOB=birthday MM/DD/YYYY; Seen=date MM/DD/YYYY or date DD/MM/YYYY; Phone=number; \
         Case Number=id; Ward=?; Notes=text"
    );
}

#[test]
fn only_the_id_of_a_person_makes_a_record_and_no_value_becomes_a_rule() {
    let list = r#"{"object":"list","data":[{"object":"customer","id":"c","created":1234567890},
        {"object":"product","id":"p","name":"Pen"}],"by_mail":{"ada@example.org":"x"}}"#;
    assert_eq!(
        propose(list),
        "object=keep; object=keep; customer.id=person; created=date unix; object=keep; product.id=id; name=name"
    );
    assert_eq!(
        propose(r#"{"id":1,"name":"Ada","visits":[{"id":2}]}"#),
        "id=person integer; name=name; visits.id=id integer"
    );
    // The API may return the same record outside its list.
    assert_eq!(
        propose(r#"{"data":[{"id":1,"name":"Ada"}]}"#),
        "id=person integer; name=name"
    );
}

#[test]
fn the_user_is_asked_if_the_person_is_uncertain() {
    for (table, expected) in [
        ("id,name,user_id\n1,Ada,7\n", "user_id or id?"),
        ("patient_id,mrn,name\n1,M-1,Ada\n", "patient_id or mrn?"),
        ("key,name,user_id\n1,Ada,7\n2,Bob,7\n", "user_id?"),
        (
            "id,subject,customer_id\n1,It broke,7\n",
            "id=id; subject=?; customer_id=person",
        ),
        (
            r#"{"id":"a","name":"Ada","insurer":{"id":"b","name":"Acme"}}"#,
            "id=person; name=name; insurer.id=id; name=name",
        ),
        ("user_id,name\n7,Ada\n7,Ada\n", "user_id=person; name=name"),
    ] {
        assert_eq!(propose(table), expected);
    }
}

#[test]
fn a_proposed_format_covers_years_of_two_digits_and_of_four() {
    assert_eq!(
        propose("id,dob\n1,15.05.1980\n2,16.05.1980\n3,17.05.80\n"),
        "id=person; dob=birthday DD.MM.YY"
    );
}

#[test]
fn digits_and_short_years_become_dates_only_if_that_is_certain() {
    for (table, expected) in [
        ("id,name,admit_time\n1,Ada,202603011230\n", "admit_time=date YYYYMMDD"),
        ("id,name,candidate_ssn\n1,Ada,123456789\n", "candidate_ssn=?"),
        (
            "id,name,seen\n1,Ada,25-12-28\n",
            "seen=date DD-MM-YYYY or date YY-MM-DD",
        ),
        ("id,name,seen\n1,Ada,98/12/28\n", "seen=date YY/MM/DD"),
    ] {
        assert_eq!(propose(table), format!("id=person; name=name; {expected}"));
    }
    assert_eq!(
        propose(r#"{"diagnosis":{"code":"E11"},"postal":{"code":"80331"}}"#),
        "diagnosis.code=keep; postal.code=alias"
    );
}

#[test]
fn results_flags_and_pages_are_not_taken_for_personal_values() {
    for (sample, expected) in [
        (
            "person_id,value_as_number\n1,120.4375\n",
            "person_id=person; value_as_number=?",
        ),
        (
            "PAT_ID,COVID,encounter\n1,Negative,Emergency\n",
            "PAT_ID=person; COVID=?; encounter=?",
        ),
        (
            r#"{"first":true,"last":false,"number":0}"#,
            "first=name; last=name; number=?",
        ),
        (r#"{"links":{"first":"/patients?page=1"}}"#, "first=link"),
    ] {
        assert_eq!(propose(sample), expected);
    }
}

#[test]
fn a_prefix_hides_no_personal_column_and_an_author_is_no_patient() {
    assert_eq!(
        propose(
            "PAT_ID,PAT_NAME,PAT_STATUS,ADD_LINE_1,PAT_DOB\nZ100,\"Smith, John\",Active,12 Main Street,1980-05-15\n"
        ),
        "PAT_ID=person; PAT_NAME=name; PAT_STATUS=?; ADD_LINE_1=alias; PAT_DOB=birthday"
    );
    assert_eq!(
        propose(r#"{"id":"a","dob":"1980-05-15","author":{"id":"b","name":"Wu"}}"#),
        "id=person; dob=birthday; author.id=id; name=name"
    );
}

#[test]
fn a_record_with_the_words_of_fields_is_not_the_header() {
    assert_eq!(
        propose("MRN,Role,Pref,Relation\n10007,patient,email,family\n"),
        "MRN=person; Role=?; Pref=?; Relation=?"
    );
}

#[test]
fn the_user_is_asked_if_the_only_person_field_is_sparse_or_has_names() {
    for (table, expected) in [
        ("record_id,mrn,weight\n1,M1,70\n1,,71\n", "mrn or record_id?"),
        ("Patient,Account No\n\"Smith, John\",100234\n", "Patient or Account No?"),
        ("BENE_ID,user_id\n100001,7\n", "BENE_ID or user_id?"),
        ("record_id,mrn\n1,M1\n2,M1\n", "record_id=id; mrn=person"),
    ] {
        assert_eq!(propose(table), expected);
    }
}

#[test]
fn only_numbers_with_a_fixed_format_get_other_digits() {
    assert_eq!(
        propose("mrn,ndc_number,encounter_no,phone_number,given\n1,00093-7146-56,88001234,617-555-0101,Yes\n"),
        "mrn=person; ndc_number=id; encounter_no=id; phone_number=number; given=?"
    );
}

#[test]
fn the_user_chooses_between_the_ids_of_two_joined_tables() {
    assert_eq!(propose("id,code,id_1,name\n12,B20,7,Ann Lee\n"), "id or id_1?");
}

#[test]
fn counts_wrappers_and_joins_get_fitting_rules() {
    assert_eq!(
        propose("mrn,platelet_number,cell_number,tel_number\n1,250000,150000,617-555-0101\n"),
        "mrn=person; platelet_number=id; cell_number=id; tel_number=number"
    );
    assert_eq!(
        propose(r#"{"patient_id":{"$oid":"5f1d"},"user_id":"clerk7"}"#),
        "patient_id or user_id?"
    );
    let guesses = propose(r#"{"id":7,"name":"Ann"} {"visit_id":"5"}"#);
    assert!(guesses.ends_with("visit_id=id integer"), "{guesses}");
}

#[test]
fn an_amount_is_no_time_and_a_row_with_the_names_of_fields_is_no_header() {
    assert_eq!(
        propose("mrn,consolidated_revenue,lifetime,createdAt\n1,1234567890,1234567890,1234567890\n"),
        "mrn=person; consolidated_revenue=?; lifetime=?; createdAt=date unix"
    );
    let guesses = propose("Patient ID,Pt,Preferred,Device\nP0002,Email,Mobile,Active\n");
    assert!(guesses.starts_with("Patient ID=person"), "{guesses}");
}

#[test]
fn the_day_of_an_export_gets_no_rule() {
    let rows: String = (1..29)
        .map(|day| format!("{day},2026-02-{day:02},2026-03-01 10:{day:02}\n"))
        .collect();
    assert_eq!(
        propose(&format!("mrn,seen,loaded\n{rows}")),
        "mrn=person; seen=date; loaded=?"
    );
    assert!(propose(&format!("mrn,seen,etl_date\n{rows}29,2026-01-01,2026-03-02 10:00\n")).ends_with("etl_date=?"));
}

#[test]
fn the_id_of_a_family_is_questioned_but_a_repeated_member_is_not() {
    let claims = "member_id,name,dob\n1,Ann Lee,1980-05-15\n2,Cy Day,1982-05-15\n2,Cy Day,1982-05-15\n";
    assert_eq!(propose(&format!("{claims}1,Bob Lee,1981-05-15\n")), "member_id?");
    assert!(propose(&format!("{claims}1,Ann Fox,1980-05-15\n")).starts_with("member_id=person"));
    assert_eq!(propose(r#"{"mrn":"a1","mrn":"a1"}"#), "mrn=person");
}

#[test]
fn the_values_of_a_column_outweigh_its_name() {
    assert_eq!(
        propose("subject,member,paid,code,total_time\nMaths,yes,2026-03-01,a@example.org,123456789\n"),
        "subject=?; member=?; paid=date; code=id; total_time=?"
    );
}

#[test]
fn a_heading_that_could_be_a_value_gets_no_rule() {
    assert_eq!(
        propose("status,Ann Smith,12 Main Street,Last Seen,Date Admitted\nopen,2026-03-01,x,2026-03-01,2026-03-01\n"),
        "status=keep; Ann Smith=?; 12 Main Street=?; Last Seen=date; Date Admitted=date"
    );
}

#[test]
fn only_the_persons_own_birth_is_a_birthday_and_only_another_id_is_no_persons() {
    assert_eq!(
        propose("patient_id,birth_dt,birth_time,mother_dob\n1,1980-05-15,2026-03-01T04:10:00Z,1950-05-15\n"),
        "patient_id=person; birth_dt=birthday; birth_time=date; mother_dob=date"
    );
    assert_eq!(
        propose(r#"{"id":"M1","dob":"1980-05-15","claims":[{"member_id":"M1"}]}"#),
        "id=person; dob=birthday; member_id=person"
    );
}

#[test]
fn a_padded_number_that_is_too_short_to_encrypt_is_an_id() {
    assert_eq!(
        propose("patient_id,account_number\n1,0001234\n"),
        "patient_id=person; account_number=id"
    );
}

#[test]
fn an_order_is_no_person_although_it_has_a_name() {
    let rules = propose(r##"{"id":"o1","name":"#1001","customer":{"id":"c7","last_name":"Lee"}}"##);
    assert!(
        rules.starts_with("id=id;") && rules.contains("customer.id=person"),
        "{rules}"
    );
}

#[test]
fn neither_a_version_nor_the_day_of_an_import_nor_the_code_of_an_identifier_gets_a_rule() {
    let table = "patient_id,firmware,create_date\n".to_owned() + &"1,4.2.10,2006-02-14\n".repeat(20);
    assert_eq!(propose(&table), "patient_id=person; firmware=?; create_date=?");
    assert_eq!(
        propose(r#"{"patient_id": "P1", "diagnosis": {"code": "E11"}, "ssn": {"code": "123-45-6789"}}"#),
        "patient_id=person; diagnosis.code=keep; ssn.code=?"
    );
}

#[test]
fn doses_and_durations_are_no_dates_and_an_id_with_two_birthdays_is_questioned() {
    assert_eq!(
        propose("patient_id,insulin,session_time\n1,14-8-10,123456789\n2,16-10-12,250000000\n"),
        "patient_id=person; insulin=?; session_time=?"
    );
    assert_eq!(
        propose("patient_id,units\n1,8/6/10\n2,10/14/12\n"),
        "patient_id=person; units=?"
    );
    assert_eq!(
        propose("id,name,dob\n1,Ann Ash,1980-01-05\n1,Cy Cedar,1982-01-05\n"),
        "id?"
    );
    assert_eq!(
        propose("patient_id,given,verified_email\n1,Yes,true\n2,Held,false\n"),
        "patient_id=person; given=?; verified_email=?"
    );
    assert_eq!(propose("customer_id,card\n1,25000\n"), "customer_id=person; card=?");
}

#[test]
fn the_wrapper_of_a_connection_is_no_part_of_the_rule_for_an_id() {
    let page = r#"{"a":{"nodes":[{"id":"p1","name":"Ann"}],"hasNextPage":true},"visits":{"nodes":[{"id":"v1"}]}}"#;
    assert_eq!(propose(page), "id=person; name=name; hasNextPage=keep; id=id");
}

#[test]
fn a_flag_with_a_date_is_not_kept_and_a_day_of_the_month_is_no_birthday() {
    assert_eq!(
        propose("patient_id,birth_day,paid,done,active\n1,15,1772355700,\"Mar 1, 2026\",20260301\n"),
        "patient_id=person; birth_day=?; paid=?; done=date; active=?"
    );
}

#[test]
fn a_version_is_no_date_and_only_harmless_fields_are_kept() {
    let rules =
        propose(r#"{"api_version":"2023-10-16","PA_ID":"PA7654321","address":{"unit":"Flat 4B"},"totalItems":3}"#);
    for rule in ["api_version=?", "PA_ID=id", "unit=?", "totalItems=keep"] {
        assert!(rules.contains(rule), "{rules}");
    }
}

#[test]
fn a_page_of_hal_and_the_author_of_a_page_get_no_misleading_rules() {
    let page = r#"{"_embedded":{"patients":[{"id":"a","lastName":"Lee"}],"visits":[{"id":"b"}]},"page":{"number":0}}"#;
    assert_eq!(propose(page), "id=person; lastName=name; visits.id=id; number=?");
    assert!(!propose(r#"{"object":"page","id":"a","created_by":{"object":"user","id":"b"}}"#).contains("person"));
}

#[test]
fn the_id_beside_a_birthday_in_attributes_is_a_persons_and_a_full_name_alone_is_not() {
    assert!(propose(r#"{"data":[{"id":"a","attributes":{"dob":"1980-05-15"}}]}"#).starts_with("id=person"));
    let (mut reader, mut sample) = (RecordReader::new(None), Sample::default());
    let records =
        r#"[{"id":1,"full_name":"Ann Lee","email":"a@example.org"},{"id":1,"full_name":"ann/help","stars":3}]"#;
    reader.push(records.as_bytes(), true).unwrap();
    sample.add(&reader.next_record(&header_score).unwrap().unwrap());
    let mut forms = symbolon_tokenizer::RecordForms::default();
    forms.learn(&sample.forms, None, true);
    assert_eq!(forms.person.names(), ["email", "full_name"]);
    assert_eq!(forms.others[0].names(), ["full_name", "stars"]);
}

#[test]
fn a_member_with_its_group_in_its_name_is_a_field() {
    assert!(propose(r#"{"patient_id":1,"clin/score":3}"#).contains("clin/score="));
}

#[test]
fn the_id_of_people_in_a_wrapper_gets_the_rule_for_any_id() {
    let rules = propose(r#"{"data": [{"id": "a1", "dob": "1980-05-15", "ward": {"id": "w5"}}]}"#);
    assert!(
        rules.starts_with("id=person;") && rules.contains("ward.id=id"),
        "{rules}"
    );
}

#[test]
fn a_mistyped_date_a_code_or_a_phone_number_decides_nothing() {
    let stays = format!("patient_id,seen\n{}1,31/04/25\n", "1,15/03/25\n".repeat(40));
    assert!(propose(&stays).contains("date DD/MM/YYYY or date YY/MM/DD"));
    assert!(!propose("patient_id,diagnosis,visit_time\n1,07.10.00,2603011230\n").contains("=date"));
    assert_eq!(
        propose("Patient Number,Name,Contact No\n7001,Ann Jones,9845012345\n"),
        "Contact No or Patient Number?"
    );
}
