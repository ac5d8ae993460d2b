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

    write("dense.csv", "mrn,name\n10000,Ada\n");
    world.expect_output(
        2,
        "symbolon data add dense dense.csv --rule 'mrn=person number' --store --yes
         symbolon data erase dense $(symbolon data hide dense dense.csv | tail -1 | cut -d, -f1) --yes",
        "could mean two people",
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
