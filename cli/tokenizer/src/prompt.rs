//! Finds what users and tools say in a request to a language model.
//!
//! It covers OpenAI's Chat Completions and Responses, and Anthropic's Messages. Every string counts as text unless it is
//! known to be a setting, and a part of an unknown type is refused, so that a new field of these APIs is not a leak.

use serde_json::value::RawValue;

use crate::Error;
use crate::field_names::{is_plain_name, names_own_birthday, personal_kind, precedes_person};
use crate::json::{EditedJson, Node, names_and_values, parse_raw};
use crate::name_owners::NamePart;
use crate::rules::Kind;

/// The members of a request that configure the model.
const SETTINGS: [&str; 12] = [
    "model",
    "logit_bias",
    "tools",
    "tool_choice",
    "functions",
    "function_call",
    "reasoning",
    "reasoning_effort",
    "thinking",
    "include",
    "service_tier",
    "previous_response_id",
];
/// The members of a message, or of one of its parts, that the protocol interprets.
const PROTOCOL_MEMBERS: [&str; 9] = [
    "role",
    "type",
    "id",
    "call_id",
    "tool_call_id",
    "tool_use_id",
    "status",
    "media_type",
    "cache_control",
];
/// The types of the turns and parts that consist of text, apart from those whose names end with `_output`.
const TEXT_TYPES: [&str; 20] = [
    "message",
    "agent_message",
    "compaction_trigger",
    "configuration_update",
    "current_time_reminder",
    "reasoning_deadline",
    "tool_removal",
    "text",
    "input_text",
    "output_text",
    "refusal",
    "content",
    "document",
    "search_result",
    "tool_result",
    "tool_reference",
    "item_reference",
    "mcp_list_tools",
    "mcp_approval_request",
    "mcp_approval_response",
];
/// The words in the names of members that hold or lead to something other than text.
const MEDIA_WORDS: [&str; 9] = [
    "image",
    "audio",
    "video",
    "file",
    "attachment",
    "document",
    "inline",
    "base64",
    "bytes",
];

/// A function that returns the replacement for a text.
pub type Replacer<'a> = &'a mut dyn FnMut(&str) -> Result<String, Error>;

