//! Notices when rules for personal data are attached to a secret that a running command uses. They cannot be applied to
//! its open connections, so the command is stopped.

use std::future::pending;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use symbolon_cli_common::failure::{Error, local};
use symbolon_client::Client;
use symbolon_client::renewal::{Outcome, Renewal, Schedule};
use symbolon_data::{RuleSet, read_attached_rule_set};

use crate::plan::Plan;
use crate::watched_files::Loss;

/// How many intervals of `--ask-every` pass between two checks. Each check is an entry in the audit log.
const INTERVALS_PER_CHECK: u32 = 10;
/// How long the command may take to exit. It still gets real data until then.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// Waits until one of the run's secrets names a rule set that the run does not apply to it.
pub(crate) async fn wait_for_new_rules(plan: &Plan<'_>) -> Loss {
    let Some(permissions) = &plan.permissions else {
        return pending().await;
    };
    let interval = plan.run.proxied.ask_every.saturating_mul(INTERVALS_PER_CHECK);
    let checks = plan.rule_sets.visible_secrets().map(|(path, applied)| {
        let renewal = Renewal::new(permissions.clone(), Schedule::every(interval));
        wait_for_other_rule_set(&plan.client, path, applied, renewal)
    });
    match checks.collect::<FuturesUnordered<_>>().next().await {
        Some(error) => Loss {
            error,
            grace_period: GRACE_PERIOD,
        },
        None => pending().await,
    }
}

async fn wait_for_other_rule_set(
    client: &Client,
    path: &str,
    applied: Option<&RuleSet>,
    mut renewal: Renewal,
) -> Error {
    let interval = renewal.pause();
    loop {
        // The renewal of the secret itself reports denials and outages, and an invalid name attaches no rules.
        if let Outcome::Renewed(Some(attached)) = renewal.next(read_attached_rule_set(client, path)).await
            && Some(&attached) != applied
        {
            let message = format!("the command was stopped, because the rule set {attached} was attached to {path}");
            return local(message).next("start it again, so that the rules apply");
        }
        // Frequent denials would look like an attack.
        renewal.set_pause(interval);
    }
}
