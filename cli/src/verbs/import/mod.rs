//! `import`: secrets from a `.env` file, Vault's JSON, a folder of files or another cluster. It shows first what it will do,
//! and writes only what differs.

mod access;
mod cluster;
mod env_text;
pub(crate) mod json;
mod loaders;
pub(super) mod moving;
mod other_files;
mod source;

use std::path::PathBuf;

use clap::Args;
use symbolon_client::{Client, MetadataChange, PutOptions};
use symbolon_crypto::limits::VALUE_BYTES_MAX;
use symbolon_wire::Code;
use symbolon_wire::path::Path;
use zeroize::Zeroizing;

use crate::agree;
use crate::failure::{Error, usage};
use crate::limits::IMPORT_BYTES_MAX;
use crate::output::{Record, counted, say};
use crate::progress::while_waiting;
use crate::session::connect_for_long;
use crate::settings::Settings;
use crate::times::{now_ms, time};
use crate::verbs::batch::first_of;

use access::Access;
pub(crate) use source::{Letters, of_text};

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  symbolon import .env --move --to prod/shop                           # its keys leave; then symbolon run --env-file .env
  symbolon import .env --to prod/shop                                  # each variable becomes a secret
  vault kv get -format=json secret/stripe | symbolon import - --to prod/stripe --yes
  symbolon import /run/secrets --to prod/shop                          # each file, byte for byte
  symbolon import --from old prod                                      # from the cluster of the context `old`
  symbolon import --from old --access                                  # all of it, with policies and agents

Nothing is written before you agree. A second import writes only what has changed, and never deletes.")]
pub(crate) struct Import {
    /// A .env file, a JSON object, a folder of files, or - for stdin; with --from a folder of that cluster (left out: all)
    #[arg(required_unless_present = "from")]
    source: Option<PathBuf>,
    /// Folder that takes the secrets; with --from their old paths, if not given
    #[arg(long, value_name = "FOLDER", required_unless_present_any = ["from", "undo"])]
    to: Option<String>,
    /// Take only the keys of a .env file, and leave references in their place
    #[arg(long = "move", conflicts_with = "from")]
    moves: bool,
    /// Leave this variable in the file (repeatable)
    #[arg(long, requires = "moves", value_name = "NAME")]
    keep: Vec<String>,
    /// Put the values back in place of the references
    #[arg(long, conflicts_with_all = ["from", "to", "moves"])]
    undo: bool,
    /// Take the secrets of another cluster, with expiry and metadata
    #[arg(long, value_name = "CONTEXT")]
    from: Option<String>,
    /// Take its policies and agents as well; the agents keep their identities
    #[arg(long, requires = "from")]
    access: bool,
    /// Write without being asked
    #[arg(long)]
    yes: bool,
}

/// A secret to import.
pub(crate) struct Item {
    pub(crate) path: Path,
    pub(crate) value: Zeroizing<Vec<u8>>,
    /// `None`: as it is, or else the default.
    content_type: Option<String>,
    /// 0: never.
    expires_ms: u64,
    metadata: Option<MetadataChange>,
}

impl Item {
    pub(crate) fn new(path: Path, value: &[u8]) -> Self {
        Self {
            path,
            value: Zeroizing::new(value.to_vec()),
            content_type: None,
            expires_ms: 0,
            metadata: None,
        }
    }

    /// How long the value still lives; 0: without limit.
    pub(crate) fn ttl_ms(&self, now_ms: u64) -> u64 {
        match self.expires_ms {
            0 => 0,
            expires => expires.saturating_sub(now_ms).max(1),
        }
    }
}

/// What importing an item changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Change {
    New,
    /// From this version, whose content type stays if the source has none.
    Changed {
        version: u64,
        content_type: String,
    },
    /// Only its metadata.
    Metadata,
    None,
}

impl Change {
    pub(crate) fn word(&self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Changed { .. } => "changed",
            Self::Metadata => "metadata changed",
            Self::None => "the same",
        }
    }
}

