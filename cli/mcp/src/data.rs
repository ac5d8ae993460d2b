//! Applies a rule set for personal data to an MCP server: tokenizes the results of its tools, and turns the stand-ins in
//! their arguments back. Whatever else the server could say about a person is withheld.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use symbolon_cli_common::json::Members;
use symbolon_data::{Origin, Session, SharedStandIns, TokenizedValues, has_writing_method, has_writing_name};
use symbolon_tokenizer::{Rules, python};
use tokio::runtime::Handle;

use super::definitions::tokenize_definitions;
use super::error_text::{ERROR_CHARS_MAX, without_values};
use super::integer_arguments::IntegerArguments;
use super::message::{Invalid, encode_line};
use super::rules::matches_pattern;
use super::sql::{has_only_query, has_write, only_queries_differ};

/// The client's requests whose responses hold no records.
const PROTOCOL_REQUESTS: [&str; 3] = ["ping", "logging/setLevel", "subscriptions/listen"];
/// The maximum number of requests that may wait for a response. A cancelled one counts too, because it may still get one.
const PENDING_MAX: usize = 1_000_000;
/// The largest integer that every server echoes exactly.
const ID_MAX: u64 = 1 << 53;

/// What happens to the response to a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Treatment {
    Pass,
    /// The response describes the server or its tools.
    Describe,
    Tokenize,
    /// The client has cancelled the request.
    Drop,
}

/// The rule set of one server.
pub(super) struct ToolDataFilter {
    session: Arc<Session>,
    runtime: Handle,
    issued: SharedStandIns,
    /// The requests that wait for a response, by their ids.
    pending: Mutex<HashMap<String, Treatment>>,
    /// What the arguments of the pending calls have had, by the same ids.
    calls: Mutex<HashMap<String, Call>>,
    integer_arguments: Mutex<IntegerArguments>,
}

/// A call of a tool whose arguments may have had stand-ins.
struct Call {
    origin: Origin,
    /// Whether the tool or the rules say that it writes, and it has got more than a query.
    is_write: bool,
}

/// Returns the form of an id under which no other can be mistaken for it, even if a server changes its type.
fn id_key(id: &Value) -> Option<String> {
    match id {
        Value::String(text) => Some(text.clone()),
        id => id
            .as_i64()
            .filter(|number| number.unsigned_abs() <= ID_MAX)
            .map(|number| number.to_string()),
    }
}

/// Parses a valid message. Half an emoji, which JavaScript can write, becomes the replacement character.
fn parse_message(line: &[u8]) -> Value {
    let without_halves = || {
        let mut text = line.to_vec();
        let half_at = |text: &[u8], position: usize| {
            let digits = text.get(position..position + 6)?.strip_prefix(b"\\u")?;
            let code = u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
            (0xd800..0xe000).contains(&code).then_some(code < 0xdc00)
        };
        let mut position = 0;
        while let Some(byte) = text.get(position) {
            position += match (half_at(&text, position), half_at(&text, position + 6)) {
                (Some(true), Some(false)) => 12,
                (Some(_), _) => {
                    text.splice(position..position + 6, *b"\\ufffd");
                    6
                }
                (None, _) => 1 + usize::from(*byte == b'\\'),
            };
        }
        serde_json::from_slice(&text)
    };
    serde_json::from_slice(line)
        .or_else(|_| without_halves())
        .unwrap_or_default()
}

fn member<'a>(members: &Members<'a>, wanted_name: &str) -> Option<&'a RawValue> {
    members
        .0
        .iter()
        .find(|(name, _)| name == wanted_name)
        .map(|(_, value)| *value)
}

impl ToolDataFilter {
    pub(super) fn new(session: Arc<Session>) -> Self {
        Self {
            issued: session.new_stand_ins(),
            session,
            runtime: Handle::current(),
            pending: Mutex::default(),
            calls: Mutex::default(),
            integer_arguments: Mutex::default(),
        }
    }

    fn is_plain(&self, name: &str) -> bool {
        self.session
            .with_rules(|rules| rules.plain.iter().any(|pattern| matches_pattern(pattern, name)))
    }

