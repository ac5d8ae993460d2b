//! `token add|remove|list`: manages the services for which the cluster issues tokens.

use std::time::Duration;

use clap::Args;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::times::parse_duration;
use symbolon_client::Client;
use symbolon_wire::Code;
use symbolon_wire::signing::check_audience_name;
use symbolon_wire::v1::{self, command_body::Payload};

use crate::platforms::Platform;
use crate::{Change, TokenSettings};

/// The options of `symbolon token add`.
#[derive(Debug, Args)]
#[group(skip)]
pub struct Add {
    /// Name of the audience; policies know it as tokens/NAME
    #[arg(value_parser = parse_name)]
    name: String,
    /// The aud claim of its tokens [default: ISSUER/NAME]
    #[arg(long, value_name = "TEXT")]
    aud: Option<String>,
    /// Lifetime of its tokens, from 15m to 1h
    #[arg(long = "for", default_value = "15m", value_parser = parse_duration, value_name = "TIME")]
    lifetime: Duration,
    /// Exchange its tokens for this AWS role
    #[arg(long, group = "platform", value_name = "ROLE_ARN")]
    aws: Option<String>,
    /// Exchange them at this Google Cloud provider: projects/…/workloadIdentityPools/…/providers/…
    #[arg(long, group = "platform", value_name = "PROVIDER")]
    google: Option<String>,
    /// Exchange them for this Microsoft Entra application
    #[arg(long, group = "platform", value_name = "TENANT/CLIENT")]
    azure: Option<String>,
    /// Exchange them for this Anthropic service account
    #[arg(long, group = "platform", value_name = "ORG/RULE/ACCOUNT[/WORKSPACE]")]
    anthropic: Option<String>,
    /// Exchange them for this OpenAI service account
    #[arg(long, group = "platform", value_name = "PROVIDER/ACCOUNT")]
    openai: Option<String>,
    /// Let agents act for people who consent; the verifier must check the act claim
    #[arg(long, conflicts_with = "platform")]
    for_people: bool,
    /// Change an existing audience; everyone who may get its tokens gets the new ones
    #[arg(long)]
    replace: bool,
}

