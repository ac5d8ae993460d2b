//! `identity new|show`: manages identity files. The private key never leaves its file. The public key is written next
//! to it, for the operator who registers it.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use symbolon_cli_common::failure::{DONE, Error, local, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::settings::{Readers, Settings, replace_file};
use symbolon_cli_common::{passphrase, session};
use symbolon_client::{Identity as Key, Overwrite};
use symbolon_crypto::sign::VerifyingKey;
use symbolon_settings::text;
use symbolon_wire::Code;
use symbolon_wire::ids::PrincipalId;
use symbolon_wire::path::SpiffeId;

#[derive(Debug, Subcommand)]
pub(crate) enum Identity {
    /// Create an identity, which an operator then registers
    #[command(
        after_help = "Example:\n  symbolon identity new spiffe://acme/agent/billing-bot --out bot.identity\n  \
                            symbolon agent register bot.identity.pub --owner … --purpose … --expires 90d"
    )]
    New {
        #[command(flatten)]
        new: New,
        /// Existing principal id of this name, to create replacement keys for agent rekey
        #[arg(long, value_name = "ID")]
        principal: Option<String>,
    },
    /// Show the name, id and key of the current identity
    #[command(
        after_help = "Example:\n  symbolon identity show\n  symbolon identity show --identity bot.identity -o json"
    )]
    Show,
    /// Set or change the passphrase of the current identity
    #[command(
        after_help = "Example:\n  symbolon identity passphrase --identity lead.identity\n\nEvery command that uses the identity then prompts for the passphrase."
    )]
    Passphrase,
}

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct New {
    /// SPIFFE ID, such as spiffe://acme/agent/billing-bot
    name: String,
    /// Identity file to write; the public part is written to FILE.pub
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Encrypt the key with a passphrase, which every command then prompts for; required for approvers
    #[arg(long)]
    passphrase: bool,
}

/// The file format of the public half of an identity.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PublicFile {
    name: String,
    principal: String,
    /// The public key, as hex-encoded SPKI.
    key: String,
}

/// The public half of an identity, parsed and validated.
#[derive(Debug, Clone)]
pub(crate) struct PublicIdentity {
    pub(crate) name: SpiffeId,
    pub(crate) principal: PrincipalId,
    pub(crate) key: VerifyingKey,
}

impl PublicIdentity {
    /// Reads and validates a public identity file (`FILE.pub`).
    pub(crate) fn load(path: &Path) -> Result<Self, Error> {
        let text = text::read(path)?;
        let invalid = |reason: String| {
            local(format!(
                "{} is not the public half of an identity: {reason}",
                path.display()
            ))
        };
        let hint = "symbolon identity new writes it beside the identity";
        let parsed: PublicFile =
            toml::from_str(&text).map_err(|error| invalid(error.message().to_owned()).next(hint))?;
        let spki = hex::decode(&parsed.key).map_err(|_| invalid("'key' is not hex".to_owned()))?;
        Ok(Self {
            name: SpiffeId::parse(&parsed.name).map_err(|error| invalid(format!("'name': {error}")))?,
            principal: parse_principal_id(&parsed.principal)
                .ok_or_else(|| invalid("'principal' is not 32 hex digits".to_owned()))?,
            key: VerifyingKey::parse(&spki).map_err(|error| invalid(format!("'key': {error}")))?,
        })
    }
}

/// Parses a principal id from hex digits.
fn parse_principal_id(text: &str) -> Option<PrincipalId> {
    PrincipalId::parse(&hex::decode(text).ok()?).ok()
}

/// Runs `symbolon operator new`, which creates an identity file for an operator.
pub(crate) fn new_operator(new: &New, settings: &Settings) -> Result<u8, Error> {
    create_identity(new, None, settings)
}

/// Runs a subcommand of `symbolon identity`, which creates an identity file, shows it or sets its passphrase. Returns
/// the exit code.
pub(crate) fn identity(verb: Identity, settings: &Settings) -> Result<u8, Error> {
    match verb {
        Identity::New { new, principal } => create_identity(&new, principal.as_deref(), settings),
        Identity::Passphrase => set_passphrase(settings),
        Identity::Show => {
            let key = session::identity(settings)?;
            settings.output.one(&identity_record(&key))?;
            Ok(DONE)
        }
    }
}

fn set_passphrase(settings: &Settings) -> Result<u8, Error> {
    let key = session::identity(settings)?;
    // Resolve symbolic links, because replacing a link would leave the key in the original file.
    let path = settings
        .identity
        .as_ref()
        .and_then(|path| path.canonicalize().ok())
        .filter(|path| path.is_file());
    let path = path.ok_or_else(|| usage("the identity in use is not a file").next("--identity FILE"))?;
    if settings
        .dev_folder
        .as_ref()
        .is_some_and(|folder| path.starts_with(folder))
    {
        return Err(
            usage("symbolon dev needs this identity unchanged").next("make one for approvals: docs/approvals.md")
        );
    }
    key.save_with(&path, Overwrite::Replace, Some(&passphrase::choose()?))?;
    say(&format!(
        "{} now requires this passphrase; existing copies of the file are not affected",
        path.display()
    ));
    Ok(DONE)
}

fn create_identity(new: &New, principal: Option<&str>, settings: &Settings) -> Result<u8, Error> {
    let mut key = Key::generate(&new.name, &mut rand::rng()).map_err(|error| {
        Error::new(
            Code::BadPath,
            format!("'{}': {error}", symbolon_cli_common::output::printable(&new.name)),
        )
    })?;
    if let Some(principal) = principal {
        let invalid_id_error = || usage("--principal takes an id of 32 hex digits").next("symbolon agent list");
        key = key.registered_as(parse_principal_id(principal).ok_or_else(invalid_id_error)?);
    }
    let new_passphrase = (new.passphrase && !new.out.exists())
        .then(passphrase::choose)
        .transpose()?;
    key.save_with(&new.out, Overwrite::Never, new_passphrase.as_ref())?;
    let mut public_path = new.out.clone().into_os_string();
    public_path.push(".pub");
    let public = PublicFile {
        name: key.name().to_owned(),
        principal: key.principal().to_string(),
        key: hex::encode(key.spki()),
    };
    let text = toml::to_string(&public).map_err(|error| local(error.to_string()))?;
    replace_file(Path::new(&public_path), text.as_bytes(), Readers::All)?;
    say(&format!(
        "{} is secret; {} is public",
        new.out.display(),
        Path::new(&public_path).display()
    ));
    settings.output.one(&identity_record(&key))?;
    Ok(DONE)
}

fn identity_record(key: &Key) -> Record {
    Record::new()
        .with("name", key.name())
        .with("principal", key.principal().to_string())
        .with("key", hex::encode(key.spki()))
        .with("fingerprint", hex::encode(key.fingerprint()))
}
