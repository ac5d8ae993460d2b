//! Tests the guards and the options of `symbolon data` for files, against real nodes.

use std::fs;

use crate::on_a_cluster::World;

#[tokio::test(flavor = "multi_thread")]
async fn no_proposal_or_stand_in_makes_an_erasure_reach_the_wrong_person() {
    let world = World::with_rule_set("--store").await;
    let write = |file: &str, text: &str| fs::write(world.path(file), text).unwrap();
    write("labs.csv", "mrn,code\nM500007,K\n");
    let add_labs = "symbolon data add research labs.csv --replace --yes";
    world.expect_output(2, add_labs, "whether mrn and id have the same ids");
    write("numbers.csv", "patient_no,code\n500007,K\n");
    world.expect_output(2, &add_labs.replace("labs", "numbers"), "have the same ids");
    let replace_id = "symbolon data add research --replace --rule id=id --rule mrn=person --yes";
    world.expect_output(2, replace_id, "would be shown again");

    write("notes.csv", "id,patient_number,code\n1,500007,K\n");
    world.expect_output(2, &add_labs.replace("labs", "notes"), "'id' and 'patient_number'");
    write("zip.json", r#"{"id":7,"name":"Ada","code":"K"}"#);
    write("zip2.json", r#"{"id":7,"name":"Ada","postal":{"code":"80331"}}"#);
    let shown = world.expect_exit(
        0,
        "symbolon data add zip zip.json --yes; symbolon data add zip zip2.json --replace --yes
         symbolon data hide zip zip2.json",
    );
    assert!(shown.contains(r#""postal":{"code":"TKN-"#), "{shown}");

    write(
        "visit.json",
        r#"{"id":7,"name":"Ada","diagnosis":"E11","doctor":{"id":3,"name":"House"}}"#,
    );
    world.expect_output(
        0,
        "symbolon data add visits visit.json --store --yes; symbolon data erase visits 3 --yes
         symbolon data hide visits visit.json",
        "E11",
    );

    write("people.csv", "id,name,dob,diagnosis\n7,Ada,1980-05-15,E11\n");
    write("grades.csv", "student_id,status\n7,pass\n");
    world.expect_output(
        0,
        "symbolon data add beds people.csv grades.csv --yes",
        "student_id will not join",
    );
    let add_beds = "symbolon data add beds beds.csv --rule bed=keep --replace --yes";
    write("beds.csv", "id,name,diagnosis,bed\n7,Ada,E11,3\n");
    world.expect_output(2, add_beds, "are people");
    world.expect_output(
        0,
        "symbolon delete data/visits/rules --all; symbolon data add visits visit.json --yes",
        "people who were erased are shown again",
    );

    // A year, an ISO date and a placeholder say nothing about the order.
    write(
        "us.csv",
        "id,day\n1,03/04/2026\n2,25/04/2026\n3,1985\n4,2026-03-14\n5,12/31/9999\n",
    );
    world.expect_output(
        2,
        "symbolon data add us us.csv --rule id=person --rule 'day=date MM/DD/YYYY' --yes; symbolon data hide us us.csv",
        "the day and the month change places",
    );

    write("dense.csv", "mrn,code\n10000,K\n");
    world.expect_output(
        2,
        "symbolon data add dense dense.csv --rule 'mrn=person number' --store --yes
         symbolon data erase dense $(symbolon data hide dense dense.csv | tail -1 | cut -d, -f1) --yes",
        "could mean two people",
    );
    world.expect_output(0, "symbolon data seen dense 54321", "the form of a stand-in");
    world.expect_output(
        0,
        "symbolon data rekey dense; symbolon data erase dense 10000 --yes",
        "tokenized before a rekey",
    );

    write("both.csv", "patient_id,mrn,name\n1,00555001,Ada\n");
    world.expect_output(
        0,
        "symbolon data add both both.csv --rule patient_id=person --rule mrn=person --store --yes
         symbolon data hide both both.csv; symbolon data seen both 00555001",
        "also have another id",
    );
    world.expect_output(
        7,
        "symbolon data erase both 00555001 --proof both.proof --yes",
        "--unseen",
    );

    write("family.csv", "patient_id,name\n9;10,Ada and Bob Lee\n10,Bob Lee\n");
    world.expect_output(
        0,
        "symbolon data hide both family.csv > copy.csv; symbolon data reveal both copy.csv",
        "Ada and Bob",
    );
    world.expect_output(0, "symbolon data seen both 9", "also have another id");
    let revealed = world.expect_exit(
        7,
        "symbolon data erase both 9 --yes; symbolon data reveal both copy.csv",
    );
    assert!(
        revealed.contains("10,Bob Lee") && !revealed.contains("Ada"),
        "{revealed}"
    );

    write(
        "drugs.json",
        r#"[{"id":1,"name":"Ada","dob":"1980-05-15"},{"id":1,"name":"Aspirin","dose":5}]"#,
    );
    world.expect_output(
        0,
        "symbolon data add drugs drugs.json --yes",
        "beside dose counts as a thing's",
    );
    world.expect_output(0, "symbolon get data/drugs/rules --reveal", r#"  ["dose", "name"],"#);

    write(
        "labs.json",
        r#"[{"id":"P1","dob":"1980-05-15","plan":{"member_id":"X1"}},{"patient_id":"P1","visit_id":7,"birth_dt":"1980-05-15","given":"2026-03-01"}]"#,
    );
    let rules = world.expect_exit(
        0,
        "symbolon data add labs labs.json --yes; symbolon get data/labs/rules --reveal",
    );
    assert!(
        rules.contains(r#""visit_id" = "id""#) && rules.contains(r#""given" = "date""#),
        "{rules}"
    );
    assert!(rules.contains(r#""plan.member_id" = "id""#), "{rules}");
    assert!(rules.contains(r#""birth_dt" = "birthday""#), "{rules}");
    for rule in ["identifier.value=person", "'value[x]=remove'"] {
        world.expect_exit(2, &format!("symbolon data add fhir --like fhir --rule {rule} --yes"));
    }
    write("rows.csv", "ID,PID,NAME\n1,1520204,Glucose\n");
    world.expect_output(2, "symbolon data add rows rows.csv --yes", "unclear whose records");

    world.expect_output(2, "symbolon data erase research 101,102 --yes", "a list of ids");
    write("results.json", r#"{"id":1,"code":"K","client":{"id":2}}"#);
    world.expect_output(
        2,
        "symbolon data add zip results.json --replace --yes",
        "'id' and 'client'",
    );
    world.expect_output(
        0,
        "symbolon data add zip --replace --key prod/clinic --yes; symbolon data add visits --replace --key prod/clinic --yes",
        "loses the rule set zip",
    );

    write("log.csv", "id,name,diagnosis\nbob,name,diagnosis\n");
    world.expect_output(2, "symbolon data hide research log.csv", "--one-header");
    world.expect_output(0, "symbolon data hide research log.csv --one-header", "bob,TKN-");

    write("two.csv", "id,patient_id,code\n1,7,K\n");
    world.expect_output(
        0,
        "symbolon data add two two.csv --rule id=person --rule patient_id=keep --yes",
        "warning: in the sample, these rules",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn names_come_from_another_table_and_each_reveal_shows_its_own_policy() {
    let world = World::with_rule_set("--store").await;
    fs::write(world.path("names.csv"), b"id,name\n4,Micha\xb3 Wo\x9fniak\n").unwrap();
    fs::write(world.path("notes.csv"), "id,history\n4,Wozniak has pneumonia\n").unwrap();
    let hide = "symbolon --identity bot data hide research --encoding windows-1250";
    let notes = world.expect_exit(0, &format!("{hide} notes.csv --names-from names.csv"));
    assert!(notes.contains("has pneumonia") && !notes.contains("Wozniak"), "{notes}");

    fs::write(world.path("unicode.csv"), "id,name,dob\n4,Michał Woźniak,never\n").unwrap();
    let notes = world.expect_exit(0, &format!("{hide} notes.csv --names-from unicode.csv"));
    assert!(notes.contains("has pneumonia") && !notes.contains("Wozniak"), "{notes}");
    let unidentified = format!(r#"echo '[{{"id":4}},{{"name":"Ada"}}]' | {hide} - --fail-if-denied"#);
    world.expect_output(4, &unidentified, "cannot be identified");

    let permit = r#"@id("break-glass") permit(principal is Agent, action == Action::"read", resource in Folder::"data/research/values");"#;
    crate::import_order::apply(&world, "break-glass", permit);
    let reveal = format!("{hide} names.csv | symbolon --identity bot data reveal research -");
    world.expect_output(0, &reveal, "Michał Woźniak");
    world.expect_exit(0, &format!("{reveal} --encoding windows-1250 | cmp - names.csv"));
    let key = "data/research/people/$(symbolon list data/research/people --field name | head -1 | sed 's,.*/,,')";
    world.expect_exit(
        0,
        &format!("printf x | symbolon put {key} -; symbolon destroy {key} --versions 2 --yes"),
    );
    let seen = world.records(&["data", "seen", "research", "4"]);
    for row in &seen {
        let has_policy = row["allowed_by"].as_str().unwrap().contains("break-glass");
        assert!(has_policy == (row["saw"] == "names") && row["ended"].is_null(), "{row}");
    }
    assert!(seen.iter().any(|row| row["saw"] == "names"));

    let limit = r#"forbid(principal is Agent, action == Action::"read", resource in Folder::"data/research/people") when { context.secrets > 30 };"#;
    crate::import_order::apply(&world, "limit", limit);
    let many = format!("(echo id,name; seq -f %g,Ada 100 140) | {hide} -");
    world.expect_output(4, &format!("{many} --fail-if-denied"), "may not read");
}

#[tokio::test(flavor = "multi_thread")]
async fn seen_shows_a_later_suspension_from_the_names_alone() {
    let world = World::with_rule_set("--store").await;
    world.expect_exit(0, "symbolon allow billing-bot --read data/research/values --expires 1d");
    world.expect_exit(
        0,
        "symbolon data hide research patients.csv | symbolon --identity bot data reveal research -",
    );
    let seen = world.expect_exit(
        0,
        "sleep 1; until=$(date -u +%FT%TZ); sleep 1; symbolon agent suspend billing-bot data/research/values
         symbolon data seen research 12345 --until $until | grep billing-bot",
    );
    assert!(
        seen.lines()
            .any(|row| row.contains("names") && row.contains("suspended")),
        "{seen}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn seen_shows_that_an_operator_was_removed() {
    let world = World::with_rule_set("--store").await;
    let seen = world.expect_exit(
        0,
        "symbolon operator new spiffe://acme/operator/leaver --out leaver
         symbolon operator add leaver.pub --signatures 1
         symbolon --identity leaver data hide research patients.csv
         symbolon operator remove spiffe://acme/operator/leaver --signatures 1",
    );
    assert!(seen.contains("TKN-"), "{seen}");
    world.expect_output(0, "symbolon data seen research 12345 | grep leaver", "removed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spelling_that_an_erasure_has_missed_is_not_revealed() {
    let world = World::with_rule_set("--store").await;
    world.expect_exit(
        0,
        r#"printf 'id,name\n081,Ada\n' | symbolon data hide research - > padded.csv
        symbolon data reveal research padded.csv | grep Ada
        usual=$(printf 'id,name\n81,Ada\n' | symbolon data hide research - | tail -1 | cut -d- -f2)
        symbolon destroy data/research/people/$usual --versions 1 --yes"#,
    );
    world.expect_output(7, "symbolon data reveal research padded.csv", "cannot be revealed");

    fs::write(world.path("share.csv"), "patient_id,amount,amount %\n1,250,4\n").unwrap();
    let add_and_hide = "symbolon data add share share.csv --yes; symbolon data hide share share.csv";
    world.expect_output(0, add_and_hide, ",250,\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kept_id_is_not_revealed_if_its_usual_spelling_is_forbidden() {
    let world = World::with_rule_set("--store").await;
    world.expect_exit(0, "symbolon allow billing-bot --read data/research/values --expires 1d");
    let reveal = "symbolon --identity bot data reveal research padded.csv";
    let hide = r"printf 'id,name\n081,Ada\n' | symbolon data hide research - > padded.csv";
    world.expect_output(0, &format!("{hide}; {reveal}"), "Ada");

    let usual = r"printf 'id,name\n81,Ada\n' | symbolon data hide research - | tail -1 | cut -d- -f2";
    let key = format!("data/research/people/{}", world.expect_exit(0, usual).trim());
    let forbid = format!(r#"forbid(principal is Agent, action, resource == Secret::"{key}");"#);
    crate::import_order::apply(&world, "opt-out", &forbid);
    world.expect_output(4, reveal, "may not read");
}

#[tokio::test(flavor = "multi_thread")]
async fn both_lengths_of_a_salesforce_id_are_erased_together() {
    let world = World::with_rule_set("--store").await;
    let shown = world.expect_exit(
        0,
        r"symbolon data erase research 001A0000006Vm9r --yes >/dev/null 2>&1
        symbolon data erase research 0035g00000AbCdEAAV --yes >/dev/null 2>&1
        printf 'id,diagnosis\n001A0000006Vm9rIAC,B20\n0035g00000AbCdE,B20\n7,E11\n' | symbolon data hide research -",
    );
    assert!(shown.contains("E11") && !shown.contains("B20"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_change_of_the_rules_is_refused_if_it_could_misdirect_an_erasure() {
    let world = World::with_rule_set("--store").await;
    fs::write(world.path("orders.csv"), "id,user_id,amount\n1,2,5\n").unwrap();
    let add = "symbolon data add research --replace --yes";
    world.expect_output(2, &format!("{add} orders.csv"), "user_id=person");
    world.expect_output(2, &format!("{add} --rule ssn=person"), "would be shown again");
    let seen = "symbolon data rekey research; symbolon data seen research 12345";
    world.expect_output(0, seen, "earlier access was not logged");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_further_table_belongs_to_the_patient_whom_it_names() {
    let world = World::with_rule_set("").await;
    fs::write(world.path("drugs.csv"), "id,patient_id,name\n1,12345,Metformin\n").unwrap();
    world.expect_exit(0, "symbolon data add research drugs.csv --replace --yes");
    world.expect_output(
        0,
        "symbolon get data/research/rules --reveal",
        r#""patient_id" = "person"#,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn data_add_says_what_would_not_join_or_have_no_effect() {
    let world = World::with_rule_set("").await;
    let patients = r#"[{"uuid":"p7","last_name":"Lee"},{"uuid":"v1","patient_uuid":"p7","code":"K"}]"#;
    let drugs = r#"[{"id":7,"name":"Ann Lee","dob":"1980-05-15"},{"id":8,"patient_id":7,"name":"Aspirin"}]"#;
    let users = r#"{"users":[{"id":"u1","name":"Ann Lee"}],"sessions":[{"id":"s1","user_id":"u1"}]}"#;
    for (number, (sample, options, status, expected)) in (1..).zip([
        (
            "employee_id,name,manager_id\n100,Ann Lee,\n101,Bo Li,100\n",
            "",
            0,
            "manager_id=person other",
        ),
        (
            "patient_id,name\n1,Ann Lee\n",
            "--rule 'id=person keep' --rule patient_id=person",
            0,
            "does not join with id",
        ),
        (
            "1001,Ann Lee,ann@example.org,active\n1002,Bo Li,bo@example.org,active\n",
            "",
            2,
            "has no header",
        ),
        ("patient_id,GENDER,gender\n1,F,female\n", "", 0, "female"),
        (
            r#"{"resourceType":"Patient","id":"1"}"#,
            "--rule gendr=remove",
            0,
            "no element gendr",
        ),
        (
            r#"{"resourceType":"Patient","id":"1"}"#,
            "--rule Encounter.id=keep",
            0,
            "references keep their tokens",
        ),
        (patients, "--rule uuid=person", 0, r#""patient_uuid" = "person""#),
        (drugs, "--rule id=person", 0, r#""patient_id" = "person"#),
        (
            "id,patient_id,dob\n1,7,1980-05-15\n",
            "--rule id=person",
            0,
            "erasing that patient leaves the record",
        ),
        (users, "--rule id=person", 0, r#""user_id" = "person""#),
    ]) {
        fs::write(world.path("sample"), sample).unwrap();
        let add =
            format!("symbolon data add s{number} sample {options} --yes && symbolon get data/s{number}/rules --reveal");
        world.expect_output(status, &add, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn seen_shows_the_whole_name_of_an_agent_and_says_that_policies_have_changed() {
    let world = World::with_rule_set("--store").await;
    let permit = r#"permit(principal, action, resource in Folder::"data/research");"#;
    crate::import_order::apply(&world, "everything", permit);
    world.expect_exit(
        0,
        "symbolon agent invite spiffe://acme/agent/billing/bot --owner me --purpose bills --expires 1d --field invitation > invitation
         symbolon join --out nested < invitation
         symbolon --identity nested data hide research patients.csv",
    );
    let seen = world.expect_exit(0, "symbolon data seen research 12345");
    assert!(
        seen.contains("billing/bot") && !seen.contains("policies have changed"),
        "{seen}"
    );

    crate::import_order::apply(&world, "more", &permit.replace("research", "other"));
    world.expect_output(0, "symbolon data seen research 12345", "policies have changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_name_tokens_in_another_case_but_no_fields_of_a_file_with_names() {
    let world = World::with_rule_set("--store").await;
    let output = world.expect_exit(
        0,
        r"printf 'id,name,floor\n1,Ann Lee,3\n' > names.csv; printf 'id,name,room\n1,Ann Lee,12\n' > rooms.csv
        symbolon data hide research rooms.csv --names-from names.csv 2>&1",
    );
    assert!(output.contains("rule: room") && !output.contains("floor"), "{output}");
    let reveal = "symbolon data hide research names.csv | tr A-Z a-z | symbolon data reveal research -";
    world.expect_output(0, reveal, "restore their case");
}

#[tokio::test(flavor = "multi_thread")]
async fn further_tables_join_with_those_of_the_first_sample() {
    let world = World::with_a_bot().await;
    world.expect_exit(
        0,
        r#"echo '[{"id":7,"name":"Ann Smith","dob":"1980-05-15","email":"a@x.example"}]' > patients.json
        echo '[{"id":501,"patient_id":7,"day":"2026-03-01"}]' > visits.json
        echo '[{"patient_id":7,"visit_id":501}]' > labs.json
        symbolon data add later patients.json visits.json --yes
        symbolon data add later --replace labs.json --yes
        id=$(symbolon data hide later visits.json | grep -o '"id":[0-9]*' | cut -d: -f2)
        test -n "$id" && symbolon data hide later labs.json | grep "\"visit_id\":$id""#,
    );
    let rules = world.expect_exit(
        0,
        r#"echo '{"clinic":{"id":1,"name":"St Mary"},"visits":[{"patient_id":1,"start_time":"2000-01-01T10:30:00.000Z"}]}' > export.json
        symbolon data add export export.json --yes >/dev/null 2>&1 && symbolon get data/export/rules --reveal"#,
    );
    assert!(
        rules.matches("\"person").count() == 1 && !rules.contains("\nstart_time"),
        "{rules}"
    );
    world.expect_exit(
        0,
        r#"echo '{"id":2,"diagnosis":"B20","resident":{"id":7,"name":"Ann Smith","dob":"1980-05-15"}}' > stays.json
        symbolon data add home patients.json stays.json --store --yes && symbolon data hide home stays.json | grep B20 &&
        symbolon data erase home 7 --yes && test -z "$(symbolon data hide home stays.json)""#,
    );
    // Only one of these tables has the birthday.
    world.expect_exit(
        0,
        r"printf 'patient_id,name,dob\n7,Ann Smith,1980-05-15\n' > patients.csv
        printf 'patient_id,name,day\n7,Ann Smith,2026-03-01\n' > visits.csv
        symbolon data add both patients.csv visits.csv --yes",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_keeps_to_its_id_and_outlasts_a_new_person_field() {
    let world = World::with_a_bot().await;
    let shown = world.expect_exit(
        0,
        r"printf 'id,name,dob,diagnosis\nInPatient/7,Ann Ash,1980-01-05,E11\n7,Bob Beech,1981-02-06,I10\n' > old.csv
        printf 'id,mrn,name,dob\n7,MR-1,Bob Beech,1981-02-06\n' > new.csv
        symbolon data add wards old.csv --store --yes >/dev/null && symbolon data erase wards InPatient/7 --yes >/dev/null &&
        symbolon data hide wards old.csv",
    );
    assert!(shown.contains("I10") && !shown.contains("E11"), "{shown}");
    let change = "symbolon data add wards new.csv --replace --rule mrn=person --yes";
    world.expect_output(2, change, "cannot become a person field");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_user_a_contact_and_the_family_of_a_germ_do_not_pass_for_the_person() {
    let world = World::with_a_bot().await;
    let shown = world.expect_exit(
        0,
        r#"echo '{"id":1,"name":"Ann Jones","dob":"1980-05-15","diagnosis":"B20","contact":null,"user_id":null}' > sample.json
        symbolon data add empty sample.json --store --yes >/dev/null && symbolon data hide empty sample.json &&
        symbolon data erase empty 1 --yes >/dev/null &&
        sed 's/"user_id":null/"user_id":55/; s/B20/I10/' sample.json | symbolon data hide empty -"#,
    );
    assert!(shown.contains("B20") && !shown.contains("I10"), "{shown}");
    let shown = world.expect_exit(
        0,
        r"printf 'chart,name,dob,contact\nA1,Ann Jones,1980-05-15,jones@example.org\n' > charts.csv
        printf 'chart,family,comment\nA1,Enterobacteriaceae,Phoned Ann Jones\n' > cultures.csv
        symbolon data add charts charts.csv --rule 'chart=person keep' --yes >/dev/null &&
        symbolon data hide charts charts.csv",
    );
    assert!(shown.contains("A1") && !shown.contains("jones"), "{shown}");
    let shown = world.expect_exit(
        0,
        "symbolon data add germs cultures.csv --rule 'chart=person keep' --yes >/dev/null && symbolon data hide germs cultures.csv",
    );
    assert!(shown.contains("A1") && !shown.contains("Jones"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_parent_and_a_removed_list_are_reported() {
    let world = World::with_a_bot().await;
    let preview = world.expect_exit(
        0,
        r#"echo '{"patients":[{"patient_id":1,"name":"Ann Jones","status":"new","psychiatry":{"status":"open"}},
            {"patient_id":2,"name":"Bob Ray"}],"tariffs":[{"amount":10},{"amount":20}]}' > export.json
        symbolon data add export export.json --rule psychiatry=remove --store --yes"#,
    );
    assert!(
        preview.contains("psychiatry") && !preview.contains("psychiatry.status"),
        "{preview}"
    );
    world.expect_output(
        0,
        "symbolon data erase export 1 --yes && symbolon data hide export export.json 2>&1 >/dev/null",
        "records that were left out: tariffs",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_of_names_is_not_taken_for_ids_and_a_transposed_table_is_refused() {
    let world = World::with_a_bot().await;
    for (name, table) in [
        (
            "people.csv",
            "patient_id,first_name,last_name,dob\n7,Ann,Lee,1980-05-15\n",
        ),
        ("visits.csv", "patient,diagnosis\nAnn Lee,B20\n"),
        ("relay.csv", "id,last_name,dob\nUGF0aWVudE5vZGU6Nw==,Lee,1980-05-15\n"),
        (
            "turned.csv",
            "patient_id,7,8\nfirst_name,Ann,Eve\nlast_name,Lee,Ray\ndob,1980-05-15,1961-03-04\n",
        ),
    ] {
        fs::write(world.path(name), table).unwrap();
    }
    world.expect_exit(
        0,
        "(symbolon data add both people.csv visits.csv --yes 2>&1 || true) | grep patient=name &&
        (symbolon data add both relay.csv people.csv --yes 2>&1 || true) | grep 'the same ids' &&
        symbolon data add names visits.csv --yes && symbolon data add ids people.csv --yes &&
        (symbolon data add ids visits.csv --replace --yes 2>&1 || true) | grep patient=name &&
        (symbolon data hide ids turned.csv 2>&1 || true) | grep 'a field on each line'",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_patients_of_a_bulk_export_are_read_first() {
    let world = World::with_a_bot().await;
    let patient = r#"{"resourceType":"Patient","id":"9","name":[{"family":"Kimura","given":["Annika"]}]}"#;
    let condition = r#"{"resourceType":"Condition","code":{"text":"Annika Kimura has asthma"},"subject":{"reference":"Patient/9"}}"#;
    fs::write(world.path("Patient.ndjson"), patient).unwrap();
    fs::write(world.path("Condition.ndjson"), condition).unwrap();
    world.expect_exit(
        0,
        "symbolon data add fhir --like fhir --yes && symbolon data hide fhir Condition.ndjson Patient.ndjson > copy",
    );
    world.expect_exit(
        0,
        "(symbolon data hide fhir Patient.ndjson again 2>&1 > again || true) | grep 'both an input and the output' &&
        (symbolon data hide fhir - 2>&1 < again >> again || true) | grep 'both an input and the output' &&
        iconv -t utf-16 Patient.ndjson > wide.ndjson && symbolon data hide fhir Condition.ndjson wide.ndjson > wide &&
        grep -a 'has asthma' wide && ! grep -a Kimura wide &&
        symbolon data add ids --like fhir --rule id=keep --yes 2>&1 | grep Observation.id=keep",
    );
    let copy = fs::read_to_string(world.path("copy")).unwrap();
    assert!(
        copy.lines().count() == 2 && copy.contains("has asthma") && !copy.contains("Kimura"),
        "{copy}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_day_that_most_people_share_is_reported_once_they_are_many() {
    let world = World::with_rule_set("--rule 'copied=date unix'").await;
    for (count, is_reported) in [(15, false), (30, true)] {
        let rows = (1..=count).map(|id| format!("{id},{}\n", 1_780_000_000 + id));
        fs::write(
            world.path("copy.csv"),
            format!("id,copied\n{}", rows.collect::<String>()),
        )
        .unwrap();
        let shown = world.expect_exit(0, "symbolon data hide research copy.csv --names-from copy.csv");
        assert_eq!(shown.contains("'copied=remove'"), is_reported, "{shown}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_destroys_the_names_under_a_labelled_id_and_names_that_of_another_authority() {
    let world = World::with_rule_set("--store").await;
    let table = "id,name,dob\n41,Ann Lee,1980-05-15\nMRN 41,Ann Lee,1980-05-15\n41^^^OTHER,Bob Ray,1970-02-03\n\
                 Employee 41,Cy Dunn,1960-04-05\n";
    fs::write(world.path("ids.csv"), table).unwrap();
    world.expect_exit(0, "symbolon --identity bot data hide research ids.csv > copy.csv");
    world.expect_output(0, "symbolon data erase research 41 --yes", "TKN-");
    let revealed = world
        .line("symbolon data reveal research copy.csv")
        .output()
        .unwrap()
        .stdout;
    let revealed = String::from_utf8(revealed).unwrap();
    assert!(
        !revealed.contains("Ann Lee") && revealed.contains("Bob Ray") && revealed.contains("Cy Dunn"),
        "{revealed}"
    );

    fs::write(world.path("visits.csv"), "id,nhs_number,code\n1,9434765870,I10\n").unwrap();
    world.expect_output(
        2,
        "symbolon data add research visits.csv --replace --yes",
        "'id' and 'nhs_number'",
    );
}
