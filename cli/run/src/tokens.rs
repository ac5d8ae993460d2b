//! `run --token`: keeps a fresh JWT in a private file while the command runs, and points the command to that file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::{pending, select_all};
use parking_lot::Mutex;
use symbolon_cli_common::failure::{Error, local, usage};
use symbolon_cli_common::output::{printable, say};
use symbolon_client::renewal::{Outcome, RETRY_PAUSE, Renewal, Schedule};
use symbolon_client::voucher::marked;
use symbolon_client::{Client, Code, IssuedToken, Rights};
use symbolon_proxy::mask::MaskedValues;
use symbolon_settings::files::replace_private_file;
use symbolon_token::TokenSettings;
use symbolon_token::platforms::{ClientSettings, Platform};
use symbolon_wire::rights::RENEWAL_MARK;
use symbolon_wire::signing::TOKEN_LIFETIMES_S;
use symbolon_wire::signing::check_audience_name;

use crate::Run;
use crate::bindings::check_variable_name;
use crate::child::masks::ReplaceableValues;
use crate::child::print_or_defer;
use crate::files::{TempFiles, is_hidden};
use crate::watched_files::{GRACE_PERIOD, Loss};

/// How often a token is replaced. Azure's libraries reread the file only every ten minutes, so even a token with the
/// shortest lifetime must have that long left.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(180);
/// How often `run` looks whether a token file still exists.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The number of earlier tokens of each audience that stay masked even after they have expired.
const MASKED_TOKENS_MIN: usize = 32;

/// One `--token` option: `AUDIENCE`, or `NAME=AUDIENCE`.
#[derive(Debug, Clone)]
pub(super) struct TokenRequest {
    /// The variable that gets the token file's path. Without one, the variables of the audience's platform are set.
    variable: Option<String>,
    pub(super) audience: String,
}

impl FromStr for TokenRequest {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (variable, audience) = match text.split_once('=') {
            Some((variable, audience)) => (Some(variable), audience),
            None => (None, text),
        };
        variable.map_or(Ok(()), check_variable_name)?;
        check_audience_name(audience).map_err(|error| error.to_string())?;
        Ok(Self {
            variable: variable.map(str::to_owned),
            audience: audience.to_owned(),
        })
    }
}

/// The file that holds the token of one audience.
struct TokenFile {
    path: PathBuf,
    first_token: Arc<IssuedToken>,
    /// Whether the command's variables name what the token is exchanged for, such as a role.
    names_target: bool,
    /// Whether the audience's target has changed since the command started.
    has_new_target: AtomicBool,
}

/// The newest token of each audience, by its name. An audience has none while the nodes deny it.
pub(super) type CurrentTokens = Arc<Mutex<BTreeMap<String, Arc<IssuedToken>>>>;

/// The person for whom a run acts, and the audiences at which it does so.
#[derive(Default)]
pub(super) struct Delegation {
    person: Option<String>,
    audiences: BTreeSet<String>,
}

impl Delegation {
    /// Finds the run's audiences that accept tokens for people. At the others, the agent acts as itself.
    pub(super) async fn resolve(client: &Client, run: &Run) -> Result<Self, Error> {
        let Some(person) = &run.given.for_person else {
            return Ok(Self::default());
        };
        let names: BTreeSet<&String> = run.audiences().collect();
        let Some(first_name) = names.first() else {
            return Err(usage("--for-person applies only to tokens").next("add --token, or --proxy API=token:AUDIENCE"));
        };
        let settings = TokenSettings::fetch_public(client).await?;
        let (delegated, others): (Vec<&String>, Vec<&String>) = names
            .iter()
            .partition(|name| settings.audience_for_people(name).is_ok());
        if delegated.is_empty() {
            settings.audience_for_people(first_name)?;
        }
        for name in others {
            say(&format!(
                "note: {name} accepts no tokens for people, so the agent acts as itself there"
            ));
        }
        Ok(Self {
            person: Some(person.clone()),
            audiences: delegated.into_iter().cloned().collect(),
        })
    }

