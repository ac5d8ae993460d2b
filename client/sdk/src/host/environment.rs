//! Works out the variables that a `.env` file or the environment sets, if some of them refer to secrets.

use std::collections::BTreeMap;
use std::path::Path;

use symbolon_client::Error;
use symbolon_settings::errors::usage;
use symbolon_values::dotenv::{self, Variable};
use symbolon_values::references::{PREFIX, PROXY, PathExpander, Surroundings, path_in};
use zeroize::Zeroizing;

use super::earlier_loader::EarlierLoader;
use crate::Secret;
use crate::secret::Reference;

/// The variables that select a client's cluster and identity.
const SETTINGS: [&str; 4] = [
    "SYMBOLON_CONFIG",
    "SYMBOLON_CONTEXT",
    "SYMBOLON_ENDPOINT",
    "SYMBOLON_IDENTITY",
];

/// The variables to set, before their secrets are read.
#[derive(Default)]
pub(super) struct Assignments {
    /// The text of the `.env` file, which is empty if only the environment's references are resolved.
    text: Zeroizing<String>,
    /// The variables of the environment that keep their values.
    preserved: BTreeMap<String, String>,
    /// Those that the file replaces.
    replaced: BTreeMap<String, String>,
    /// Those that another loader has built from references, as in `URL=postgres://app:${PASSWORD}@db`.
    derived: BTreeMap<String, String>,
    /// The path for each variable that refers to a secret.
    references: BTreeMap<String, String>,
}

impl Assignments {
    /// Finds the references among the variables of the `environment`. A value that contains one of those is an error,
    /// unless the caller `fills_derived` values because it has chosen each variable. Any other may be meant for a log.
    pub(super) fn of_environment(
        mut environment: BTreeMap<String, String>,
        fills_derived: bool,
    ) -> Result<Self, Error> {
        environment.retain(|name, _| fills_derived || !is_written_by_contributors(name));
        let mut references = BTreeMap::new();
        let mut invalid = BTreeMap::new();
        for (name, path) in environment
            .iter()
            .filter_map(|(name, value)| Some((name, path_in(value)?)))
        {
            match check_reference(name, path) {
                Ok(reference) => references.extend([reference]),
                Err(error) => invalid.extend([(name.clone(), error)]),
            }
        }
        // After `${HOST}:5432`, the rest of the value looks like the name of a part.
        let paths: Vec<String> = references.values().cloned().collect();
        let extends = |path: &str, other: &String| {
            let rest = path.strip_prefix(other).and_then(|rest| rest.chars().next());
            rest.is_some_and(|letter| !continues_path(letter))
        };
        references.retain(|_, path| !fills_derived || !paths.iter().any(|other| extends(path, other)));
        environment.retain(|name, value| !references.contains_key(name) && contains_reference(value, &references));
        // A derived value may begin with its reference, as after `LOGIN=${KEY}:`.
        if let Some((_, error)) = invalid.into_iter().find(|(name, _)| !environment.contains_key(name)) {
            return Err(error);
        }
        match environment.first_key_value() {
            Some((name, _)) if !fills_derived => Err(unresolvable(name)),
            _ => Ok(Self {
                derived: environment,
                references,
                ..Self::default()
            }),
        }
    }