/// Two clusters keep one moment some seconds apart, and a long import takes its time.
const SAME_MOMENT_MS: u64 = 60_000;
/// Written before the remaining lifetimes are computed anew.
const WRITTEN_AT_ONCE: usize = 256;

pub(crate) async fn import(import: &Import, settings: &Settings) -> Result<u8, Error> {
    match &import.source {
        Some(file) if import.moves => return moving::move_keys(import, file, settings).await.map(|()| crate::DONE),
        Some(file) if import.undo => return moving::undo(file, settings).await.map(|()| crate::DONE),
        _ => {}
    }
    let client = connect_for_long(settings).await?;
    let (items, access) = match &import.from {
        Some(context) => {
            let old = connect_for_long(&settings.of_context(context)?).await?;
            let folder = import.source.as_deref().map(|folder| folder.to_string_lossy());
            let items = cluster::read(&old, folder.as_deref().unwrap_or(""), import.to.as_deref()).await?;
            let access = match import.access {
                true => Some(Access::compare(&old, &client, now_ms()?).await?),
                false => None,
            };
            (items, access)
        }
        None => {
            let source = import.source.as_deref().unwrap_or(std::path::Path::new("-"));
            (source::read(source, import.to.as_deref().unwrap_or_default())?, None)
        }
    };
    check(&items)?;
    // Without policies nobody could write or read here.
    let changes = match access.as_ref().is_some_and(Access::brings_policies) {
        true => vec![Change::New; items.len()],
        false => while_waiting("comparing", compare(&client, &items)).await?,
    };
    show(&items, &changes, settings)?;
    let writes = changes.iter().filter(|change| **change != Change::None).count();
    if let Some(access) = &access {
        access.show(settings)?;
    }
    let others = access.as_ref().map_or(0, Access::count);
    if writes + others == 0 {
        say("nothing to write: all of it is there");
        return Ok(crate::DONE);
    }
    if !import.yes {
        let access = if others == 0 { "" } else { ", and policies and agents" };
        let secrets = counted(writes, "secret", "secrets");
        agree::to(&format!("Write {secrets}{access}?"))?;
    }
    // First, because policies decide who may write.
    if let Some(access) = access {
        access.write(&client).await?;
    }
    write(&client, &items, &changes).await?;
    say(&format!(
        "{} written, {} as they were",
        counted(writes, "secret", "secrets"),
        items.len() - writes
    ));
    Ok(crate::DONE)
}

/// Refuses what could not be written, before anything is.
pub(crate) fn check(items: &[Item]) -> Result<(), Error> {
    let mut paths: Vec<&Path> = items.iter().map(|item| &item.path).collect();
    paths.sort_unstable();
    if let Some([one, _]) = paths.array_windows().find(|[one, other]| one == other) {
        return Err(usage(format!("two values would both be {one}")).next("rename one of them in the source"));
    }
    if let Some(item) = items.iter().find(|item| item.value.len() > VALUE_BYTES_MAX) {
        let told = format!(
            "the value for {} has {} bytes, and a secret at most {VALUE_BYTES_MAX}",
            item.path,
            item.value.len()
        );
        return Err(Error::new(Code::TooLarge, told).next("leave it out of the source"));
    }
    let bytes: usize = items.iter().map(|item| item.value.len()).sum();
    if bytes > IMPORT_BYTES_MAX {
        let told = format!("these are {bytes} bytes, and one import takes {IMPORT_BYTES_MAX}");
        return Err(Error::new(Code::TooLarge, told).next("import one folder after the other"));
    }
    match items.is_empty() {
        true => Err(usage("there is nothing to import")),
        false => Ok(()),
    }
}

