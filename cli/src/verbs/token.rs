//! `token`: the subcommands for JWTs. The crate `symbolon-token` implements them, and this module submits their changes.

use clap::Subcommand;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, connect_without_deadline};
use symbolon_cli_common::settings::Settings;
use symbolon_client::Client;
use symbolon_token::{Change, TokenSettings, audiences, keys, publish};

use crate::upgrade::explain_outdated_nodes;
use crate::verbs::agent::submit;
use crate::verbs::command::SaveOptions;

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Generate the key that signs tokens, and set the issuer URL
    #[command(after_help = "Example:\n  symbolon token setup https://id.acme.example")]
    Setup {
        #[command(flatten)]
        setup: keys::Setup,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Write the discovery document and the public keys, for you to host
    #[command(after_help = "Example:\n  symbolon token publish site/")]
    Publish(publish::Publish),
    /// Add an audience: a cloud role or an API that accepts tokens
    #[command(
        after_help = "Example:\n  symbolon token add reports --aws arn:aws:iam::123456789012:role/reports\n  \
                      symbolon token add crm --for 30m      # your own API"
    )]
    Add {
        #[command(flatten)]
        add: Box<audiences::Add>,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// List the audiences
    #[command(after_help = "Example:\n  symbolon token list")]
    List,
    /// Remove an audience
    #[command(after_help = "Example:\n  symbolon token remove reports")]
    Remove {
        /// Name of the audience
        #[arg(value_parser = audiences::parse_name)]
        name: String,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Print a token that identifies you to an audience
    #[command(after_help = "Example:\n  symbolon token get crm --reveal\n  symbolon token get crm > crm.jwt")]
    Get(symbolon_token::Get),
    /// List the keys that sign tokens
    #[command(after_help = "Example:\n  symbolon token keys")]
    Keys,
    /// Replace the key: the first run adds a new one, and the second switches to it
    #[command(
        after_help = "Example:\n  symbolon token rekey      # then publish, and run it again a day later\n  \
                      symbolon token rekey --leaked"
    )]
    Rekey {
        #[command(flatten)]
        rekey: keys::Rekey,
        #[command(flatten)]
        saving: SaveOptions,
    },
}

/// Runs a subcommand of `symbolon token`, and returns the exit code.
pub(crate) async fn token(verb: &Token, settings: &Settings) -> Result<u8, Error> {
    let client = match verb {
        Token::Get(get) => get.waiting.connect(settings).await?,
        // Generating a key can take longer than the usual time limit.
        Token::Setup { .. } | Token::Rekey { .. } => connect_without_deadline(settings).await?,
        _ => connect(settings).await?,
    };
    explain_outdated_nodes(&client, run(verb, &client, settings).await).await
}

async fn run(verb: &Token, client: &Client, settings: &Settings) -> Result<u8, Error> {
    let output = &settings.output;
    let existing = TokenSettings::fetch_existing(client);
    let result = match verb {
        Token::Setup { setup, saving } => return apply(client, keys::setup(setup, client), saving, settings).await,
        Token::Rekey { rekey, saving } => return apply(client, keys::rekey(rekey, client), saving, settings).await,
        Token::Add { add, saving } => {
            return apply(
                client,
                async { audiences::add(add, &existing.await?) },
                saving,
                settings,
            )
            .await;
        }
        Token::Remove { name, saving } => {
            return apply(
                client,
                async { audiences::remove(name, &existing.await?) },
                saving,
                settings,
            )
            .await;
        }
        Token::Get(get) => symbolon_token::get(get, client, settings).await,
        Token::Publish(options) => output.one(&publish::publish(
            options,
            &client.roster().cluster.to_string(),
            &existing.await?,
            client.ask_the_time().await,
        )?),
        Token::List => output.list(
            &audiences::list(&TokenSettings::fetch(client).await?),
            "there are no audiences",
        ),
        Token::Keys => {
            let records = keys::list(&TokenSettings::fetch(client).await?, client.ask_the_time().await);
            output.list(&records, "there are no keys for tokens")
        }
    };
    result.map(|()| DONE)
}

/// Prepares a change, and submits or saves it. Preparing may deal a key, so this first checks that it can be signed.
pub(super) async fn apply(
    client: &Client,
    prepare: impl Future<Output = Result<Change, Error>>,
    saving: &SaveOptions,
    settings: &Settings,
) -> Result<u8, Error> {
    saving.check(
        while_waiting("fetching operators", client.operators())
            .await?
            .identity_signatures,
    )?;
    let change = prepare.await?;
    submit(
        client,
        change.payload,
        (change.message, change.record, change.next),
        saving,
        settings,
    )
    .await
}
