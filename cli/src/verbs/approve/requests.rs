//! Shows access requests to approvers. A request groups all attempts of one principal at one action, so that a flood of
//! attempts takes one line.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use symbolon_audit::events::request_name;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, printable, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::{format_short_time, timestamp_json};
use symbolon_client::Client;
use symbolon_wire::rights::APPROVED_MAX;
use symbolon_wire::{Code, v1};

/// The maximum number of characters of a request's purpose that the list of requests shows.
const PURPOSE_CHARS_MAX: usize = 40;
/// The minimum and maximum time between two polls of `--follow`.
const POLL_INTERVAL_RANGE: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];

/// Returns the pending access requests, each with its name. A request groups all attempts of one principal at one
/// action. The newest request comes last, so that it is printed next to the prompt.
async fn pending_requests(client: &Client) -> Result<Vec<(String, Vec<v1::Attempt>)>, Error> {
    let mut requests = BTreeMap::<_, Vec<_>>::new();
    for attempt in while_waiting("fetching pending requests", client.attempts()).await? {
        requests
            .entry((
                request_name(&attempt.holder, &attempt.action),
                attempt.holder_name.clone(),
            ))
            .or_default()
            .push(attempt);
    }
    let mut requests: Vec<_> = requests
        .into_iter()
        .map(|((name, _), attempts)| (name, attempts))
        .collect();
    requests.sort_by_key(|(_, attempts)| first_attempt_ms(attempts));
    Ok(requests)
}

/// Returns the time of the earliest of these attempts to get access, in milliseconds.
fn first_attempt_ms(attempts: &[v1::Attempt]) -> u64 {
    attempts
        .iter()
        .map(|attempt| attempt.first_ms)
        .min()
        .unwrap_or_default()
}

/// Returns the pending access attempts that match `who`, which is a request id or a principal's name.
pub(super) async fn find_attempts(client: &Client, who: &str) -> Result<Vec<v1::Attempt>, Error> {
    let is_by_principal =
        |attempt: &v1::Attempt| attempt.holder_name == who || attempt.holder_name.rsplit('/').next() == Some(who);
    let matching = pending_requests(client)
        .await?
        .into_iter()
        .filter(|(name, attempts)| who.len() >= 4 && name.starts_with(who) || attempts.iter().any(is_by_principal));
    let mut attempts: Vec<_> = matching.flat_map(|(_, attempts)| attempts).collect();
    let holder_count = attempts
        .iter()
        .map(|attempt| &attempt.holder_name)
        .collect::<BTreeSet<_>>()
        .len();
    let who = printable(who);
    attempts.truncate(APPROVED_MAX);
    match holder_count {
        1 => Ok(attempts),
        0 => Err(Error::new(Code::NotFound, format!("no request {who} is waiting for you"))
            .because("somebody may have decided it already, and you do not see requests by your own agents or outside your folders")
            .next("symbolon approve; or name what it may do: symbolon approve AGENT PATH")),
        _ => Err(usage(format!("{who} matches several requests")).next("symbolon approve; then use the full name")),
    }
}

/// Formats an access request with all the details that an approver would sign. The purposes are the only text in it
/// that the requester wrote.
pub(super) fn describe_request(holder: &v1::Holder, attempts: &[v1::Attempt], now_ms: u64) -> String {
    let heading = format!(
        "{}, owned by {}, has been asking since {} UTC to",
        holder.name,
        holder.owner,
        format_short_time(first_attempt_ms(attempts), now_ms)
    );
    let lines = attempts.iter().map(|attempt| {
        let versions = if ["delete", "undelete", "destroy"].contains(&attempt.action.as_str()) {
            ", any or all of its versions"
        } else {
            ""
        };
        format!(
            "  {} {}{versions}   from {}, and says {:?}",
            attempt.action, attempt.path, attempt.source, attempt.purpose
        )
    });
    [heading]
        .into_iter()
        .chain(lines)
        .map(|line| printable(&line))
        .collect::<Vec<_>>()
        .join("\n")
}