    /// Returns a valid call of `tool` with values in place of the stand-ins in its arguments, or the reason why it is
    /// denied. A plain tool gets no values, because it could echo them. `declares_writes` is what the tool says of itself.
    pub(super) fn restore_arguments(
        &self,
        tool: &str,
        declares_writes: Option<bool>,
        line: &[u8],
    ) -> Result<Vec<u8>, String> {
        self.session.check_open().map_err(|error| error.message.clone())?;
        let text = std::str::from_utf8(line).map_err(|error| error.to_string())?;
        let message: Members<'_> = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let arguments = message.object("params").and_then(|params| member(&params, "arguments"));
        let written_arguments = arguments.map(RawValue::get);
        let arguments = written_arguments.unwrap_or("{}");
        if self.is_plain(tool) {
            if declares_writes == Some(true) && !has_only_query(arguments) {
                self.session
                    .check_no_tokens(arguments)
                    .map_err(|error| error.message.clone())?;
            }
            if declares_writes != Some(false) && !has_only_query(arguments) {
                let dates = self.session.check_no_moved_dates(&self.issued, arguments);
                dates.map_err(|error| error.message.clone())?;
            }
            let numbers = self.session.check_no_numbers(&self.issued, arguments);
            return numbers.map(|()| line.to_vec()).map_err(|error| error.message.clone());
        }
        let has_write = has_write(arguments)
            || declares_writes != Some(false) && has_writing_method(arguments) && !has_only_query(arguments);
        let mut origin = Origin::new(
            &self.issued,
            has_write || declares_writes != Some(false) && !has_only_query(arguments),
        );
        let restored = self
            .session
            .restore_arguments(&mut origin, tool, arguments)
            .map_err(|error| error.to_string())?;
        self.session
            .apply_source_of_tool(&mut origin, tool, &restored)
            .map_err(|error| error.message.clone())?;
        let may_write = |rules: &Rules| rules.writes.iter().any(|pattern| matches_pattern(pattern, tool));
        if declares_writes == Some(true)
            && restored != arguments
            && !only_queries_differ(arguments, &restored)
            && !self.session.with_rules(may_write)
        {
            return Err(format!(
                "it writes, and tokenized data has shifted dates and lacks fields; the user can list it under 'writes' in the \
                 rules of {}",
                self.session.rule_set()
            ));
        }
        let is_listed = declares_writes.is_none() && !has_only_query(arguments) && self.session.with_rules(may_write);
        let may_be_write = declares_writes.is_none() && !has_only_query(arguments) && has_writing_name(tool);
        if declares_writes == Some(true) || has_write || is_listed || may_be_write {
            self.session
                .check_write(&origin)
                .map_err(|error| error.message.clone())?;
        }
        let checked = self.runtime.block_on(self.session.check_request(&origin));
        checked.map_err(|error| error.message.clone())?;
        let id = member(&message, "id").and_then(|id| serde_json::from_str(id.get()).ok());
        if let Some(key) = id.as_ref().and_then(id_key) {
            let (pending, mut calls) = (self.pending.lock(), self.calls.lock());
            // A call that was denied after this step has no response.
            calls.retain(|other, _| pending.contains_key(other));
            let is_write = has_write || is_listed || declares_writes == Some(true) && !has_only_query(arguments);
            calls.entry(key).or_insert(Call { origin, is_write });
        }
        if written_arguments.is_none() {
            return Ok(line.to_vec());
        }
        let restored = self.integer_arguments.lock().with_numbers(tool, restored);
        let start = arguments.as_ptr().addr() - text.as_ptr().addr();
        Ok([&text[..start], &restored, &text[start + arguments.len()..]]
            .concat()
            .into_bytes())
    }

