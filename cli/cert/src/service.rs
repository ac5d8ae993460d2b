//! `symbolon cert --to DIR`: keeps a server's certificate files renewed, and makes the server load them.

use std::convert::Infallible;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use nix::unistd::{Uid, User};
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::long_running::{self, Hangups};
use symbolon_cli_common::output::{printable, say};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::waiting::Waiting;
use symbolon_client::Client;
use symbolon_client::renewal::{RETRY_PAUSE, Renewal};
use symbolon_wire::certificates::HOSTS_MAX;

use crate::directory::{Directory, KeyOwner};
use crate::renewer::{Holder, Renewer, Update};

/// How long the reload command may take.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before a failed reload is repeated.
const RELOAD_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The options of `symbolon cert` without a subcommand.
#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct Service {
    /// Directory for tls.key, tls.crt, ca.crt and ca.crl
    #[arg(long, required = true, value_name = "DIR")]
    to: Option<PathBuf>,
    /// DNS name or IPv4 address under which clients reach this server (repeatable)
    #[arg(long = "host", value_parser = crate::parse_host, value_name = "NAME")]
    hosts: Vec<String>,
    /// Longest lifetime of each certificate, from 1m to 30d [default: as long as permitted]
    #[arg(long = "for", value_parser = crate::ca::parse_lifetime_s, value_name = "TIME")]
    lifetime_s: Option<u32>,
    /// User who owns the private key
    #[arg(long, value_parser = parse_owner, value_name = "USER")]
    owner: Option<KeyOwner>,
    /// Shell command that makes the server load changed files
    #[arg(long, value_name = "COMMAND")]
    reload: Option<String>,
    /// Update the files if necessary, and exit
    #[arg(long)]
    once: bool,
    /// Reason for the request, recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    purpose: String,
    #[command(flatten)]
    waiting: Waiting,
}

/// Parses a user's name or number. In containers, a number often has no name.
fn parse_owner(text: &str) -> Result<KeyOwner, String> {
    let number = text.parse::<u32>().ok();
    let user = match number {
        Some(number) => User::from_uid(Uid::from_raw(number)),
        None => User::from_name(text),
    };
    let user = user.map_err(|error| format!("cannot look up that user: {error}"))?;
    let ids = user.map(|user| (user.uid.as_raw(), user.gid.as_raw()));
    let (user_id, group_id) = ids.or(number.zip(number)).ok_or("there is no such user")?;
    match Uid::effective().is_root() || Uid::effective().as_raw() == user_id {
        true => Ok(KeyOwner { user_id, group_id }),
        false => Err("only root can give a file to another user".to_owned()),
    }
}

/// Runs `symbolon cert --to DIR`.
pub(crate) async fn maintain(service: &Service, settings: &Settings) -> Result<(), Error> {
    let mut hosts = service.hosts.clone();
    hosts.sort_unstable();
    hosts.dedup();
    if hosts.len() > HOSTS_MAX {
        return Err(usage(format!("a certificate has at most {HOSTS_MAX} hosts")));
    }
    let path = service.to.as_deref().ok_or_else(|| usage("--to DIR is missing"))?;
    let directory = Directory::open(path, service.owner)?;
    let hangups = (!service.once).then(Hangups::survive).transpose()?;
    let client = connect(service, settings).await?;
    // Start watching permissions before the first request, so that no change is missed.
    let permissions = client.rights().await;
    let lifetime = service.lifetime_s.map(|seconds| Duration::from_secs(seconds.into()));
    let renewer = Renewer::new(client.clone(), directory, Holder::Service { hosts, lifetime }, say)?;
    let mut server = Server {
        renewer,
        reload_command: service.reload.as_deref(),
        loaded_version: None,
    };

    // A server that has a certificate needs its revocation lists, so nothing may hold up the loop below.
    let has_certificate = server.renewer.summary().is_some();
    let wait = service.waiting.wait.filter(|_| service.once || !has_certificate);
    let renewer = tokio::sync::Mutex::new(&mut server.renewer);
    let first_update = async || renewer.lock().await.update(&service.purpose).await;
    let first_result = Waiting { wait }.until_approved(&client, first_update).await;
    let Some(hangups) = hangups else {
        let reload_result = server.reload_if_needed().await;
        first_result?;
        server.print_certificate(settings)?;
        return reload_result;
    };
    match &first_result {
        Ok(_) => server.report_certificate(settings),
        Err(error) if error.is_temporary() || server.renewer.summary().is_some() => {}
        Err(error) => return Err(error.clone()),
    }
    let renewal = server.renewer.start_renewal(permissions, first_result);
    tokio::select! {
        Err(error) = server.keep_current(renewal, hangups, &service.purpose, settings) => Err(error),
        error = long_running::wait_until_copy_is_rejected(&client, settings) => Err(error),
    }
}

