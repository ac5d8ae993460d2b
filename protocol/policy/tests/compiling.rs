//! Tests which policies are refused, with which error and at which position.

use crate::common::{self, compile, refusal, source};
use proptest::prelude::*;
use proptest::sample::select;
use symbolon_policy::{CompileError, LiteralDefect, PathDefect, PolicySet, Source, SourceNameDefect, limits};

const VALID_POLICY: &str = r#"permit(principal is Agent, action == Action::"read", resource in Folder::"prod");"#;

fn source_named(name: &str) -> Source {
    Source {
        name: name.to_owned(),
        text: VALID_POLICY.to_owned(),
    }
}

/// Returns the location and the message of the first problem that Cedar reports.
fn first_problem(error: &CompileError) -> (String, String) {
    match error {
        CompileError::Syntax(problems) | CompileError::Invalid(problems) => {
            let problem = problems.iter().next().expect("problems are never empty");
            (problem.place.to_string(), problem.message.clone())
        }
        other => panic!("not Cedar's refusal: {other}"),
    }
}

fn assert_invalid(text: &str, place: &str, message_part: &str) {
    let error = refusal(text);
    assert!(matches!(error, CompileError::Invalid(_)), "{error}");
    let (actual_place, message) = first_problem(&error);
    assert!(message.contains(message_part), "{message}");
    assert_eq!(actual_place, format!("policies/test.cedar:{place}"), "{message}");
}

#[test]
fn a_syntax_error_names_file_line_and_column() {
    let error = refusal("// comment\npermit(principal, action, resource);\n\npermit(principal, action, rescource);");
    assert_eq!(error.code(), "policy-syntax");
    assert_eq!(first_problem(&error).0, "policies/test.cedar:4:27");
}

#[test]
fn every_syntax_error_is_reported_at_once() {
    let error = PolicySet::compile(&[
        Source {
            name: "b.cedar".to_owned(),
            text: "permit(;\n forbid(;".to_owned(),
        },
        Source {
            name: "a.cedar".to_owned(),
            text: "nonsense;".to_owned(),
        },
    ]);
    let Err(CompileError::Syntax(problems)) = error else {
        panic!("accepted, or refused otherwise")
    };
    let places: Vec<String> = problems.iter().map(|problem| problem.place.file.to_string()).collect();
    assert_eq!(places, ["a.cedar", "b.cedar", "b.cedar"]);
}

#[test]
fn a_missing_semicolon() {
    assert!(matches!(
        refusal("permit(principal, action, resource)"),
        CompileError::Syntax(_)
    ));
}

