//! `token get`: prints a token.

use std::io::IsTerminal as _;

use clap::Args;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, say, write_all, write_bytes};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::timestamp_json;
use symbolon_cli_common::waiting::Waiting;
use symbolon_client::{Client, IssuedToken};

use crate::audiences::parse_name;

/// The options of `symbolon token get`.
#[derive(Debug, Args)]
pub struct Get {
    /// Name of the audience
    #[arg(value_parser = parse_name)]
    audience: String,
    /// Act for this person, who must have consented with symbolon approve --as-me
    #[arg(long, value_name = "NAME")]
    for_person: Option<String>,
    /// Print the token even if the output is a terminal
    #[arg(long)]
    reveal: bool,
    /// Reason for the request, recorded in the audit log
    #[arg(long, default_value = "", hide_default_value = true, value_name = "TEXT")]
    purpose: String,
    /// How long to wait for an approval.
    #[command(flatten)]
    pub waiting: Waiting,
}

/// Runs `symbolon token get`.
pub async fn get(get: &Get, client: &Client, settings: &Settings) -> Result<(), Error> {
    let is_terminal = std::io::stdout().is_terminal();
    if is_terminal && !get.reveal {
        let next = format!("symbolon token get {} --reveal, or a pipe", get.audience);
        return Err(usage("stdout is a terminal, and a token is shown there only if you ask for it").next(next));
    }
    let token = issue(
        client,
        &get.audience,
        get.for_person.as_deref(),
        get.waiting,
        &get.purpose,
    )
    .await?;
    if !settings.output.is_human_readable() {
        let record = Record::new()
            .with("token", String::from_utf8_lossy(token.jwt.expose()))
            .with("subject", token.subject)
            .with("actor", token.actor)
            .with("aud", token.audience.aud)
            .with("expires", timestamp_json(token.expires_s.saturating_mul(1000)));
        return settings.output.one(&record);
    }
    write_bytes(token.jwt.expose())?;
    // Some programs send a file's content unchanged, so a token in a file or pipe ends without a newline.
    if is_terminal {
        write_all("\n")?;
    }
    Ok(())
}

/// Gets a token for `audience`, with which the client acts for `person` if there is one. Waits for an approval if the
/// user has asked for that, and warns about each node that sent a wrong partial signature.
pub async fn issue(
    client: &Client,
    audience: &str,
    person: Option<&str>,
    waiting: Waiting,
    purpose: &str,
) -> Result<IssuedToken, Error> {
    let attempt = async || while_waiting("requesting a token", client.issue_token_for(person, audience, purpose)).await;
    let token = waiting.until_approved(client, attempt).await?;
    crate::faulty_node_warnings(&token.faulty_nodes).for_each(|warning| say(&warning));
    Ok(token)
}

/// Gets the successor of `token`. If that was for a person, it names them by their whole SPIFFE ID, so that nobody with
/// a similar name can take their place.
pub async fn reissue(client: &Client, token: &IssuedToken, purpose: &str) -> Result<IssuedToken, Error> {
    let person = token.actor.as_ref().map(|_| token.subject.as_str());
    client.issue_token_for(person, &token.audience.name, purpose).await
}