    /// Returns a client's valid message without the capabilities whose requests would be dropped, so that the server does
    /// not wait for their responses.
    pub(super) fn without_capabilities(line: Vec<u8>) -> Vec<u8> {
        let mut message = parse_message(&line);
        if message.get("method").is_none_or(|method| method != "initialize") {
            return line;
        }
        let Some(capabilities) = message
            .pointer_mut("/params/capabilities")
            .and_then(Value::as_object_mut)
        else {
            return line;
        };
        capabilities.retain(|name, _| !["elicitation", "sampling", "tasks"].contains(&name.as_str()));
        encode_line(&message)
    }

    /// Notes how the response to a client's valid message must be treated. Fails if the server must not get it.
    pub(super) fn expect_response(&self, line: &[u8]) -> Result<(), Invalid> {
        let message = parse_message(line);
        if message
            .get("method")
            .is_some_and(|method| method == "notifications/cancelled")
            && let Some(key) = message.pointer("/params/requestId").and_then(id_key)
            && self.calls.lock().remove(&key).is_some()
        {
            self.pending.lock().insert(key, Treatment::Drop);
        }
        let (Some(id), Some(method)) = (message.get("id"), message.get("method")) else {
            return Ok(());
        };
        let tool = message
            .pointer("/params/name")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let treatment = match method.as_str().unwrap_or_default() {
            "tools/call" if self.is_plain(tool) => Treatment::Pass,
            "tools/call" => Treatment::Tokenize,
            "tools/list" | "initialize" | "server/discover" => Treatment::Describe,
            method if PROTOCOL_REQUESTS.contains(&method) || method.contains('/') && self.is_plain(method) => {
                Treatment::Pass
            }
            method => {
                let reason = format!("{method} could return personal data, and is not under 'plain' in the rules");
                return Err(Invalid::new(id, -32601, &reason));
            }
        };
        let mut pending = self.pending.lock();
        // With a reused id, a tool's result could pass for the response to a harmless request.
        match id_key(id).filter(|key| !pending.contains_key(key) && pending.len() < PENDING_MAX) {
            Some(key) => drop(pending.insert(key, treatment)),
            None => {
                return Err(Invalid::new(
                    id,
                    -32600,
                    "a request needs an unused string or integer as its id",
                ));
            }
        }
        Ok(())
    }

    /// Returns what the client gets for a server's valid message.
    pub(super) fn filter_message(&self, line: Vec<u8>) -> Vec<u8> {
        let mut message = parse_message(&line);
        if let Some(method) = message.get("method") {
            if method == "notifications/progress" {
                return bare_progress(&message);
            }
            // Log messages and requests for sampling can quote rows.
            let is_harmless = method.as_str().is_some_and(|method| {
                matches!(
                    method,
                    "ping"
                        | "roots/list"
                        | "notifications/tools/list_changed"
                        | "notifications/subscriptions/acknowledged"
                )
            });
            return if is_harmless { line } else { Vec::new() };
        }
        let id = message.get("id").cloned().unwrap_or_default();
        let call = id_key(&id).and_then(|key| self.calls.lock().remove(&key));
        let call = call.unwrap_or_else(|| Call {
            origin: Origin::new(&self.issued, true),
            is_write: false,
        });
        match id_key(&id).and_then(|key| self.pending.lock().remove(&key)) {
            None | Some(Treatment::Drop) => Vec::new(),
            Some(Treatment::Pass) => {
                let member = if message.get("result").is_some() {
                    "result"
                } else {
                    "error"
                };
                match message.get_mut(member).is_some_and(|answer| self.hide_echoes(answer)) {
                    true => encode_line(&message),
                    false => line,
                }
            }
            Some(Treatment::Describe) => {
                self.remove_output_schemas(&mut message);
                self.accept_tokens_for_integers(&mut message);
                if let Some(error) = message.get_mut("error") {
                    self.hide_echoes(error);
                }
                let tokenized =
                    tokenize_definitions(&mut message, |tool| self.is_plain(tool), &self.session, &self.issued);
                match self.runtime.block_on(tokenized) {
                    Ok(()) => encode_line(&message),
                    Err(error) => {
                        let reason = format!("symbolon withheld the server's description: {}", error.message);
                        Invalid::new(&id, -32603, &reason).error_response()
                    }
                }
            }
            Some(Treatment::Tokenize) => {
                let (texts, is_error) = match self.runtime.block_on(self.tokenize_response(&message, &line, &call)) {
                    Ok(texts) => (texts, false),
                    Err(reason) => (vec![reason], true),
                };
                let content: Vec<Value> = texts.iter().map(|text| json!({"type": "text", "text": text})).collect();
                let result = json!({"resultType": "complete", "isError": is_error, "content": content});
                encode_line(&json!({"jsonrpc": "2.0", "id": id, "result": result}))
            }
        }
    }

