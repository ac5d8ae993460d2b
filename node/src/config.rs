//! The node's configuration, which is one TOML file. Every setting is checked before anything starts.
//! `node/deploy/node.toml` is the reference.

use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use symbolon_consensus::limits::MARK_ENTRIES_MAX;
use symbolon_node_core::AuditMode;

/// The maximum size of a configuration file.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The reason why a configuration is rejected. Each message says where the error is and what to write instead.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file cannot be read.
    #[error("{}: {reason}", path.display())]
    Unreadable {
        /// The configuration file.
        path: PathBuf,
        /// The underlying I/O error.
        reason: std::io::Error,
    },
    /// The file is too large to be a configuration.
    #[error("{} is larger than {FILE_BYTES_MAX} bytes", path.display())]
    TooLarge {
        /// The configuration file.
        path: PathBuf,
    },
    /// The file is not TOML, or a setting is unknown, missing or of the wrong type. The message shows the line.
    #[error("{}: {reason}", path.display())]
    Syntax {
        /// The configuration file.
        path: PathBuf,
        /// The parser's error, with line and column.
        reason: Box<toml::de::Error>,
    },
    /// The configuration cannot be printed as TOML, because a path is not valid UTF-8.
    #[error("{}: {reason}", path.display())]
    Unwritable {
        /// The configuration file.
        path: PathBuf,
        /// The serializer's error.
        reason: Box<toml::ser::Error>,
    },
    /// A setting with an invalid value, or one that conflicts with another setting.
    #[error("{}: {setting}: {problem}", path.display())]
    Setting {
        /// The configuration file.
        path: PathBuf,
        /// The setting's name.
        setting: &'static str,
        /// A description of the problem and of the valid values.
        problem: &'static str,
    },
}

/// The configuration of one node.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// This node's index in the roster, from 1.
    pub(crate) node: u16,
    /// The data directory, which holds the database and the wrapped keys. Nothing else may be stored there.
    pub(crate) data: PathBuf,
    /// The UDP address on which the node listens.
    pub(crate) listen: SocketAddr,
    /// The node's address in the roster, at which others reach it.
    pub(crate) address: Option<String>,
    /// The node's region. No region may hold t nodes.
    pub(crate) region: String,
    /// The path of the signed genesis roster. It is unset only until the cluster is created.
    pub(crate) genesis: Option<PathBuf>,
    /// The address of the cluster, as clients use it. A node that joins a running cluster sets this instead of
    /// `genesis`. If both are set, the hosts in this address are used to find nodes that have moved.
    pub(crate) cluster: Option<String>,
    /// Whether an audit log entry must be synced to disk, or only written, before the fragment is sent to the client.
    #[serde(default)]
    pub(crate) audit: AuditMode,
    /// The archive for old audit entries. Without it, all entries stay in the database.
    pub(crate) archive: Option<ArchiveConfig>,
    /// The method that unseals the node's keys after a start.
    #[serde(default)]
    pub(crate) unseal: Unseal,
    /// The longest round trip between two nodes, in milliseconds. A higher value makes elections take longer.
    #[serde(default = "default_round_trip_ms")]
    pub(crate) round_trip_ms: u64,
    /// The HSM token that is the node's root of trust.
    pub(crate) token: TokenConfig,
    /// The HTTP listener for health checks and metrics.
    pub(crate) http: Option<HttpConfig>,
    /// The log format and level.
    #[serde(default)]
    pub(crate) log: LogConfig,
    /// The number of runtime worker threads.
    #[serde(default = "default_threads")]
    pub(crate) threads: usize,
    /// The number of log entries between two snapshots.
    #[serde(default = "default_snapshot_entries")]
    pub(crate) snapshot_entries: u64,
    /// The amount of new log data, in MiB, that triggers a snapshot even before `snapshot_entries` is reached. About
    /// the same amount of older log data is kept after a snapshot.
    #[serde(default = "default_snapshot_mib")]
    pub(crate) snapshot_mib: u64,
    /// The free space on the data disk below which the node accepts no writes, in MiB.
    #[serde(default = "default_reserve_mib")]
    pub(crate) reserve_mib: u64,
    /// Whether this is a development node, which allows a software token and core dumps, and does not lock its memory.
    #[serde(default)]
    pub(crate) development: bool,
}