    /// Returns the person whom the tokens for `audience` describe, if any.
    pub(super) fn person_at(&self, audience: &str) -> Option<&str> {
        self.person.as_deref().filter(|_| self.audiences.contains(audience))
    }
}

/// The token files of a run, and the environment that points the command to them.
pub(super) struct Tokens {
    files: Vec<TokenFile>,
    variables: BTreeMap<String, OsString>,
    /// The variables that would make a platform's clients ignore the token.
    overriding_variables: Vec<&'static str>,
    pub(super) current: CurrentTokens,
    recent_tokens: Mutex<BTreeMap<String, VecDeque<Arc<IssuedToken>>>>,
    masked: ReplaceableValues,
}

impl Tokens {
    /// Gets the first token of each requested audience, and writes the files.
    pub(super) async fn acquire(
        client: &Client,
        run: &Run,
        delegation: &Delegation,
        temp_files: &mut TempFiles,
    ) -> Result<Self, Error> {
        let mut tokens = Self {
            files: Vec::new(),
            variables: BTreeMap::new(),
            overriding_variables: Vec::new(),
            current: Arc::default(),
            recent_tokens: Mutex::default(),
            masked: Arc::new(ArcSwap::from_pointee(MaskedValues::new([]).0)),
        };
        let requests = &run.given.tokens;
        let audiences: BTreeSet<&String> = requests.iter().map(|request| &request.audience).collect();
        for audience in audiences {
            let person = delegation.person_at(audience);
            let token = Arc::new(symbolon_token::issue(client, audience, person, run.waiting, &run.purpose).await?);
            let token_file = TokenFile {
                path: temp_files.secrets_dir()?.join(format!("token-{audience}.jwt")),
                first_token: Arc::clone(&token),
                has_new_target: AtomicBool::new(false),
                names_target: !token.audience.platform.is_empty()
                    && requests
                        .iter()
                        .any(|request| request.audience == *audience && request.variable.is_none()),
            };
            for request in requests.iter().filter(|request| request.audience == *audience) {
                match &request.variable {
                    Some(variable) => tokens.set_variable(variable, token_file.path.clone().into())?,
                    None if run.given.spiffe && token.audience.platform.is_empty() => {}
                    None => tokens.add_platform(&token, &token_file.path, &run.hide)?,
                }
            }
            tokens.store(&token_file, token)?;
            tokens.files.push(token_file);
        }
        Ok(tokens)
    }

    /// Adds the variables and files with which the clients of the token's platform find the token at `path`.
    fn add_platform(&mut self, token: &IssuedToken, path: &Path, hidden_paths: &[PathBuf]) -> Result<(), Error> {
        let name = &token.audience.name;
        let Some(platform) = Platform::of(&token.audience)? else {
            let message = format!("the audience {name} has no platform, so the command needs a variable for its token");
            return Err(usage(message).next(format!("--token TOKEN_FILE={name}")));
        };
        let ClientSettings {
            variables,
            settings_file,
            overriding_variables,
        } = platform.client_settings(&token.subject, path, |path| is_hidden(path, hidden_paths))?;
        if let Some((path, content)) = settings_file {
            replace_private_file(&path, content.as_bytes())?;
        }
        self.overriding_variables.extend(overriding_variables);
        variables
            .into_iter()
            .try_for_each(|(name, value)| self.set_variable(name, value))
    }

    fn set_variable(&mut self, name: &str, value: OsString) -> Result<(), Error> {
        match self.variables.insert(name.to_owned(), value) {
            Some(_) => Err(usage(format!("two --token options would both set {name}"))
                .next("give one of them its own variable: --token NAME=AUDIENCE")),
            None => Ok(()),
        }
    }

