//! Converts the errors of a local cluster into errors with a code and a next step.

use symbolon_client::{Code, Error};

use crate::{ClusterError, CreateError, OpenError};

/// Turns a text into an error: the first line is the message, the others are reasons.
fn from_lines(text: &str) -> Error {
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    let first = Error::new(Code::Local, lines.next().unwrap_or("the local cluster failed"));
    lines.fold(first, |error, line| error.because(line.trim()))
}

impl From<CreateError> for Error {
    fn from(error: CreateError) -> Self {
        match &error {
            CreateError::Exists(folder) => Error::new(Code::Usage, error.to_string())
                .next(format!("symbolon dev --fresh --dir {}", folder.display())),
            _ => from_lines(&error.to_string()),
        }
    }
}

impl From<OpenError> for Error {
    fn from(error: OpenError) -> Self {
        match &error {
            OpenError::NodeStillRunning { pid, .. } => from_lines(&error.to_string()).next(format!(
                "use the `symbolon dev` that runs it, or stop it there; if there is none: kill {pid}"
            )),
            _ => from_lines(&error.to_string()),
        }
    }
}

impl From<ClusterError> for Error {
    fn from(error: ClusterError) -> Self {
        match error {
            ClusterError::Client(error) => error,
            other => from_lines(&other.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_many_lines_says_first_what_and_then_why() {
        let error = from_lines("node 2 ended (exit status: 1); the end of its log:\n  a\n\n  b\n").to_string();
        assert_eq!(
            error,
            "error[SY0700]: node 2 ended (exit status: 1); the end of its log:\n  because  a\n  because  b"
        );
    }
}
