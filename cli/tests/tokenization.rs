//! Tests `symbolon data` against real nodes.

use std::collections::BTreeSet;
use std::fs;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;

use crate::on_a_cluster::{World, text};

pub(crate) const PATIENTS: &str = "id,name,dob,ssn,diagnosis,ward,history\n\
    12345,John Smith,1980-05-15,123-45-6789,E11.9,3,Mr Smith is well\n\
    12346,O'Brien,1975-02-01,012-34-5678,I10,3,\n";

impl World {
    /// Starts a cluster with the rule set `research`, made from [`PATIENTS`] with these `options`. The agent `bot` may
    /// use it.
    pub(crate) async fn with_rule_set(options: &str) -> Self {
        let world = Self::with_a_bot().await;
        fs::write(world.path("patients.csv"), PATIENTS).unwrap();
        world.put("prod/clinic", b"the-key-of-the-clinic");
        world.expect_exit(
            0,
            &format!(
                r#"symbolon data add research patients.csv --rule 'id=person keep' --rule next=link --yes {options}
                symbolon data policies research --key prod/clinic |
                    sed 's/principal in Group::"research-users"/principal is Agent/' > policies/research.cedar
                symbolon policy apply policies"#
            ),
        );
        world
    }

    /// Returns the rows that `bot` gets for the table in `file`, without the header.
    fn hidden_rows(&self, file: &str) -> Vec<String> {
        let output = self
            .line(&format!("symbolon --identity bot data hide research {file}"))
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        text(&output.stdout).lines().skip(1).map(str::to_owned).collect()
    }
}

