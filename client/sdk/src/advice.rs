//! Rewrites the next step of an error for programs, which have options instead of flags.

use symbolon_client::{Code, Error};
use symbolon_wire::codes::Exit;

/// The flags of the `symbolon` command that a client has as options.
const OPTIONS: [&str; 4] = ["context", "endpoint", "identity", "timeout"];

/// Returns `error` with a next step that a program's author can take.
pub(crate) fn explain(mut error: Error) -> Error {
    let next = match (error.code, error.next.take()) {
        (Code::ApprovalMissing, _) => {
            "have someone run symbolon approve; with the option wait, the call waits for that".to_owned()
        }
        (Code::CasRequired, _) => "pass the version that the write replaces, as the option cas".to_owned(),
        (Code::OutcomeUnknown, _) => {
            "the change may have been applied, so read the secret before you repeat it".to_owned()
        }
        (_, Some(next)) => next,
        (code, None) => default_next_step(code),
    };
    if matches!(error.code, Code::Local | Code::Unreachable | Code::Timeout) {
        error.because = error.because.iter().map(|reason| without_flags(reason)).collect();
        return error.next(without_flags(&next));
    }
    error.next(next)
}

fn default_next_step(code: Code) -> String {
    match (code, code.exit()) {
        (Code::BadPath, _) => {
            "write it like prod/shop/api_key, with a-z, 0-9, - _ and . between the slashes".to_owned()
        }
        (_, Exit::NotFound) => "check the path with symbolon list FOLDER".to_owned(),
        (_, Exit::Unavailable | Exit::Timeout) => "try again; symbolon status shows which nodes answer".to_owned(),
        _ => format!("symbolon explain {code}"),
    }
}

fn without_flags(text: &str) -> String {
    let text = text.replace("a longer --timeout", "a longer timeout");
    OPTIONS.iter().fold(text, |text, name| {
        text.replace(&format!("--{name}"), &format!("the option {name}"))
    })
}
