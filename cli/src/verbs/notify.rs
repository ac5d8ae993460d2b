//! `notify`: notifies a chat or a program of missing approvals, flagged decisions and signed changes. Each event is
//! delivered at least once, because one file holds both the position in the logs and the events that the receiver has
//! not accepted yet.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::json;
use symbolon_audit::events::{Event, Kind, ReportedEvents};
use symbolon_audit::follow::{Cursor, Follower};
use symbolon_audit::position::Start;
use symbolon_audit::webhook::{DeliveryError, Format, Webhook};
use symbolon_cli_common::failure::{DONE, Error, file, local, usage};
use symbolon_cli_common::long_running;
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::settings::{Readers, Settings, replace_file};
use symbolon_cli_common::times::{format_timestamp, now_ms};
use symbolon_cli_common::{confirmation, passphrase};
use symbolon_client::{Client, Rights};
use symbolon_crypto::enc::sha256;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::notify_anomalies::{AnomalyOptions, AnomalyReporter, TimedEvent};
use super::notify_files;
use crate::upgrade;
use symbolon_cli_common::systemd::{Sandbox, Systemd, absolute, connection_arguments, second_identity_argument};

/// The interval at which `notify` polls the audit logs. Nodes announce new audit entries, so polling is only needed for
/// nodes that run an older version.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum time that `notify` waits for a slow node's audit entries before it continues without them. This is also
/// long enough for a node that buffers its audit log to write the entries.
const SLOW_NODE_TIMEOUT: Duration = Duration::from_millis(150);
/// The longest pause before `notify` retries after a failure. The pause doubles with each failure, up to this limit.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "Example:\n  symbolon put ops/slack/webhook                  # prompts for the webhook's URL\n  \
                  symbolon notify --to ops/slack/webhook          # runs in the foreground\n  \
                  symbolon notify --run ./page-somebody           # passes each event as JSON\n  \
                  symbolon notify --to ops/slack/webhook --anomalies --network office=203.0.113.0/24\n\n\
                  It needs the readAudit permission. After an interruption, it sends all events that it missed."
)]
pub(crate) struct Notify {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    receiver: Receiver,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Send a test message, and install notify as a service
    #[command(after_help = "Example:\n  sudo symbolon notify install --to ops/slack/webhook")]
    Install {
        #[command(flatten)]
        receiver: Receiver,
        /// Install a systemd user service, even when run as root
        #[arg(long)]
        user: bool,
        /// Run the service as root without a sandbox, for a --run program that needs it
        #[arg(long, conflicts_with = "user")]
        no_sandbox: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

/// The destination of notifications: a webhook or a program.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("receiver").required(true).args(["to", "run"])))]
struct Receiver {
    /// Secret that contains the webhook's URL
    #[arg(long, value_name = "PATH")]
    to: Option<String>,
    /// Message format [default: detected from the URL]
    #[arg(long, conflicts_with = "run", value_parser = ["slack", "teams", "json"])]
    format: Option<String>,
    /// Secret that contains a key for signing each request (HMAC-SHA256)
    #[arg(long, conflicts_with = "run", value_name = "PATH")]
    sign_with: Option<String>,
    /// Program that receives each event on standard input, and exits with code 0 to acknowledge it
    #[arg(long, value_name = "PROGRAM")]
    run: Option<PathBuf>,
    /// Write the time of the last success to this file, for the Prometheus node exporter
    #[arg(long, value_name = "FILE")]
    metrics: Option<PathBuf>,
    #[command(flatten)]
    detection: AnomalyOptions,
}

/// The state that `notify` persists between runs.
#[derive(Default, Serialize, Deserialize)]
struct NotifyState {
    /// The log time at which `notify` first started. Earlier audit entries are not reported.
    since_ms: u64,
    /// The position up to which the audit logs have been read.
    cursor: Cursor,
    /// The events that have already been reported.
    told: ReportedEvents,
    /// The events that the webhook or the `--run` program has not accepted yet.
    unsent: VecDeque<Event>,
    /// The log time at which `notify` first ran with `--anomalies`. Earlier anomalies are not reported.
    anomalies_since_ms: Option<u64>,
    /// The ids of the recent anomalies that have been queued.
    #[serde(default)]
    queued_anomalies: BTreeSet<String>,
}

impl NotifyState {
    /// Queues the events about anomalies that are new.
    fn queue_anomalies(&mut self, events: &[TimedEvent]) {
        let is_new = |(time_ms, event): &&TimedEvent| {
            Some(*time_ms) >= self.anomalies_since_ms && !self.queued_anomalies.contains(&event.id)
        };
        self.unsent
            .extend(events.iter().filter(is_new).map(|(_, event)| event.clone()));
        self.queued_anomalies = events.iter().map(|(_, event)| event.id.clone()).collect();
    }

    fn save(&self, path: &Path) -> Result<(), Error> {
        replace_file(path, json!(self).to_string().as_bytes(), Readers::Owner)
    }
}

/// Runs `notify` or `notify install`. `notify` reports missing approvals, flagged decisions and signed changes to a
/// chat or a program.
pub(crate) async fn notify(notify: &Notify, settings: &Settings) -> Result<u8, Error> {
    let mut receiver = notify
        .verb
        .as_ref()
        .map_or(&notify.receiver, |Verb::Install { receiver, .. }| receiver)
        .clone();
    if receiver.to.as_ref().is_some_and(|to| to.contains("://")) {
        return Err(
            usage("--to must name a secret, because anyone with the URL can post to your chat")
                .next("symbolon put ops/webhook, then --to ops/webhook"),
        );
    }
    if !receiver.detection.anomalies && !receiver.detection.networks.networks.is_empty() {
        return Err(usage("--network needs --anomalies"));
    }
    if let Some(program) = &mut receiver.run {
        program
            .metadata()
            .map_err(|error| file(program, &error).next("--run takes the path of a program, without arguments"))?;
        *program = absolute(program)?.into();
    }

    let client = long_running::connect(settings).await?;
    receiver.webhook(&client).await?;
    let mut initial_follower = Follower::new(client.clone(), Cursor::new(), Start::Last(1));
    initial_follower
        .poll(&client.roster().indices(), settings.timeout)
        .await?;
    let receiver_key = json!([
        client.roster().cluster.to_string(),
        receiver.to,
        receiver.run.as_ref().map(|run| run.to_string_lossy())
    ]);
    let name = format!("notify-{:.8}", hex::encode(sha256(receiver_key.to_string().as_bytes())));
    let path = settings.user_file.with_file_name(format!("{name}.json"));
    let baselines_path = path.with_extension("baselines.json");
    let mut reporter = match receiver.detection.anomalies {
        true => Some(AnomalyReporter::open(&client, &receiver.detection, &baselines_path, settings).await?),
        false => None,
    };
    if let Some(Verb::Install {
        user, no_sandbox, yes, ..
    }) = notify.verb
    {
        return install(&client, &receiver, (&name, &path), (user, no_sandbox, yes), settings).await;
    }

    let mut state: NotifyState = match std::fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(|_| {
            local(format!("{} is damaged", path.display()))
                .next("remove it; symbolon audit search shows what was missed")
        })?,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => NotifyState {
            since_ms: client.ask_the_time().await,
            cursor: initial_follower.cursor,
            ..NotifyState::default()
        },
        Err(error) => return Err(file(&path, &error)),
    };
    if reporter.is_some() && state.anomalies_since_ms.is_none() {
        state.anomalies_since_ms = Some(client.ask_the_time().await);
    }
    state.save(&path)?;
    if let Some(outdated) = upgrade::describe_outdated_nodes(&client).await {
        say(&format!(
            "warning: only changes are reported, once a minute: {outdated}"
        ));
    }
    let log_changes = client.news().await;
    say(&format!(
        "following the audit logs; {} stores the position",
        path.display()
    ));

    long_running::Hangups::survive()?;
    let (anomaly_sender, anomalies) = watch::channel(Vec::new());
    let detection = async {
        match &mut reporter {
            Some(reporter) => reporter.run(&anomaly_sender).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        never = detection => match never {},
        error = long_running::wait_until_copy_is_rejected(&client, settings) => Err(error),
        never = deliver(&client, &receiver, (log_changes, anomalies), (&mut state, &path)) => match never {},
    }
}

/// Sends the events from the logs and the anomalies to `receiver`, whenever there are new ones.
async fn deliver(
    client: &Client,
    receiver: &Receiver,
    (mut log_changes, mut anomalies): (Rights, watch::Receiver<Vec<TimedEvent>>),
    (state, path): (&mut NotifyState, &Path),
) -> Infallible {
    let mut follower = Follower::new(client.clone(), state.cursor.clone(), Start::Since(state.since_ms));
    let mut pause = Duration::ZERO;
    loop {
        match catch_up(client, receiver, (&mut follower, &mut anomalies), (state, path)).await {
            Ok(()) => {
                pause = Duration::ZERO;
                tokio::select! {
                    () = log_changes.changed(POLL_INTERVAL) => sleep(SLOW_NODE_TIMEOUT).await,
                    Ok(()) = anomalies.changed() => anomalies.mark_changed(),
                }
            }
            Err(DeliveryError { error, retry_after, .. }) => {
                pause = (2 * pause)
                    .clamp(Duration::from_secs(1), RETRY_PAUSE_MAX)
                    .max(retry_after);
                say(&format!(
                    "warning: {}; retrying in {} s",
                    printable(&error.in_one_line()),
                    pause.as_secs()
                ));
                sleep(pause).await;
            }
        }
    }
}

/// Sends all new events from the nodes' audit logs to `receiver`, a webhook or a program. It reads more audit entries
/// only once the receiver has accepted the events so far.
async fn catch_up(
    client: &Client,
    receiver: &Receiver,
    (follower, anomalies): (&mut Follower, &mut watch::Receiver<Vec<TimedEvent>>),
    (state, path): (&mut NotifyState, &Path),
) -> Result<(), DeliveryError> {
    let mut has_more = true;
    while has_more || !state.unsent.is_empty() {
        if anomalies.has_changed().is_ok_and(|has_changed| has_changed) {
            state.queue_anomalies(&anomalies.borrow_and_update());
        }
        if let Some(event) = state.unsent.front() {
            let pause = match receiver.send(client, event).await {
                // If the receiver rejects the notice too, the message is not at fault, so it stays in the queue.
                Err(failure) if failure.is_rejected => {
                    say(&format!("warning: {}: {}", failure.error.message, event.text));
                    sleep(Duration::from_secs(1)).await;
                    let notice = event.rejection_notice();
                    let pause = receiver.send(client, &notice).await?;
                    say(&format!("sent: {}", notice.text));
                    pause
                }
                result => result.inspect(|_| say(&format!("sent: {}", event.text)))?,
            };
            state.unsent.pop_front();
            state.save(path)?;
            sleep(pause).await;
        } else {
            let turn = follower.poll(&client.roster().indices(), SLOW_NODE_TIMEOUT).await?;
            for (node, error) in &turn.failed {
                say(&format!("warning: node {node}: {}", printable(&error.message)));
            }
            for gap in &turn.gaps {
                say(&format!("warning: events may be missing: {gap}"));
            }
            let leaves = turn.entries.iter().map(|entry| &*entry.leaf);
            state.unsent.extend(
                state.told.record_new_events(leaves.filter(|leaf| {
                    symbolon_audit::events::event_time_ms(leaf) >= state.since_ms.saturating_sub(2_000)
                })),
            );
            state.cursor.clone_from(&follower.cursor);
            has_more = turn.has_more;
            state.save(path)?;
        }
    }

    let name = "symbolon_notify_last_success_timestamp_seconds";
    let text = format!(
        "# HELP {name} When all events were last delivered.\n# TYPE {name} gauge\n{name} {}\n",
        now_ms()? / 1000
    );
    if let Some(metrics) = &receiver.metrics {
        replace_file(metrics, text.as_bytes(), Readers::All)?;
    }
    Ok(())
}

impl Receiver {
    /// Reads the webhook's settings. This happens for each message, so that a new URL takes effect immediately.
    async fn webhook(&self, client: &Client) -> Result<Option<Webhook>, Error> {
        let Some(path) = &self.to else { return Ok(None) };
        let key = match &self.sign_with {
            Some(path) => Some(client.get(path, None, "notify").await?.value),
            None => None,
        };
        let format = self.format.as_deref().map(|format| match format {
            "slack" => Format::Slack,
            "teams" => Format::Teams,
            _ => Format::Json,
        });
        let webhook = Webhook::new(&client.get(path, None, "notify").await?.value, format, key);
        webhook.map(Some).ok_or_else(|| {
            usage(format!("{path} does not contain a webhook URL"))
                .next(format!("symbolon put {path}   (https://HOST/…, without a user)"))
        })
    }

    /// Delivers an event, and returns the pause that the receiver needs before the next one.
    async fn send(&self, client: &Client, event: &Event) -> Result<Duration, DeliveryError> {
        let Some(webhook) = self.webhook(client).await? else {
            self.run_program(event).await?;
            return Ok(Duration::ZERO);
        };
        webhook.send(event).await?;
        Ok(webhook.interval())
    }

    /// Runs the `--run` program with the event as JSON on its standard input.
    async fn run_program(&self, event: &Event) -> Result<(), Error> {
        let Some(program) = &self.run else { return Ok(()) };
        let run_to_exit = async {
            let mut child = tokio::process::Command::new(program)
                .stdin(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            if let Some(mut input) = child.stdin.take() {
                // The program need not read the event; only its exit code matters.
                let _ = input.write_all(format!("{}\n", json!(event)).as_bytes()).await;
            }
            child.wait().await
        };
        match timeout(PROGRAM_TIMEOUT, run_to_exit).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(local(format!("{} failed with {status}", program.display()))),
            Ok(Err(error)) => Err(file(program, &error)),
            Err(_) => Err(local(format!("{} did not exit within a minute", program.display()))),
        }
    }
}

/// Sends a test notification to `receiver`, and then installs and starts a systemd service that runs `symbolon notify`.
async fn install(
    client: &Client,
    receiver: &Receiver,
    (name, state_file): (&str, &Path),
    (user, no_sandbox, yes): (bool, bool, bool),
    settings: &Settings,
) -> Result<u8, Error> {
    let systemd = Systemd::new(user)?;
    let unit = format!("symbolon-{name}.service");
    if !systemd.is_running() {
        return Err(local("systemd is not running").next("run the same command without install"));
    }
    let identities = [&settings.identity, &receiver.detection.suspend_as];
    if identities
        .into_iter()
        .flatten()
        .any(|path| passphrase::is_protected(path))
    {
        return Err(
            usage("a service cannot enter a passphrase").next("give it an identity of its own: docs/approvals.md")
        );
    }
    if !yes {
        confirmation::confirm(&format!(
            "Send a test message, write {}, and start it?",
            systemd.path(&unit).display()
        ))?;
    }

    let sandbox = Sandbox {
        user: "symbolon-notify",
        state_directory_name: format!("symbolon-{name}"),
        identity: settings.identity.clone(),
        second_identity: receiver.detection.suspend_as.clone(),
        programs: Vec::from_iter(receiver.run.clone()),
        ..Sandbox::default()
    };
    let state_folder = sandbox.state_folder();
    let sandbox = systemd.prepare_sandbox(&unit, sandbox, no_sandbox)?;

    let test_event = Event {
        id: hex::encode(rand::random::<[u8; 8]>()),
        kind: Kind::Change,
        time: format_timestamp(now_ms()?),
        principal: client.identity().name().to_owned(),
        action: "notify".to_owned(),
        resources: Vec::new(),
        purpose: String::new(),
        text: "Symbolon will tell you here about pending approvals, alerts and operators' changes".to_owned(),
    };
    receiver
        .send(client, &test_event)
        .await
        .map_err(|failure| failure.error)?;

    let (state_file, metrics) = match &sandbox {
        Some(_) => notify_files::move_into_sandbox(&state_folder, state_file, receiver.metrics.as_deref())?,
        None => {
            if !systemd.is_user_instance {
                notify_files::move_out_of_sandbox(&state_folder, state_file)?;
            }
            (state_file.to_owned(), receiver.metrics.clone())
        }
    };
    // Without a sandbox, the service stores its position next to this file.
    let config = sandbox.is_none().then_some(&settings.user_file);
    if config.is_some_and(|config| !config.exists()) {
        replace_file(&settings.user_file, b"", Readers::Owner)?;
    }

    // Build the service's command line.
    let mut arguments = vec!["notify".to_owned()];
    arguments.extend(connection_arguments(settings, sandbox.as_ref())?);
    for (option, text) in [
        ("--to", &receiver.to),
        ("--format", &receiver.format),
        ("--sign-with", &receiver.sign_with),
    ] {
        arguments.extend(text.iter().flat_map(|text| [option.to_owned(), text.clone()]));
    }
    for (option, path) in [
        ("--run", receiver.run.as_ref()),
        ("--metrics", metrics.as_ref()),
        ("--config", config),
    ] {
        arguments.extend(
            path.map(|path| absolute(path))
                .transpose()?
                .into_iter()
                .flat_map(|path| [option.to_owned(), path]),
        );
    }

    let detection = &receiver.detection;
    arguments.extend(detection.anomalies.then(|| "--anomalies".to_owned()));
    for range in &detection.networks.networks {
        arguments.extend(["--network".to_owned(), range.to_string()]);
    }
    if let Some(identity) = &detection.suspend_as {
        arguments.extend([
            "--suspend-as".to_owned(),
            second_identity_argument(identity, sandbox.as_ref())?,
        ]);
    }

    // The service counts as healthy once it has written its state file.
    let modified_time = || state_file.metadata().and_then(|metadata| metadata.modified()).ok();
    let modified_before = modified_time();
    let first_write = async {
        while modified_time() == modified_before {
            sleep(SLOW_NODE_TIMEOUT).await;
        }
    };
    let health_check = async {
        timeout(settings.timeout, first_write)
            .await
            .map_err(|_| local("the service did not start following the audit logs"))
    };
    systemd
        .start(
            &unit,
            ("Tell people of missing approvals, alerts and changes", sandbox.as_ref()),
            &arguments,
            health_check,
        )
        .await?;
    say(&format!(
        "{unit} is running, and the receiver has accepted a test message"
    ));
    Ok(DONE)
}