fn default_threads() -> usize {
    2
}

fn default_round_trip_ms() -> u64 {
    75
}

fn default_reserve_mib() -> u64 {
    256
}

fn default_patience_ms() -> u64 {
    crate::token_probe::DEFAULT_TOKEN_TIMEOUT_MS
}

fn default_snapshot_entries() -> u64 {
    100_000
}

fn default_snapshot_mib() -> u64 {
    256
}

/// The method that unseals a node's keys after a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Unseal {
    /// The HSM token alone unseals the node.
    #[default]
    Token,
    /// Unsealing needs the HSM token and a quorum of operators.
    Quorum,
}

/// The settings of the archive for old audit entries.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ArchiveConfig {
    /// The archive's directory. Its files may be moved away and back.
    pub(crate) folder: PathBuf,
    /// How long entries stay in the database.
    pub(crate) keep: Retention,
}

/// A retention period in whole seconds, minutes, hours or days, such as `90d`.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Retention {
    text: String,
    time: Duration,
}

impl TryFrom<String> for Retention {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let seconds = match text.chars().last() {
            Some('s') => 1,
            Some('m') => 60,
            Some('h') => 3_600,
            Some('d') => 86_400,
            _ => 0,
        };
        let count = text
            .get(..text.len().saturating_sub(1))
            .and_then(|count| count.parse::<u32>().ok());
        match count.filter(|count| *count > 0 && seconds > 0) {
            Some(count) => Ok(Self {
                time: Duration::from_secs(u64::from(count) * seconds),
                text,
            }),
            None => Err("a duration is a number followed by s, m, h or d, such as 90d"),
        }
    }
}

impl From<Retention> for String {
    fn from(retention: Retention) -> Self {
        retention.text
    }
}

impl Retention {
    pub(crate) fn duration(&self) -> Duration {
        self.time
    }
}

/// The settings of the HSM token that is the node's root of trust.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields, tag = "kind", rename_all = "lowercase")]
pub(crate) enum TokenConfig {
    /// A PKCS#11 token.
    Pkcs11 {
        /// The path of the PKCS#11 module.
        module: PathBuf,
        /// The label of the HSM token.
        #[serde(default)]
        label: Option<String>,
        /// The token's serial number, for when several tokens have the same label.
        #[serde(default)]
        serial: Option<String>,
        /// A file that holds the PIN; keep it on other media than `data`.
        pin_file: Option<PathBuf>,
        /// The name of a systemd credential that holds the PIN.
        pin_credential: Option<String>,
        /// How long the token may be unresponsive before the node seals itself, in milliseconds.
        #[serde(default = "default_patience_ms")]
        patience_ms: u64,
    },
    /// A software token that stores its keys in files, for development.
    Software {
        /// The directory that holds the key files.
        folder: PathBuf,
    },
}

/// The settings of the HTTP listener for health checks and metrics.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HttpConfig {
    /// The TCP address to listen on. Nothing secret is served.
    pub(crate) listen: SocketAddr,
}

/// The log settings. Logs always go to standard error.
#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LogConfig {
    /// The log format: `text` or `json`.
    #[serde(default)]
    pub(crate) format: LogFormat,
    /// The log level: `error`, `warn`, `info`, `debug` or `trace`.
    #[serde(default = "default_level")]
    pub(crate) level: LogLevel,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            format: LogFormat::Text,
            level: default_level(),
        }
    }
}

fn default_level() -> LogLevel {
    LogLevel::Info
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// The verbosity of the node's diagnostic logging.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl TokenConfig {
    /// Returns how long the HSM token may be unresponsive before the node seals itself.
    pub(crate) fn unresponsive_timeout(&self) -> Duration {
        Duration::from_millis(match self {
            Self::Pkcs11 { patience_ms, .. } => *patience_ms,
            Self::Software { .. } => default_patience_ms(),
        })
    }
}