pub(crate) async fn compare(client: &Client, items: &[Item]) -> Result<Vec<Change>, Error> {
    let paths: Vec<&str> = items.iter().map(|item| item.path.as_str()).collect();
    let found = client.get_many(&paths, "compare before an import").await;
    let mut changes = Vec::with_capacity(items.len());
    for (item, found) in items.iter().zip(found) {
        let found = match found {
            Ok(found) => found,
            Err(error) if error.code == Code::NotFound => {
                changes.push(Change::New);
                continue;
            }
            Err(error) => return Err(error.because(format!("{} cannot be compared", item.path))),
        };
        let same_type = item
            .content_type
            .as_ref()
            .is_none_or(|known| *known == found.content_type);
        let same_value = found.value.expose() == item.value.as_slice() && same_type;
        let changed = Change::Changed {
            version: found.version,
            content_type: found.content_type,
        };
        let change = if !same_value {
            changed
        } else if item.metadata.is_none() && item.expires_ms == 0 {
            Change::None
        } else {
            let there = client.metadata(item.path.as_str()).await?;
            let latest = there.versions.last().map_or(0, |version| version.expires_ms);
            let has = |(key, text): (&String, &String)| {
                let mut entries = there.custom.iter();
                entries.any(|entry| entry.key == *key && entry.text == *text)
            };
            let same_metadata = item.metadata.iter().flat_map(|wanted| &wanted.set).all(has);
            if latest.abs_diff(item.expires_ms) > SAME_MOMENT_MS {
                changed
            } else if same_metadata {
                Change::None
            } else {
                Change::Metadata
            }
        };
        changes.push(change);
    }
    Ok(changes)
}

fn show(items: &[Item], changes: &[Change], settings: &Settings) -> Result<(), Error> {
    let records: Vec<Record> = items
        .iter()
        .zip(changes)
        .map(|(item, change)| {
            Record::new()
                .with("path", item.path.as_str())
                .with("change", change.word())
                .with("bytes", item.value.len())
                .with("expires", time(item.expires_ms))
        })
        .collect();
    settings.output.list(&records, "")
}

pub(crate) async fn write(client: &Client, items: &[Item], changes: &[Change]) -> Result<(), Error> {
    let all: Vec<(&Item, &Change)> = items.iter().zip(changes).collect();
    let mut failures: Vec<(&str, Error)> = Vec::new();
    for some in all.chunks(WRITTEN_AT_ONCE) {
        let now = now_ms()?;
        let writes: Vec<_> = some
            .iter()
            .filter_map(|(item, change)| to_write(item, change, now))
            .collect();
        let put = while_waiting("writing", client.put_many(&writes)).await;
        let put = writes.iter().zip(put);
        failures.extend(put.filter_map(|((path, ..), put)| Some((*path, put.err()?))));
    }
    for (item, change) in all {
        let failed = failures.iter().any(|(path, _)| *path == item.path.as_str());
        let Some(metadata) = item.metadata.as_ref().filter(|_| *change != Change::None && !failed) else {
            continue;
        };
        // A secret that was there keeps its settings and its other entries.
        let added = MetadataChange {
            set: metadata.set.clone(),
            ..MetadataChange::default()
        };
        let metadata = if *change == Change::New { metadata } else { &added };
        if *metadata != MetadataChange::default()
            && let Err(error) = client.set_metadata(item.path.as_str(), metadata).await
        {
            let error = error.because("its value is written, its metadata is not");
            failures.push((item.path.as_str(), error));
        }
    }
    match first_of(failures, items.len()) {
        None => Ok(()),
        Some(error) => Err(error.next("run it again: what is written stays, and the rest follows")),
    }
}

/// The write of a value that is new or differs.
fn to_write<'a>(item: &'a Item, change: &Change, now_ms: u64) -> Option<(&'a str, &'a Zeroizing<Vec<u8>>, PutOptions)> {
    let defaults = PutOptions::default();
    let (cas, before) = match change {
        // A deleted secret has versions too, so a new value follows whatever there is.
        Change::New => (None, defaults.content_type),
        Change::Changed { version, content_type } => (Some(*version), content_type.clone()),
        Change::Metadata | Change::None => return None,
    };
    let options = PutOptions {
        content_type: item.content_type.clone().unwrap_or(before),
        ttl_ms: item.ttl_ms(now_ms),
        cas,
        level: defaults.level,
    };
    Some((item.path.as_str(), &item.value, options))
}
