//! `ca` and `cert`. The crate `symbolon-cert` implements them, and this module submits the changes of `ca`.

use clap::Subcommand;
use symbolon_cert::{Cert, ca, chain};
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::output::write_all;
use symbolon_cli_common::session::{connect, connect_without_deadline};
use symbolon_cli_common::settings::Settings;
use symbolon_wire::Code;

use crate::upgrade::explain_outdated_nodes;
use crate::verbs::command::SaveOptions;
use crate::verbs::token::apply;

#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    /// Generate the CA's key, or change the lifetime of certificates
    #[command(after_help = "Example:\n  symbolon ca setup\n  symbolon ca setup --for 7d")]
    Setup {
        #[command(flatten)]
        setup: ca::Setup,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Write the root certificates, for verifiers that do not run symbolon cert
    #[command(after_help = "Example:\n  symbolon ca publish trust/")]
    Publish(ca::Publish),
    /// List the CA's keys
    #[command(after_help = "Example:\n  symbolon ca keys")]
    Keys,
    /// Print a certificate signing request (CSR) for the newest key, for your company's CA
    #[command(after_help = "Example:\n  symbolon ca csr > symbolon.csr")]
    Csr,
    /// Add the certificate that your company's CA has issued for that request
    #[command(after_help = "Example:\n  symbolon ca chain symbolon.crt")]
    Chain {
        #[command(flatten)]
        options: chain::Chain,
        #[command(flatten)]
        saving: SaveOptions,
    },
    /// Replace the key: the first run adds a new one, and the second switches to it
    #[command(after_help = "Example:\n  symbolon ca rekey      # and again a day later\n  symbolon ca rekey --leaked")]
    Rekey {
        #[command(flatten)]
        rekey: ca::Rekey,
        #[command(flatten)]
        saving: SaveOptions,
    },
}

/// Runs a subcommand of `symbolon ca`, and returns the exit code.
pub(crate) async fn ca(verb: &Ca, settings: &Settings) -> Result<u8, Error> {
    let client = &match verb {
        // Generating a key can take longer than the usual time limit.
        Ca::Setup { .. } | Ca::Rekey { .. } => connect_without_deadline(settings).await?,
        Ca::Publish(_) | Ca::Keys | Ca::Csr | Ca::Chain { .. } => connect(settings).await?,
    };
    let output = &settings.output;
    let run = async || match verb {
        Ca::Setup { setup, saving } => apply(client, ca::setup(setup, client), saving, settings).await,
        Ca::Rekey { rekey, saving } => apply(client, ca::rekey(rekey, client), saving, settings).await,
        Ca::Publish(publish) => output.one(&ca::publish(publish, client).await?).map(|()| DONE),
        Ca::Csr => write_all(&chain::request_pem(client).await?).map(|()| DONE),
        Ca::Chain { options, saving } => apply(client, chain::set(options, client), saving, settings).await,
        Ca::Keys => output.list(&ca::list(client).await?, "there is no CA").map(|()| DONE),
    };
    explain_outdated_nodes(client, run().await).await
}

/// Runs `symbolon cert`, and returns the exit code.
pub(crate) async fn cert(cert: &Cert, settings: &Settings) -> Result<u8, Error> {
    match symbolon_cert::cert(cert, settings).await {
        Err(error) if error.code == Code::UnknownVersion => {
            explain_outdated_nodes(&connect(settings).await?, Err(error)).await
        }
        result => result.map(|()| DONE),
    }
}
