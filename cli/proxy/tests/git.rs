//! A server for git over HTTP: runs `git http-backend` behind the test API.

use std::convert::Infallible;
use std::path::Path;
use std::process::Stdio;

use bytes::Bytes;
use futures::stream;
use http::request::Parts;
use http::{Response, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

/// Serves a git request for a repository under `directory`.
pub(crate) async fn respond(
    directory: &Path,
    parts: &Parts,
    mut body: Incoming,
) -> Response<UnsyncBoxBody<Bytes, Infallible>> {
    let field = |name| {
        parts
            .headers
            .get(name)
            .map(|value: &http::HeaderValue| value.to_str().unwrap())
            .unwrap_or_default()
    };
    let mut server = Command::new("git");
    server
        .arg("http-backend")
        .env("GIT_PROJECT_ROOT", directory)
        .env("GIT_HTTP_EXPORT_ALL", "1");
    server
        .env("REQUEST_METHOD", parts.method.as_str())
        .env("PATH_INFO", parts.uri.path());
    server
        .env("QUERY_STRING", parts.uri.query().unwrap_or_default())
        .env("REMOTE_USER", "tester");
    server
        .env("CONTENT_TYPE", field(header::CONTENT_TYPE))
        .env("HTTP_CONTENT_ENCODING", field(header::CONTENT_ENCODING));
    server.env("GIT_PROTOCOL", field(header::HeaderName::from_static("git-protocol")));
    if let Some(length) = parts.headers.get(header::CONTENT_LENGTH) {
        server.env("CONTENT_LENGTH", length.to_str().unwrap());
    }
    let mut server = server
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut input = server.stdin.take().unwrap();
    tokio::spawn(async move {
        while let Some(Ok(frame)) = body.frame().await {
            // The server stops reading once it has refused a request.
            if input
                .write_all(frame.data_ref().unwrap_or(&Bytes::new()))
                .await
                .is_err()
            {
                return;
            }
        }
    });
    let mut output = BufReader::new(server.stdout.take().unwrap());
    let mut response = Response::builder();
    loop {
        let mut line = String::new();
        output.read_line(&mut line).await.unwrap();
        response = match line.trim_end().split_once(": ") {
            Some(("Status", status)) => response.status(&status[..3]),
            Some((name, value)) => response.header(name, value),
            None => break,
        };
    }
    let body = stream::unfold((output, server), |(mut output, server)| async move {
        let mut chunk = vec![0; 64 * 1024];
        let read = output.read(&mut chunk).await.unwrap();
        chunk.truncate(read);
        (read > 0).then(|| (Ok(Frame::data(chunk.into())), (output, server)))
    });
    response.body(StreamBody::new(body).boxed_unsync()).unwrap()
}
