//! Runs every repository rule on this repository.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail as tests do")]

use std::sync::LazyLock;

use symbolon_repository::{
    Finding, bans, claims, layers, licences::AllowedLicences, links, manifests, purity, repository::Repository,
    sabotage, texts, unsafe_code,
};
use symbolon_sabotage::Bug;

static REPOSITORY: LazyLock<Repository> = LazyLock::new(|| Repository::open().unwrap());

fn assert_none(findings: impl IntoIterator<Item = Finding>) {
    let messages: Vec<String> = findings.into_iter().map(|finding| finding.to_string()).collect();
    assert!(
        messages.is_empty(),
        "{} breaches:\n{}",
        messages.len(),
        messages.join("\n")
    );
}

/// Runs `check` on each of `files` that is text, and returns all findings.
fn check_text_files(files: Vec<String>, check: impl Fn(&str, &str) -> Vec<Finding>) -> Vec<Finding> {
    let texts = files
        .into_iter()
        .filter_map(|file| Some((REPOSITORY.text(&file).unwrap()?, file)));
    texts.flat_map(|(text, file)| check(&file, &text)).collect()
}

fn text(file: &str) -> String {
    REPOSITORY.text(file).unwrap().unwrap()
}

#[test]
fn dependencies_point_down_only() {
    assert_none(layers::check(&REPOSITORY.members(), &REPOSITORY.edges().unwrap()));
}

#[test]
fn the_top_level_has_only_the_directories_of_the_architecture_page() {
    assert_none(layers::check_top_level(&REPOSITORY.files().unwrap()));
}

#[test]
fn the_layering_rules_name_only_crates_that_exist() {
    assert_none(layers::check_names(&REPOSITORY.members()));
}

#[test]
fn what_is_kept_out_of_a_crate_is_not_in_it_at_any_depth() {
    let edges = REPOSITORY.edges().unwrap();
    assert!(edges.len() > 100, "cargo resolved the whole workspace");
    assert_none(layers::check_forbidden_dependencies(&edges));
}

#[test]
fn the_console_can_neither_read_a_value_nor_sign() {
    let edges = REPOSITORY.edges().unwrap().into_iter();
    let dependencies = edges.filter(|(from, to)| from == "symbolon-console" && to.starts_with("symbolon-"));
    // None of these gives out a client or an identity.
    let allowed = ["http", "monitor", "policy", "sabotage", "wire"].map(|name| format!("symbolon-{name}"));
    for (_, dependency) in dependencies {
        assert!(allowed.contains(&dependency), "the console depends on {dependency}");
    }

    // The monitor keeps its client in one file, and calls only these methods on it.
    let read_only = "cli/monitor/src/read_only.rs";
    let allowed = "attempts audit_entries audit_size certificates holders identity list login metadata operators policies \
                   principals roster status";
    // It also gives the client to a `Watcher`, whose crate uses it only to follow the logs.
    let source = text(read_only).replace("Watcher::open(self.0.clone(),", "");
    for call in source.split("self.0.").skip(1) {
        let method = call.split('(').next().unwrap();
        assert!(
            allowed.split(' ').any(|allowed| allowed == method),
            "{read_only} calls {method}"
        );
    }
    let files = REPOSITORY.files().unwrap().into_iter();
    for file in files.filter(|file| file.starts_with("cli/monitor/src/") && file != read_only) {
        let source = text(&file);
        let mut words = source.split(|character: char| !character.is_alphanumeric());
        assert!(!words.any(|word| word == "Client"), "{file} uses a client");
    }
    let files = REPOSITORY.files().unwrap().into_iter();
    for file in files.filter(|file| file.starts_with("cli/baseline/src/")) {
        let source: String = text(&file).split_whitespace().collect();
        for (method, _) in source.split("client.").skip(1).filter_map(|call| call.split_once('(')) {
            let is_call = method
                .chars()
                .all(|character| character.is_alphanumeric() || character == '_');
            assert!(
                !is_call || ["agreed_node_clock_ms", "clone", "roster"].contains(&method),
                "{file} calls {method}"
            );
        }
    }
}

#[test]
fn pure_crates_open_nothing_read_no_clock_and_draw_no_randomness() {
    let files = REPOSITORY.files().unwrap();
    for folder in purity::PURE_CRATES {
        assert!(
            files.contains(&format!("{folder}/src/lib.rs")),
            "{folder} is where it is looked for"
        );
    }
    assert_none(check_text_files(files, purity::check));
}

#[test]
fn every_crate_forbids_unsafe_code() {
    let roots = REPOSITORY.crate_roots();
    assert!(roots.len() >= REPOSITORY.members().len());
    assert_none(check_text_files(roots, unsafe_code::check));
}

