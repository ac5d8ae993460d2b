//! `policy apply|show|check`: applies, shows and validates Cedar policies.

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use symbolon_cli_common::confirmation;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::{Record, format_count, line_diff, printable, say, write_all};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::connect;
use symbolon_cli_common::settings::Settings;
use symbolon_monitor::access::{applicable_rules, compile, compile_active};
use symbolon_policy::{Action, Effect, PolicySet, Principal, PrincipalKind, Source};
use symbolon_wire::Code;
use symbolon_wire::path::{Path, SpiffeId};
use symbolon_wire::v1::{self, command_body::Payload};

use super::policy_files::collect;
use crate::verbs::command::{SaveOptions, SignedChange, submit_or_save};

#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// Validate these files, and replace the whole policy set with them
    #[command(
        after_help = "Example:\n  symbolon policy apply policies/ --dry-run          # shows what would change\n  \
                            symbolon policy apply policies/\n  \
                            symbolon policy apply policies/ --save p.command   # if several operators must sign"
    )]
    Apply(Apply),
    /// Show the active policies
    #[command(after_help = "Example:\n  symbolon policy show\n  symbolon policy show --text")]
    Show {
        /// Print the files instead of a table
        #[arg(long)]
        text: bool,
    },
    /// Evaluate one request against policy files, without a cluster
    #[command(
        after_help = "Example:\n  symbolon policy try policies/ clinic/finance/q3 --group analyzers --at 03:00 --from 10.0.0.7\n\n\
                            Exits with code 0 if the request is allowed, 4 if it is denied, and 5 if it needs approval."
    )]
    Try(Box<super::policy_try::Try>),
    /// Validate policy files, without a cluster
    #[command(after_help = "Example:\n  symbolon policy check policies/")]
    Check {
        /// Policy files, or directories with .cedar files
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// Policy files, or directories with .cedar files, that together form the whole set
    #[arg(required = true)]
    paths: Vec<PathBuf>,
    /// Show what would change, without applying it
    #[arg(long, conflicts_with = "save")]
    dry_run: bool,
    #[command(flatten)]
    saving: SaveOptions,
}

/// Runs a subcommand of `symbolon policy`, which applies, shows and validates Cedar policies.
pub(crate) async fn policy(verb: &Policy, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Policy::Try(args) => super::policy_try::try_policy(args, settings),
        Policy::Check { paths } => {
            let set = compile(&read_sources(paths)?)?;
            check_names_can_match(&set)?;
            settings
                .output
                .list(&policy_records(&set), "no policy: everything would be denied")?;
            Ok(DONE)
        }
        Policy::Apply(apply) => {
            let sources = read_sources(&apply.paths)?;
            let set = compile(&sources)?;
            check_names_can_match(&set)?;
            if set.is_empty() {
                say("warning: this set has no policy, so everything will be denied");
            }
            let client = connect(settings).await?;
            let current = while_waiting("fetching the current policies", client.policies()).await?;
            say(&differences(&current.sources, &sources));
            warn_if_rotations_need_approval(&client, &set).await?;
            if let Some(warning) = lockout_warning(&set)? {
                say(&warning);
                // Do not prompt in scripts, because whoever runs a script has already reviewed it.
                if std::io::stdin().is_terminal() && !apply.dry_run && !apply.saving.is_saved() {
                    confirmation::confirm("Apply them anyway?")?;
                }
            }
            if apply.dry_run {
                return Ok(DONE);
            }
            let files: Vec<String> = sources.iter().map(|source| source.name.clone()).collect();
            let version = current.version.saturating_add(1);
            let operators = while_waiting("fetching operators", client.operators()).await?;
            let change = SignedChange {
                signatures_needed: operators.policy_signatures,
                success_message: format!(
                    "policy set {version} is active: {} in {}",
                    format_count(set.len(), "policy", "policies"),
                    format_count(files.len(), "file", "files")
                ),
                record: Record::new().with("policies", set.len()).with("files", files),
                next_step: "symbolon policy show   (the active policies); symbolon audit tail   (their decisions)"
                    .to_owned(),
                payload: Payload::Policies(v1::SetPolicies {
                    previous: current.version,
                    sources: sources
                        .into_iter()
                        .map(|Source { name, text }| v1::PolicySource { name, text })
                        .collect(),
                }),
            };
            submit_or_save(&client, change, &apply.saving, settings).await
        }
        Policy::Show { text } => {
            let client = connect(settings).await?;
            let current = while_waiting("fetching policies", client.policies()).await?;
            if *text {
                for source in &current.sources {
                    write_all(&format!("// {}\n{}\n", source.name, source.text.trim_end()))?;
                }
                return Ok(DONE);
            }
            let set = compile_active(&current)?;
            say(&format!(
                "version {}, hash {}",
                current.version,
                hex::encode(&current.hash)
            ));
            settings
                .output
                .list(&policy_records(&set), "no policy: everything is denied")?;
            Ok(DONE)
        }
    }
}