    /// Lets the tools in a server's list take tokens where they ask for integers.
    fn accept_tokens_for_integers(&self, message: &mut Value) {
        let tools = message.pointer_mut("/result/tools").and_then(Value::as_array_mut);
        for tool in tools.into_iter().flatten() {
            if !tool
                .get("name")
                .and_then(Value::as_str)
                .is_some_and(|name| self.is_plain(name))
            {
                let have_tokens = |name: &str| self.session.with_rules(|rules| rules.give_tokens_to(name));
                self.integer_arguments.lock().accept_tokens(tool, have_tokens);
            }
        }
    }

    /// Replaces the values that earlier calls have had in place of stand-ins. Returns whether `value` had any.
    fn hide_echoes(&self, value: &mut Value) -> bool {
        let children: Vec<&mut Value> = match value {
            Value::String(text) => {
                let hidden = self.session.hide_echoes(text);
                return std::mem::replace(text, hidden) != *text;
            }
            Value::Array(items) => items.iter_mut().collect(),
            Value::Object(members) => members.values_mut().collect(),
            _ => Vec::new(),
        };
        children
            .into_iter()
            .map(|child| usize::from(self.hide_echoes(child)))
            .sum::<usize>()
            > 0
    }

    /// Removes the schemas of tokenized results, because clients would reject a result with removed fields.
    fn remove_output_schemas(&self, message: &mut Value) {
        let tools = message.pointer_mut("/result/tools").and_then(Value::as_array_mut);
        for tool in tools.into_iter().flatten().filter_map(Value::as_object_mut) {
            if !tool
                .get("name")
                .and_then(Value::as_str)
                .is_some_and(|name| self.is_plain(name))
            {
                tool.remove("outputSchema");
            }
        }
    }

    /// Returns the tokenized texts of a tool's response, or the text of an error.
    async fn tokenize_response(&self, message: &Value, line: &[u8], call: &Call) -> Result<Vec<String>, String> {
        let Some(result) = message.get("result") else {
            return Err(self
                .shorten_error(message.pointer("/error/message").and_then(Value::as_str))
                .await);
        };
        if result.get("task").is_some() || result.get("resultType").is_some_and(|kind| kind != "complete") {
            return Err(withheld(
                &"it is not complete, and tasks and requests for input cannot be tokenized",
            ));
        }
        let content = result.get("content").and_then(Value::as_array).into_iter().flatten();
        let texts: Vec<Option<&str>> = content.map(|part| part.get("text").and_then(Value::as_str)).collect();
        let first_text = texts.first().copied().flatten();
        let reports_error = |text: &str| {
            let first_word = text
                .split(|sign: char| !sign.is_alphabetic())
                .next()
                .unwrap_or_default();
            text.starts_with("Error") || ["error", "failed", "exception"].contains(&&*first_word.to_lowercase())
        };
        let is_failure = |text: &str| reports_error(text) && !(call.is_write && counts_failures(text));
        if result.get("isError") == Some(&Value::Bool(true)) || first_text.is_some_and(is_failure) {
            return Err(self.shorten_error(first_text).await);
        }
        // Go writes this for an empty list.
        if matches!(*texts, [Some(text)] if text.trim() == "null")
            && result.get("structuredContent").is_none_or(Value::is_null)
        {
            return Ok(vec!["null".to_owned()]);
        }
        match self.tokenize_result(result, &texts, line, &call.origin).await {
            // An agent would repeat a write that has failed.
            Err(reason) if call.is_write => Ok(vec![
                reason + ". The tool has not marked it as an error; check its effect before you repeat the call",
            ]),
            result => result,
        }
    }