/// Parses the name of an audience on the command line.
pub fn parse_name(text: &str) -> Result<String, String> {
    check_audience_name(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

/// Returns the change that adds or replaces an audience.
pub fn add(add: &Add, settings: &TokenSettings) -> Result<Change, Error> {
    let (name, issuer) = (&add.name, &settings.authority.issuer);
    let platforms = [
        ("aws", &add.aws),
        ("google", &add.google),
        ("azure", &add.azure),
        ("anthropic", &add.anthropic),
        ("openai", &add.openai),
    ];
    let mut chosen = platforms
        .into_iter()
        .filter_map(|(platform, target)| Some((platform, target.clone()?)));
    let (platform, target) = chosen.next().unwrap_or_default();
    let audience = v1::Audience {
        name: name.clone(),
        aud: add.aud.clone().unwrap_or_else(|| format!("{issuer}/{name}")),
        lifetime_s: u32::try_from(add.lifetime.as_secs()).unwrap_or(u32::MAX),
        platform: platform.to_owned(),
        target,
        for_people: add.for_people,
    };
    let platform = Platform::of(&audience)?;
    audience.check().map_err(|error| usage(error.to_string()))?;
    if let Some(platform) = platform {
        check_issuer_suits(platform, issuer)?;
    }
    let existing = settings.audience(name).ok().filter(|existing| **existing != audience);
    existing.map_or(Ok(()), |existing| check_replacement(add, existing, &audience))?;

    let setup = setup_instructions(&audience, issuer)?;
    Ok(Change {
        message: format!(
            "the audience {name} has tokens for {} minutes. {setup}",
            audience.lifetime_s / 60
        ),
        record: record(&audience),
        next: format!(
            "symbolon allow WHO --token {name}{} --expires 90d",
            if add.for_people { " --for-people GROUP" } else { "" }
        ),
        payload: Payload::SetAudience(v1::SetAudience {
            previous: settings.revision_of(name),
            audience: Some(audience),
            remove: false,
        }),
    })
}

/// Checks that the operator means to replace `existing`, all of whose settings are lost.
fn check_replacement(add: &Add, existing: &v1::Audience, replacement: &v1::Audience) -> Result<(), Error> {
    let name = &existing.name;
    let next = if !add.replace {
        "choose another name, or add --replace and repeat the options that should stay".to_owned()
    } else if replacement.platform.is_empty() && !existing.platform.is_empty() {
        format!(
            "repeat --{} {}, or run symbolon token remove {name} first",
            existing.platform, existing.target
        )
    } else {
        say(&format!(
            "note: this replaces the settings of {name}: {}",
            existing.describe()
        ));
        return Ok(());
    };
    let error = Error::new(
        Code::Exists,
        format!("the audience {name} already exists with other settings"),
    );
    Err(error.because(existing.describe()).next(next))
}

/// Returns what the audience's service needs in order to trust the tokens of `issuer`.
fn setup_instructions(audience: &v1::Audience, issuer: &str) -> Result<String, Error> {
    Ok(match Platform::of(audience)? {
        Some(platform) => format!(
            "Make the platform trust it. SUBJECT is the name that symbolon allow prints:\n{}",
            platform.setup_steps(issuer, audience)
        ),
        None => {
            let actor_check = match audience.for_people {
                true => ". A token with the claim act is held by that agent, on behalf of the person in sub",
                false => "",
            };
            let aud = &audience.aud;
            format!("Its verifier must check that iss is {issuer}, and that aud is {aud}{actor_check}")
        }
    })
}

/// Prints the setup instructions for an audience that a saved command has just added.
pub async fn print_setup_instructions(client: &Client, audience: &v1::Audience) {
    let settings = TokenSettings::fetch(client).await;
    match settings.and_then(|settings| setup_instructions(audience, &settings.authority.issuer)) {
        Ok(instructions) => say(&instructions),
        Err(error) => say(&format!(
            "warning: cannot show how to set up the audience: {}",
            error.message
        )),
    }
}

/// Rejects an issuer URL that the platform can never accept. A loopback URL only gets a warning, as it serves for tests.
fn check_issuer_suits(platform: Platform<'_>, issuer: &str) -> Result<(), Error> {
    match issuer.strip_prefix("https://") {
        None => say(&format!(
            "warning: only a local mock of this platform can trust the issuer {issuer}"
        )),
        Some(address) if address.contains(':') && matches!(platform, Platform::Aws { .. }) => {
            let message = format!("AWS accepts no issuer with a port, such as {issuer}");
            return Err(usage(message).next("symbolon token setup URL"));
        }
        Some(_) => {}
    }
    Ok(())
}

/// Returns the change that removes the audience `name`.
pub fn remove(name: &str, settings: &TokenSettings) -> Result<Change, Error> {
    let audience = settings.audience(name)?;
    Ok(Change {
        message: format!(
            "removed the audience {name}; its tokens stay valid for up to {} minutes",
            audience.lifetime_s / 60
        ),
        record: Record::new().with("name", name),
        next: format!("remove the policies for tokens/{name}, which would apply to a new audience of that name"),
        payload: Payload::SetAudience(v1::SetAudience {
            audience: Some(v1::Audience {
                name: name.to_owned(),
                ..v1::Audience::default()
            }),
            previous: settings.revision_of(name),
            remove: true,
        }),
    })
}

/// Returns the rows of `symbolon token list`.
pub fn list(settings: &TokenSettings) -> Vec<Record> {
    settings.all_audiences().map(record).collect()
}

fn record(audience: &v1::Audience) -> Record {
    let unless_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    Record::new()
        .with("name", audience.name.as_str())
        .with("aud", audience.aud.as_str())
        .with("lifetime_s", audience.lifetime_s)
        .with("platform", unless_empty(&audience.platform))
        .with("target", unless_empty(&audience.target))
        .with("for_people", audience.for_people)
}