/// Returns the letters of the person whose name token is in `row`.
fn person_in(row: &str) -> &str {
    &row.split_once("TKN-").unwrap().1[..12]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_about_tokenization_works_as_printed() {
    let world = World::with_a_bot().await;
    let blocks = include_str!("../../docs/tokenization.md").split("```sh\n").skip(1);
    let blocks = blocks.map(|block| block.split("```").next().unwrap());
    let output: String = blocks
        .map(|block| world.expect_exit(0, &format!("set -o pipefail\n{block}")))
        .collect();
    for expected in [
        r#""family": "TKN-"#,
        r#""birthDate": "197"#,
        "Dear John Smith",
        "names",
        "erased TKN-",
    ] {
        assert!(output.contains(expected), "{expected} is not in {output}");
    }
    assert!(!output.contains("Chalmers"), "{output}");
    world.expect_output(0, "symbolon audit verify --proof erased.proof", "data/clinic/people/");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_misspelled_rule_and_an_integer_from_a_copy_get_a_warning() {
    let world = World::with_rule_set("--store").await;
    fs::write(
        world.path("nested.json"),
        r#"{"id":1,"name":"Ann Lee","psych":{"diagnosis":"F20"}}"#,
    )
    .unwrap();
    let added = world.expect_exit(
        0,
        "symbolon data add other nested.json --rule psych=remove --rule psyhc=remove --yes",
    );
    assert!(
        added.contains("no field psyhc") && !added.contains("no field psych"),
        "{added}"
    );
    let seen = world.expect_exit(0, "symbolon data seen research 123456789012345");
    assert!(seen.contains("form of a stand-in"), "{seen}");
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_explained_and_show_no_value() {
    let world = World::with_rule_set("").await;
    let before = world.hidden_rows("patients.csv");
    fs::write(world.path("us.csv"), "id,name,dob\n1,John Smith,05/06/1980\n").unwrap();
    fs::write(world.path("us.json"), r#"{"id":1,"dob":"05/06/1980"}"#).unwrap();
    fs::write(world.path("comma.csv"), "id,name,diagnosis\n1,Smith, John,E11\n").unwrap();
    fs::write(world.path("clerk.csv"), "id,name,user_id\n1,John Smith,7\n").unwrap();
    for (code, command, expected) in [
        (8, "add research patients.csv --yes", "exists already"),
        (2, "add other patients.csv", "add --yes"),
        (2, "add other us.csv --yes", "--rule 'dob=birthday MM/DD/YYYY'"),
        (
            2,
            "add other patients.csv --rule id=keep --store --yes",
            "would log nobody",
        ),
        (
            2,
            "add other clerk.csv --yes",
            "--rule 'user_id=person' or --rule 'id=person'",
        ),
        (2, "add other patients.csv --rule wrad=keep", "no field wrad"),
        (2, "add other patients.csv --rule ward=kept", "unknown kind"),
        (
            7,
            "add other patients.csv --key prod/none --yes",
            "no secret at prod/none",
        ),
        (7, "hide other patients.csv", "no rule set other"),
        (2, "hide research us.csv", "no value fits the rule: dob"),
        (2, "hide research us.json", "no value fits the rule: dob"),
        (2, "hide research comma.csv", "line 2 has 4 cells"),
        (2, "hide research - </dev/null", "is empty"),
        (2, "hide research patients.csv us.csv", "one file at a time"),
        (1, "hide research patients.csv --finder false", "the finder has exited"),
        (2, "erase research 12345 --yes", "neither stores nor logs"),
    ] {
        let output = world.expect_exit(code, &format!("symbolon data {command}"));
        assert!(
            output.contains(expected) && !output.contains("Smith"),
            "{command}: {output}"
        );
    }
    world.expect_output(0, "symbolon data hide research patients.csv", "without a rule: ward");

    // Changing the rules keeps the keys. A new key changes numbers, but not names and dates.
    world.expect_exit(0, "symbolon data add research --replace --rule ward=remove --yes");
    assert_eq!(world.hidden_rows("patients.csv"), before);
    world.expect_exit(0, "symbolon data rekey research");
    let after = world.hidden_rows("patients.csv");
    let changed: Vec<bool> = before[0]
        .split(',')
        .zip(after[0].split(','))
        .map(|(old, new)| old != new)
        .collect();
    assert_eq!(changed, [false, false, false, true, false, false, false]);

    // A sample undoes no earlier decision, and a set from an earlier release keeps its birthdays.
    world.expect_exit(
        0,
        "symbolon data add research --replace --rule diagnosis=remove --rule seen=date --yes",
    );
    world.expect_exit(0, "symbolon data add research patients.csv --replace --yes");
    assert!(!world.hidden_rows("patients.csv")[0].contains("E11.9"));
    world.expect_exit(
        0,
        r#"symbolon get data/research/keys --reveal | sed 's/,"version":2//' | symbolon put data/research/keys -
        symbolon data rekey research"#,
    );
    world.expect_output(0, "symbolon data hide research patients.csv", "ages are wrong");

    world.put("data/research/rules", b"finder = true\n[fields]\nid = 'keep'");
    world.expect_output(2, "symbolon data hide research patients.csv", "add --finder");
    world.expect_exit(0, "symbolon delete data/research/keys --all");
    world.expect_output(8, "symbolon data add research --replace --yes", "undelete");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_record_is_shown_before_t_nodes_have_logged_its_person() {
    let world = World::with_rule_set("--store").await;
    let mut random = StdRng::seed_from_u64(1);
    let mut write_table = |file: &str| {
        let rows: String = (0..20)
            .map(|_| format!("{},Ada\n", random.random_range(0..30)))
            .collect();
        fs::write(world.path(file), format!("id,name\n{rows}")).unwrap();
    };
    write_table("first.csv");
    write_table("second.csv");

    // The nodes deny one person, who has a stored key, and release all others.
    let first_rows = world.hidden_rows("first.csv");
    let denied = person_in(&first_rows[0]);
    let forbid = format!(r#"forbid(principal is Agent, action, resource == Secret::"data/research/people/{denied}");"#);
    fs::write(
        world.path("policies/opt-out.cedar"),
        format!("@id(\"opt-out\") {forbid}"),
    )
    .unwrap();
    world.expect_exit(0, "symbolon policy apply policies");
    let permitted: Vec<String> = first_rows
        .iter()
        .filter(|row| person_in(row) != denied)
        .cloned()
        .collect();
    assert_eq!(world.hidden_rows("first.csv"), permitted);

    let rows = world.hidden_rows("second.csv --purpose second");
    let search =
        "symbolon audit search data/research/people --action read --decision allowed --purpose second -o jsonl";
    let reads = text(&world.line(search).output().unwrap().stdout);
    let reads = reads.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let reads = reads.filter(|read| read["entries"].as_array().unwrap().len() >= 2);
    let logged: BTreeSet<String> = reads
        .map(|read| read["resource"].as_str().unwrap().rsplit('/').next().unwrap().into())
        .collect();
    assert!(rows.len() > 10);
    assert_eq!(
        rows.iter()
            .map(|row| person_in(row).to_owned())
            .collect::<BTreeSet<_>>(),
        logged
    );

    // If everyone is denied, an empty copy must not pass for a result.
    world.expect_exit(0, "symbolon agent suspend billing-bot data/research/people");
    world.expect_output(4, "symbolon --identity bot data hide research first.csv", "suspended");
    let seen = world.expect_exit(0, &format!("symbolon data seen research TKN-{denied}"));
    for expected in [
        "billing-bot",
        "stand-ins",
        "policy data-research-people (applied by operator/op-1)",
        "suspended",
    ] {
        assert!(seen.contains(expected), "{seen}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_person_never_returns_and_a_namesake_is_unaffected() {
    let world = World::with_rule_set("--store").await;
    let mut random = StdRng::seed_from_u64(2);
    let ids: [u32; 3] = random.random();
    let table = |ids: &[u32]| {
        ids.iter()
            .fold("id,name\n".to_owned(), |table, id| format!("{table}{id},John Smith\n"))
    };
    fs::write(world.path("two.csv"), table(&ids[..2])).unwrap();
    fs::write(world.path("three.csv"), table(&ids)).unwrap();
    let rows = world.hidden_rows("two.csv");
    for (file, row) in ["erased", "namesake"].iter().zip(&rows) {
        fs::write(world.path(file), row).unwrap();
    }
    world.expect_output(4, "symbolon --identity bot data reveal research erased", "may not read");
    world.expect_output(
        4,
        &format!("symbolon --identity bot data erase research {} --yes", ids[0]),
        "may not destroy",
    );

    // The name could be a relative's.
    let name = rows[1].trim_end().rsplit(',').next().unwrap();
    world.expect_output(
        2,
        &format!("symbolon data erase research {name} --yes"),
        "stands for a name",
    );

    // The third person is erased before any run has seen them.
    world.expect_exit(0, &format!("symbolon data erase research {} --yes", ids[0]));
    world.expect_output(
        0,
        &format!("symbolon data erase research {} --yes", ids[2]),
        "no name is stored",
    );
    let new_key = format!(
        "head -c 32 /dev/urandom | symbolon --identity bot put data/research/people/{} -",
        person_in(&rows[0])
    );
    for attempt in [
        "true",
        &new_key,
        "symbolon data rekey research",
        "symbolon data add research two.csv --rule 'id=person keep' --replace --yes",
    ] {
        world.expect_exit(0, attempt);
        assert_eq!(world.hidden_rows("three.csv"), rows[1..], "after {attempt}");
    }
    world.expect_output(7, "symbolon data reveal research erased", "was erased");
    world.expect_output(0, "symbolon data reveal research namesake", "John Smith");
    world.expect_output(0, &format!("symbolon data seen research {}", ids[0]), "person erased");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_reaches_every_spelling_of_an_id_and_names_the_other_ids_of_its_records() {
    let world = World::with_rule_set("--store --rule mrn=person").await;
    let write = |file: &str, text: &str| fs::write(world.path(file), text).unwrap();
    write("padded.csv", "id,name\n001,Ada\n002,Bob\nab-3,Cy\n");
    write("plain.csv", "id,name\n1,Ada\n02,Bob\nAB-3,Cy\n4,Di\n");
    let rows = world.hidden_rows("padded.csv");
    write("copy", &rows.concat());
    world.expect_exit(0, "symbolon data reveal research copy");
    world.expect_output(0, "symbolon data seen research 1", "names");
    world.expect_output(7, "symbolon data seen other TKN-aaaaaaaaaaaa", "no rule set");
    for person in ["1", &format!("TKN-{}", person_in(&rows[1])), "Ab-3"] {
        world.expect_exit(0, &format!("symbolon data erase research {person} --yes"));
    }
    assert_eq!(
        (
            world.hidden_rows("padded.csv").len(),
            world.hidden_rows("plain.csv").len()
        ),
        (0, 1)
    );
    world.expect_output(7, "symbolon data reveal research copy", "2 other people failed too");

    write("labs.csv", "id,visit_id,code\n1,9,E11\n");
    world.expect_output(
        2,
        "symbolon data add research labs.csv --replace --yes",
        "'id' and 'visit_id'",
    );
    world.expect_output(
        2,
        "symbolon data add research --replace --rule 'a #=keep' --rule a=name",
        "the same field",
    );
    world.expect_exit(0, "symbolon data add research --replace --rule patient=person --yes");
    write("two.csv", "mrn,patient,name\nM-5,5,Ed\n");
    assert_eq!(world.hidden_rows("two.csv").len(), 1);
    world.expect_output(0, "symbolon data erase research 5 --yes", "If that is the same person");
    assert!(world.hidden_rows("two.csv").is_empty());
    world.expect_output(7, "symbolon data erase research 6 --proof proof --yes", "add --unseen");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_add_keeps_no_field_and_drops_no_rule_unseen() {
    let world = World::with_rule_set("").await;
    let write = |file: &str, text: &str| fs::write(world.path(file), text).unwrap();
    write("codes.csv", "id,name,Code,Badge.Code\n7,Ada,E11,B-1\n");
    world.expect_exit(0, "symbolon data add codes codes.csv --rule 'id=person keep' --yes");
    assert!(
        !world
            .expect_exit(0, "symbolon data hide codes codes.csv")
            .contains("B-1")
    );

    write("visits.csv", "patient_id,status\n7,done\n");
    world.expect_exit(0, "symbolon data add codes visits.csv --replace --yes");
    world.expect_output(0, "symbolon data hide codes visits.csv", "7,done");
    write("rules.toml", "[fields]\nid = 'person keep'\n");
    let replace = "symbolon data add codes --replace --rules rules.toml --yes";
    world.expect_output(0, replace, "Badge.Code changes from remove");

    write(
        "codes.json",
        r#"{"id":7,"name":"Ada","diagnosis":{"code":"E11"},"badge":{"code":"B-1"}}"#,
    );
    world.expect_output(0, "symbolon data add nested codes.json --yes", "badge.code");
    write(
        "scim.json",
        r#"{"id":"7","name":"Ada","meta":{"resourceType":"Group"}}"#,
    );
    world.expect_exit(0, "symbolon data add scim scim.json --yes");
    world.expect_output(0, "symbolon data hide scim scim.json", "TKN-");
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
