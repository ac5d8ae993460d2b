//! `edit`: changes a value in the user's editor. The text is stored only in memory, in a directory that only the user
//! can read.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{IsTerminal, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;

use clap::Args;
use symbolon_cli_common::failure::{DONE, Error, file, local, usage};
use symbolon_cli_common::output::{Record, say};
use symbolon_cli_common::progress::while_waiting;
use symbolon_cli_common::session::{connect, secret_path};
use symbolon_cli_common::settings::Settings;
use symbolon_cli_common::times::now_ms;
use symbolon_cli_common::values::read_limited;
use symbolon_client::{Client, PutOptions};
use symbolon_crypto::limits::VALUE_BYTES_MAX;
use symbolon_wire::Code;
use symbolon_wire::path::Path;
use tokio::signal::unix::{SignalKind, signal};
use zeroize::Zeroizing;

#[derive(Debug, Args)]
#[command(after_help = "Example:
  symbolon edit prod/stripe/key
  EDITOR=nano symbolon edit prod/shop/config

Opens $VISUAL, $EDITOR or vi. Nothing is stored if you leave the text unchanged, or if somebody else
changes the secret in the meantime. The expiry and content type are preserved. A graphical editor
must wait until you close the file: EDITOR='code --wait'.")]
pub(crate) struct Edit {
    /// Path, such as prod/stripe/key; the secret is created if it does not exist
    path: String,
}

/// Runs `symbolon edit`, which lets the user change a secret's value in an editor.
pub(crate) async fn edit(edit: &Edit, settings: &Settings) -> Result<u8, Error> {
    let path = secret_path(&edit.path)?;
    if !std::io::stdin().is_terminal() {
        return Err(usage("an editor needs a terminal").next(format!("symbolon put {path} @file, or - for stdin")));
    }
    let client = connect(settings).await?;
    let read_result = while_waiting("reading", client.get(path.as_str(), None, "edit")).await;
    let (original, options) = match read_result {
        Ok(secret) => {
            let ttl_ms = remaining_ttl_ms(&client, &path, secret.version).await?;
            let options = PutOptions {
                content_type: secret.content_type,
                ttl_ms,
                cas: Some(secret.version),
                ..PutOptions::default()
            };
            (Zeroizing::new(secret.value.expose().to_vec()), options)
        }
        Err(error) if error.code == Code::NotFound => {
            // A secret whose versions are all deleted still has a latest version.
            let latest = match client.metadata(path.as_str()).await {
                Ok(metadata) => metadata.latest,
                Err(error) if error.code == Code::NotFound => 0,
                Err(error) => return Err(error),
            };
            let options = PutOptions {
                cas: Some(latest),
                ..PutOptions::default()
            };
            (Zeroizing::default(), options)
        }
        Err(error) => return Err(error),
    };

    let editor_file = EditorFile::create(&original, path.split().1)?;
    let opened_at = std::time::Instant::now();
    editor_file.run_editor().await?;
    let edited = editor_file.read(&original)?;
    if *edited == *original {
        say("nothing was changed");
        if opened_at.elapsed() < std::time::Duration::from_secs(2) {
            say("  next     if your editor opens a window, make it wait until you close it: EDITOR='code --wait'");
        }
        return Ok(DONE);
    }

    // The settings limit the time for requests, and an editor may be open for hours.
    let client = connect(settings).await?;
    let put = while_waiting("writing", client.put(path.as_str(), &edited, options)).await;
    let put = match put {
        Ok(put) => put,
        Err(error) => {
            let saved_path = editor_file.keep();
            return Err(error.next(format!(
                "your text is in {}, in memory: store it with symbolon put {path} @{0}, then remove it",
                saved_path.display()
            )));
        }
    };
    let record = Record::new()
        .with("path", path.as_str())
        .with("version", put.version)
        .with("log_index", put.index);
    settings.output.one(&record)?;
    Ok(DONE)
}

/// Returns the remaining lifetime of a version in milliseconds, or 0 if it does not expire.
async fn remaining_ttl_ms(client: &Client, path: &Path, version: u64) -> Result<u64, Error> {
    let metadata = client.metadata(path.as_str()).await;
    let metadata = metadata.map_err(|error| error.because("the value's expiry is stored in its metadata"))?;
    let info = metadata.versions.iter().find(|info| info.version == version);
    match info.map_or(0, |info| info.expires_ms) {
        0 => Ok(0),
        expires => Ok(expires.saturating_sub(now_ms()?).max(1)),
    }
}

/// A file on an in-memory file system that holds the text for the editor. It is removed when this value is dropped.
struct EditorFile {
    directory: PathBuf,
    file: PathBuf,
}