impl Config {
    /// Returns [`Config::snapshot_mib`] in bytes.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot_mib << 20
    }

    /// Reads and checks a file. Relative paths are resolved from the file's directory.
    pub(crate) fn read(path: &Path) -> Result<Self, ConfigError> {
        Self::read_with_text(path).map(|(config, _)| config)
    }

    /// Reads and checks a file, and returns all effective settings as TOML, with defaults marked.
    pub(crate) fn effective_settings(path: &Path) -> Result<String, ConfigError> {
        Self::effective_settings_of(path, &Self::read_with_text(path)?.1)
    }

    /// Returns the effective settings of `text` as TOML, as if the file `path` contained it.
    pub(crate) fn effective_settings_of(path: &Path, text: &str) -> Result<String, ConfigError> {
        let config = Self::parse(path, text)?;
        let syntax_error = |reason| ConfigError::Syntax {
            path: path.to_owned(),
            reason: Box::new(reason),
        };
        let explicit: toml::Table = toml::from_str(text).map_err(syntax_error)?;
        config
            .to_annotated_toml(&explicit)
            .map_err(|reason| ConfigError::Unwritable {
                path: path.to_owned(),
                reason: Box::new(reason),
            })
    }

    fn to_annotated_toml(&self, explicit: &toml::Table) -> Result<String, toml::ser::Error> {
        let mut table = toml::Table::try_from(self)?;
        table
            .entry("address")
            .or_insert_with(|| self.advertised_address().into());
        let empty_table = toml::Table::new();
        let mut plain = String::new();
        let mut nested = String::new();
        for (name, value) in &table {
            let toml::Value::Table(inner) = value else {
                plain.push_str(&format_setting(name, value, explicit));
                continue;
            };
            nested.push_str(&format!("\n[{name}]\n"));
            let explicit = explicit
                .get(name)
                .and_then(toml::Value::as_table)
                .unwrap_or(&empty_table);
            nested.extend(inner.iter().map(|(name, value)| format_setting(name, value, explicit)));
        }
        Ok(plain + &nested)
    }

    fn read_with_text(path: &Path) -> Result<(Self, String), ConfigError> {
        let unreadable = |reason| ConfigError::Unreadable {
            path: path.to_owned(),
            reason,
        };
        if std::fs::metadata(path).map_err(unreadable)?.len() > FILE_BYTES_MAX {
            return Err(ConfigError::TooLarge { path: path.to_owned() });
        }
        let bytes = std::fs::read(path).map_err(unreadable)?;
        let text = String::from_utf8(bytes)
            .map_err(|_| unreadable(std::io::Error::other("it is not UTF-8 text; save it as UTF-8")))?;
        // Windows editors begin a file with a byte order mark.
        let text = text.trim_start_matches('\u{feff}').to_owned();
        Ok((Self::parse(path, &text)?, text))
    }

    /// Parses and checks the text of the file `path`.
    pub(crate) fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        let mut config: Self = toml::from_str(text).map_err(|reason| ConfigError::Syntax {
            path: path.to_owned(),
            reason: Box::new(reason),
        })?;
        config.resolve_paths(path.parent().unwrap_or(Path::new(".")));
        match config.find_invalid_setting() {
            Some((setting, problem)) => Err(ConfigError::Setting {
                path: path.to_owned(),
                setting,
                problem,
            }),
            None => Ok(config),
        }
    }

    fn resolve_paths(&mut self, directory: &Path) {
        let resolve_path = |path: &mut PathBuf| *path = directory.join(&*path);
        resolve_path(&mut self.data);
        self.genesis.as_mut().map(resolve_path);
        self.archive
            .as_mut()
            .map(|archive| &mut archive.folder)
            .map(resolve_path);
        match &mut self.token {
            TokenConfig::Pkcs11 { pin_file, .. } => {
                pin_file.as_mut().map(resolve_path);
            }
            TokenConfig::Software { folder } => resolve_path(folder),
        }
    }

    /// Returns warnings about problems that would affect a start on this machine: missing files, and a PIN file that
    /// other users may read.
    pub(crate) fn startup_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut check_exists = |setting: &str, path: &Path| match std::fs::metadata(path) {
            Ok(metadata) => Some(metadata),
            Err(reason) => {
                warnings.push(format!("{setting} = {}: {reason}", path.display()));
                None
            }
        };
        if let Some(genesis) = &self.genesis {
            check_exists("genesis", genesis);
        }
        match &self.token {
            TokenConfig::Pkcs11 { module, pin_file, .. } => {
                check_exists("token.module", module);
                let pin = pin_file
                    .as_ref()
                    .and_then(|file| Some((file, check_exists("token.pin_file", file)?)));
                if let Some((file, pin_metadata)) = pin
                    && pin_metadata.mode() & 0o077 != 0
                {
                    let mode = pin_metadata.mode() & 0o777;
                    warnings.push(format!(
                        "token.pin_file = {}: readable by other users (mode {mode:o}); chmod 600",
                        file.display()
                    ));
                }
            }
            TokenConfig::Software { folder } => {
                check_exists("token.folder", folder);
            }
        }
        if let Some(archive) = &self.archive
            && !archive.folder.exists()
            && self.data.join(crate::backup::STORE_DIR).exists()
        {
            warnings.push(format!(
                "archive.folder = {}: it is missing; put it back, or create it for the node's user",
                archive.folder.display()
            ));
        }
        warnings.extend(crate::ownership::unknown_owner_warning(self));
        warnings.extend(crate::ownership::archive_warning(self));
        warnings.extend(crate::backup::replaced_data(&self.data).map(|directory| {
            format!(
                "{} holds data that a restore has replaced, with the keys and destroyed values of that time; delete it \
                 once symbolon status has no warning",
                directory.display()
            )
        }));
        warnings
    }

    /// Returns the name of the first invalid setting, and a description of its valid values.
    fn find_invalid_setting(&self) -> Option<(&'static str, &'static str)> {
        if self.node == 0 {
            return Some(("node", "indices start at 1"));
        }
        let is_address = |address: &String| {
            let parts = address.rsplit_once(':');
            parts.is_some_and(|(host, port)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok())
        };
        if self.address.as_ref().is_some_and(|address| !is_address(address)) {
            return Some(("address", "expected the HOST:PORT at which others reach this node"));
        }
        if self.region.is_empty() || self.region.len() > symbolon_wire::limits::TEXT_BYTES_MAX {
            return Some(("region", "set this node's region, in 1 to 256 bytes"));
        }
        if let Some(Err(_)) = self.cluster.as_deref().map(symbolon_client::Endpoint::parse) {
            return Some((
                "cluster",
                "the address of the running cluster: symbolon://HOST:PORT,…?genesis=…",
            ));
        }
        if self.threads == 0 || self.threads > 256 {
            return Some(("threads", "must be between 1 and 256"));
        }
        if !(1..=1_000).contains(&self.round_trip_ms) {
            return Some((
                "round_trip_ms",
                "must be between 1 and 1000: slightly more than the `ping` time to the farthest node",
            ));
        }
        let entries_min = if self.development { 50 } else { 1_000 };
        if !(entries_min..=MARK_ENTRIES_MAX).contains(&self.snapshot_entries) {
            return Some((
                "snapshot_entries",
                "must be between 1000 and 100000, or from 50 with `development = true`: each snapshot reads all \
                 records, and beyond two snapshots other nodes can no longer tell what a node's log was",
            ));
        }
        let mib_min = if self.development { 1 } else { 16 };
        if !(mib_min..=16_384).contains(&self.snapshot_mib) {
            return Some((
                "snapshot_mib",
                "must be between 16 and 16384, or from 1 with `development = true`: each snapshot reads all records",
            ));
        }
        if !(64..=64 << 20).contains(&self.reserve_mib) {
            return Some(("reserve_mib", "must be between 64 and 67108864"));
        }
        if self
            .archive
            .as_ref()
            .is_some_and(|archive| archive.folder.starts_with(&self.data))
        {
            return Some((
                "archive.folder",
                "must be a directory outside `data`: nothing else may be stored there",
            ));
        }
        match &self.token {
            TokenConfig::Pkcs11 { patience_ms, .. } if !(1_000..=60_000).contains(patience_ms) => {
                Some(("token.patience_ms", "must be between 1000 and 60000"))
            }
            TokenConfig::Software { .. } if !self.development => Some((
                "token.kind",
                "a software token is for development; set `development = true` or use pkcs11",
            )),
            TokenConfig::Pkcs11 { label, serial, .. } if label.is_some() == serial.is_some() => {
                Some(("token", "set `label` or `serial` to select one of the module's tokens"))
            }
            TokenConfig::Pkcs11 {
                pin_file: None,
                pin_credential: None,
                ..
            } => Some(("token", "set `pin_file` or `pin_credential`")),
            TokenConfig::Pkcs11 {
                pin_file: Some(_),
                pin_credential: Some(_),
                ..
            } => Some(("token", "set `pin_file` or `pin_credential`, not both")),
            TokenConfig::Pkcs11 {
                pin_file: Some(pin), ..
            } if pin.starts_with(&self.data) => Some((
                "token.pin_file",
                "the PIN must not be stored with the data that it protects",
            )),
            _ => None,
        }
    }

    /// Returns the address at which others reach this node.
    pub(crate) fn advertised_address(&self) -> String {
        self.address.clone().unwrap_or_else(|| self.listen.to_string())
    }
}