#[test]
fn an_unknown_entity_type() {
    assert_invalid(r#"permit(principal == User::"x", action, resource);"#, "1:21", "User");
}

#[test]
fn an_unknown_action() {
    assert_invalid(
        r#"permit(principal, action == Action::"raed", resource);"#,
        "1:29",
        "raed",
    );
}

#[test]
fn an_unknown_attribute_with_cedars_help() {
    let error =
        refusal("permit(principal is Agent, action == Action::\"read\", resource)\nwhen { principal.ower == \"x\" };");
    let CompileError::Invalid(problems) = &error else {
        panic!("{error}")
    };
    let problem = problems.iter().next().expect("a problem");
    assert_eq!((problem.place.line, problem.place.column), (2, 8));
    assert!(problem.message.contains("ower"));
    assert!(
        problem.help.as_ref().is_some_and(|help| help.contains("owner")),
        "{problem}"
    );
}

#[test]
fn a_comparison_of_unlike_types() {
    assert_invalid(
        r#"permit(principal, action == Action::"read", resource) when { context.localHour == "7" };"#,
        "1:62",
        "not compatible",
    );
}

#[test]
fn local_time_in_a_policy_that_may_apply_to_a_write() {
    let text = |action: &str| format!("permit(principal, {action}, resource)\nwhen {{ context.localHour >= 7 }};");
    assert_invalid(&text(r#"action == Action::"write""#), "2:8", "localHour");
    assert_invalid(&text("action"), "2:8", "localHour");
    compile(&text(r#"action in [Action::"read", Action::"list"]"#));
}

#[test]
fn a_region_that_is_not_asked_for_first() {
    assert_invalid(
        r#"permit(principal, action == Action::"read", resource) when { context.sourceRegion == "eu" };"#,
        "1:62",
        "sourceRegion",
    );
}

#[test]
fn an_attribute_of_an_entity_written_out() {
    assert_invalid(
        r#"permit(principal, action == Action::"read", resource) when { Agent::"x".owner == "y" };"#,
        "1:62",
        "entity literal",
    );
}

#[test]
fn a_policy_that_can_never_apply() {
    assert_invalid(
        r#"permit(principal is Node, action == Action::"read", resource);"#,
        "1:1",
        "",
    );
    assert_invalid(
        r#"forbid(principal, action == Action::"read", resource is Folder);"#,
        "1:1",
        "",
    );
    assert_invalid("forbid(principal, action, resource) when { false };", "1:1", "");
}

#[test]
fn a_name_that_mixes_scripts_to_look_like_another() {
    // The last o of `bot` is Cyrillic.
    assert_invalid(
        "permit(principal == Agent::\"billing-b\u{43e}t\", action, resource);",
        "1:1",
        "mixed scripts",
    );
}

#[test]
fn a_template() {
    for slot in [
        "principal == ?principal, action, resource",
        "principal, action, resource in ?resource",
    ] {
        let error = refusal(&format!("permit({slot});"));
        assert!(matches!(error, CompileError::Template { .. }), "{error}");
    }
}

#[test]
fn a_second_policy_of_the_same_id_names_both_places() {
    let error = PolicySet::compile(&[
        Source {
            name: "b.cedar".to_owned(),
            text: format!("{VALID_POLICY}\n @id(\"x\") {VALID_POLICY}"),
        },
        Source {
            name: "a.cedar".to_owned(),
            text: format!("@id(\"x\") {VALID_POLICY}"),
        },
    ]);
    let Err(CompileError::IdDuplicate { id, first, second }) = error else {
        panic!("accepted, or refused otherwise")
    };
    assert_eq!(id, "x");
    assert_eq!(first.to_string(), "a.cedar:1:1");
    assert_eq!(second.to_string(), "b.cedar:2:2");
}

#[test]
fn policy_ids_that_differ_in_case_only() {
    let error = refusal(&format!(
        "@id(\"Office-Hours\") {VALID_POLICY} @id(\"office-hours\") {VALID_POLICY}"
    ));
    assert!(matches!(error, CompileError::IdDuplicate { .. }), "{error}");
}

#[test]
fn an_id_that_takes_the_place_of_an_unnamed_policy() {
    let error = refusal(&format!("{VALID_POLICY} @id(\"policies/test.cedar#1\") {VALID_POLICY}"));
    assert!(matches!(error, CompileError::IdDuplicate { .. }), "{error}");
}

#[test]
fn an_id_or_note_that_does_not_fit_a_line() {
    for text in ["", "a\\nb", "\\u{202e}", &"x".repeat(300)] {
        for annotation in ["id", "note"] {
            let error = refusal(&format!("@{annotation}(\"{text}\") {VALID_POLICY}"));
            assert!(
                matches!(error, CompileError::Annotation { annotation: named, .. } if named == annotation),
                "{error}"
            );
        }
    }
}

#[test]
fn source_names_that_differ_in_case_only() {
    let error = PolicySet::compile(&[
        source_named("policies/Billing.cedar"),
        source_named("policies/billing.cedar"),
    ]);
    assert!(matches!(error, Err(CompileError::SourceDuplicate { .. })));
}

#[test]
fn a_source_name_that_is_no_path() {
    for (name, defect) in [
        ("", PathDefect::Empty),
        ("/etc/passwd", PathDefect::EmptySegment),
        ("a/../b", PathDefect::DotSegment),
        ("a\nb", PathDefect::HiddenCharacter),
    ] {
        let error = PolicySet::compile(&[source_named(name)]).expect_err("refused");
        assert_eq!(
            error,
            CompileError::SourceName {
                name: name.to_owned(),
                defect: SourceNameDefect::Path(defect)
            }
        );
    }
    let error = PolicySet::compile(&[source_named(&"x".repeat(limits::SOURCE_NAME_BYTES_MAX + 1))]);
    assert!(matches!(
        error,
        Err(CompileError::SourceName {
            defect: SourceNameDefect::TooLong,
            ..
        })
    ));
}

#[test]
fn an_invalid_folder_path() {
    let path = |path: &str| {
        refusal(&format!(
            "forbid(principal, action == Action::\"read\", resource in Folder::\"{path}\");"
        ))
    };
    for (text, expected) in [
        ("prod/", LiteralDefect::Path(PathDefect::EmptySegment)),
        ("/prod", LiteralDefect::Path(PathDefect::EmptySegment)),
        ("prod//stripe", LiteralDefect::Path(PathDefect::EmptySegment)),
        ("prod/../test", LiteralDefect::Path(PathDefect::DotSegment)),
        ("", LiteralDefect::Path(PathDefect::Empty)),
        ("prod/*", LiteralDefect::Wildcard),
    ] {
        let error = path(text);
        assert!(
            matches!(&error, CompileError::ImpossiblePath { defect, .. } if *defect == expected),
            "{error}"
        );
    }
}

#[test]
fn an_impossible_folder_in_a_condition() {
    let error =
        refusal(r#"permit(principal, action == Action::"read", resource) unless { resource in Folder::"prod/" };"#);
    assert!(matches!(error, CompileError::ImpossiblePath { .. }), "{error}");
}

#[test]
fn a_principal_without_a_name() {
    let error = refusal(r#"permit(principal == Agent::"", action == Action::"read", resource);"#);
    assert!(matches!(error, CompileError::ImpossibleName { .. }), "{error}");
}

#[test]
fn another_cluster() {
    assert_invalid(
        r#"permit(principal, action == Action::"readStatus", resource == Cluster::"that");"#,
        "1:63",
        "that",
    );
}

#[test]
fn a_hidden_character_in_a_comment() {
    let error = refusal(&format!("// \u{202e}\n{VALID_POLICY}"));
    assert!(
        matches!(&error, CompileError::DeceptiveCharacter { place, character: '\u{202e}' } if place.column == 4),
        "{error}"
    );
}

#[test]
fn brackets_ten_thousand_deep() {
    let deep = format!(
        "permit(principal, action, resource) when {{ {}true{} }};",
        "(".repeat(10_000),
        ")".repeat(10_000)
    );
    assert!(matches!(refusal(&deep), CompileError::NestedTooDeeply { .. }));
}

#[test]
fn a_chain_ten_thousand_long() {
    for link in [" && true", " || true", " == true"] {
        let deep = format!(
            "permit(principal, action, resource) when {{ true{} }};",
            link.repeat(10_000)
        );
        assert!(matches!(refusal(&deep), CompileError::TooDeep { .. }));
    }
}

#[test]
fn sources_and_sets_beyond_the_limits_are_refused() {
    let blank = |bytes: usize| " ".repeat(bytes);
    let long = Source {
        name: "a".to_owned(),
        text: blank(limits::SOURCE_BYTES_MAX + 1),
    };
    assert!(matches!(
        PolicySet::compile(&[long]),
        Err(CompileError::SourceTooLong { .. })
    ));

    let many: Vec<Source> = (0..=limits::SOURCES_MAX)
        .map(|n| source_named(&format!("{n}")))
        .collect();
    assert!(matches!(
        PolicySet::compile(&many),
        Err(CompileError::SourcesTooMany { .. })
    ));

    let count = limits::SET_BYTES_MAX / limits::SOURCE_BYTES_MAX + 1;
    let heavy: Vec<Source> = (0..count)
        .map(|n| Source {
            name: format!("{n}"),
            text: blank(limits::SOURCE_BYTES_MAX),
        })
        .collect();
    assert!(matches!(
        PolicySet::compile(&heavy),
        Err(CompileError::SetTooLong { .. })
    ));

    let semicolons = Source {
        name: "a".to_owned(),
        text: ";".repeat(limits::POLICIES_MAX + 1),
    };
    assert!(matches!(
        PolicySet::compile(&[semicolons]),
        Err(CompileError::PoliciesTooMany { .. })
    ));
}

#[test]
fn thousands_of_problems_are_cut_and_counted() {
    let error = refusal(&"nonsense;\n".repeat(5_000));
    let CompileError::Syntax(problems) = &error else {
        panic!("{error}")
    };
    assert_eq!(problems.iter().count(), limits::PROBLEMS_MAX);
    assert!(error.to_string().ends_with("4900 more"));
}

#[test]
fn the_order_of_sources_changes_nothing() {
    let sources = [
        source_named("a.cedar"),
        source_named("b.cedar"),
        source_named("c/d.cedar"),
    ];
    let mut reversed = sources.clone();
    reversed.reverse();
    let forward_set = PolicySet::compile(&sources).expect("compiles");
    let reversed_set = PolicySet::compile(&reversed).expect("compiles");
    assert_eq!(forward_set.hash(), reversed_set.hash());
    assert!(forward_set.policies().eq(reversed_set.policies()));
}

#[test]
fn the_hash_covers_names_and_texts() {
    let hash = |sources: &[Source]| PolicySet::compile(sources).expect("compiles").hash();
    let base = hash(&[source_named("a.cedar")]);
    assert_ne!(base, hash(&[source_named("b.cedar")]));
    assert_ne!(base, hash(&[source_named("a.cedar"), source_named("b.cedar")]));
    assert_ne!(
        base,
        hash(&[Source {
            name: "a.cedar".to_owned(),
            text: format!("{VALID_POLICY}\n")
        }])
    );
}

#[test]
fn policies_are_named_by_file_and_line() {
    let set = compile(&format!("// header\n\n@id(\"one\")\n{VALID_POLICY}\n{VALID_POLICY}"));
    let descriptions: Vec<String> = set.policies().map(ToString::to_string).collect();
    assert_eq!(
        descriptions,
        [
            r#"permit "one"  policies/test.cedar:3"#,
            r#"permit "policies/test.cedar#2"  policies/test.cedar:5"#
        ]
    );
    assert_eq!(set.len(), 2);
}

#[test]
fn the_deepest_policy_that_is_accepted_is_decided_on_a_small_stack() {
    let deepest_policies: Vec<String> = [
        ("1", " + 1", " > 0"),
        ("true", " && true", ""),
        ("context.localHour == 1", " || context.localHour == 1", ""),
        (
            "",
            "",
            "((((((((((((((((((((((((((((((context.localHour == 1))))))))))))))))))))))))))))))",
        ),
    ]
    .into_iter()
    .filter_map(|(head, link, tail)| {
        let text = |count: usize| {
            format!(
                "permit(principal, action == Action::\"read\", resource) when {{ {head}{}{tail} }};",
                link.repeat(count)
            )
        };
        (0..=limits::DEPTH_MAX).rev().map(text).find(|text| {
            !matches!(
                PolicySet::compile(&[source(text)]),
                Err(CompileError::TooDeep { .. } | CompileError::NestedTooDeeply { .. })
            )
        })
    })
    .collect();
    assert_eq!(deepest_policies.len(), 4);
    for text in deepest_policies {
        let decide = move || common::TestRequest::default().decide(&compile(&text));
        let thread = std::thread::Builder::new()
            .stack_size(limits::STACK_BYTES_MIN)
            .spawn(decide)
            .expect("starts");
        let decision = thread.join().expect("ends");
        assert!(decision.errors().is_empty(), "{:?}", decision.explain());
    }
}

#[test]
fn a_real_file_with_comments_strings_and_annotations_is_read_as_cedar_reads_it() {
    let text = r#"
        // permit(principal, action, resource);
        @id("a;b") @note("it's \"quoted\"; // no comment")
        permit(principal == Agent::"spiffe://acme/billing-bot", action == Action::"read", resource)
        when { principal.purpose == "a;b // c" }; // tail; tail
        forbid(principal, action == Action::"read", resource == Secret::"prod/a;b");
    "#;
    let set = compile(text);
    let cedar_set: cedar_policy::PolicySet = text.parse().expect("parses");
    assert_eq!(set.len(), cedar_set.num_of_policies());
    assert_eq!(source(text).text, text);
}

#[test]
fn recompiling_a_change_equals_compiling_everything() {
    let text = |id: &str| format!("@id(\"{id}\") {VALID_POLICY}");
    let file = |name: &str, text: String| Source {
        name: name.to_owned(),
        text,
    };
    let before =
        PolicySet::compile(&[file("a", text("1")), file("b", text("2")), file("c", text("3"))]).expect("compiles");
    // `a` is removed, `b` changes, `c` stays, `d` is added.
    let after = [
        file("b", format!("\n{}", text("2"))),
        file("c", text("3")),
        file("d", text("1")),
    ];
    let recompiled = before.recompile(&after, u32::MAX).expect("compiles");
    let from_scratch = PolicySet::compile(&after).expect("compiles");
    assert_eq!(recompiled.hash(), from_scratch.hash());
    assert!(recompiled.policies().eq(from_scratch.policies()));
    assert_eq!(
        common::TestRequest::default().decide(&recompiled),
        common::TestRequest::default().decide(&from_scratch)
    );
}

#[test]
fn a_new_vocabulary_checks_all_sources_again() {
    let cas_policy = source(r#"forbid(principal, action == Action::"write", resource) unless { context.cas };"#);
    let before = PolicySet::compile_at(std::slice::from_ref(&cas_policy), 2).expect("compiles");
    assert!(before.recompile(std::slice::from_ref(&cas_policy), 2).is_ok());
    let message = before.recompile(&[cas_policy], 1).unwrap_err().to_string();
    assert!(message.contains("cas"), "{message}");
}

#[test]
fn reused_sources_count_for_ids_and_limits() {
    let reused = Source {
        name: "a".to_owned(),
        text: format!("@id(\"x\") {VALID_POLICY}"),
    };
    let before = PolicySet::compile(std::slice::from_ref(&reused)).expect("compiles");
    let added = Source {
        name: "b".to_owned(),
        text: format!("\n@id(\"X\") {VALID_POLICY}"),
    };
    let Err(CompileError::IdDuplicate { first, second, .. }) = before.recompile(&[added, reused.clone()], u32::MAX)
    else {
        panic!("accepted, or refused otherwise")
    };
    assert_eq!(
        (first.to_string(), second.to_string()),
        ("a:1:1".to_owned(), "b:2:1".to_owned())
    );
    let many = Source {
        name: "b".to_owned(),
        text: ";".repeat(limits::POLICIES_MAX),
    };
    assert!(matches!(
        before.recompile(&[many, reused], u32::MAX),
        Err(CompileError::PoliciesTooMany { .. })
    ));
}

#[test]
fn feature_level_1_uses_the_first_vocabulary() {
    let cas_policy = source(r#"forbid(principal, action == Action::"write", resource) unless { context.cas };"#);
    assert!(PolicySet::compile(std::slice::from_ref(&cas_policy)).is_ok());
    assert!(PolicySet::compile_at(std::slice::from_ref(&cas_policy), 2).is_ok());
    let message = PolicySet::compile_at(&[cas_policy], 1).unwrap_err().to_string();
    assert!(message.contains("cas"), "{message}");
    let plain = source(r#"permit(principal, action == Action::"write", resource) when { context.logHour > 6 };"#);
    assert!(PolicySet::compile_at(&[plain], 1).is_ok());
}

#[test]
fn only_policies_on_writes_can_use_context_cas() {
    for action in ["delete", "undelete", "destroy", "writeMetadata"] {
        let text = format!("forbid(principal, action == Action::\"{action}\", resource) unless {{ context.cas }};");
        assert!(matches!(refusal(&text), CompileError::Invalid(_)), "{action}");
    }
}

#[test]
fn a_text_moved_to_another_name_is_checked_under_that_name() {
    let before = PolicySet::compile(&[source_named("a")]).expect("compiles");
    let after = before.recompile(&[source_named("b")], u32::MAX).expect("compiles");
    assert_eq!(
        after.policies().next().map(ToString::to_string).as_deref(),
        Some(r#"permit "b#1"  b:1"#)
    );
}

/// Generates pieces of valid policies and, less often, of broken ones.
fn piece() -> impl Strategy<Value = &'static str> {
    let valid = vec![
        "permit(principal, action, resource);",
        "forbid(principal, action, resource) when { context.logTime > 0 };",
        "permit(principal == Agent::\"a;b\", action, resource) unless { context.logTime > 0 };",
        "// a comment; with \"quotes\n",
        "// another\r",
        "\n",
        "\t",
    ];
    let broken = vec![
        "@id(\"x\\\"y;\")",
        "@note",
        "//",
        "\"",
        "\\",
        ";",
        "}",
        "(",
        "permit(",
        "/",
        "\u{3000}",
        "é",
    ];
    prop_oneof![9 => select(valid), 1 => select(broken)]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 10_000, ..ProptestConfig::default() })]

    #[test]
    fn text_is_split_like_cedar_does(pieces in prop::collection::vec(piece(), 0..12)) {
        let text = pieces.concat();
        let cedar_result = text.parse::<cedar_policy::PolicySet>();
        match (PolicySet::compile(&[source(&text)]), cedar_result) {
            (Ok(ours), Ok(cedars)) => prop_assert_eq!(ours.len(), cedars.num_of_policies()),
            // Cedar may accept text that this crate refuses for other reasons (ids, warnings), but never the reverse.
            (Err(CompileError::Syntax(problems)), Ok(_)) => prop_assert!(false, "{} refused: {}", text, problems),
            (Ok(_), Err(errors)) => prop_assert!(false, "{} accepted: {}", text, errors),
            (Err(_), _) => {}
        }
    }
}
