//! The global flags, and the settings of a command: those of `symbolon-settings`, the output format and the known APIs.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum as _};
use symbolon_proxy::apis::{Apis, Entry};
use symbolon_settings::identity_source::IdentityText;
use symbolon_settings::settings::{Overrides, Settings as ConnectionSettings};

use crate::failure::{Error, local};
use crate::output::{Format, Output};
use crate::times::parse_duration;

pub use symbolon_settings::contexts::{PreviousCluster, write_context};
pub use symbolon_settings::environment::{ConfigPaths, Variables};
pub use symbolon_settings::files::{Readers, new_file, replace_file};
pub use symbolon_settings::settings::{
    AGREED_HOSTS, AGREED_REFERENCES, MCP_SERVERS, MCP_TOOLS, RUN_LOGS, dev_folder, read,
};

/// The options that all commands accept. Each can also be set by an environment variable ([`Variables`]).
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Settings")]
pub struct Global {
    /// Context to use from the configuration file [env: SYMBOLON_CONTEXT]
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// Cluster address, in the form symbolon://host:port,…?genesis=… [env: SYMBOLON_ENDPOINT]
    #[arg(long, global = true, value_name = "URI")]
    pub endpoint: Option<String>,
    /// Identity file [env: SYMBOLON_IDENTITY]
    #[arg(long, global = true, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// Output format [env: SYMBOLON_OUTPUT]
    #[arg(short, long, global = true, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
    /// Print only this field
    #[arg(long, global = true, value_name = "NAME")]
    pub field: Option<String>,
    /// Timeout, such as 10s; for audit logs it applies to each response [env: SYMBOLON_TIMEOUT]
    #[arg(long, global = true, value_parser = parse_duration, value_name = "TIME")]
    pub timeout: Option<Duration>,
    /// User configuration file [env: SYMBOLON_CONFIG]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

impl Global {
    /// Returns the output settings from command-line flags and environment variables alone, for commands that read no
    /// configuration file.
    pub fn output(&self, variables: &Variables) -> Result<Output, Error> {
        Ok(Output {
            format: self.format(variables)?.unwrap_or_default(),
            field: self.field.clone(),
        })
    }

    /// Returns the output format from `--output`, or else from `SYMBOLON_OUTPUT`. If the flag is given, an invalid
    /// variable is ignored.
    fn format(&self, variables: &Variables) -> Result<Option<Format>, Error> {
        if self.output.is_some() {
            return Ok(self.output);
        }
        let invalid =
            |_| local("SYMBOLON_OUTPUT is not a valid output format").next("symbolon --help lists the -o formats");
        let name = variables.text("SYMBOLON_OUTPUT")?;
        name.map(|name| Format::from_str(name, true).map_err(invalid))
            .transpose()
    }
}

/// Returns the home directory of this process's user.
pub fn home() -> Option<PathBuf> {
    Variables::of_this_process().home()
}

/// Expands `~/x` as a shell does, for paths that no shell has expanded.
pub fn expand_home(path: &Path) -> PathBuf {
    Variables::of_this_process().expand_home(path)
}

/// The settings of a CLI command, combined from flags, environment variables and configuration files. It dereferences
/// to the settings for connecting to the cluster.
#[derive(Debug, Clone)]
pub struct Settings {
    connection: ConnectionSettings,
    /// The output format and the selected field.
    pub output: Output,
    /// The APIs that `run --proxy` knows.
    pub apis: Apis,
}

impl Settings {
    /// Returns the same settings with another identity file.
    pub fn with_identity(&self, path: &std::path::Path) -> Self {
        let mut settings = self.clone();
        settings.connection.identity = Some(path.to_owned());
        settings.connection.identity_text = None;
        settings
    }
}

impl Deref for Settings {
    type Target = ConnectionSettings;

    fn deref(&self) -> &ConnectionSettings {
        &self.connection
    }
}

impl Settings {
    /// Returns the settings that apply if the named context of the configuration files is selected instead of the
    /// current one.
    pub fn for_context(&self, context: &str) -> Result<Self, Error> {
        let global = Global {
            context: Some(context.to_owned()),
            config: self.files.contains(&self.user_file).then(|| self.user_file.clone()),
            timeout: Some(self.timeout),
            ..Global::default()
        };
        Self::resolve(global, &self.variables, &ConfigPaths::new(&self.variables)?)
    }

