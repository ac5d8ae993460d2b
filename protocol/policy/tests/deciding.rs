//! Tests which requests are allowed or denied, and why.

use crate::common::{self, TestRequest, compile, night, noon};
use symbolon_policy::{
    Action, DecisionError, InputDefect, Miss, PathDefect, PolicySet, PrincipalKind, Reason, Resource,
};

const OFFICE_HOURS: &str = r#"
@id("billing-readers")
permit(principal in Group::"billing", action == Action::"read", resource in Folder::"prod/stripe");

@id("office-hours") @note("allowed 07:00-19:00 UTC")
forbid(principal is Agent, action == Action::"read", resource in Folder::"prod")
unless { context.localHour >= 7 && context.localHour < 19 };
"#;

#[test]
fn the_empty_set_denies_every_action_to_everyone() {
    let set = PolicySet::empty();
    for action in Action::ALL {
        for kind in common::KINDS {
            let decision = TestRequest {
                kind,
                action,
                ..TestRequest::default()
            }
            .decide(&set);
            assert!(!decision.allowed(), "{kind:?} {action:?}");
        }
    }
    assert_eq!(TestRequest::default().decide(&set).reason(), Reason::NoPolicy);
    assert!(set.is_empty());
}

#[test]
fn a_set_compiled_from_no_source_is_the_empty_set() {
    let compiled = PolicySet::compile(&[]).expect("compiles");
    assert_eq!(compiled.hash(), PolicySet::empty().hash());
    assert!(compiled.is_empty());
}