impl EditorFile {
    /// Creates the file `name` with `text`, in a new private directory in memory.
    fn create(text: &[u8], name: &str) -> Result<Self, Error> {
        let candidates = [
            std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from),
            Some("/dev/shm".into()),
        ];
        let mut directories = candidates.into_iter().flatten().filter(|folder| folder.is_dir());
        let memory_directory = directories.next().ok_or_else(|| {
            local("no in-memory directory is available, and secrets must not be written to disk").next("mount /dev/shm")
        })?;
        let folder = memory_directory.join(format!(
            "symbolon-edit.{}.{:08x}",
            std::process::id(),
            rand::random::<u32>()
        ));
        let file_error = |error: std::io::Error| file(&folder, &error);
        DirBuilder::new().mode(0o700).create(&folder).map_err(file_error)?;
        let editor_file = Self {
            file: folder.join(name),
            directory: folder.clone(),
        };
        let mut options = OpenOptions::new();
        let open_result = options.write(true).create_new(true).mode(0o600).open(&editor_file.file);
        open_result
            .and_then(|mut new_file| new_file.write_all(text))
            .map_err(file_error)?;
        Ok(editor_file)
    }

    /// Runs the editor. Ctrl-C in the editor also reaches this process, which must not exit, because the file would be
    /// left behind.
    async fn run_editor(&self) -> Result<(), Error> {
        let configured_editors = ["VISUAL", "EDITOR"].map(std::env::var_os);
        let editor = configured_editors
            .into_iter()
            .flatten()
            .find(|name| !name.is_empty())
            .unwrap_or("vi".into());
        let editor_command = editor.to_string_lossy().into_owned();
        // The editor runs through a shell, as in git, because the setting may contain arguments.
        let editor_error = |error: std::io::Error| local(format!("the editor: {error}"));
        let catch = |kind| signal(kind).map_err(editor_error);
        let mut interrupt = catch(SignalKind::interrupt())?;
        let mut quit = catch(SignalKind::quit())?;
        let mut terminate = catch(SignalKind::terminate())?;
        let mut hangup = catch(SignalKind::hangup())?;
        let mut command = tokio::process::Command::new("sh");
        command
            .arg("-c")
            .arg(format!("{editor_command} \"$@\""))
            .arg(&editor)
            .arg(&self.file);
        let mut child = command.kill_on_drop(true).spawn().map_err(editor_error)?;
        let status = loop {
            tokio::select! {
                status = child.wait() => break status.map_err(editor_error)?,
                _ = interrupt.recv() => {}
                _ = quit.recv() => {}
                _ = terminate.recv() => return Err(local("interrupted by a signal; nothing was stored")),
                _ = hangup.recv() => return Err(local("the terminal was closed; nothing was stored")),
            }
        };
        match status.success() {
            true => Ok(()),
            false => Err(
                local(format!("{editor_command} failed with {status}; nothing was stored"))
                    .next("set EDITOR to your editor"),
            ),
        }
    }

    /// Reads the edited text. Editors end a file with a newline, so a final newline is dropped unless `before` had one.
    fn read(&self, before: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        let handle = std::fs::File::open(&self.file).map_err(|error| file(&self.file, &error))?;
        let contents = read_limited(handle, "the text", VALUE_BYTES_MAX)?;
        Ok(Zeroizing::new(strip_added_newline(contents.expose(), before).to_vec()))
    }

    /// Keeps the file instead of removing it, and returns its path.
    fn keep(self) -> PathBuf {
        std::mem::ManuallyDrop::new(self).file.clone()
    }
}

impl Drop for EditorFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            say(&format!(
                "warning: {} still holds the value: {error}",
                self.directory.display()
            ));
        }
    }
}

/// Removes the final newline that an editor may have added to the edited text `after`. The newline is kept if the
/// original text `before` also ended with one.
fn strip_added_newline<'a>(after: &'a [u8], before: &[u8]) -> &'a [u8] {
    match after.strip_suffix(b"\n") {
        Some(rest) if !before.ends_with(b"\n") => rest,
        _ => after,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_editor_s_own_line_end_is_dropped() {
        assert_eq!(strip_added_newline(b"new\n", b"old"), b"new");
        assert_eq!(strip_added_newline(b"new\n", b"old\n"), b"new\n");
        assert_eq!(strip_added_newline(b"new", b"old\n"), b"new");
        assert_eq!(strip_added_newline(b"two\n\n", b""), b"two\n");
    }

    #[test]
    fn the_text_is_gone_afterwards() {
        let editor_file = EditorFile::create(b"value", "key").unwrap();
        let folder = editor_file.directory.clone();
        assert_eq!(*editor_file.read(b"value").unwrap(), b"value");
        drop(editor_file);
        assert!(!folder.exists());
    }
}