/// Warns about policies that would require an approval from gateways or rotation timers, which never wait for one.
async fn warn_if_rotations_need_approval(client: &symbolon_client::Client, set: &PolicySet) -> Result<(), Error> {
    use symbolon_policy::{Action, Effect};
    let forbids = Vec::from_iter(
        set.asking_for_approvals()
            .filter(|policy| policy.effect == Effect::Forbid),
    );
    if forbids.is_empty() {
        return Ok(());
    }
    let principals = while_waiting("fetching principals", client.principals())
        .await?
        .principals;
    let gateway = symbolon_wire::ids::PrincipalKind::Gateway as u32;
    for principal in principals
        .iter()
        .filter(|principal| principal.kind == gateway || principal.groups.iter().any(|group| group == "rotators"))
    {
        let [reads, writes] =
            [Action::Read, Action::Write].map(|action| applicable_rules(set, principal, action, None));
        if let Some(rule) = reads?
            .into_iter()
            .chain(writes?)
            .find(|rule| forbids.contains(&&rule.policy))
        {
            say(&format!(
                "warning: {} may cover {}, which cannot wait for approval: its rotations and leases would fail for {}",
                rule.policy, principal.name, rule.resource
            ));
        }
    }
    Ok(())
}

fn policy_records(set: &PolicySet) -> Vec<Record> {
    set.policies()
        .map(|policy| {
            Record::new()
                .with("id", policy.id.as_ref())
                .with("effect", policy.effect.to_string())
                .with("place", format!("{}:{}", policy.file, policy.line))
                .with("note", policy.note.as_deref().unwrap_or_default())
        })
        .collect()
}

/// Reads policy files and directories, and prints a note about the files that it skips.
pub(super) fn read_sources(paths: &[PathBuf]) -> Result<Vec<Source>, Error> {
    let collected = collect(paths)?;
    if !collected.skipped.is_empty() {
        let names: Vec<String> = collected
            .skipped
            .iter()
            .map(|path| printable(&path.display().to_string()))
            .collect();
        say(&format!(
            "note: skipped files that do not end in .cedar: {}",
            names.join(", ")
        ));
    }
    Ok(collected.sources)
}

/// Returns a line-by-line diff between two policy sets.
pub(super) fn differences(before: &[v1::PolicySource], after: &[Source]) -> String {
    let find_before = |name: &str| before.iter().find(|source| source.name == name);
    let removed = before
        .iter()
        .filter(|source| after.iter().all(|remaining| remaining.name != source.name));
    let removed = removed.map(|source| (source.name.as_str(), source.text.as_str(), ""));
    let remaining_files = after.iter().map(|source| {
        let before = find_before(&source.name).map_or("", |before| before.text.as_str());
        (source.name.as_str(), before, source.text.as_str())
    });
    let mut diff = String::new();
    for (name, before, after) in removed
        .chain(remaining_files)
        .filter(|(_, before, after)| before != after)
    {
        diff.push_str(&format!("--- {} ---\n", printable(name)));
        diff.push_str(&line_diff(before, after));
    }
    match diff.trim_end() {
        "" => "the same policies are already active".to_owned(),
        diff => diff.to_owned(),
    }
}

/// Returns a warning if no policy lets operators read or write secrets. The person who applies the policies is usually
/// an operator, and would be locked out.
fn lockout_warning(set: &PolicySet) -> Result<Option<String>, Error> {
    let operator = Principal {
        kind: PrincipalKind::Operator,
        id: &Principal::ANY_ID,
        name: "spiffe://operators/any",
        groups: &["operators".to_owned()],
        owner: "",
        purpose: "",
        claims: &[],
    };
    for action in [Action::Read, Action::Write] {
        let rules = set.rules(operator, action, None);
        let rules = rules.map_err(|error| Error::new(Code::BadPolicy, error.to_string()))?;
        if !set.is_empty() && !rules.iter().any(|rule| rule.policy.effect == Effect::Permit) {
            let suggested_policy = r#"permit(principal in Group::"operators", action, resource);"#;
            let action_name = action.name();
            return Ok(Some(format!(
                "warning: no policy lets operators {action_name} secrets; \
                 to give them full access, add: {suggested_policy}"
            )));
        }
    }
    Ok(None)
}

