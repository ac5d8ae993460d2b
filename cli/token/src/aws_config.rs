//! Keeps the credentials in `~/.aws/config` from taking precedence over a token.
//!
//! The AWS CLI prefers the default profile's `role_arn` to a token in the environment. The JavaScript SDK also prefers
//! its keys, its `credential_process` and its SSO login. The program would then silently act as someone else.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use symbolon_cli_common::failure::{Error, file, usage};
use symbolon_cli_common::output::say;
use symbolon_cli_common::settings::home;

/// The beginnings of the names of the settings with which a profile gets credentials.
const CREDENTIAL_SETTINGS: [&str; 10] = [
    "aws_access_key_id",
    "aws_secret_access_key",
    "aws_security_token",
    "aws_session_token",
    "credential_",
    "login_session",
    "role_arn",
    "source_profile",
    "sso_",
    "web_identity_token_file",
];

/// The AWS configuration that a program with a token gets.
pub(crate) enum AwsConfig {
    /// The user's own file, which gives the program no credentials.
    Unchanged(PathBuf),
    /// The text of that file, without the credentials of the default profile.
    Filtered(String),
}

impl AwsConfig {
    /// Reads the user's configuration. `is_hidden` says whether a file appears empty to the program.
    pub(crate) fn read(is_hidden: impl Fn(&Path) -> bool) -> Result<Self, Error> {
        let path = config_path()?;
        let is_unreadable = |kind| {
            use ErrorKind::{IsADirectory, NotADirectory, NotFound, PermissionDenied};
            matches!(kind, NotFound | NotADirectory | IsADirectory | PermissionDenied)
        };
        let bytes = match read_unless_hidden(&path, is_hidden) {
            // The program cannot read the file either.
            Err(error) if is_unreadable(error.kind()) => return Ok(Self::Unchanged(path)),
            result => result.map_err(|error| file(&path, &error))?,
        };
        let Some(text) = without_default_credentials(&String::from_utf8_lossy(&bytes)) else {
            return Ok(Self::Unchanged(path));
        };
        say(&format!(
            "note: the command does not get the credentials of the default profile in {}, which would take precedence \
             over its token",
            path.display()
        ));
        Ok(Self::Filtered(text))
    }
}