fn request_record(name: &str, attempts: &[v1::Attempt], now_ms: u64, settings: &Settings) -> Record {
    let latest = attempts
        .iter()
        .max_by_key(|attempt| attempt.first_ms)
        .cloned()
        .unwrap_or_default();
    let record = Record::new().with("request", name);
    if !settings.output.is_human_readable() {
        let paths: Vec<_> = attempts.iter().map(|attempt| attempt.path.as_str()).collect();
        let record = record
            .with("who", latest.holder_name)
            .with("owner", latest.owner)
            .with("action", latest.action)
            .with("paths", paths);
        return record
            .with("purpose", latest.purpose)
            .with("from", latest.source)
            .with("since", timestamp_json(first_attempt_ms(attempts)))
            .with("missing", latest.missing);
    }
    let more_suffix = match attempts.len() {
        ..=1 => String::new(),
        count @ ..APPROVED_MAX => format!(" and {} more", count - 1),
        _ => " and many more".to_owned(),
    };
    let ellipsis = if latest.purpose.chars().count() > PURPOSE_CHARS_MAX {
        "…"
    } else {
        ""
    };
    record
        .with("who", latest.holder_name.splitn(4, '/').last())
        .with("asks", format!("{} {}{more_suffix}", latest.action, latest.path))
        .with("purpose", format!("{:.PURPOSE_CHARS_MAX$}{ellipsis}", latest.purpose))
        .with("from", latest.source)
        .with("utc", format_short_time(first_attempt_ms(attempts), now_ms))
}

/// Prints the access requests that are waiting for this user's approval.
pub(super) async fn list(client: &Client, settings: &Settings) -> Result<(), Error> {
    let records: Vec<_> = pending_requests(client)
        .await?
        .iter()
        .map(|(name, attempts)| request_record(name, attempts, client.now_ms(), settings))
        .collect();
    settings
        .output
        .list(&records, "no requests are waiting for your approval")?;
    if let Some(last) = records.last().filter(|_| settings.output.is_human_readable()) {
        say(&format!(
            "  next     symbolon approve {}   (shows the details and asks for confirmation)",
            last.text("request")
        ));
    }
    Ok(())
}

/// Prints requests as they arrive, until the user interrupts it.
pub(super) async fn follow(client: &Client, settings: &Settings) -> Result<(), Error> {
    let ([min_interval, max_interval], mut change_watcher) = (POLL_INTERVAL_RANGE, client.news().await);
    let mut requests = pending_requests(client).await?;
    let mut previous_sizes = BTreeMap::new();
    say("showing requests as they arrive; press Ctrl-C to stop");
    loop {
        let sizes: BTreeMap<_, _> = requests
            .iter()
            .map(|(name, attempts)| (name.clone(), attempts.len().min(APPROVED_MAX)))
            .collect();
        for (name, attempts) in requests
            .iter()
            .filter(|(name, _)| previous_sizes.get(name) < sizes.get(name))
        {
            let record = request_record(name, attempts, client.now_ms(), settings);
            let [utc, who, asks, from, purpose] =
                ["utc", "who", "asks", "from", "purpose"].map(|field| record.text(field));
            settings.output.stream(
                &record,
                &format!("{utc}  {name}  {who} asks to {asks}, from {from}: {purpose:?}"),
            )?;
        }
        previous_sizes = sizes;
        tokio::time::sleep(min_interval).await;
        change_watcher.changed(max_interval).await;
        match pending_requests(client).await {
            Ok(latest) => requests = latest,
            Err(error) if error.is_denial() => {
                symbolon_cli_common::long_running::recover_from_rekey(error, client).await?
            }
            Err(error) => say(&format!("warning: {}", printable(&error.message))),
        }
    }
}

/// Prints the active approvals and refusals.
pub(super) async fn list_active(client: &Client, settings: &Settings) -> Result<(), Error> {
    let holders = while_waiting("fetching approvals", client.holders("")).await?;
    let approvals = holders
        .iter()
        .flat_map(|holder| holder.approvals.iter().map(move |approval| (holder, approval)));
    let request_record = |(holder, approval): (&v1::Holder, &v1::Approval)| {
        Record::new()
            .with("who", holder.name.as_str())
            .with("what", v1::Approved::in_words(&approval.what))
            .with("answer", if approval.refused { "refused" } else { "approved" })
            .with("by", approval.approver_name.as_str())
            .with("until", timestamp_json(approval.until_ms))
            .with("reason", approval.reason.as_str())
    };
    settings.output.list(
        &approvals.map(request_record).collect::<Vec<_>>(),
        "there are no active approvals",
    )
}
