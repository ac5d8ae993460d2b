//! `--finder`: another program that finds names in free text.

use std::collections::HashMap;
use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use symbolon_cli_common::failure::{Error, local};
use symbolon_crypto::Hash;
use symbolon_crypto::enc::sha256;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{mpsc, oneshot};

/// The time limit for each of the program's answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for the first answer. It is longer, because the program may load a model first.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const ANSWER_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The number of texts whose answers are remembered. A conversation sends its earlier turns again and again.
const CACHED_TEXTS_MAX: usize = 10_000;

type Answer = Result<Vec<Range<usize>>, &'static str>;

/// A running finder. It is started only once: the command of `run` may be able to change its files later.
pub struct Finder {
    requests: mpsc::Sender<(String, oneshot::Sender<Answer>)>,
}

impl Finder {
    /// Starts `command` with the shell, and waits until it answers.
    pub async fn start(command: &str) -> Result<Self, Error> {
        let mut shell = Command::new("/bin/sh");
        // Its error messages could quote a text. Ctrl-C is meant for the command of `run`, which may survive it.
        shell
            .args(["-c", command])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let child = shell.process_group(0).kill_on_drop(true).spawn();
        let mut child = child.map_err(|error| local(format!("cannot start the finder: {error}")))?;
        let (input, output) = child
            .stdin
            .take()
            .zip(child.stdout.take())
            .ok_or_else(|| failure("has no pipes"))?;
        let mut program = Program {
            _child: child,
            input,
            output: BufReader::new(output),
            is_out_of_step: false,
            cache: HashMap::new(),
        };
        program.find("Hello.", START_TIMEOUT).await.map_err(failure)?;

        // A separate task finishes each exchange, even if its request is cancelled.
        let (requests, mut queue) = mpsc::channel::<(String, oneshot::Sender<Answer>)>(1);
        tokio::spawn(async move {
            while let Some((text, reply)) = queue.recv().await {
                // This fails only if the request was cancelled.
                let _ = reply.send(program.find(&text, ANSWER_TIMEOUT).await);
            }
        });
        Ok(Self { requests })
    }

    /// Returns the byte ranges of the names in `text`.
    pub(crate) async fn find(&self, text: &str) -> Result<Vec<Range<usize>>, Error> {
        if !text.contains(char::is_alphabetic) {
            return Ok(Vec::new());
        }
        let (reply, answer) = oneshot::channel();
        self.requests
            .send((text.to_owned(), reply))
            .await
            .map_err(|_| failure(EXITED))?;
        answer.await.unwrap_or(Err(EXITED)).map_err(failure)
    }
}

const EXITED: &str = "has exited";

fn failure(reason: &str) -> Error {
    local(format!("the finder {reason}"))
        .next(r#"try it alone: for the line {"text": "Hi Ada"}, it must print {"ranges": [[3, 6]]} and flush"#)
}

struct Program {
    _child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    /// Whether a text was sent without a valid answer. Later answers could then belong to the wrong text.
    is_out_of_step: bool,
    cache: HashMap<Hash, Vec<Range<usize>>>,
}

impl Program {
    async fn find(&mut self, text: &str, timeout: Duration) -> Answer {
        let hash = sha256(text.as_bytes());
        if let Some(ranges) = self.cache.get(&hash) {
            return Ok(ranges.clone());
        }
        if self.is_out_of_step {
            return Err("has failed earlier in this run");
        }
        self.is_out_of_step = true;
        let answer = tokio::time::timeout(timeout, self.exchange(text)).await;
        let ranges = answer.map_err(|_| "did not answer in time")??;
        self.is_out_of_step = false;
        if self.cache.len() >= CACHED_TEXTS_MAX {
            self.cache.clear();
        }
        self.cache.insert(hash, ranges.clone());
        Ok(ranges)
    }

    async fn exchange(&mut self, text: &str) -> Answer {
        #[derive(Deserialize)]
        struct Response {
            ranges: Vec<(usize, usize)>,
        }
        let request = format!("{}\n", serde_json::json!({ "text": text }));
        self.input.write_all(request.as_bytes()).await.map_err(|_| EXITED)?;
        let mut line = Vec::new();
        let mut output = (&mut self.output).take(ANSWER_BYTES_MAX);
        if output.read_until(b'\n', &mut line).await.map_err(|_| EXITED)? == 0 {
            return Err(EXITED);
        }
        let response: Response = serde_json::from_slice(&line).map_err(|_| "printed a line that is not an answer")?;
        let offsets: Vec<usize> = text
            .char_indices()
            .map(|(offset, _)| offset)
            .chain([text.len()])
            .collect();
        let to_bytes = |(start, end)| (start <= end).then_some(*offsets.get(start)?..*offsets.get(end)?);
        let ranges: Option<Vec<_>> = response.ranges.into_iter().map(to_bytes).collect();
        ranges.ok_or("returned a range outside its text; it must count code points")
    }
}
