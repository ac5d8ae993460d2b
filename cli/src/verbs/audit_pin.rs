//! `audit baseline --pin`: writes a policy that denies an agent's reads from any network that it has not used so far.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use symbolon_baseline::limits::DAY_MS;
use symbolon_baseline::{Baseline, Status};
use symbolon_cli_common::failure::{DONE, Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::format_timestamp;
use symbolon_client::Client;
use symbolon_wire::v1;

use super::allow::principal_scope;
use super::audit_baseline::NetworkOptions;
use super::command::{SaveOptions, SignedChange, submit_or_save};
use super::generated_policies::PolicyChange;

/// The header that marks the files which this command generated and may replace.
const GENERATED_HEADER: &str = "// Made by: symbolon audit baseline ";
/// The user is warned about a network that the agent first used within this time, in milliseconds.
const RECENT_MS: u64 = 7 * DAY_MS;

#[derive(Debug, Args)]
pub(crate) struct PinOptions {
    /// Apply a policy that denies the agent's reads from any other network
    #[arg(long, requires = "agent")]
    pub(super) pin: bool,
    /// With --pin, the directory with your team's policy files
    #[arg(long, default_value = "policies", value_name = "DIR", requires = "pin")]
    policies: PathBuf,
    /// With --pin, print the policy without applying it
    #[arg(long, conflicts_with = "save", requires = "pin")]
    dry_run: bool,
    #[command(flatten)]
    saving: SaveOptions,
}

/// Applies the policy that pins an agent to the networks of its baseline.
pub(super) async fn pin(
    client: &Client,
    principal: &v1::Principal,
    baseline: &Baseline,
    (options, networks): (&PinOptions, &NetworkOptions),
    settings: &Settings,
) -> Result<u8, Error> {
    let name = &principal.name;
    let problem = match baseline.status {
        Status::Learning => Some("is still being learned, so it may use networks that have not been seen yet"),
        Status::Roaming => Some("often changes its network, so it would soon be locked out"),
        Status::Irregular | Status::Steady => baseline
            .networks
            .is_empty()
            .then_some("has no network that t logs agree on"),
    };
    if let Some(problem) = problem {
        return Err(usage(format!("{name} {problem}"))
            .next("to restrict it anyway, write a forbid policy on context.sourceAddress: docs/policies.md"));
    }
    let names = networks.names();
    let named_ranges = baseline
        .networks
        .iter()
        .flat_map(|network| names.ranges(&names.place(*network)));
    let ranges: BTreeSet<_> = named_ranges
        .chain(baseline.networks.iter().map(|network| network.range()))
        .collect();
    let is_widest = |range: &&_| ranges.iter().all(|other| other == *range || !other.contains(*range));
    let ranges: Vec<String> = ranges.iter().filter(is_widest).map(ToString::to_string).collect();

    let id = format!("pin-{:.8}", hex::encode(&principal.id));
    // The forbid tests no id, so that it also restricts the agent after it is invited again.
    let (scope, _) = principal_scope(principal)?;
    let conditions: Vec<String> = ranges
        .iter()
        .map(|range| format!("context.sourceAddress.isInRange(ip(\"{range}\"))"))
        .collect();
    let text = format!(
        "{GENERATED_HEADER}{name} --pin\n// To let it move, add the new range here, or delete this file.\n\
         @id(\"{id}\")\n@note(\"this identity may read only from its usual networks\")\n\
         forbid(\n  {scope},\n  action in [Action::\"read\", Action::\"issue\", Action::\"list\", Action::\"readMetadata\"],\n  \
         resource\n) unless {{\n  {}\n}};\n",
        conditions.join(" ||\n  ")
    );
    let current = while_waiting("fetching the current policies", client.policies()).await?;
    let policy_change = PolicyChange::new(&options.policies, current, vec![(format!("{id}.cedar"), text)])?;
    say(&policy_change.differences());
    for (place, first_ms) in &baseline.places {
        let is_included = baseline.networks.iter().any(|network| names.place(*network) == *place);
        if is_included && client.now_ms().saturating_sub(*first_ms) < RECENT_MS {
            let first = format_timestamp(*first_ms);
            say(&format!(
                "warning: it first called from {place} at {first}; check that this was not a thief"
            ));
        }
    }
    if options.dry_run {
        return Ok(DONE);
    }
    policy_change.check_overwritable(GENERATED_HEADER)?;
    let operators = while_waiting("fetching operators", client.operators()).await?;
    let success_message = format!(
        "{name} may read only from {}; its writes are not restricted",
        ranges.join(", ")
    );
    let record = Record::new()
        .with("who", name.as_str())
        .with("policy", policy_change.paths())
        .with("ranges", ranges);
    let next_step = policy_change.next_step();
    let change = |payload| SignedChange {
        signatures_needed: operators.policy_signatures,
        success_message,
        record,
        next_step,
        payload,
    };
    policy_change
        .write_and_submit(async |payload| submit_or_save(client, change(payload), &options.saving, settings).await)
        .await
}
