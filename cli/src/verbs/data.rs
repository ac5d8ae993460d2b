//! `data`: the subcommands for tokenization. The crate `symbolon-data` implements them.

use clap::Subcommand;
use symbolon_cli_common::failure::{DONE, Error};
use symbolon_cli_common::session::connect_without_deadline;
use symbolon_cli_common::settings::Settings;
use symbolon_data::seen::PersonHistory;
use symbolon_data::{RuleSet, add, erase, hide, policies, reveal, seen};

use super::audit_search::{TimeRange, scan_all_nodes};

#[derive(Debug, Subcommand)]
pub(crate) enum Data {
    /// Create a rule set, from samples or from built-in rules
    #[command(after_help = "Example:\n  symbolon data add research patients.csv --rule ward=keep")]
    Add(add::Add),
    /// Print a file with stand-ins in place of its personal data
    #[command(after_help = "Example:\n  symbolon data hide research patients.csv > copy.csv")]
    Hide(hide::Hide),
    /// Print a text with names in place of its data tokens
    #[command(after_help = "Example:\n  symbolon data reveal research report.md")]
    Reveal(reveal::Reveal),
    /// Erase a person permanently
    #[command(after_help = "Example:\n  symbolon data erase research 12345 --proof erased.proof")]
    Erase(erase::Erase),
    /// Show who saw a person, who allowed it, and when that ended
    #[command(after_help = "Example:\n  symbolon data seen research 12345")]
    Seen {
        #[command(flatten)]
        seen: seen::Seen,
        #[command(flatten)]
        when: TimeRange,
    },
    /// Print the policies that a rule set needs
    #[command(after_help = "Example:\n  symbolon data policies research --users analyzers > policies/research.cedar")]
    Policies(policies::Policies),
    /// Replace the key for identifiers and numbers
    #[command(after_help = "Example:\n  symbolon data rekey research")]
    Rekey {
        /// Name of the rule set
        name: RuleSet,
    },
}

pub(crate) async fn data(verb: &Data, settings: &Settings) -> Result<u8, Error> {
    let client = connect_without_deadline(settings);
    match verb {
        Data::Add(options) => add::add(options, &client.await?, settings).await?,
        Data::Hide(options) => hide::hide(options, &client.await?).await?,
        Data::Reveal(options) => reveal::reveal(options, &client.await?).await?,
        Data::Erase(options) => erase::erase(options, &client.await?, settings).await?,
        Data::Policies(options) => policies::print(options)?,
        Data::Rekey { name } => symbolon_data::rekey(name, &client.await?).await?,
        Data::Seen { seen, when } => {
            let client = client.await?;
            let mut history = PersonHistory::new(seen, &client).await?;
            let (range, until_ms) = (when.without_end(), when.span().until_ms);
            scan_all_nodes(&client, None, &range, settings, |entry| {
                history.add(*entry.leaf, until_ms)
            })
            .await?;
            history.print(when.span().since_ms == 0 && until_ms == u64::MAX, settings)?;
        }
    }
    Ok(DONE)
}
