//! `rotation install`: writes a systemd timer that runs the due rotations every hour.

use std::path::Path;

use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::Settings;

use super::TIMER;
use symbolon_cli_common::systemd::{Systemd, absolute, connection_arguments, service_unit_text};

/// The name of the systemd service that rotates the passwords that are due. A systemd timer starts it.
const SERVICE: &str = "symbolon-rotation.service";
/// The description of both the systemd service and the systemd timer that rotate passwords.
const DESCRIPTION: &str = "Change passwords that are due";

/// Runs `rotation install`, which writes the systemd service and timer that rotate passwords. They are user units, or
/// system units when run as root.
pub(super) fn install(metrics: Option<&Path>, settings: &Settings) -> Result<u8, Error> {
    let mut arguments = connection_arguments(settings, None)?;
    arguments.extend(["rotation", "run"].map(str::to_owned));
    if let Some(metrics) = metrics {
        arguments.extend(["--metrics".to_owned(), absolute(metrics)?]);
    }
    let timer = format!(
        "[Unit]\nDescription={DESCRIPTION}\n\n\
         [Timer]\nOnCalendar=hourly\nRandomizedDelaySec=10min\nPersistent=true\n\n\
         [Install]\nWantedBy=timers.target\n"
    );
    let systemd = Systemd::new(false)?;
    let first_lines = format!("Type=oneshot\n{}", systemd.write_proxy_environment(SERVICE)?);
    for (unit, text) in [
        (SERVICE, service_unit_text(DESCRIPTION, &first_lines, &arguments)?),
        (TIMER, timer),
    ] {
        systemd.write(unit, &text)?;
        say(&format!("wrote {}", systemd.path(unit).display()));
    }
    let systemctl = systemd.command();
    let linger = if systemd.is_user_instance {
        " && loginctl enable-linger"
    } else {
        ""
    };
    say(&format!(
        "  next     {systemctl} daemon-reload && {systemctl} enable --now {TIMER}{linger}"
    ));
    Ok(DONE)
}
