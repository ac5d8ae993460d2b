//! The command line of `symbolon cert`.

use clap::{Args, Subcommand};
use symbolon_cli_common::failure::Error;
use symbolon_cli_common::session::connect;
use symbolon_cli_common::settings::Settings;

use crate::inventory;
use crate::service::{Service, maintain};

/// The options and subcommands of `symbolon cert`.
#[derive(Debug, Args)]
#[command(
    subcommand_negates_reqs = true,
    args_conflicts_with_subcommands = true,
    after_help = "Example:
  symbolon cert --to /etc/ssl/db --host db.acme.example --owner postgres \\
      --reload 'systemctl reload postgresql'
  symbolon cert list

The command keeps running, and renews the files until you stop it. For a program that you start with
symbolon run, use run --cert instead."
)]
pub struct Cert {
    #[command(subcommand)]
    subcommand: Option<CertSubcommand>,
    #[command(flatten)]
    service: Service,
}

#[derive(Debug, Subcommand)]
enum CertSubcommand {
    /// List the unexpired certificates
    #[command(after_help = "Example:\n  symbolon cert list")]
    List,
    /// Revoke a certificate
    #[command(after_help = "Example:\n  symbolon cert revoke 5c1e07a9\n\n\
                            Its holder can get another one. To prevent that, use symbolon agent suspend.")]
    Revoke {
        /// Serial number in hexadecimal, or at least its first eight digits
        #[arg(value_parser = inventory::parse_serial)]
        serial: String,
    },
}

/// Runs `symbolon cert`.
pub async fn cert(cert: &Cert, settings: &Settings) -> Result<(), Error> {
    match &cert.subcommand {
        None => maintain(&cert.service, settings).await,
        Some(CertSubcommand::List) => {
            let records = inventory::list(&connect(settings).await?).await?;
            settings.output.list(&records, "there are no certificates")
        }
        Some(CertSubcommand::Revoke { serial }) => {
            let record = inventory::revoke(&connect(settings).await?, serial).await?;
            settings.output.one(&record)
        }
    }
}
