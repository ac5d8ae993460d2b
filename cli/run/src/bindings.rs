//! Maps environment variables to secrets. Bindings come from the command line, a file, or the names in a folder.

use std::collections::BTreeMap;
use std::path::Path as FilePath;
use std::str::FromStr;

use symbolon_cli_common::failure::{Error, local};
use symbolon_cli_common::output::say;
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::references::{MARK, PROXY, PathExpander, Surroundings, has_references};
use symbolon_cli_common::session::secret_path;
use symbolon_client::Client;
use symbolon_crypto::secret::SecretBytes;
use symbolon_values::dotenv;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use crate::proxy::ProxySpec;

/// A variable and the secret that it gets, written as `NAME=path/of/secret` or `NAME=path/of/secret#part`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binding {
    /// The name of the environment variable.
    pub name: String,
    /// The path of the secret.
    pub path: Path,
    /// The part of the secret's value to use, such as a JSON member or the host of a URL. `None` selects the whole
    /// value.
    pub(super) part: Option<String>,
}

impl Binding {
    /// Formats this mapping from an environment variable to a secret as an argument of `--env`: `NAME=PATH` or
    /// `NAME=PATH#PART`.
    pub fn to_argument(&self) -> String {
        let part: String = self
            .part
            .iter()
            .map(|part| format!("#{}", part.escape_debug()))
            .collect();
        format!("{}={}{part}", self.name, self.path)
    }

    /// Reads the value for this variable from the cluster.
    pub async fn read(&self, client: &Client, purpose: &str) -> Result<SecretBytes, Error> {
        let whole = crate::values::read_secret(client, &self.path, purpose).await?;
        match &self.part {
            Some(part) => symbolon_values::parts::extract_part(&self.path, whole.expose(), part),
            None => Ok(whole),
        }
    }
}

/// Checks that `name` can be the name of an environment variable.
pub(super) fn check_variable_name(name: &str) -> Result<(), String> {
    let has_valid_chars = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if name.is_empty() || !has_valid_chars || name.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(
            "a variable name may contain only letters, digits and _, and must not start with a digit".to_owned(),
        );
    }
    Ok(())
}

impl FromStr for Binding {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, path) = text.split_once('=').ok_or("write it as NAME=path/of/secret")?;
        check_variable_name(name)?;
        // A path never contains `#`.
        let (path, part) = match path.split_once('#') {
            Some((_, "")) => return Err("name a part after #, such as username".to_owned()),
            Some((path, part)) => (path, Some(part.to_owned())),
            None => (path, None),
        };
        let path = Path::parse(path).map_err(|error| error.to_string())?;
        Ok(Self {
            name: name.to_owned(),
            path,
            part,
        })
    }
}

/// The variables and proxied APIs that one `--env-file` defines.
#[derive(Default)]
pub struct EnvFileBindings {
    /// The variables whose values are secrets.
    pub variables: Vec<Binding>,
    pub(super) apis: Vec<ProxySpec>,
    /// The variables that refer to a proxied API, each with the path of its key.
    pub proxied: Vec<Binding>,
    /// The text of the file, if it is a `.env` file with references to secrets, such as `KEY=symbolon:prod/key`.
    pub text: Option<Zeroizing<String>>,
    /// The names of the variables with literal values, in a `.env` file that also has `symbolon:` references to
    /// secrets.
    pub(super) literal_names: Vec<String>,
}

/// Reads an `--env-file` with lines `NAME=path` or `proxy API=path`. Lines may have `export` and quotes as in a shell,
/// and `#` starts a comment.
///
/// The file is parsed as a `.env` file with literal values instead if it has a reference such as
/// `KEY=symbolon:prod/key`, or the line `# symbolon: keys are references`.
pub fn from_file(path: &FilePath) -> Result<EnvFileBindings, Error> {
    from_text(&dotenv::read(path)?, path)
}

/// Like [`from_file`], for the file's `text`.
pub(super) fn from_text(text: &str, path: &FilePath) -> Result<EnvFileBindings, Error> {
    if has_references(text) {
        return from_dotenv_text(text, path, &Surroundings::default());
    }
    let lines = (1..).zip(text.lines());
    let mut bindings = EnvFileBindings::default();
    for (number, line) in lines {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // Do not quote the line: it may hold a value, as most such files do.
        let line_error = |reason: String, hint: &str| {
            local(format!(
                "line {number} of {} does not name a secret: {reason}",
                path.display()
            ))
            .next(hint)
        };
        match line.strip_prefix("proxy ") {
            Some(api) => {
                let api = api.trim().parse();
                bindings
                    .apis
                    .push(api.map_err(|reason| line_error(reason, "write proxy API=path/of/secret"))?);
            }
            None => {
                let hint = &format!(
                    "write NAME=path/of/secret; a file with values needs the line '{MARK}', which symbolon import --move writes"
                );
                bindings
                    .variables
                    .push(parse_line(line).map_err(|reason| line_error(reason, hint))?);
            }
        }
    }
    Ok(bindings)
}