/// Connects to the cluster. Without `--once`, this waits for it, because a machine may start during an outage.
async fn connect(service: &Service, settings: &Settings) -> Result<Client, Error> {
    let mut is_reported = false;
    loop {
        match long_running::connect(settings).await {
            Err(error) if !service.once && error.is_temporary() => {
                if !std::mem::replace(&mut is_reported, true) {
                    say(&printable(&format!("waiting for the cluster: {}", error.in_one_line())));
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}

/// The server that uses the files.
struct Server<'a> {
    renewer: Renewer,
    reload_command: Option<&'a str>,
    /// The version that the server has loaded. If another user wrote it, that cannot be noted in its directory.
    loaded_version: Option<String>,
}

impl Server<'_> {
    /// Updates the files when that is due and after each SIGHUP. Fails only if their directory can no longer be used.
    async fn keep_current(
        &mut self,
        mut renewal: Renewal,
        mut hangups: Hangups,
        purpose: &str,
        settings: &Settings,
    ) -> Result<Infallible, Error> {
        let mut reported_problem = None;
        loop {
            let problem = self.reload_if_needed().await.err().map(|error| error.message.clone());
            if problem != reported_problem {
                say(&match &problem {
                    Some(problem) => printable(&format!("warning: {problem}; trying again")),
                    None => "the server has loaded its files".to_owned(),
                });
            }
            if problem.is_some() {
                renewal.set_pause(renewal.pause().min(RELOAD_RETRY_INTERVAL));
            }
            reported_problem = problem;
            tokio::select! {
                () = self.renewer.wait(&mut renewal) => {}
                () = hangups.next() => {}
            }
            self.renewer.follow_directory()?;
            match self.renewer.update_and_report(&mut renewal, purpose).await {
                Some(Update::Certificate) => self.report_certificate(settings),
                Some(Update::TrustBundle) => say("updated ca.crt and ca.crl"),
                Some(Update::Nothing) | None => {}
            }
        }
    }

    /// Prints the certificate. A log on a full disk must not end the renewals.
    fn report_certificate(&self, settings: &Settings) {
        if let Err(error) = self.print_certificate(settings) {
            say(&format!(
                "warning: the new certificate was not reported: {}",
                error.message
            ));
        }
    }

    fn print_certificate(&self, settings: &Settings) -> Result<(), Error> {
        let summary = self.renewer.summary();
        summary.map_or(Ok(()), |(line, record)| settings.output.stream(&record, &line))
    }

    /// Runs the reload command unless it has succeeded for the current files, and later revokes the certificates that
    /// the server no longer uses. Without a command, nobody knows which it uses, so they are left to expire.
    async fn reload_if_needed(&mut self) -> Result<(), Error> {
        let Some(command) = self.reload_command.filter(|_| self.renewer.summary().is_some()) else {
            return Ok(());
        };
        let directory = self.renewer.directory();
        let version = directory.version();
        if !directory.is_reloaded() && (version.is_none() || version != self.loaded_version) {
            run_reload(command).await?;
            self.loaded_version = version;
            directory.mark_reloaded()?;
        }
        // The time is unknown until the nodes have answered once.
        if self.renewer.now_s() == 0 {
            return Ok(());
        }
        self.renewer.revoke_replaced().await
    }
}

async fn run_reload(command: &str) -> Result<(), Error> {
    let mut shell = tokio::process::Command::new("sh");
    // Standard output is reserved for this program's own records.
    shell
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(std::io::stderr());
    // On a terminal, the command stays in the foreground, where sudo can ask for a password.
    if std::fs::File::open("/dev/tty").is_err() {
        shell.process_group(0);
    }
    let reason = match shell.kill_on_drop(true).spawn() {
        Err(error) => error.to_string(),
        Ok(mut child) => match tokio::time::timeout(RELOAD_TIMEOUT, child.wait()).await {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(Ok(status)) => status.to_string(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => {
                if let Some(id) = child.id().and_then(|id| i32::try_from(id).ok()) {
                    // This fails if the shell has no group of its own. It is then killed when it is dropped.
                    let _ = killpg(Pid::from_raw(id), Signal::SIGKILL);
                }
                format!("it did not finish within {} s", RELOAD_TIMEOUT.as_secs())
            }
        },
    };
    Err(local(format!(
        "the files are written, but the reload command failed: {reason}"
    ))
    .next("check --reload"))
}