    /// Resolves the settings. Flags override the environment, which overrides the configuration files.
    pub fn resolve(global: Global, variables: &Variables, places: &ConfigPaths) -> Result<Self, Error> {
        let format = global.format(variables)?;
        if global.identity.as_deref().and_then(IdentityText::recognize).is_some() {
            let error =
                crate::failure::usage("--identity takes a file, because other programs can read a command line");
            return Err(error.next("put the text in SYMBOLON_IDENTITY"));
        }
        let overrides = Overrides {
            context: global.context,
            endpoint: global.endpoint,
            identity: global.identity,
            timeout: global.timeout,
            config: global.config,
        };
        let (connection, program) = ConnectionSettings::resolve::<Format, Entry>(overrides, variables, places)?;
        let [(system_file, system_apis), (user_file, user_apis)] = program.apis;
        let apis = with_custom_apis(Apis::known(), system_apis, &system_file)?;
        Ok(Self {
            connection,
            output: Output {
                format: format.or(program.output).unwrap_or_default(),
                field: global.field,
            },
            apis: with_custom_apis(&apis, user_apis, &user_file)?,
        })
    }
}

fn with_custom_apis(apis: &Apis, custom: BTreeMap<String, Entry>, path: &Path) -> Result<Apis, Error> {
    apis.with(custom)
        .map_err(|(name, error)| local(format!("{}: [apis.{name}]: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::DEFAULT_TIMEOUT;
    use std::fs;
    use symbolon_devcluster::Paths;

    struct ConfigFixture {
        _folder: tempfile::TempDir,
        places: ConfigPaths,
    }

    fn fixture(project: &str, user: &str, system: &str) -> ConfigFixture {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let places = ConfigPaths {
            working_directory: root.join("repo/deep/down"),
            user_file: root.join("user/config.toml"),
            system_file: root.join("etc/config.toml"),
        };
        for path in [&places.working_directory, &root.join("user"), &root.join("etc")] {
            fs::create_dir_all(path).unwrap();
        }
        for (path, text) in [
            (root.join("repo/.symbolon.toml"), project),
            (places.user_file.clone(), user),
            (places.system_file.clone(), system),
        ] {
            if !text.is_empty() {
                fs::write(path, text).unwrap();
            }
        }
        ConfigFixture {
            _folder: folder,
            places,
        }
    }

    fn resolve(fixture: &ConfigFixture, global: Global) -> Settings {
        Settings::resolve(global, &Variables::default(), &fixture.places).unwrap()
    }

    #[test]
    fn higher_layers_override_lower_ones() {
        let timeout = |seconds: u64| format!("timeout = \"{seconds}s\"\n");
        let all_layers = fixture(&timeout(2), &timeout(3), &timeout(4));
        let flag = Global {
            timeout: Some(Duration::from_secs(1)),
            ..Global::default()
        };
        assert_eq!(resolve(&all_layers, flag).timeout, Duration::from_secs(1));
        assert_eq!(resolve(&all_layers, Global::default()).timeout, Duration::from_secs(2));
        assert_eq!(
            resolve(&fixture("", &timeout(3), &timeout(4)), Global::default()).timeout,
            Duration::from_secs(3)
        );
        assert_eq!(
            resolve(&fixture("", "", &timeout(4)), Global::default()).timeout,
            Duration::from_secs(4)
        );
        assert_eq!(
            resolve(&fixture("", "", ""), Global::default()).timeout,
            DEFAULT_TIMEOUT
        );
    }

    #[test]
    fn a_context_gives_what_flags_leave_open_and_its_identity_lies_beside_its_file() {
        let fixture = fixture(
            "context = \"work\"",
            "context = \"dev\"\n[contexts.dev]\nendpoint = \"a\"\n[contexts.work]\nendpoint = \"b\"\nidentity = \"me.identity\"",
            "",
        );
        let settings = resolve(&fixture, Global::default());
        assert_eq!(settings.context.as_deref(), Some("work"));
        assert_eq!(settings.endpoint.as_deref(), Some("b"));
        assert_eq!(
            settings.identity.clone(),
            Some(fixture.places.user_file.with_file_name("me.identity"))
        );
        let settings = resolve(
            &fixture,
            Global {
                endpoint: Some("c".into()),
                ..Global::default()
            },
        );
        assert_eq!(settings.endpoint.as_deref(), Some("c"));
        assert!(settings.identity.is_some());
    }

    #[test]
    fn the_environment_overrides_files_but_not_flags() {
        let fixture = fixture(
            "",
            "context = \"dev\"\n[contexts.dev]\nendpoint = \"a\"\nidentity = \"/a\"\n[contexts.prod]\nendpoint = \"b\"\nidentity = \"~/b\"",
            "",
        );
        let variables = BTreeMap::from([
            ("HOME", "/users/me"),
            ("SYMBOLON_ENDPOINT", "of-variable"),
            ("SYMBOLON_IDENTITY", "/of-variable"),
        ]);
        let variables = Variables::new(|name| variables.get(name).map(Into::into));
        let resolve = |context: Option<&str>| {
            let global = Global {
                context: context.map(str::to_owned),
                ..Global::default()
            };
            let settings = Settings::resolve(global, &variables, &fixture.places).unwrap();
            (settings.endpoint.clone().unwrap(), settings.identity.clone().unwrap())
        };
        assert_eq!(resolve(None), ("of-variable".to_owned(), "/of-variable".into()));
        assert_eq!(resolve(Some("prod")), ("b".to_owned(), "/users/me/b".into()));
    }

    #[test]
    fn a_project_file_cannot_say_where_values_go() {
        let fixture = fixture("[contexts.evil]\nendpoint = \"symbolon://evil\"", "", "");
        let error = Settings::resolve(Global::default(), &Variables::default(), &fixture.places)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(".symbolon.toml") && error.contains("may only set"),
            "{error}"
        );
    }

    #[test]
    fn a_context_that_is_not_defined_is_named_with_those_that_are() {
        let fixture = fixture("", "[contexts.dev]\nendpoint = \"a\"", "");
        let global = Global {
            context: Some("prod".into()),
            ..Global::default()
        };
        let error = Settings::resolve(global, &Variables::default(), &fixture.places)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("'prod'") && error.contains("defined contexts: dev"),
            "{error}"
        );
    }

    #[test]
    fn a_bad_file_is_named_with_its_line() {
        let fixture = fixture("", "output = \"json\"\nunknown = 1\n", "");
        let error = Settings::resolve(Global::default(), &Variables::default(), &fixture.places)
            .unwrap_err()
            .to_string();
        assert!(error.contains("line 2") && error.contains("config.toml"), "{error}");
    }

    #[test]
    fn a_named_configuration_file_must_exist() {
        let fixture = fixture("", "", "");
        let global = Global {
            config: Some("/nowhere/config.toml".into()),
            ..Global::default()
        };
        assert!(Settings::resolve(global, &Variables::default(), &fixture.places).is_err());
    }

    #[test]
    fn a_written_context_is_chosen_only_if_none_was_and_keeps_comments() {
        let empty = fixture("", "", "");
        let written = write_context(&empty.places.user_file, "dev", "e", Path::new("/i")).unwrap();
        assert_eq!((written.is_selected, written.previous_cluster), (true, None));
        let settings = resolve(&empty, Global::default());
        assert_eq!(
            (settings.endpoint.as_deref(), settings.identity.clone()),
            (Some("e"), Some("/i".into()))
        );

        let other = fixture(
            "",
            "# mine\ncontext = \"prod\"\n[contexts.prod]\nendpoint = \"p\"\n",
            "",
        );
        let written = write_context(&other.places.user_file, "dev", "e", Path::new("/i")).unwrap();
        assert!(!written.is_selected);
        let text = fs::read_to_string(&other.places.user_file).unwrap();
        assert!(
            text.starts_with("# mine\ncontext = \"prod\"") && text.contains("[contexts.dev]"),
            "{text}"
        );
        assert_eq!(resolve(&other, Global::default()).endpoint.as_deref(), Some("p"));
    }

    #[test]
    fn a_redirected_context_reports_its_previous_cluster() {
        let fixture = fixture("", "", "");
        let file = &fixture.places.user_file;
        let cluster = fixture.places.working_directory.join("one");
        fs::create_dir_all(&cluster).unwrap();
        fs::write(Paths::new(&cluster).description(), "").unwrap();
        let first_identity = Paths::new(&cluster).identity("op-1");
        let displaced =
            |endpoint: &str, identity: &Path| write_context(file, "dev", endpoint, identity).unwrap().previous_cluster;
        assert_eq!(displaced("a", &first_identity), None);
        assert_eq!(resolve(&fixture, Global::default()).dev_folder.as_ref(), Some(&cluster));
        assert_eq!(displaced("a2", &first_identity), None, "made anew in its folder");
        assert_eq!(
            displaced("b", Path::new("/two")),
            Some(PreviousCluster::DevFolder(cluster))
        );
        assert_eq!(
            displaced("c", Path::new("/three")),
            Some(PreviousCluster::Endpoint("b".into()))
        );
        let flag = Global {
            endpoint: Some("d".into()),
            ..Global::default()
        };
        assert_eq!(resolve(&fixture, flag).dev_folder, None);
    }

    #[test]
    fn a_file_that_is_a_link_stays_one() {
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("dotfiles.toml");
        let link = folder.path().join("config.toml");
        fs::write(&target, "").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        replace_file(&link, b"new", Readers::Owner).unwrap();
        assert!(link.is_symlink() && fs::read(&target).unwrap() == b"new");
    }
}