/// Parses the text of a `.env` file in which values such as `symbolon:prod/key` refer to secrets.
pub fn from_dotenv_text(text: &str, path: &FilePath, surroundings: &Surroundings) -> Result<EnvFileBindings, Error> {
    let file_error = |reason: String| {
        local(format!("{}: {reason}", path.display()))
            .next("write NAME=value, NAME=symbolon:path/of/secret, or NAME=symbolon:proxy:API=path/of/secret")
    };
    let (variables, proxied) =
        dotenv::parse_with_preset(text, Vec::new()).map_err(|error| file_error(error.message.clone()))?;
    let mut bindings = EnvFileBindings {
        text: Some(Zeroizing::new(text.to_owned())),
        ..EnvFileBindings::default()
    };
    for (line, api) in proxied {
        bindings.apis.push(
            api.parse()
                .map_err(|reason| file_error(format!("line {line}: {reason}")))?,
        );
    }

    let expander = PathExpander::new(text, surroundings)?;
    for variable in &variables {
        let name = variable.name.clone();
        let target = expander.target(variable).map_err(&file_error)?;
        bindings.variables.retain(|earlier| earlier.name != name);
        if let Some(api) = target.as_ref().and_then(|target| target.strip_prefix(PROXY)) {
            let api: ProxySpec = api.parse().map_err(|reason| file_error(format!("{name}: {reason}")))?;
            let (path, part) = (api.path.clone(), None);
            bindings.proxied.push(Binding { name, path, part });
            bindings.apis.push(api);
            continue;
        }
        match target.map(|path| format!("_={}", *path).parse()) {
            Some(Ok(binding)) => bindings.variables.push(Binding { name, ..binding }),
            Some(Err(_)) => return Err(file_error(format!("{name} does not refer to a valid path"))),
            None => bindings.literal_names.push(name),
        }
    }
    Ok(bindings)
}

fn parse_line(line: &str) -> Result<Binding, String> {
    let line = line.strip_prefix("export ").unwrap_or(line).trim_start();
    let (name, path) = line.split_once('=').ok_or("missing '='")?;
    let path = path.trim();
    let strip_quotes = |quote| path.strip_prefix(quote).and_then(|path| path.strip_suffix(quote));
    let path = strip_quotes('"').or_else(|| strip_quotes('\'')).unwrap_or(path);
    // Many values look like a short path, and a request for it would write the value into audit logs.
    if !path.contains('/') {
        return Err("a path in this file must contain at least one '/'".to_owned());
    }
    format!("{}={path}", name.trim()).parse()
}

/// Returns whether a secret from `--env-from` may set this variable, and warns if not. Variables that affect how the
/// command is found and started are replaced only if the user names them explicitly.
pub(super) fn may_set_from_folder((name, path): &(String, Path)) -> bool {
    let is_protected = symbolon_values::names::is_protected(name);
    if is_protected {
        say(&format!(
            "warning: {path} does not replace {name}, without which the command may not start; to replace it anyway: --env {name}={path}"
        ));
    }
    !is_protected
}

/// Lists the secrets in a folder, keyed by the name of the environment variable that each one sets.
pub async fn from_folder(client: &Client, folder: &str) -> Result<BTreeMap<String, Path>, Error> {
    let folder = secret_path(folder.trim_end_matches('/'))?;
    let warn = |warning: &str| say(&format!("warning: {warning}"));
    while_waiting("listing", symbolon_values::folder::variables(client, &folder, warn)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binding_has_a_variable_and_a_path() {
        let binding: Binding = "STRIPE_KEY=prod/stripe/key".parse().unwrap();
        assert_eq!(
            (binding.name.as_str(), binding.path.as_str()),
            ("STRIPE_KEY", "prod/stripe/key")
        );
        for invalid_binding in ["prod/stripe/key", "=a", "1A=a", "A B=a", "A=", "A=../b", "A=B"] {
            assert!(invalid_binding.parse::<Binding>().is_err(), "{invalid_binding}");
        }
    }

    #[test]
    fn a_file_is_read_as_people_save_it_and_a_value_in_it_is_not_repeated() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("app.env");
        let text = "\u{feff}# the keys of the app\r\n\r\nA=prod/a\r\n  export B = \"prod/b\"  \r\nproxy openai=prod/key\r\nC='prod/c'";
        std::fs::write(&file, text).unwrap();
        let bindings = from_file(&file).unwrap();
        assert_eq!(bindings.apis.len(), 1);
        let variables: Vec<(String, String)> = bindings
            .variables
            .into_iter()
            .map(|binding| (binding.name, binding.path.to_string()))
            .collect();
        let expected = [("A", "prod/a"), ("B", "prod/b"), ("C", "prod/c")];
        assert_eq!(
            variables,
            expected.map(|(name, path)| (name.to_owned(), path.to_owned()))
        );
        std::fs::write(&file, "A=prod/a\nKEY=sk_live_Hunter2\n").unwrap();
        let error = from_file(&file).err().unwrap().to_string();
        assert!(error.contains("line 2") && !error.contains("Hunter2"), "{error}");
        std::fs::write(&file, "KEY=sk-12345\n").unwrap();
        assert!(!from_file(&file).err().unwrap().to_string().contains("12345"));
    }
}