    /// Reads a `.env` file. Without `overrides`, the `environment` takes precedence, unless another loader has built its
    /// value from one of the file's references.
    pub(super) fn of_file(
        path: &Path,
        mut environment: BTreeMap<String, String>,
        overrides: bool,
    ) -> Result<Self, Error> {
        let text = dotenv::read(path)?;
        let name_file = |error: Error| {
            usage(format!("{}: {}", path.display(), error.message)).next("write NAME=value or NAME=symbolon:PATH")
        };
        let (own, proxy_lines) = dotenv::parse_with_preset(&text, Vec::new()).map_err(name_file)?;
        if let Some((line, _)) = proxy_lines.first() {
            return Err(needs_proxy(&format!("line {line} of {}", path.display())));
        }
        // The last definition of a name counts.
        let defined: BTreeMap<&str, &Variable> = own.iter().map(|variable| (&*variable.name, variable)).collect();
        let earlier_loader = EarlierLoader::new(&text, &defined, &environment)?;
        if !overrides {
            earlier_loader.check_paths(&environment)?;
        }
        let is_replaced = |name: &String, value: &mut String| {
            defined.contains_key(&**name) && overrides || earlier_loader.has_set(name, value)
        };
        let replaced = environment.extract_if(.., is_replaced).collect();
        // A path may depend on the environment, as in `symbolon:${STAGE}/key`.
        let surroundings = Surroundings {
            defaults: to_variables(&replaced),
            overrides: to_variables(&environment),
        };
        let expander = PathExpander::new(&text, &surroundings)?;
        let mut references = BTreeMap::new();
        for (name, variable) in &defined {
            let path = match environment.get(*name) {
                Some(value) => path_in(value).map(|path| Zeroizing::new(path.to_owned())),
                None => expander.target(variable).map_err(|reason| name_file(usage(reason)))?,
            };
            references.extend(path.map(|path| check_reference(name, &path)).transpose()?);
        }
        // The file may build a value from a reference that only the environment has.
        for (name, value) in environment.iter().filter(|(name, _)| !is_written_by_contributors(name)) {
            if let Some(path) =
                path_in(value).filter(|_| ["}", ":-"].iter().any(|end| text.contains(&format!("${{{name}{end}"))))
            {
                references.extend([check_reference(name, path)?]);
            }
        }
        let mut derived = environment.clone();
        derived.retain(|name, value| {
            defined.contains_key(&**name) && path_in(value).is_none() && contains_reference(value, &references)
        });
        // An earlier call may have resolved the variable from which another loader has built a value.
        for (name, value) in &environment {
            let is_built = defined
                .get(&**name)
                .is_some_and(|variable| variable.raw_value(&text).1.contains("${"));
            if is_built
                && !references.contains_key(name)
                && !derived.contains_key(name)
                && contains_any_reference(value)
            {
                return Err(unresolvable(name));
            }
        }
        Ok(Self {
            text,
            preserved: environment,
            replaced,
            derived,
            references,
        })
    }

    /// Returns the paths of the secrets to read.
    pub(super) fn paths(&self) -> Vec<String> {
        self.references.values().cloned().collect()
    }

    /// Returns the variables to set, given the secrets at [`Self::paths`]. `warn` gets each warning.
    pub(super) fn fill(
        self,
        secrets: &[Secret],
        warn: impl Fn(&str),
    ) -> Result<BTreeMap<String, Zeroizing<String>>, Error> {
        let mut values = BTreeMap::new();
        let mut values_by_path = BTreeMap::new();
        for ((name, path), secret) in self.references.iter().zip(secrets) {
            values.insert(name.clone(), Zeroizing::new(secret.expose()?.to_owned()));
            values_by_path.insert(path.as_str(), secret.expose()?);
        }
        // `${NAME}` stands for the secret's value, so the file is parsed again.
        let mut preset = to_variables(&self.preserved);
        preset.extend(values.iter().map(|(name, value)| Variable::new(name, value)));
        let (literals, _) = dotenv::parse_with_defaults(&self.text, to_variables(&self.replaced), preset)?;
        for Variable {
            name,
            value,
            unset_reference,
            ..
        } in literals
        {
            if let Some(unset) = unset_reference {
                warn(&format!("{name} refers to {unset}, which is not set"));
            }
            if path_in(&value).is_some() {
                warn(&format!("{name} only expands to a reference, so it is not resolved"));
            }
            if SETTINGS.contains(&&*name) && self.replaced.get(&name) != Some(&*value) {
                warn(&format!(
                    "{name} in a .env file applies only to clients that you create afterwards"
                ));
            }
            values.insert(name, value);
        }
        for (name, text) in self.derived {
            let value = replace_references(&text, &values_by_path).ok_or_else(|| unresolvable(&name))?;
            values.insert(name, value);
        }
        Ok(values)
    }
}

fn to_variables(values: &BTreeMap<String, String>) -> Vec<Variable> {
    values.iter().map(|(name, value)| Variable::new(name, value)).collect()
}