#[test]
fn office_hours_allow_by_day_and_forbid_by_night() {
    let set = compile(OFFICE_HOURS);
    let request = TestRequest {
        groups: &["billing"],
        path: "prod/stripe/key",
        ..TestRequest::default()
    };
    let day = TestRequest {
        local: noon(),
        ..request.clone()
    }
    .decide(&set);
    assert!(day.allowed());
    assert_eq!(day.explain(), [r#"permit "billing-readers"  policies/test.cedar:2"#]);
    let night = TestRequest {
        local: night(),
        ..request
    }
    .decide(&set);
    assert_eq!(night.reason(), Reason::Forbid);
    assert_eq!(
        night.explain(),
        [r#"forbid "office-hours"  policies/test.cedar:5   (allowed 07:00-19:00 UTC)"#]
    );
}

#[test]
fn forbid_wins_over_any_number_of_permits() {
    let set = compile(
        r#"permit(principal, action == Action::"read", resource);
           permit(principal is Agent, action == Action::"read", resource in Folder::"prod");
           @id("stop") forbid(principal, action == Action::"read", resource == Secret::"prod/stripe/key");"#,
    );
    let decision = TestRequest {
        path: "prod/stripe/key",
        ..TestRequest::default()
    }
    .decide(&set);
    assert_eq!(decision.reason(), Reason::Forbid);
    assert_eq!(decision.determining().len(), 1);
    assert_eq!(&*decision.determining()[0].id, "stop");
    assert!(
        TestRequest {
            path: "prod/stripe/other",
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
}

#[test]
fn all_permits_that_apply_are_named_in_the_order_of_the_file() {
    let set = compile(
        r#"@id("z") permit(principal, action, resource is Secret);
           @id("a") permit(principal is Agent, action == Action::"read", resource);"#,
    );
    let decision = TestRequest::default().decide(&set);
    let ids: Vec<&str> = decision.determining().iter().map(|policy| &*policy.id).collect();
    assert_eq!(ids, ["z", "a"]);
}

#[test]
fn an_overflow_in_a_permit_denies_although_another_permits() {
    let set = compile(
        r#"@id("plain") permit(principal, action == Action::"read", resource);
           @id("overflow") permit(principal, action == Action::"read", resource)
           when { context.logTime * 9223372036854775807 > 0 };"#,
    );
    let decision = TestRequest::default().decide(&set);
    assert_eq!(decision.reason(), Reason::EvaluationError);
    assert!(decision.determining().is_empty());
    assert!(
        matches!(&decision.errors()[0], DecisionError::Policy { policy, message }
        if &*policy.id == "overflow" && message.contains("overflow"))
    );
    assert!(decision.explain()[0].starts_with(r#"permit "overflow"  policies/test.cedar:2   (evaluation failed: "#));
}

#[test]
fn an_overflow_in_a_forbid_denies_although_cedar_would_skip_it() {
    let set = compile(
        r#"permit(principal, action == Action::"read", resource);
           forbid(principal, action == Action::"read", resource)
           when { context.logTime * 9223372036854775807 > 0 };"#,
    );
    assert_eq!(TestRequest::default().decide(&set).reason(), Reason::EvaluationError);
}

#[test]
fn a_failing_policy_denies_only_in_its_scope() {
    let set = compile(
        r#"permit(principal, action == Action::"read", resource);
           forbid(principal, action == Action::"read", resource in Folder::"prod")
           when { context.logTime * 9223372036854775807 > 0 };"#,
    );
    assert!(
        TestRequest {
            path: "test/key",
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
    assert!(
        !TestRequest {
            path: "prod/key",
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
}

#[test]
fn a_policy_that_needs_local_circumstances_denies_where_there_are_none() {
    let set = compile(OFFICE_HOURS);
    let request = TestRequest {
        groups: &["billing"],
        path: "prod/stripe/key",
        local: None,
        ..TestRequest::default()
    };
    let decision = request.decide(&set);
    assert_eq!(decision.reason(), Reason::EvaluationError);
    assert!(matches!(&decision.errors()[0], DecisionError::Policy { policy, .. } if &*policy.id == "office-hours"));
}

#[test]
fn a_policy_that_needs_no_local_circumstances_is_decided_without_them() {
    let set = compile(r#"permit(principal, action == Action::"read", resource);"#);
    assert!(
        TestRequest {
            local: None,
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
}

#[test]
fn local_circumstances_never_enter_the_decision_on_a_write() {
    let set = compile(r#"permit(principal, action == Action::"write", resource) when { !(context has localHour) };"#);
    let by_day = TestRequest {
        action: Action::Write,
        local: noon(),
        ..TestRequest::default()
    }
    .decide(&set);
    let without_local = TestRequest {
        action: Action::Write,
        local: None,
        ..TestRequest::default()
    }
    .decide(&set);
    assert!(by_day.allowed());
    assert_eq!(by_day, without_local);
}

#[test]
fn log_time_decides_writes() {
    let set = compile(
        r#"permit(principal, action == Action::"write", resource)
           when { context.logHour >= 7 && context.logHour < 19 && context.logWeekday <= 5 };"#,
    );
    let allowed_at = |log_time_ms| {
        TestRequest {
            action: Action::Write,
            log_time_ms,
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    };
    const HOUR: u64 = 3_600_000;
    // 1 January 1970 was a Thursday.
    assert!(!allowed_at(7 * HOUR - 1));
    assert!(allowed_at(7 * HOUR));
    assert!(allowed_at(19 * HOUR - 1));
    assert!(!allowed_at(19 * HOUR));
    assert!(allowed_at((24 + 12) * HOUR), "Friday");
    assert!(!allowed_at((48 + 12) * HOUR), "Saturday");
    assert!(!allowed_at((72 + 12) * HOUR), "Sunday");
    assert!(allowed_at((96 + 12) * HOUR), "Monday");
}

#[test]
fn a_policy_can_refuse_writes_that_do_not_state_the_version_that_they_follow() {
    let set = compile(
        r#"permit(principal, action, resource);
           forbid(principal, action == Action::"write", resource in Folder::"prod") unless { context.cas };"#,
    );
    let write = |path, cas| {
        TestRequest {
            action: Action::Write,
            path,
            cas,
            ..TestRequest::default()
        }
        .decide(&set)
    };
    assert!(write("prod/key", Some(true)).allowed());
    assert!(!write("prod/key", Some(false)).allowed());
    assert!(write("test/key", Some(false)).allowed());
    let unknown = write("prod/key", None);
    assert_eq!(
        unknown.reason(),
        symbolon_policy::Reason::EvaluationError,
        "what is not known denies"
    );
    let delete = TestRequest {
        action: Action::Delete,
        cas: Some(false),
        ..TestRequest::default()
    };
    assert!(delete.decide(&set).allowed());
    let digest_of = |request: TestRequest<'_>| *request.decide(&set).inputs_digest();
    let with_cas = write("prod/key", Some(true));
    let without_cas = write("prod/key", Some(false));
    assert_ne!(with_cas.inputs_digest(), without_cas.inputs_digest());
    let (cas_on, cas_off) = (Some(true), Some(false));
    assert_eq!(
        digest_of(TestRequest {
            cas: cas_on,
            ..TestRequest::default()
        }),
        digest_of(TestRequest {
            cas: cas_off,
            ..TestRequest::default()
        }),
        "a read has nothing to state"
    );
}

#[test]
fn a_source_network_decides_reads_and_mapped_addresses_are_ipv4() {
    let set = compile(
        r#"permit(principal, action == Action::"read", resource)
           when { context.sourceAddress.isInRange(ip("10.0.0.0/8")) };"#,
    );
    let allowed_from = |source: &str| {
        let local = noon().map(|local| common::LocalFacts {
            source: source.parse().expect("an address"),
            ..local
        });
        TestRequest {
            local,
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    };
    assert!(allowed_from("10.1.2.3"));
    assert!(allowed_from("::ffff:10.1.2.3"));
    assert!(!allowed_from("11.1.2.3"));
    assert!(!allowed_from("2001:db8::1"));
}

#[test]
fn a_region_must_be_asked_for_before_it_is_used() {
    let guarded = compile(
        r#"permit(principal, action == Action::"read", resource)
           when { context has sourceRegion && context.sourceRegion == "eu" };"#,
    );
    let unknown = noon().map(|local| common::LocalFacts { region: None, ..local });
    assert!(TestRequest::default().decide(&guarded).allowed());
    assert_eq!(
        TestRequest {
            local: unknown,
            ..TestRequest::default()
        }
        .decide(&guarded)
        .reason(),
        Reason::NoPolicy
    );
}

#[test]
fn owner_purpose_id_and_part_of_a_name_can_be_asked_for() {
    let set = compile(
        r#"permit(principal, action == Action::"read", resource)
           when {
             principal.owner == "ops@acme" && principal.purpose == "billing" &&
             principal.id == "07070707070707070707070707070707" &&
             principal.name like "spiffe://acme/*" && resource.path like "prod/*" &&
             context.tlsGroup == "X25519MLKEM768" &&
             context.clientKey == "0909090909090909090909090909090909090909090909090909090909090909"
           };"#,
    );
    assert!(
        TestRequest {
            path: "prod/key",
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
    assert!(
        !TestRequest {
            path: "test/key",
            ..TestRequest::default()
        }
        .decide(&set)
        .allowed()
    );
}

#[test]
fn no_permit_is_explained_by_the_nearest_policies() {
    let set = compile(
        r#"@id("elsewhere") permit(principal is Agent, action == Action::"read", resource in Folder::"prod/stripe");
           @id("condition") @note("by day") permit(principal, action == Action::"read", resource) when { context.localHour < 7 };
           @id("other-action") permit(principal, action == Action::"delete", resource);
           @id("other-kind") permit(principal is Operator, action == Action::"read", resource);
           @id("a-forbid") forbid(principal, action == Action::"read", resource in Folder::"test");"#,
    );
    let decision = TestRequest {
        path: "prod/github/key",
        ..TestRequest::default()
    }
    .decide(&set);
    assert_eq!(decision.reason(), Reason::NoPolicy);
    let near: Vec<(&str, &Miss)> = decision
        .nearest()
        .iter()
        .map(|near| (&*near.policy.id, &near.miss))
        .collect();
    let elsewhere = Miss::Resource(r#"what is in Folder::"prod/stripe""#.to_owned());
    assert_eq!(near, [("condition", &Miss::Condition), ("elsewhere", &elsewhere)]);
    assert_eq!(
        decision.explain(),
        [
            "no policy permits it",
            r#"nearest: permit "condition"  policies/test.cedar:2   (its condition does not hold: by day)"#,
            r#"nearest: permit "elsewhere"  policies/test.cedar:1   (it is for what is in Folder::"prod/stripe")"#,
        ]
    );
}

#[test]
fn the_nearest_policies_are_few() {
    let policies: String = (0..200)
        .map(|n| format!("permit(principal, action == Action::\"read\", resource == Secret::\"other/{n}\");\n"))
        .collect();
    let decision = TestRequest::default().decide(&compile(&policies));
    assert_eq!(decision.nearest().len(), symbolon_policy::limits::NEAREST_MAX);
}

#[test]
fn requests_outside_the_schema_are_always_denied() {
    let set = compile("permit(principal, action, resource);");
    let defect = |request: TestRequest<'_>| request.decide(&set).errors().first().cloned();
    let not_applicable = Some(DecisionError::Input(InputDefect::NotApplicable));
    let folder = Resource::Folder {
        tenant: "acme",
        path: "prod",
    };
    assert_eq!(
        defect(TestRequest {
            kind: PrincipalKind::Node,
            ..TestRequest::default()
        }),
        not_applicable
    );
    assert_eq!(
        defect(TestRequest {
            resource: Some(folder),
            ..TestRequest::default()
        }),
        not_applicable
    );
    assert_eq!(
        defect(TestRequest {
            resource: Some(Resource::Cluster),
            ..TestRequest::default()
        }),
        not_applicable
    );
    let status = TestRequest {
        kind: PrincipalKind::Node,
        action: Action::ReadStatus,
        resource: Some(Resource::Cluster),
        ..TestRequest::default()
    };
    assert!(status.decide(&set).allowed());
}

#[test]
fn a_malformed_request_is_denied_whatever_the_policies_say() {
    let set = compile("permit(principal, action, resource);");
    let assert_denied = |request: TestRequest<'_>, defect: InputDefect| {
        let decision = request.decide(&set);
        assert_eq!(decision.reason(), Reason::EvaluationError);
        assert_eq!(decision.errors(), [DecisionError::Input(defect)]);
    };
    let assert_bad_path = |assert_bad_path: &str, defect| {
        assert_denied(
            TestRequest {
                path: assert_bad_path,
                ..TestRequest::default()
            },
            InputDefect::Path(defect),
        )
    };
    assert_bad_path("", PathDefect::Empty);
    assert_bad_path("/prod", PathDefect::EmptySegment);
    assert_bad_path("prod/", PathDefect::EmptySegment);
    assert_bad_path("prod//key", PathDefect::EmptySegment);
    assert_bad_path("prod/../test", PathDefect::DotSegment);
    assert_bad_path("./prod", PathDefect::DotSegment);
    assert_bad_path("prod/\u{202e}yek", PathDefect::HiddenCharacter);
    assert_bad_path(&"a/".repeat(200), PathDefect::TooDeep);
    assert_bad_path(&"a".repeat(1_025), PathDefect::TooLong);
    assert_denied(
        TestRequest {
            name: "",
            ..TestRequest::default()
        },
        InputDefect::PrincipalName,
    );
    assert_denied(
        TestRequest {
            name: "spiffe://acme/\n",
            ..TestRequest::default()
        },
        InputDefect::PrincipalName,
    );
    assert_denied(
        TestRequest {
            groups: &["billing", ""],
            ..TestRequest::default()
        },
        InputDefect::GroupName,
    );
    assert_denied(
        TestRequest {
            groups: &["g"; 65],
            ..TestRequest::default()
        },
        InputDefect::GroupsTooMany,
    );
    assert_denied(
        TestRequest {
            tenant: "",
            ..TestRequest::default()
        },
        InputDefect::TenantName,
    );
    assert_denied(
        TestRequest {
            log_time_ms: u64::MAX,
            ..TestRequest::default()
        },
        InputDefect::TimeOutOfRange,
    );
}

#[test]
fn the_inputs_digest_changes_with_every_input_and_the_set_hash_with_every_byte() {
    let set = compile(OFFICE_HOURS);
    let base = TestRequest::default().decide(&set);
    let other_local = |change: fn(common::LocalFacts) -> common::LocalFacts| TestRequest {
        local: noon().map(change),
        ..TestRequest::default()
    };
    let changed = [
        TestRequest {
            kind: PrincipalKind::Workload,
            ..TestRequest::default()
        },
        TestRequest {
            id: [8; 16],
            ..TestRequest::default()
        },
        TestRequest {
            name: "spiffe://acme/other",
            ..TestRequest::default()
        },
        TestRequest {
            groups: &["billing"],
            ..TestRequest::default()
        },
        TestRequest {
            groups: &["bill", "ing"],
            ..TestRequest::default()
        },
        TestRequest {
            owner: "other",
            ..TestRequest::default()
        },
        TestRequest {
            purpose: "other",
            ..TestRequest::default()
        },
        TestRequest {
            action: Action::List,
            ..TestRequest::default()
        },
        TestRequest {
            path: "other",
            ..TestRequest::default()
        },
        TestRequest {
            tenant: "other",
            ..TestRequest::default()
        },
        TestRequest {
            resource: Some(Resource::Cluster),
            ..TestRequest::default()
        },
        TestRequest {
            log_time_ms: 1,
            ..TestRequest::default()
        },
        TestRequest {
            local: None,
            ..TestRequest::default()
        },
        other_local(|local| common::LocalFacts { time_ms: 1, ..local }),
        other_local(|local| common::LocalFacts {
            source: "10.9.9.9".parse().expect("an address"),
            ..local
        }),
        other_local(|local| common::LocalFacts { region: None, ..local }),
        other_local(|local| common::LocalFacts {
            region: Some(""),
            ..local
        }),
        other_local(|local| common::LocalFacts {
            tls_group: "other",
            ..local
        }),
        other_local(|local| common::LocalFacts {
            client_key: [1; 32],
            ..local
        }),
    ];
    let mut digests: Vec<[u8; 32]> = changed
        .iter()
        .map(|request| *request.decide(&set).inputs_digest())
        .collect();
    digests.push(*base.inputs_digest());
    let count = digests.len();
    digests.sort_unstable();
    digests.dedup();
    assert_eq!(digests.len(), count);
    assert_eq!(*base.set_hash(), set.hash());
    assert_ne!(compile(&format!("{OFFICE_HOURS} ")).hash(), set.hash());
}

#[test]
fn sets_can_be_shared_between_threads() {
    fn shared<T: Send + Sync + 'static>() {}
    shared::<PolicySet>();
    shared::<symbolon_policy::Decision>();
}

#[test]
fn each_seeded_bug_is_found_by_its_test_here() {
    symbolon_sabotage::caught_in(file!());
}
