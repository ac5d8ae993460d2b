//! Reads a file or standard input in chunks, without blocking the connections to the cluster.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use clap::Args;
use symbolon_cli_common::failure::{Error, file, usage};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Record, RecordReader};
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 64 * 1024;

/// A file that is being read.
pub(crate) struct Input<'a> {
    path: &'a Path,
    /// The file's name for messages.
    pub(crate) name: String,
    /// The file's size in bytes, if it is known.
    pub(crate) size: Option<u64>,
    chunks: mpsc::Receiver<io::Result<Vec<u8>>>,
}

impl<'a> Input<'a> {
    /// Opens the file at `path`, or standard input for `-`.
    pub(crate) fn open(path: &'a Path) -> Result<Self, Error> {
        let (mut source, name, size): (Box<dyn Read + Send>, _, _) = if path == Path::new("-") {
            (Box::new(io::stdin()), "standard input".to_owned(), None)
        } else {
            let source = File::open(path).map_err(|error| file(path, &error))?;
            let size = source
                .metadata()
                .ok()
                .filter(|metadata| metadata.is_file())
                .map(|metadata| metadata.len());
            (Box::new(source), path.display().to_string(), size)
        };
        let (sender, chunks) = mpsc::channel(4);
        std::thread::spawn(move || {
            loop {
                let mut chunk = vec![0; CHUNK_BYTES];
                let result = match source.read(&mut chunk) {
                    Ok(0) => break,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                    result => result.map(|length| chunk.truncate(length)).map(|()| chunk),
                };
                if sender.blocking_send(result).is_err() {
                    break;
                }
            }
        });
        Ok(Self {
            path,
            name,
            size,
            chunks,
        })
    }

    /// Returns the next bytes. They are empty at the end of the file.
    pub(crate) async fn next_chunk(&mut self) -> Result<Vec<u8>, Error> {
        let chunk = self.chunks.recv().await.unwrap_or_else(|| Ok(Vec::new()));
        chunk.map_err(|error| file(self.path, &error))
    }
}

/// Fails if one of the `paths` is the file to which standard output goes. It would be read without end.
pub(crate) fn check_not_output<'p>(mut paths: impl Iterator<Item = &'p Path>) -> Result<(), Error> {
    let identity = |metadata: Metadata| metadata.is_file().then(|| (metadata.dev(), metadata.ino()));
    let of_stream = |stream: BorrowedFd<'_>| {
        stream
            .try_clone_to_owned()
            .and_then(|stream| File::from(stream).metadata())
    };
    let output = of_stream(io::stdout().as_fd()).ok().and_then(identity);
    let of_input = |path: &Path| match path == Path::new("-") {
        true => of_stream(io::stdin().as_fd()),
        false => path.metadata(),
    };
    match paths.find(|path| output.is_some() && of_input(path).ok().and_then(identity) == output) {
        Some(path) => Err(usage(format!("{} is both an input and the output", path.display()))
            .next("write the output to another directory")),
        None => Ok(()),
    }
}

/// Returns whether `path` is a regular file, and so can be read twice, whose first record is a FHIR patient. Errors are
/// reported when its turn comes.
pub(crate) fn begins_with_patient(path: &Path, tables: &TableOptions) -> bool {
    let first_record = || {
        let mut file = File::open(Some(path).filter(|path| *path != Path::new("-") && path.is_file())?).ok()?;
        let (mut reader, mut chunk) = (tables.new_reader(), vec![0; CHUNK_BYTES]);
        loop {
            let length = file.read(&mut chunk).ok()?;
            reader.push(chunk.get(..length)?, length == 0).ok()?;
            match reader.next_record(&|_| 0).ok()? {
                None if length > 0 => {}
                record => return record,
            }
        }
    };
    let is_patient = |resource: &Value| resource.member("resourceType").and_then(Value::as_text) == Some("Patient");
    matches!(first_record(), Some(Record::Json(resource, ..)) if is_patient(&resource))
}

/// Parses the value of `--encoding`.
pub(crate) fn parse_encoding(name: &str) -> Result<String, &'static str> {
    let name = symbolon_tokenizer::is_encoding(name).then(|| name.to_owned());
    name.ok_or("use a name such as windows-1250, iso-8859-2, gbk or shift_jis")
}

/// The options that say how tables are read.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TableOptions {
    /// Encoding of files that are neither Unicode nor Windows-1252, such as windows-1250
    #[arg(long, value_parser = parse_encoding, value_name = "NAME")]
    encoding: Option<String>,
    /// Take every row below a table's header for a record, even if it looks like another header
    #[arg(long)]
    one_header: bool,
}

impl TableOptions {
    pub(crate) fn new_reader(&self) -> RecordReader {
        let mut reader = RecordReader::new(None);
        self.encoding.iter().for_each(|name| reader.choose_encoding(name));
        if self.one_header {
            reader.expect_one_header();
        }
        reader
    }
}
