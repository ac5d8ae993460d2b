//! The gateway's metrics, in the Prometheus text format.

use std::fmt::Write as _;

use symbolon_accounts::records::Rotation;
use symbolon_leases::messages::LeaseSummary;
use symbolon_wire::path::Path;

use crate::daemon::Gateway;

/// The maximum number of time series, per database, for lease accounts that cannot be dropped. Each series reports one
/// account.
const STUCK_ACCOUNTS_LISTED_MAX: usize = 20;

/// Appends one metric to `text`. Each of `rows` holds the formatted labels and the value of one time series.
fn append_metric(text: &mut String, name: &str, help: &str, rows: impl IntoIterator<Item = (String, u64)>) {
    let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
    let _ = writeln!(text, "# HELP symbolon_{name} {help}\n# TYPE symbolon_{name} {kind}");
    text.extend(
        rows.into_iter()
            .map(|(labels, value)| format!("symbolon_{name}{labels} {value}\n")),
    );
}

fn labels(pairs: &[(&str, &str)]) -> String {
    let label = |(name, text): &(&str, &str)| {
        format!(
            "{name}=\"{}\"",
            text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', " ")
        )
    };
    format!("{{{}}}", Vec::from_iter(pairs.iter().map(label)).join(","))
}

/// Formats the metrics of a rotation run that finished at `now_ms`.
#[must_use]
pub fn format_rotation_metrics(rotations: &[(Path, Rotation)], now_ms: u64) -> String {
    let active_rotations = || rotations.iter().filter(|(_, rotation_record)| !rotation_record.paused);
    let due = active_rotations()
        .map(|(path, rotation_record)| (labels(&[("path", path.as_str())]), rotation_record.due_ms() / 1000));
    let blocked = active_rotations().filter_map(|(path, rotation_record)| {
        Some((
            labels(&[("path", path.as_str()), ("why", rotation_record.held_up.as_ref()?)]),
            1,
        ))
    });

    let mut text = String::new();
    append_metric(
        &mut text,
        "rotation_last_run_timestamp_seconds",
        "When the last rotation run finished.",
        [(String::new(), now_ms / 1000)],
    );
    append_metric(
        &mut text,
        "rotation_due_timestamp_seconds",
        "When the password is due for rotation.",
        due,
    );
    append_metric(
        &mut text,
        "rotation_held_up",
        "Why the password is not being rotated.",
        blocked,
    );
    text
}

pub(crate) fn format_gateway_metrics(gateway: &Gateway) -> String {
    let [mut up, mut created, mut states, mut stuck] = [const { Vec::new() }; 4];
    for (name, (served, _)) in &*gateway.databases.lock() {
        let database_report = served.report.lock();
        let database = ("database", name.as_str());
        let leases = database_report.listing().leases;
        up.push((labels(&[database]), u64::from(database_report.list_error.is_none())));
        created.push((labels(&[database]), database_report.leases_created));
        let state = |lease: &LeaseSummary| match (&lease.stuck, lease.left_s) {
            (Some(_), _) => "stuck",
            (None, 0) => "over",
            (None, _) => "held",
        };
        for state_name in ["held", "over", "stuck"] {
            let count = leases.iter().filter(|lease| state(lease) == state_name).count();
            states.push((labels(&[database, ("state", state_name)]), count as u64));
        }
        let stuck_labels = leases.iter().filter_map(|lease| {
            Some(labels(&[
                database,
                ("lease", &lease.id),
                ("why", lease.stuck.as_ref()?),
            ]))
        });
        stuck.extend(stuck_labels.take(STUCK_ACCOUNTS_LISTED_MAX).map(|labels| (labels, 1)));
    }

    let mut text = gateway.rotation_metrics.lock().clone();
    append_metric(
        &mut text,
        "database_up",
        "Whether the gateway can manage the database.",
        up,
    );
    append_metric(
        &mut text,
        "leases_begun_total",
        "Leases that this gateway has issued.",
        created,
    );
    append_metric(&mut text, "leases", "Lease accounts on the database.", states);
    append_metric(
        &mut text,
        "lease_not_dropped",
        "Why an account cannot be dropped.",
        stuck,
    );
    text
}

#[cfg(test)]
mod tests {
    use crate::overdue::tests::rotation;

    #[test]
    fn metrics_quote_what_servers_say() {
        let text = super::format_rotation_metrics(&[rotation("db", Some("no \"shop\"\nhere"))], 9_000);
        assert!(
            text.contains("symbolon_rotation_due_timestamp_seconds{path=\"prod/db\"} 5\n"),
            "{text}"
        );
        assert!(
            text.contains("symbolon_rotation_held_up{path=\"prod/db\",why=\"no \\\"shop\\\" here\"} 1\n"),
            "{text}"
        );
    }
}
