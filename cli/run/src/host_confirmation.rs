//! Asks for confirmation before a key is sent to a host that only a project's file names. The author of a repository
//! must not decide where its users' keys go.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};

use symbolon_cli_common::confirmation::read_answer;
use symbolon_cli_common::consent::Consents;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::marks::HOSTS_KEY;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::{AGREED_HOSTS, Settings};
use symbolon_client::Client;
use symbolon_proxy::apis::Site;
use symbolon_proxy::host::HTTPS_PORT;

use crate::proxy::Api;

/// Checks that an API's key may be sent to the API's hosts. This succeeds if the secret's metadata lists all of them,
/// or if the user confirms them now or did so before.
pub(super) async fn confirm(client: &Client, api: &Api, settings: &Settings) -> Result<(), Error> {
    let hosts: BTreeSet<&str> = api.service.sites.iter().map(|site| site.host.as_str()).collect();
    if hosts_in_metadata(client, api)
        .await?
        .is_superset(&hosts.iter().map(|host| (*host).to_owned()).collect())
    {
        return Ok(());
    }

    let hosts = hosts.into_iter().collect::<Vec<_>>().join(",");
    let with_port = |site: &Site| match site.port {
        HTTPS_PORT => site.host.clone(),
        port => format!("{}:{port}", site.host),
    };
    let addresses = api.service.sites.iter().map(with_port).collect::<Vec<_>>().join(",");
    let subject = format!("{} {hosts}", api.path);
    let mut consents = Consents::load(settings.user_file.with_file_name(AGREED_HOSTS), settings)?;
    if consents.covers(&subject) {
        return Ok(());
    }

    let question = format!(
        "A file in this project sends {} to {hosts}. Allow that? [y/N]",
        api.path
    );
    let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
    if is_interactive && matches!(read_answer(&question)?.as_str(), "y" | "yes") {
        return consents.add([subject]);
    }
    Err(usage(format!(
        "{} will not be sent to {hosts}: that host is named only in a file",
        api.path
    ))
    .next(format!(
        "symbolon metadata set {} {HOSTS_KEY}={hosts}, or --proxy {}={}@{addresses}",
        api.path, api.service.name, api.path
    )))
}

async fn hosts_in_metadata(client: &Client, api: &Api) -> Result<BTreeSet<String>, Error> {
    let metadata = match while_waiting("reading", client.metadata(api.path.as_str())).await {
        Ok(metadata) => metadata,
        // A user may read a value without its metadata.
        Err(error) if error.code == symbolon_wire::Code::Denied => return Ok(BTreeSet::new()),
        Err(error) => return Err(error),
    };
    let entry = metadata.custom.iter().find(|entry| entry.key == HOSTS_KEY);
    let hosts = entry
        .map(|entry| entry.text.as_str())
        .unwrap_or_default()
        .split([',', ' ']);
    Ok(hosts.map(str::to_ascii_lowercase).collect())
}