    /// Returns the tokenized texts of a complete `result` that is no error, or the reason why it is withheld.
    async fn tokenize_result(
        &self,
        result: &Value,
        texts: &[Option<&str>],
        line: &[u8],
        origin: &Origin,
    ) -> Result<Vec<String>, String> {
        let parse = |text: Option<&str>| {
            let text = text.ok_or_else(|| withheld(&"it is not text"))?;
            let is_container = text.trim_start().starts_with(['{', '[']);
            let json = symbolon_tokenizer::json::Value::parse(text)
                .ok()
                .filter(|_| is_container);
            json.map_or_else(|| python::parse(text), Ok)
                .map_err(|error| withheld(&error))
        };
        // MCP recommends repeating `structuredContent` as text, which must not get a wrapped text past the checks below.
        let texts = match texts {
            [Some(text)] if serde_json::from_str(text).is_ok_and(|value| is_wrapped_text(&value, result)) => &[],
            texts => texts,
        };
        let mut values: Result<Vec<_>, String> = texts.iter().copied().map(parse).collect();
        // Some SDKs wrap any text as `result` or `content`. A rule for a laboratory's results must not let prose pass.
        let members = result.get("structuredContent").and_then(Value::as_object);
        let is_prose = members.into_iter().flatten().any(|(name, value)| {
            let is_alone = members.is_some_and(|members| members.len() == 1);
            let is_long = value.as_str().is_none_or(|text| text.contains([' ', ',', '\n']));
            is_alone && repeats_content(value, texts)
                || has_text_outside_objects(value)
                    && (name == "result" || is_alone && is_long || texts.contains(&value.as_str()))
        });
        let is_record = members.is_some_and(|members| {
            let has_sentence = |value: &Value| value.as_str().is_some_and(|text| text.split(' ').count() > 3);
            let has_person = |rules: &Rules| members.keys().any(|name| rules.name_person(name));
            members.len() > 1 && (!members.values().any(has_sentence) || self.session.with_rules(has_person))
        });
        if is_prose && texts.is_empty() && !is_record {
            return Err(withheld(&"it is text, and rules apply only to the fields of objects"));
        }
        let mut has_lost_text = values.is_err();
        // The text can be a mere status.
        let has_more = |(name, value): (&String, &Value)| has_other_names(name, value, texts);
        let has_more = !is_prose && values.is_ok() && members.into_iter().flatten().any(has_more);
        if texts.is_empty() || has_more || has_lost_text && !texts.contains(&None) && !is_prose {
            // The raw text keeps the digits of long numbers.
            let message = serde_json::from_slice::<Members<'_>>(line).ok();
            let result = message.and_then(|message| message.object("result"));
            if let Some(raw) = result.and_then(|result| member(&result, "structuredContent")) {
                let is_repeated = |document: &symbolon_tokenizer::json::Value| {
                    serde_json::from_str(&document.to_json())
                        .is_ok_and(|value| !has_other_names("", &value, &[Some(raw.get())]))
                };
                let mut documents = values.unwrap_or_default();
                if documents.iter().all(is_repeated) {
                    documents.clear();
                }
                has_lost_text |= documents.is_empty() && !texts.is_empty();
                documents.push(parse(Some(raw.get()))?);
                values = Ok(documents);
            }
        }
        let values = values?;
        let document_count = values.len();
        let result = self.session.tokenize_values(values, origin).await;
        let TokenizedValues {
            mut documents,
            mut removed_fields,
        } = result.map_err(|error| withheld(&error.message))?;
        // Only one of the two parts may say whose the result is.
        if has_more && documents.len() < document_count {
            return Err(withheld(
                &"a part of it is the record of a person who was erased or denied",
            ));
        }
        removed_fields.extend(has_lost_text.then(|| "(text)".to_owned()));
        if !removed_fields.is_empty() {
            documents.push(json!({"symbolon_removed_fields": removed_fields}).to_string());
        }
        Ok(documents)
    }

