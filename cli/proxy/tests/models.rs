//! Mock responses of model APIs, in the formats that OpenAI and Anthropic clients expect.

use bytes::Bytes;
use http::{Response, StatusCode, header};
use serde_json::{Value, json};

/// Returns the mock OpenAI or Anthropic response to a request, or `None` if `path` belongs to neither API.
pub(crate) fn respond(path: &str, body: &Bytes) -> Option<Response<String>> {
    let request: Value = serde_json::from_slice(body).unwrap_or_default();
    let stream = request["stream"] == json!(true);
    let json = |status, value: Value| {
        let response = Response::builder()
            .status(status)
            .header(header::CONTENT_TYPE, "application/json");
        response.body(value.to_string()).unwrap()
    };
    let events = |events: Vec<(&str, Value)>, end: &str| {
        let line = |(name, data): &(&str, Value)| format!("event: {name}\ndata: {data}\n\n");
        let text: String = events.iter().map(line).collect();
        let response = Response::builder().header(header::CONTENT_TYPE, "text/event-stream");
        response.body(text + end).unwrap()
    };
    match (path, stream) {
        ("/v1/chat/completions", false) => Some(json(StatusCode::OK, completion("message", "Hello there"))),
        ("/v1/chat/completions", true) => {
            let words = ["Hello ", "there"].map(|word| ("message", completion("delta", word)));
            Some(events(words.into(), "data: [DONE]\n\n"))
        }
        ("/v1/models/none", _) => {
            let error = json!({"error": {"message": "no such model", "type": "invalid_request_error"}});
            Some(json(StatusCode::NOT_FOUND, error))
        }
        ("/v1/messages", false) => Some(json(
            StatusCode::OK,
            message(json!([{"type": "text", "text": "Hello there"}])),
        )),
        ("/v1/messages", true) => {
            let text = |text: &str| json!({"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": text}});
            let start =
                json!({"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}});
            let delta = json!({"type": "message_delta", "delta": {"stop_reason": "end_turn", "stop_sequence": null}, "usage": {"output_tokens": 2}});
            let sequence = vec![
                (
                    "message_start",
                    json!({"type": "message_start", "message": message(json!([]))}),
                ),
                ("content_block_start", start),
                ("content_block_delta", text("Hello ")),
                ("content_block_delta", text("there")),
                ("content_block_stop", json!({"type": "content_block_stop", "index": 0})),
                ("message_delta", delta),
                ("message_stop", json!({"type": "message_stop"})),
            ];
            Some(events(sequence, ""))
        }
        _ => None,
    }
}

fn completion(part: &str, text: &str) -> Value {
    let object = if part == "delta" {
        "chat.completion.chunk"
    } else {
        "chat.completion"
    };
    let choice = json!({"index": 0, "finish_reason": null, part: {"role": "assistant", "content": text}});
    json!({"id": "c", "object": object, "created": 0, "model": "m", "choices": [choice]})
}

fn message(content: Value) -> Value {
    let usage = json!({"input_tokens": 1, "output_tokens": 0});
    json!({
        "id": "m", "type": "message", "role": "assistant", "model": "m", "content": content,
        "stop_reason": null, "stop_sequence": null, "usage": usage,
    })
}