    /// Rejects the `names` of variables that other options set, if a token needs to set or remove one of them.
    pub(super) fn check_conflicts<'a>(&self, mut names: impl Iterator<Item = &'a str>) -> Result<(), Error> {
        match names.find(|name| self.variables.contains_key(*name) || self.overriding_variables.contains(name)) {
            Some(name) => Err(usage(format!(
                "another option sets {name}, so the command would not use its token"
            ))
            .next("remove that option, or --token")),
            None => Ok(()),
        }
    }

    /// Sets the tokens' variables in the command's environment, and removes those that would take precedence.
    pub(super) fn apply_to(&self, command: &mut Command) {
        for (name, value) in command.get_envs() {
            let token_value = name.to_str().and_then(|name| self.variables.get(name));
            if token_value
                .zip(value)
                .is_some_and(|(token_value, value)| token_value != value)
            {
                say(&format!(
                    "note: --token sets {}, so its value from --env-file or --env-from is not used",
                    name.display()
                ));
            }
        }
        for name in &self.overriding_variables {
            let changed_value = command.get_envs().find(|(changed_name, _)| changed_name == name);
            if changed_value.map_or_else(|| std::env::var_os(name).is_some(), |(_, value)| value.is_some()) {
                say(&format!(
                    "note: the command does not get {name}, which would take precedence over its token"
                ));
                command.env_remove(name);
            }
        }
        command.envs(&self.variables);
    }

    /// Returns the directory with the token files, or `None` if the run has none.
    pub(super) fn directory(&self) -> Option<&Path> {
        self.files.first()?.path.parent()
    }

    /// Returns the tokens to mask in the command's output, or `None` if the run has none.
    pub(super) fn masked(&self) -> Option<ReplaceableValues> {
        (!self.files.is_empty()).then(|| Arc::clone(&self.masked))
    }

    /// Masks `token`, and then writes it to `token_file`.
    fn store(&self, token_file: &TokenFile, token: Arc<IssuedToken>) -> Result<(), Error> {
        let mut recent_tokens = self.recent_tokens.lock();
        let earlier_tokens = recent_tokens.values().flatten();
        let values = earlier_tokens.chain([&token]).map(|token| token.jwt.expose());
        self.masked.store(Arc::new(MaskedValues::new(values).0));
        replace_private_file(&token_file.path, token.jwt.expose())?;

        let audience = &token_file.first_token.audience.name;
        self.current.lock().insert(audience.clone(), Arc::clone(&token));
        let audience_tokens = recent_tokens.entry(audience.clone()).or_default();
        // The nodes' time is at least this, whatever this machine's clock says.
        let now_s = token.expires_s.saturating_sub((*TOKEN_LIFETIMES_S.end()).into());
        audience_tokens.push_front(token);
        let last_valid = audience_tokens.iter().rposition(|token| token.expires_s >= now_s);
        audience_tokens.truncate(MASKED_TOKENS_MIN.max(last_valid.unwrap_or_default() + 1));
        Ok(())
    }

    /// Renews the tokens for as long as the command runs. A token's file is deleted while the nodes deny the token.
    pub(super) async fn keep_renewed(
        &self,
        client: &Client,
        permissions: Option<&Rights>,
        purpose: &str,
    ) -> Infallible {
        let Some(permissions) = permissions.filter(|_| !self.files.is_empty()) else {
            pending::<Infallible>().await
        };
        let purpose = marked(purpose, RENEWAL_MARK);
        let files = self.files.iter();
        let tasks =
            files.map(|token_file| Box::pin(self.renew_file(token_file, client, permissions.clone(), &purpose)));
        select_all(tasks).await.0
    }

    /// Waits until an audience has another target than the command's variables name. That only causes a warning, unless
    /// the command `may_restart`.
    pub(super) async fn wait_for_new_target(&self, may_restart: bool) -> Loss {
        let mut files: Vec<_> = self.files.iter().filter(|file| file.names_target).collect();
        while !files.is_empty() {
            tokio::time::sleep(FILE_CHECK_INTERVAL).await;
            for file in files.extract_if(.., |file| file.has_new_target.load(Ordering::Relaxed)) {
                let first = &file.first_token.audience;
                let message = format!(
                    "the command uses {}, which the audience {} no longer names",
                    first.target, first.name
                );
                if may_restart {
                    return Loss {
                        error: local(message),
                        grace_period: GRACE_PERIOD,
                    };
                }
                print_or_defer(&printable(&format!("warning: {message}; restart it")));
            }
        }
        pending().await
    }

    async fn renew_file(
        &self,
        token_file: &TokenFile,
        client: &Client,
        permissions: Rights,
        purpose: &str,
    ) -> Infallible {
        let TokenFile { path, first_token, .. } = token_file;
        let audience = &first_token.audience.name;
        let mut renewal = Renewal::new(permissions, Schedule::every(RENEWAL_INTERVAL));
        renewal.set_pause(renewal_pause(first_token.expires_s, client.now_ms()));
        let mut is_current = true;
        loop {
            tokio::select! {
                () = renewal.wait() => {}
                () = wait_until_missing(path), if is_current => {}
            }
            let renew = async {
                let token = symbolon_token::reissue(client, first_token, purpose).await?;
                let is_new_target = token.audience.target != first_token.audience.target;
                token_file.has_new_target.fetch_or(is_new_target, Ordering::Relaxed);
                // The command would send it to the first platform.
                if token_file.names_target && token.audience.platform != first_token.audience.platform {
                    let message = "the audience is for another service now; restart the command";
                    return Err(Error::new(Code::Denied, message));
                }
                let expires_s = token.expires_s;
                self.store(token_file, Arc::new(token)).map(|()| expires_s)
            };
            let outcome = renewal.attempt(renew).await;
            is_current = matches!(outcome, Outcome::Renewed(_));
            let message = match outcome {
                Outcome::Renewed(expires_s) => {
                    renewal.set_pause(renewal_pause(expires_s, client.now_ms()));
                    format!("symbolon renewed the token for {audience}")
                }
                Outcome::Denied(error) => {
                    self.current.lock().remove(audience);
                    withdraw(audience, path, &error)
                }
                Outcome::Failed(error) | Outcome::Lapsed(error) => {
                    format!(
                        "symbolon cannot renew the token for {audience}, and keeps trying: {}",
                        error.message
                    )
                }
            };
            if renewal.has_changed() {
                print_or_defer(&printable(&message));
            }
        }
    }
}