    /// Returns what the client may see of an error. Known values become their tokens, so that the agent recognizes them.
    async fn shorten_error(&self, error: Option<&str>) -> String {
        let error: String = error.unwrap_or_default().chars().take(10 * ERROR_CHARS_MAX).collect();
        match self.session.tokenize_text(&error, &self.issued).await {
            Ok(text) => without_values(&text),
            Err(error) => format!("the tool failed, and symbolon withheld the reason: {}", error.message),
        }
    }
}

/// Returns whether `text` begins like "Failed: 0, inserted: 3", and so says that a part of a write may have succeeded.
fn counts_failures(text: &str) -> bool {
    text.split_once([':', '=']).is_some_and(|(word, rest)| {
        let rest = rest.trim_start();
        let (count, after) = rest.split_at(rest.find(|sign: char| !sign.is_ascii_digit()).unwrap_or(rest.len()));
        let is_separated = after.trim_start_matches(' ').starts_with([',', ';', '\r', '\n']) || after.starts_with(". ");
        let has_other_count = is_separated && after.contains(char::is_numeric);
        // In "Failed: 403 Forbidden", the number is no count.
        let is_count = |count: u32| count == 0 || has_other_count && !(400..600).contains(&count);
        ["failed", "errors"].contains(&&*word.to_lowercase()) && count.parse().is_ok_and(is_count)
    })
}

/// Returns whether the member `name`, or one inside it, has a single value and appears in none of the `texts`.
fn has_other_names(name: &str, value: &Value, texts: &[Option<&str>]) -> bool {
    const ITEMS_MAX: usize = 20;
    match value {
        Value::Object(members) => members.iter().any(|(name, value)| has_other_names(name, value, texts)),
        Value::Array(items) => items
            .iter()
            .take(ITEMS_MAX)
            .any(|item| (item.is_object() || !["", "result"].contains(&name)) && has_other_names(name, item, texts)),
        Value::Null => false,
        _ => name.is_ascii() && !texts.iter().flatten().any(|text| text.contains(name)),
    }
}

/// Returns whether `value` equals the `structuredContent` of a tool's `result`, and has a long text as its own `result`.
fn is_wrapped_text(value: &Value, result: &Value) -> bool {
    // A laboratory's result has other texts beside it.
    let is_alone = value
        .as_object()
        .is_some_and(|members| members.values().filter(|member| !member.is_boolean()).count() == 1);
    let is_long = |text: &str| text.contains('{') || is_alone && text.split([' ', ',', '\n']).count() > 3;
    let has_text = |content: &Value| match content {
        Value::Array(items) => items.iter().filter_map(Value::as_str).any(is_long),
        content => content.as_str().is_some_and(is_long),
    };
    result.get("structuredContent") == Some(value) && value.get("result").is_some_and(has_text)
}

/// Returns whether `value` is a copy of the parts that have these `texts`, as Python's SDK makes of a tool's own parts.
fn repeats_content(value: &Value, texts: &[Option<&str>]) -> bool {
    let parts = value.as_array().into_iter().flatten();
    let copies = parts.map(|part| part.get("text").and_then(Value::as_str));
    !texts.is_empty() && !texts.contains(&None) && copies.eq(texts.iter().copied())
}

fn has_text_outside_objects(value: &Value) -> bool {
    value.is_string()
        || value
            .as_array()
            .is_some_and(|items| items.iter().any(has_text_outside_objects))
}

fn withheld(reason: &dyn std::fmt::Display) -> String {
    format!("the tool was called, but symbolon withheld its result: {reason}")
}

/// Returns a server's progress report without its text, which could quote rows.
fn bare_progress(message: &Value) -> Vec<u8> {
    let mut params = message
        .get("params")
        .and_then(Value::as_object)
        .cloned()
        .unwrap_or_default();
    params
        .retain(|name, value| name == "progressToken" || ["progress", "total"].contains(&&**name) && value.is_number());
    encode_line(&json!({"jsonrpc": "2.0", "method": "notifications/progress", "params": params}))
}