/// Fails if a policy refers to something by a name that can never occur in a request. A `forbid` rule with such a name
/// would protect nothing. The error suggests the nearest valid name. A limit on certificates that nodes would misread
/// fails too.
fn check_names_can_match(set: &PolicySet) -> Result<(), Error> {
    let name_errors = set.names().filter_map(|name| {
        let reason = match name.kind {
            // A group of jobs, written PLATFORM:CLAIM=VALUE.
            "Group" if name.id.contains(':') => return None,
            "Secret" | "Folder" | "Group" => Path::parse(&name.id).err()?,
            "Agent" | "Workload" | "Operator" | "Gateway" | "Person" => SpiffeId::parse_typed(&name.id).err()?,
            _ => return None,
        };
        let normalized = name.id.trim().to_lowercase().replace(' ', "-");
        let suggestion = match name.kind {
            "Secret" | "Folder" | "Group" => Path::parse(&normalized).is_ok().then_some(normalized),
            _ => SpiffeId::parse(&normalized).is_ok().then_some(normalized),
        };
        let hint = suggestion.map_or_else(String::new, |suggestion| format!("; {}::{suggestion:?} can", name.kind));
        Some(format!(
            "{}: {}::{:?} can never match: {reason}{hint}",
            name.place, name.kind, name.id
        ))
    });
    let region_errors = set.asking_for_region().map(|policy| {
        format!("{policy}: no node knows a sourceRegion, so it would never match; context.sourceAddress.isInRange(ip(\"10.1.0.0/16\")) does")
    });
    let lifetime_errors = set.with_invalid_certificate_minutes().map(|policy| {
        format!("{policy}: write the limit on certificates as a number of minutes, such as @certificateMinutes(\"60\")")
    });
    let mut messages = name_errors
        .chain(region_errors)
        .chain(lifetime_errors)
        .collect::<Vec<_>>()
        .into_iter();
    let Some(first) = messages.next() else { return Ok(()) };
    Err(messages.fold(Error::new(Code::BadPolicy, first), |error, other| error.because(other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_on_certificates_must_be_spelled_right_and_be_a_number() {
        for (annotation, is_valid) in [
            (r#"@certificateMinutes("5")"#, true),
            (r#"@certifiedBy("ops")"#, true),
            (r#"@certificateMinutes("5m")"#, false),
            (r#"@certificateMinutes("0")"#, false),
            (r#"@certMinutes("5")"#, false),
        ] {
            let source = Source {
                name: "x.cedar".into(),
                text: format!(r#"{annotation} permit(principal, action == Action::"issue", resource);"#),
            };
            let result = check_names_can_match(&compile(&[source]).unwrap());
            assert_eq!(result.is_ok(), is_valid, "{annotation}");
        }
    }

    #[test]
    fn names_that_no_request_can_have_are_refused_with_the_nearest_that_one_can() {
        let check = |scope: &str| {
            let text = format!("forbid({scope});");
            check_names_can_match(
                &compile(&[Source {
                    name: "x.cedar".into(),
                    text,
                }])
                .unwrap(),
            )
        };
        let read = "principal, action == Action::\"read\", resource";
        for (scope, suggestion) in [
            (
                format!("{read} in Folder::\"Prod/Stripe\""),
                "Folder::\"prod/stripe\" can",
            ),
            (
                format!("{read} == Secret::\"prod/my key\""),
                "Secret::\"prod/my-key\" can",
            ),
            (
                "principal in Group::\"Billing\", action, resource".to_owned(),
                "Group::\"billing\" can",
            ),
            (
                "principal == Agent::\"billing-bot\", action, resource".to_owned(),
                "spiffe://",
            ),
        ] {
            let error = check(&scope).unwrap_err();
            assert!(
                error.message.contains(suggestion) && error.message.contains("x.cedar:1"),
                "{error}"
            );
        }
        check("principal == Agent::\"spiffe://acme/bot\", action, resource").unwrap();
    }

    #[test]
    fn a_change_is_shown_line_by_line() {
        let (first, second) = ("permit(principal, action, resource);\n", "// all\n");
        let before = |name: &str, text: &str| v1::PolicySource {
            name: name.into(),
            text: text.into(),
        };
        let after = |name: &str, text: String| Source {
            name: name.into(),
            text,
        };
        let diff = differences(
            &[
                before("a.cedar", first),
                before("gone.cedar", second),
                before("same.cedar", first),
            ],
            &[
                after("a.cedar", format!("{second}{first}")),
                after("same.cedar", first.to_owned()),
            ],
        );
        let expected =
            "--- gone.cedar ---\n- // all\n--- a.cedar ---\n+ // all\n  permit(principal, action, resource);";
        assert_eq!(diff, expected);
        assert!(differences(&[before("a", first)], &[after("a", first.to_owned())]).contains("the same"));
    }

    #[test]
    fn a_bad_policy_is_told_with_file_and_line() {
        let source = Source {
            name: "p/x.cedar".into(),
            text: "\npermit(principal, action == Action::\"fly\", resource);".into(),
        };
        let error = compile(&[source]).unwrap_err();
        assert_eq!(error.code, Code::BadPolicy);
        assert!(error.to_string().contains("p/x.cedar:2"), "{error}");
    }
}
