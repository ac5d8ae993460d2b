//! `symbolon console`: serves the web console on this machine, and opens it in the browser.

use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, local};
use symbolon_cli_common::long_running;
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::session::{endpoint, ensure_outside_run};
use symbolon_cli_common::settings::{ConfigPaths, Readers, Settings, new_file};
use symbolon_console::{Connection, Server};
use symbolon_monitor::{Monitor, ReadOnly};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::audit_baseline::{NetworkOptions, shared_file};

/// The arguments of `symbolon console`.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  symbolon console
  symbolon console --no-open --port 8200

The console runs on this machine with your identity. It shows no value and changes nothing.
Its link works once, for a minute. Press Enter to get another, which ends the earlier login.
On a remote machine, forward the port first: ssh -L 8200:127.0.0.1:8200 HOST")]
pub(crate) struct Console {
    /// Port on 127.0.0.1 [default: a free one]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Print the link without opening a browser
    #[arg(long)]
    no_open: bool,
    #[command(flatten)]
    networks: NetworkOptions,
}

/// Runs `symbolon console`.
pub(crate) async fn console(args: &Console, settings: &Settings) -> Result<u8, Error> {
    ensure_outside_run()?;
    let port = args.port.unwrap_or(0);
    let server = Server::bind(port).await.map_err(|error| {
        local(format!("cannot listen on 127.0.0.1:{port}: {error}")).next("choose another --port, or leave it out")
    })?;
    let client = long_running::connect(settings).await?;
    let connection = describe_connection(settings)?;
    let baselines = shared_file(&client, settings);
    let monitor = Monitor::new(ReadOnly::new(client)).with_baselines(baselines, args.networks.names());

    let failure = |error: io::Error| local(format!("the console has failed: {error}"));
    let mut interrupt = signal(SignalKind::interrupt()).map_err(failure)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(failure)?;
    tokio::select! {
        result = symbolon_console::serve(&server, monitor, connection) => {
            result.map_err(failure)?;
            say("the console has ended, because it was not used for an hour");
        }
        Err(error) = offer_links(&server, args, settings) => return Err(error),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(DONE)
}

/// Returns the cluster's name, and the options with which a command reaches the same cluster from any directory.
fn describe_connection(settings: &Settings) -> Result<Connection, Error> {
    let address = endpoint(settings)?.to_string();
    let is_context_address = |context: &&String| {
        let context = settings.for_context(context);
        context.is_ok_and(|context| context.endpoint == settings.endpoint)
    };
    let mut options = Vec::new();
    if settings.user_file != ConfigPaths::new(&settings.variables)?.user_file {
        let file = std::path::absolute(&settings.user_file).unwrap_or_else(|_| settings.user_file.clone());
        options.push(("--config", file.display().to_string()));
    }
    options.extend(settings.context.clone().map(|context| ("--context", context)));
    let context = settings.context.as_ref().filter(is_context_address);
    if context.is_none() {
        options.push(("--endpoint", address.clone()));
    }
    let hosts = address
        .split("://")
        .last()
        .unwrap_or_default()
        .split(['?', '/', ','])
        .next();
    Ok(Connection {
        cluster_name: context.map_or(hosts.unwrap_or_default(), String::as_str).to_owned(),
        options,
    })
}

/// Prints a login link, and another one each time that the user presses Enter.
async fn offer_links(server: &Server, args: &Console, settings: &Settings) -> Result<Infallible, Error> {
    let mut key_presses = read_lines();
    loop {
        let link = server
            .new_link()
            .map_err(|error| local(format!("cannot create a link: {error}")))?;
        settings
            .output
            .stream(&Record::new().with("url", link.as_str()), &link)?;
        say("The link works once, for a minute. Press Enter for a new one, or Ctrl-C to stop.");
        let _redirect_file = match args.no_open || !has_display() {
            true => None,
            false => open_browser(&link, settings)
                .inspect_err(|error| say(&format!("note: open the link yourself; {}", error.message)))
                .ok(),
        };
        if key_presses.recv().await.is_none() {
            return std::future::pending().await;
        }
    }
}

/// Returns a channel that gets a message for each line of standard input.
fn read_lines() -> UnboundedReceiver<()> {
    let (sender, receiver) = unbounded_channel();
    std::thread::spawn(move || {
        let mut line = String::new();
        while wait_for_input() && io::stdin().read_line(&mut line).is_ok_and(|length| length > 0) {
            line.clear();
            if sender.send(()).is_err() {
                break;
            }
        }
    });
    receiver
}

/// Waits until a terminal has input for this process. Reading it in the background would stop the whole process.
/// Returns false if the terminal cannot be read.
fn wait_for_input() -> bool {
    use rustix::event::{PollFd, PollFlags, poll};
    let stdin = io::stdin();
    while stdin.is_terminal() {
        match poll(&mut [PollFd::new(&stdin, PollFlags::IN)], None) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(_) => return false,
        }
        // If the terminal is not this process's controlling terminal, there is no background.
        let foreground = rustix::termios::tcgetpgrp(&stdin).ok();
        let has_input = rustix::io::ioctl_fionread(&stdin).is_ok_and(|bytes| bytes > 0);
        if has_input && foreground.is_none_or(|group| group == rustix::process::getpgrp()) {
            break;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    true
}

fn has_display() -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    cfg!(target_os = "macos") || ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().any(is_set)
}

/// A file that sends the browser to the login link. It is removed when it is dropped.
struct RedirectFile(PathBuf);

impl Drop for RedirectFile {
    fn drop(&mut self) {
        // A file that remains holds only an expired link.
        drop(std::fs::remove_file(&self.0));
    }
}

/// Opens the link in the user's browser. Every user can see a program's arguments, so the link is passed in a file. That
/// file is beside the user's configuration, which `symbolon run` hides from agents.
fn open_browser(link: &str, settings: &Settings) -> Result<RedirectFile, Error> {
    let name = format!("console-{}.html", std::process::id());
    let file = RedirectFile(ConfigPaths::new(&settings.variables)?.user_file.with_file_name(name));
    let page = format!(
        "<!doctype html><meta http-equiv=\"refresh\" content=\"0; url={link}\"><title>Symbolon console</title>"
    );
    new_file(&file.0, page.as_bytes(), Readers::Owner)?;

    let program = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut command = Command::new(program);
    command
        .arg(&file.0)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // In its own process group, the browser survives the Ctrl-C that ends the console.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let mut browser = command
        .spawn()
        .map_err(|error| local(format!("cannot start {program}: {error}")))?;
    std::thread::spawn(move || {
        if !browser.wait().is_ok_and(|status| status.success()) {
            say(&format!("note: open the link yourself; {program} has failed"));
        }
    });
    Ok(file)
}