#[test]
fn every_crate_inherits_the_lints() {
    assert_none(check_text_files(REPOSITORY.manifests(), manifests::check_lints));
}

#[test]
fn every_file_of_tests_is_run() {
    let files = REPOSITORY.files().unwrap();
    let read_file = |file: &str| files.iter().any(|candidate| candidate == file).then(|| text(file));
    assert_none(
        files
            .iter()
            .flat_map(|file| manifests::check_test_file_is_run(file, read_file)),
    );
    assert_none(
        files
            .iter()
            .filter_map(|file| manifests::check_unit_tests_are_run(file, read_file)),
    );
}

#[test]
fn every_dependency_stands_under_a_reason() {
    assert_none(manifests::check_reasons("Cargo.toml", &text("Cargo.toml")));
}

#[test]
fn every_licence_is_allowed() {
    let allowed = AllowedLicences::parse(&text("deny.toml")).unwrap();
    let packages = REPOSITORY.licences();
    assert_none(
        packages
            .iter()
            .flat_map(|(package, licence)| allowed.check(package, licence.as_deref())),
    );
}

#[test]
fn no_denied_crate_is_built() {
    let built = REPOSITORY.built_packages().unwrap();
    for expected in ["symbolon-crypto", "sha2"] {
        assert!(built.iter().any(|name| name == expected), "{expected} is built");
    }
    assert_none(bans::check(&bans::parse(&text("deny.toml")).unwrap(), &built));
}

#[test]
fn files_are_short_and_free_of_machine_paths_and_registries() {
    assert_none(check_text_files(REPOSITORY.files().unwrap(), texts::check));
}

#[test]
fn references_in_texts_exist() {
    let files = REPOSITORY.files().unwrap();
    let check = |file: &str, text: &str| links::check(file, text, &files);
    assert_none(check_text_files(files.clone(), check));
}

#[test]
fn links_to_sections_name_existing_headings() {
    let files = REPOSITORY.files().unwrap();
    let read_page = |path: &str| files.iter().any(|file| file == path).then(|| text(path));
    let pages = files.iter().filter(|file| file.ends_with(".md"));
    assert_none(pages.flat_map(|page| links::check_anchors(page, &text(page), read_page)));
}

#[test]
fn crates_come_from_the_public_registry_only() {
    assert_none(texts::check_lock("Cargo.lock", &text("Cargo.lock")));
}

#[test]
fn the_readme_names_the_commands_that_a_newcomer_needs() {
    let files = REPOSITORY.files().unwrap();
    let text_or_empty = |file: &str| {
        if files.iter().any(|candidate| candidate == file) {
            text(file)
        } else {
            String::new()
        }
    };
    assert_none(texts::check_commands(
        &text_or_empty("README.md"),
        &text_or_empty("Makefile"),
    ));
}

#[test]
fn every_claim_is_proved_by_a_test_that_exists_or_says_that_it_is_not_yet() {
    let files = REPOSITORY.files().unwrap();
    let sources = files.iter().filter(|file| file.ends_with(".rs"));
    let sources: Vec<(&str, String)> = sources.map(|file| (file.as_str(), text(file))).collect();
    let tests: Vec<(&str, &str)> = sources
        .iter()
        .flat_map(|(file, source)| claims::tests_of(source).into_iter().map(move |test| (*file, test)))
        .collect();
    assert!(tests.len() > 200, "the tests were found");
    let security = text("SECURITY.md");
    let evidence = text("docs/evidence.md");
    assert!(claims::named_tests(&evidence).len() > 200, "the names were found");
    assert_none(claims::check_rows("docs/evidence.md", &evidence));
    assert_none(claims::check_against_evidence("SECURITY.md", &security, &evidence));
    for file in ["SECURITY.md", "docs/evidence.md"] {
        assert_none(claims::check_named(file, &text(file), &tests));
    }
}

#[test]
fn every_seeded_bug_is_where_the_list_says_and_is_found_by_a_test_that_exists() {
    let files = REPOSITORY.files().unwrap();
    let read_file = |file: &str| files.iter().any(|candidate| candidate == file).then(|| text(file));
    assert_none(Bug::ALL.iter().flat_map(|bug| sabotage::check(*bug, read_file)));
}

#[test]
fn no_build_that_ships_has_the_seeded_bugs_in_it() {
    let linked = REPOSITORY
        .linked_packages(&sabotage::SHIPPED, &["symbolon-cli/evidence"])
        .unwrap();
    assert!(
        linked.iter().any(|name| name == "symbolon-crypto"),
        "cargo told what is linked"
    );
    assert_none(sabotage::check_linked(&linked));
    let sabotaged = REPOSITORY.linked_packages(&["symbolon-node"], &["sabotage"]).unwrap();
    assert_eq!(sabotage::check_linked(&sabotaged).len(), 1, "the check would see them");
}