async fn wait_until_missing(path: &Path) {
    loop {
        tokio::time::sleep(FILE_CHECK_INTERVAL).await;
        if !path.exists() {
            return;
        }
    }
}

/// Returns the time until a token is renewed. That is earlier than usual if the token expires soon.
fn renewal_pause(expires_s: u64, now_ms: u64) -> Duration {
    let remaining = Duration::from_secs(expires_s).saturating_sub(Duration::from_millis(now_ms));
    (remaining / 2).clamp(RETRY_PAUSE, RENEWAL_INTERVAL)
}

/// Deletes the file of a token that the nodes now deny, and returns the message for the user.
fn withdraw(audience: &str, path: &Path, denial: &Error) -> String {
    let reason = &denial.message;
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            format!("symbolon cannot delete the token for {audience} ({error}), although {reason}")
        }
        _ => format!("symbolon deleted the token for {audience}: {reason}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_option_names_an_audience_and_optionally_a_variable() {
        let parse = |text: &str| {
            text.parse()
                .map(|request: TokenRequest| (request.variable, request.audience))
        };
        assert_eq!(parse("crm"), Ok((None, "crm".to_owned())));
        assert_eq!(parse("JWT=crm"), Ok((Some("JWT".to_owned()), "crm".to_owned())));
        for invalid in ["", "tokens/crm", "../crm", "1=crm", "JWT="] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_short_token_is_renewed_before_it_expires() {
        let pause_s = |remaining_s: u64| renewal_pause(1_000 + remaining_s, 1_000_000).as_secs();
        assert_eq!([840, 60, 0].map(pause_s), [180, 30, 3]);
    }
}