/// Formats `name = value`, marked as a default if the file does not set it.
fn format_setting(name: &str, value: &toml::Value, explicit: &toml::Table) -> String {
    let suffix = if explicit.contains_key(name) {
        ""
    } else {
        "   # default"
    };
    format!("{name} = {value}{suffix}\n")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn what_is_in_force_is_shown_as_a_file_with_its_defaults_marked() {
        let text = "node = 1\ndata = \"/data\"\nlisten = \"127.0.0.1:7601\"\nregion = \"north\"\naudit = \"durable\"\n\
                    development = true\n[token]\nkind = \"software\"\nfolder = \"/keys\"\n";
        let to_annotated_toml = |text: &str| {
            let config: Config = toml::from_str(text).unwrap();
            config.to_annotated_toml(&toml::from_str(text).unwrap()).unwrap()
        };
        let output = to_annotated_toml(text);
        for expected in [
            "data = \"/data\"\n",
            "address = \"127.0.0.1:7601\"   # default\n",
            "audit = \"durable\"\n",
            "threads = 2   # default\n",
            "\n[log]\nformat = \"text\"   # default\nlevel = \"info\"   # default\n",
            "\n[token]\nfolder = \"/keys\"\nkind = \"software\"\n",
        ] {
            assert!(output.contains(expected), "{expected} is not in\n{output}");
        }
        let reparsed = to_annotated_toml(&output);
        assert_eq!(
            reparsed,
            output.replace("   # default", ""),
            "what is shown is a file itself"
        );
    }

    #[test]
    fn files_that_are_not_there_and_a_pin_that_others_may_read_are_told_before_a_start() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let pin = folder.path().join("pin");
        std::fs::write(&pin, "1234").unwrap();
        std::fs::set_permissions(&pin, std::fs::Permissions::from_mode(0o644)).unwrap();
        let text = format!(
            "node = 1\ndata = \"/data\"\nlisten = \"127.0.0.1:7601\"\nregion = \"north\"\ngenesis = \"/nowhere/g\"\n\
             [token]\nkind = \"pkcs11\"\nmodule = \"/nowhere/m\"\nlabel = \"x\"\npin_file = \"{}\"\n",
            pin.display()
        );
        let config: Config = toml::from_str(&text).unwrap();
        let warnings = config.startup_warnings();
        for (warning, expected) in warnings.iter().zip(["/nowhere/g", "/nowhere/m", "mode 644"]) {
            assert!(warning.contains(expected), "{warnings:?}");
        }
        assert_eq!(warnings.len(), 3);
    }

    #[test]
    fn the_ready_configurations_survive_the_loss_of_any_region() {
        for nodes in [3, 5, 7] {
            let mut regions: Vec<String> = (1..=nodes)
                .map(|node| {
                    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy");
                    let path = format!("{deploy}/regions/{nodes}-nodes/node-{node}.toml");
                    let config = Config::read(Path::new(&path)).unwrap();
                    assert_eq!(usize::from(config.node), node);
                    config.region
                })
                .collect();
            regions.sort_unstable();
            let threshold = nodes / 2 + 1;
            let largest_region = regions.chunk_by(|region, other| region == other).map(<[_]>::len).max();
            assert!(
                largest_region.is_some_and(|size| size < threshold && nodes - size >= threshold),
                "{regions:?}"
            );
        }
    }

    #[test]
    fn the_reference_names_every_setting() {
        // Settings that the reference shows as comments count as set.
        let is_setting = |line: &&str| {
            let name = line.split_once(" = ").map(|(name, _)| name);
            line.starts_with('[')
                || name.is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'))
        };
        let text: Vec<&str> = include_str!("../deploy/node.toml")
            .lines()
            .map(|line| line.strip_prefix("# ").filter(is_setting).unwrap_or(line))
            .collect();
        let reference: toml::Table = text.join("\n").parse().unwrap();
        for section in [None, Some("archive"), Some("token"), Some("http"), Some("log")] {
            let mut unknown = reference.clone();
            let add_unknown_setting = |table: &mut toml::Table| table.insert("nonsense".to_owned(), true.into());
            match section {
                None => add_unknown_setting(&mut unknown),
                Some(name) => add_unknown_setting(unknown[name].as_table_mut().unwrap()),
            };
            // The error for an unknown setting lists all that exist.
            let message = Config::deserialize(unknown).unwrap_err().message().to_owned();
            let (_, names) = message.split_once(", expected ").unwrap();
            let reference_table = match section {
                None => &reference,
                Some(name) => reference[name].as_table().unwrap(),
            };
            let mut count = 0;
            for name in names.split('`').skip(1).step_by(2) {
                assert!(
                    reference_table.contains_key(name),
                    "{name} of {section:?} is not in node/deploy/node.toml"
                );
                count += 1;
            }
            assert!(count > 0, "{message}");
        }
    }

    #[test]
    fn a_time_is_a_number_with_its_unit() {
        for (text, seconds) in [("1s", 1), ("30m", 1_800), ("12h", 43_200), ("90d", 7_776_000)] {
            let retention = Retention::try_from(text.to_owned()).unwrap();
            assert_eq!(retention.duration(), Duration::from_secs(seconds), "{text}");
        }
        for text in ["", "d", "90", "0d", "1.5h", "-1d", "90 d", "1w", "99999999999d", "1é"] {
            assert!(Retention::try_from(text.to_owned()).is_err(), "{text}");
        }
    }

    #[test]
    fn snapshot_intervals_that_are_too_short_or_too_long_are_refused() {
        let parse = |entries: u64, development: bool| {
            let text = format!(
                "node = 1\ndata = \"data\"\nlisten = \"127.0.0.1:7601\"\nregion = \"north\"\ndevelopment = {development}\n\
                 snapshot_entries = {entries}\n[token]\nkind = \"pkcs11\"\nmodule = \"m\"\nlabel = \"x\"\npin_file = \"p\"\n"
            );
            Config::parse(Path::new("/etc/symbolon/node.toml"), &text).map_err(|error| error.to_string())
        };
        for (entries, development) in [(1_000, false), (100_000, false), (50, true), (100_000, true)] {
            assert!(
                parse(entries, development).is_ok(),
                "{entries}: {:?}",
                parse(entries, development).err()
            );
        }
        for (entries, development) in [(999, false), (100_001, false), (49, true), (100_001, true)] {
            let error = parse(entries, development).unwrap_err();
            assert!(
                error.contains("snapshot_entries") && error.contains("between"),
                "{error}"
            );
        }
    }

    #[test]
    fn the_archive_lies_outside_the_data_and_beside_the_file_that_names_it() {
        let text = |folder: &str| {
            format!(
                "node = 1\ndata = \"data\"\nlisten = \"127.0.0.1:7601\"\nregion = \"north\"\ndevelopment = true\n\
                 [token]\nkind = \"software\"\nfolder = \"/keys\"\n[archive]\nfolder = \"{folder}\"\nkeep = \"90d\"\n"
            )
        };
        let path = Path::new("/etc/symbolon/node.toml");
        let config = Config::parse(path, &text("archive")).unwrap();
        assert_eq!(config.archive.unwrap().folder, Path::new("/etc/symbolon/archive"));
        let error = Config::parse(path, &text("data/archive")).unwrap_err();
        assert!(error.to_string().contains("archive.folder"), "{error}");
    }
}