/// Passes each text in the JSON `request` through `replace`. All other bytes stay, including the model's calls and
/// reasoning, which providers sign.
pub fn rewrite(request: &str, replace: Replacer<'_>) -> Result<String, Error> {
    let Node::Object(members) = Node::of(parse_raw(request)?, 0)? else {
        return Err(Error::InvalidJson(1));
    };
    let mut walker = Walker {
        edited: EditedJson::new(request),
        replace,
    };
    for (name, value) in members
        .into_iter()
        .filter(|(name, _)| !SETTINGS.contains(&name.as_str()))
    {
        let context = match name.as_str() {
            "messages" | "input" => Context::Conversation,
            "system" | "instructions" | "prompt" => Context::Message,
            "content" => Context::Content,
            _ => Context::Setting,
        };
        walker.walk(value, context, 1)?;
    }
    Ok(walker.edited.finish())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Context {
    /// The list of turns.
    Conversation,
    /// A member of a turn or of a part, other than its content.
    Message,
    /// The list of a turn's parts.
    Content,
    /// The variables of a stored prompt, whose names the user chooses.
    Variables,
    /// Another member of the request, such as `metadata`.
    Setting,
    /// JSON inside a text, as tools return it. Its members mean nothing to the protocol.
    Embedded,
}

struct Walker<'a, 'r> {
    edited: EditedJson<'a>,
    replace: Replacer<'r>,
}

impl Walker<'_, '_> {
    fn walk(&mut self, raw: &RawValue, context: Context, depth: usize) -> Result<(), Error> {
        match Node::of(raw, depth)? {
            Node::Null => {}
            // The text around it is searched as it is written.
            Node::InvalidString if context == Context::Embedded => {}
            Node::InvalidString => return Err(Error::UnreadablePrompt),
            Node::Scalar(value) if context != Context::Embedded && is_data_url(value.as_str()) => {
                return Err(Error::UnreadablePrompt);
            }
            Node::Scalar(value) if context == Context::Embedded || raw.get().starts_with('"') => {
                let replaced = self.replace_text(value.as_str(), depth)?;
                self.edited.replace(raw, &value, replaced);
            }
            Node::Scalar(_) => {}
            Node::Array(items) => items
                .into_iter()
                .try_for_each(|item| self.walk(item, context, depth + 1))?,
            Node::Object(_) if context == Context::Embedded => self.walk_embedded(raw, depth + 1)?,
            Node::Object(_) if context == Context::Setting => {
                let mut children = names_and_values(raw)?;
                let mut has_birthday = false;
                while let Some((name, value)) = children.next().zip(children.next()) {
                    self.walk(name, context, depth + 1)?;
                    let field = name.get().trim_matches('"');
                    self.note_names_beside(field, raw, &mut has_birthday)?;
                    match value.get().starts_with(char::is_numeric) && personal_kind([field, ""]).is_some() {
                        true => self.walk_member(name.get(), value, depth + 1)?,
                        false => self.walk_named(field, value, context, depth + 1)?,
                    }
                }
            }
            Node::Object(variables) if context == Context::Variables => {
                let mut has_birthday = false;
                variables.into_iter().try_for_each(|(name, value)| {
                    self.note_names_beside(&name, raw, &mut has_birthday)?;
                    match value.get().starts_with(char::is_numeric) {
                        true => self.walk_member(&format!("{name:?}"), value, depth + 1),
                        false => self.walk_named(&name, value, Context::Content, depth + 1),
                    }
                })?;
            }
            Node::Object(members) => self.walk_message(members, context, depth + 1)?,
        }
        Ok(())
    }

    /// Before the first birthday of an `object`, passes on the short members that may say whose it is, and drops the
    /// result. A birthday counts only after its person's name, which can follow it or be spread over several members.
    fn note_names_beside(&mut self, field: &str, object: &RawValue, has_birthday: &mut bool) -> Result<(), Error> {
        const TEXT_BYTES_MAX: usize = 400;
        if *has_birthday || !matches!(personal_kind([field, ""]), Some(Kind::Date(_))) && !names_own_birthday(field) {
            return Ok(());
        }
        *has_birthday = true;
        let (mut children, mut text) = (names_and_values(object)?, String::new());
        while let Some((name, value)) = children.next().zip(children.next()) {
            let is_about_person = personal_kind([name.get(), ""]).is_some() || precedes_person(name.get());
            if is_about_person && text.len() + name.get().len() + value.get().len() < TEXT_BYTES_MAX {
                text.extend([name.get(), ":", value.get(), ","]);
            }
        }
        (self.replace)(&text).map(drop)
    }

    /// Walks a variable of a stored prompt, or a member of a setting. A name such as `last_name` says what its value is.
    fn walk_named(&mut self, name: &str, raw: &RawValue, context: Context, depth: usize) -> Result<(), Error> {
        if personal_kind([name, ""]) == Some(Kind::Name)
            && (context == Context::Content || !is_plain_name(name))
            && let Node::Scalar(value) = Node::of(raw, depth)?
        {
            let label = format!("{name:?}:");
            let replaced = (self.replace)(&format!("{label}{}", raw.get()))?;
            if let Some(Ok(text)) = replaced.strip_prefix(&label).map(serde_json::from_str::<String>) {
                self.edited.replace(raw, &value, text);
                return Ok(());
            }
        }
        self.walk(raw, context, depth)
    }

    /// Walks an object inside a text. Whether an integer is an id or a quantity depends on the name of its member.
    fn walk_embedded(&mut self, object: &RawValue, depth: usize) -> Result<(), Error> {
        let mut children = names_and_values(object)?;
        while let Some((name, value)) = children.next().zip(children.next()) {
            self.walk(name, Context::Embedded, depth)?;
            self.walk_member(name.get(), value, depth)?;
        }
        Ok(())
    }

    /// Walks the value of such a member, or an item of it. `name` has its quotation marks.
    fn walk_member(&mut self, name: &str, raw: &RawValue, depth: usize) -> Result<(), Error> {
        let is_number = raw
            .get()
            .trim_matches('"')
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte == b'.');
        if is_number && let Node::Scalar(value) = Node::of(raw, depth)? {
            let label = format!("{name}:");
            if let Some(replaced) = (self.replace)(&format!("{label}{}", raw.get()))?.strip_prefix(&label) {
                self.edited.replace(raw, &value, replaced.trim_matches('"').to_owned());
                return Ok(());
            }
        }
        // Only the whole text shows whose first name or surname this is. It has this string as it is written.
        let is_part_of_name = || personal_kind([name, ""]) == Some(Kind::Name) && NamePart::of_field(name).is_some();
        if raw.get().starts_with('"') && !raw.get().contains('\\') && is_part_of_name() {
            return Ok(());
        }
        if raw.get().starts_with('[')
            && let Node::Array(items) = Node::of(raw, depth)?
        {
            return items
                .into_iter()
                .try_for_each(|item| self.walk_member(name, item, depth + 1));
        }
        self.walk(raw, Context::Embedded, depth)
    }

    fn walk_message(&mut self, members: Vec<(String, &RawValue)>, context: Context, depth: usize) -> Result<(), Error> {
        let text_of = |wanted_name: &str| {
            let (_, value) = members.iter().rfind(|(name, _)| name == wanted_name)?;
            serde_json::from_str::<String>(value.get()).ok()
        };
        let kind = text_of("type").unwrap_or_default();
        let is_model_item = ["reasoning", "compaction", "program"].contains(&&*kind) || kind.ends_with("_call");
        let has_tool_definitions = kind == "additional_tools" || kind == "tool_addition";
        if context == Context::Conversation && is_model_item || has_tool_definitions {
            return Ok(());
        }
        if context == Context::Conversation && text_of("role").as_deref() == Some("assistant") {
            let mut contents = members.iter().filter(|(name, _)| name == "content" || name == "name");
            return contents.try_for_each(|(_, content)| self.walk_own_text(content, depth));
        }
        let is_text = match kind.as_str() {
            "" => context != Context::Content || text_of("text").is_some(),
            kind => TEXT_TYPES.contains(&kind) || kind.ends_with("_output"),
        };
        if !is_text
            || members
                .iter()
                .any(|(name, value)| names_media(name) && !matches!(value.get(), "null" | "[]"))
        {
            return Err(Error::UnreadablePrompt);
        }
        for (name, value) in members {
            let context = match name.as_str() {
                name if PROTOCOL_MEMBERS.contains(&name) => continue,
                "variables" => Context::Variables,
                "content" | "parts" => Context::Content,
                // A record in place of its JSON has no text that could be searched as a whole.
                "output" if ["function_call_output", "custom_tool_call_output"].contains(&&*kind) => Context::Content,
                "tools" | "annotations" | "citations" | "outcome" | "metadata" => Context::Setting,
                _ => Context::Message,
            };
            self.walk(value, context, depth)?;
        }
        Ok(())
    }

    /// Walks the content of a model's turn if it is only text. Frameworks write summaries of the conversation in such turns.
    fn walk_own_text(&mut self, content: &RawValue, depth: usize) -> Result<(), Error> {
        let parts = match Node::of(content, depth)? {
            Node::Array(parts) => parts,
            _ => vec![content],
        };
        let mut texts = Vec::new();
        for part in parts {
            let Node::Object(members) = Node::of(part, depth + 1)? else {
                texts.push(part);
                continue;
            };
            if members
                .iter()
                .any(|(name, value)| name == "image_url" && value.get() != "null")
            {
                return Err(Error::UnreadablePrompt);
            }
            match members
                .into_iter()
                .rfind(|(name, value)| (name == "text" || name == "refusal") && value.get() != "null")
            {
                Some((_, text)) => texts.push(text),
                None => return Ok(()),
            }
        }
        let mut texts = texts.into_iter();
        texts.try_for_each(|text| self.walk(text, Context::Setting, depth + 1))
    }

    /// Replaces a text. If that is JSON, its strings are decoded first, because `Zo\u00eb` would match no name.
    fn replace_text(&mut self, text: &str, depth: usize) -> Result<String, Error> {
        let embedded = text.trim_start().starts_with(['{', '[']).then(|| parse_raw(text).ok());
        let Some(embedded) = embedded.flatten() else {
            return (self.replace)(text);
        };
        let mut walker = Walker {
            edited: EditedJson::new(text),
            replace: &mut *self.replace,
        };
        walker.walk(embedded, Context::Embedded, depth + 1)?;
        // The second pass covers the values that only the text as written has.
        let edited = walker.edited.finish();
        (self.replace)(&edited)
    }
}

fn names_media(member_name: &str) -> bool {
    let name = member_name.to_ascii_lowercase();
    let mut words = name.split('_').map(|word| {
        word.trim_end_matches("data")
            .trim_end_matches("url")
            .trim_end_matches('s')
    });
    name.ends_with("url") || words.any(|word| MEDIA_WORDS.iter().any(|media| media.trim_end_matches('s') == word))
}

fn is_data_url(text: &str) -> bool {
    let media_type = text.strip_prefix("data:").and_then(|rest| rest.split_once(','));
    media_type.is_some_and(|(media_type, _)| media_type.ends_with(";base64"))
}