/// Returns whether `value` was built from one of the `references`. A command line that sets one was not.
fn contains_reference(value: &str, references: &BTreeMap<String, String>) -> bool {
    let is_used = |(name, path): (&String, &String)| {
        value.contains(&format!("{PREFIX}{path}")) && !value.contains(&format!("{name}={PREFIX}{path}"))
    };
    references.iter().any(is_used)
}

/// Returns whether `value` contains what looks like a reference, unlike the host and the port in `symbolon:8080/`.
fn contains_any_reference(value: &str) -> bool {
    let mut folders = value
        .split(PREFIX)
        .skip(1)
        .filter_map(|rest| Some(rest.split_once('/')?.0));
    folders.any(|folder| folder.chars().all(continues_path) && folder.contains(char::is_alphabetic))
}

/// Replaces each of these references in `text` with its value. Returns `None` if it is unclear where one ends.
fn replace_references(text: &str, values_by_path: &BTreeMap<&str, &str>) -> Option<Zeroizing<String>> {
    let mut pieces = text.split(PREFIX);
    let mut result = vec![pieces.next()?];
    for piece in pieces {
        // Of two paths that match, the longer one comes first.
        let mut known = values_by_path.iter().rev();
        match known.find_map(|(path, value)| Some([*value, piece.strip_prefix(path)?])) {
            Some([_, rest]) if rest.starts_with(continues_path) => return None,
            replacement => result.extend(replacement.unwrap_or([PREFIX, piece])),
        }
    }
    Some(Zeroizing::new(result.concat()))
}

fn continues_path(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "_-./#".contains(letter)
}

/// Returns whether common CI systems put the text of a commit or a pull request into this variable. Its author must not be
/// able to request a secret that way, or to stop the program.
#[must_use]
pub fn is_written_by_contributors(name: &str) -> bool {
    const PREFIXES: &str = "APPVEYOR_PULL_REQUEST_ APPVEYOR_REPO_COMMIT_ BUILDKITE_BUILD_AUTHOR BUILDKITE_BUILD_CREATOR \
        BUILD_REQUESTEDFOR BUILD_SOURCEVERSION CHANGE_AUTHOR CIRRUS_CHANGE_ CIRRUS_PR_ CI_COMMIT_ CI_EXTERNAL_PULL_REQUEST_ \
        CI_MERGE_REQUEST_ CI_PREV_COMMIT_ DRONE_COMMIT_ GERRIT_CHANGE_ GERRIT_EVENT_ GERRIT_PATCHSET_ GERRIT_TOPIC GIT_AUTHOR_ \
        GIT_CLONE_COMMIT_ GIT_COMMITTER_ VERCEL_GIT_COMMIT_ ghprb gitlabMergeRequest gitlabTriggerPhrase gitlabUserName";
    const ENDINGS: &str = "COMMIT_AUTHOR COMMIT_MESSAGE PR_BODY PR_TITLE PULL_REQUEST_BODY PULL_REQUEST_TITLE";
    const NAMES: &str = "BITRISE_GIT_MESSAGE BUILDKITE_MESSAGE CHANGE_TITLE GITLAB_USER_NAME RAILWAY_GIT_AUTHOR \
        SEMAPHORE_GIT_PR_NAME";
    PREFIXES.split(' ').any(|prefix| name.starts_with(prefix))
        || ENDINGS.split(' ').any(|ending| name.ends_with(ending))
        || NAMES.split(' ').any(|other| other == name)
}

fn unresolvable(name: &str) -> Error {
    usage(format!("{name} contains the text of a reference instead of its secret"))
        .because("another loader has probably expanded ${NAME} in a .env file")
        .next("load that file with load_env_file or loadEnvFile first")
}

/// Returns a variable's name and path. The error does not quote an invalid path, which may be a value.
fn check_reference(name: &str, path: &str) -> Result<(String, String), Error> {
    if path.starts_with(PROXY) {
        return Err(needs_proxy(name));
    }
    let invalid =
        |_| usage(format!("{name} does not refer to a valid path")).next("write it like symbolon:prod/shop/api_key");
    Reference::parse(path).map_err(invalid)?;
    Ok((name.to_owned(), path.to_owned()))
}

fn needs_proxy(subject: &str) -> Error {
    usage(format!("{subject} names a key that only the credential proxy may read"))
        .next("start the program with symbolon run --env-file FILE -- COMMAND")
}