/// Returns the content of a file as the program would see it.
fn read_unless_hidden(path: &Path, is_hidden: impl Fn(&Path) -> bool) -> io::Result<Vec<u8>> {
    let mut opened = File::open(path)?;
    // The open file is checked too, because a sandboxed program could have pointed `path` elsewhere for a moment.
    let opened_path = std::fs::read_link(format!("/proc/self/fd/{}", opened.as_raw_fd()));
    let mut bytes = Vec::new();
    if !is_hidden(path) && !opened_path.is_ok_and(|opened_path| is_hidden(&opened_path)) {
        opened.read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// Returns the absolute path of the user's AWS configuration, which need not exist.
fn config_path() -> Result<PathBuf, Error> {
    let configured = std::env::var_os("AWS_CONFIG_FILE").filter(|path| !path.is_empty());
    let path = PathBuf::from(configured.unwrap_or_else(|| "~/.aws/config".into()));
    // Some SDKs expand variables in the path and others do not, so there would be two files to check.
    if path.to_string_lossy().contains('$') {
        return Err(usage("AWS_CONFIG_FILE contains a '$'").next("set it to the path itself, without variables"));
    }
    match path.strip_prefix("~") {
        Ok(relative_path) => Ok(home().map_or_else(|| "/dev/null".into(), |home| home.join(relative_path))),
        Err(_) => std::path::absolute(&path).map_err(|error| file(&path, &error)),
    }
}

/// Returns `config` without the credentials of the default profile, or `None` if that profile has none.
fn without_default_credentials(config: &str) -> Option<String> {
    let mut kept_text = String::new();
    let mut has_credentials = false;
    let mut is_in_default_profile = false;
    // The indentation of the setting that is being dropped. A line that is indented further continues it.
    let mut dropped_indent = None;
    // The indentation of the section's latest setting. Python takes a header that is indented further for a value.
    let mut setting_indent = None;
    for line in config.trim_start_matches('\u{feff}').split(['\r', '\n']) {
        let content = line.trim_start().to_ascii_lowercase();
        let indent = line.len() - content.len();
        if content.is_empty() || content.starts_with(['#', ';']) {
            continue;
        }
        let header = content.strip_prefix('[');
        let is_continuation = setting_indent.is_some_and(|setting_indent| indent > setting_indent);
        let starts_section = !is_continuation && header.is_some_and(|header| header.rfind(']') > Some(0));
        if !is_continuation {
            setting_indent = (!starts_section).then_some(indent);
        }
        if let Some(header) = header {
            // The default profile ends only at a line that every parser takes for a header.
            is_in_default_profile = is_default_profile(header) || (is_in_default_profile && !starts_section);
        } else if dropped_indent.is_some_and(|dropped_indent| indent > dropped_indent) {
            continue;
        } else if is_in_default_profile && CREDENTIAL_SETTINGS.iter().any(|prefix| content.starts_with(prefix)) {
            has_credentials = true;
            dropped_indent = Some(indent);
            continue;
        }
        dropped_indent = None;
        kept_text.extend([line, "\n"]);
    }
    has_credentials.then_some(kept_text)
}

/// Returns whether a section is the default profile. `header` is the text after its `[`, in lower case. This includes
/// `[DEFAULT]`, whose settings Python's parser adds to every profile. The AWS CLI accepts any first word that begins
/// with `profile`, and quotes as in a shell.
fn is_default_profile(header: &str) -> bool {
    // Parsers differ in whether the first or the last bracket ends the name.
    let mut names = header.match_indices(']').map(|(end, _)| &header[..end]);
    let is_default = |word: &str| word.replace(['"', '\'', '\\'], "") == "default";
    names.any(|name| match name.split_whitespace().collect::<Vec<_>>()[..] {
        [name] | ["profile", name] => is_default(name),
        [] | ["profile", ..] => false,
        [kind, .., name] => kind.starts_with("profile") && is_default(name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_whose_default_profile_has_no_credentials_is_left_alone() {
        for config in [
            "",
            "[profile admin] ; not [profile default]\nrole_arn = x\n",
            "  [default]\n  region = x\n  [profile \"my default\"]\n  role_arn = x\n",
            "[sso-session default]\nsso_region = x\n",
            "[default]\nmfa_serial = x\n# role_arn = x\n",
            "[default]\nregion = eu-west-1\n[profile admin]\nrole_arn = x\n",
        ] {
            assert_eq!(without_default_credentials(config), None, "{config}");
        }
    }

    #[test]
    fn other_settings_and_profiles_are_kept() {
        let rest = "s3 =\n  addressing_style = path\n[profile admin]\nrole_arn = x\n";
        let config = format!("[default]\ncredential_process = login\n  --as admin\n{rest}");
        assert_eq!(without_default_credentials(&config), Some(format!("[default]\n{rest}")));
    }

    #[test]
    fn credentials_are_found_however_the_file_is_written() {
        for config in [
            "\u{feff}[default]\r\nregion=x\r\nROLE_ARN=admin\r\n",
            "[ profile  default ] ; mine\n  sso_session: admin\n  region=x",
            "[profile \"default\"]\nregion=x\n\taws_access_key_id = admin\n",
            "[profiles default]\nregion=x\nrole_arn = admin\n",
            "[profile de\\fault]\nregion=x\nrole_arn = admin\n",
            "[profile\"a b\" default]\nregion=x\nrole_arn = admin\n",
            "[default]\nregion=x\n  [prod]\nrole_arn = admin\n",
            "[default]\nregion=x\n[y = 1\nrole_arn = admin\n",
            "[profile] default]\nregion=x\nrole_arn = admin\n",
            "[default]\rregion=x\rrole_arn = admin\r",
            "[DEFAULT]\nrole_arn = admin\n[default]\nregion=x\n",
        ] {
            let text = without_default_credentials(config).unwrap();
            assert!(text.contains("region=x") && !text.contains("admin"), "{text}");
        }
    }
}
