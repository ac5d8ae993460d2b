//! Renders text that others have chosen: names, paths, purposes and messages. Templates escape all markup. These
//! functions also replace invisible characters and limit the length.

use maud::{Html, html};
use symbolon_monitor::Error;
use symbolon_monitor::text::printable;
use symbolon_policy::Action;
use symbolon_wire::path::{Path, SpiffeId};

use crate::urls::Url;

/// The number of characters that are shown of a name, path or purpose.
const CHARACTERS_MAX: usize = 200;
/// The number of characters that are shown of a message from a node, a gateway or a policy.
const MESSAGE_CHARACTERS_MAX: usize = 1_000;

/// Returns at most `characters_max` characters of a text, in a form that is safe to show.
pub(crate) fn clip(text: &str, characters_max: usize) -> String {
    match text
        .char_indices()
        .nth(characters_max)
        .and_then(|(end, _)| text.get(..end))
    {
        Some(start) => printable(start) + "…",
        None => printable(text),
    }
}

/// Returns a short text in a form that is safe to show.
pub(crate) fn short(text: &str) -> String {
    clip(text, CHARACTERS_MAX)
}

/// Returns a message in a form that is safe to show, on one line.
pub(crate) fn message(text: &str) -> String {
    clip(&text.replace('\n', " "), MESSAGE_CHARACTERS_MAX)
}

/// Returns `text` with a capital first letter, unless it begins with a name or a path.
pub(crate) fn capitalized(text: &str) -> String {
    if text
        .split(' ')
        .next()
        .is_some_and(|word| word.contains(['/', '-', '_']))
    {
        return text.to_owned();
    }
    let mut characters = text.chars();
    let first = characters.next().into_iter().flat_map(char::to_uppercase);
    first.chain(characters).collect()
}

/// Renders a client's own words as a quotation.
pub(crate) fn quote(text: &str) -> Html {
    #[cfg(feature = "sabotage")]
    if symbolon_sabotage::Bug::ConsoleRawText.on() {
        return html! { q { (text) } };
    }
    html! { @if !text.is_empty() { q { (short(text)) } } }
}

/// Renders an error with its causes and its code.
pub(crate) fn error(error: &Error) -> Html {
    html! {
        (capitalized(&message(&error.message)))
        @for cause in error.because.iter().take(3) { "; " (message(cause)) }
        " (" (error.code) ")."
    }
}

/// Renders a principal's name. The last part stands out.
pub(crate) fn name(name: &str) -> Html {
    let name = short(name.strip_prefix("spiffe://").unwrap_or(name));
    let (prefix, last) = name
        .split_at_checked(name.rfind('/').map_or(0, |slash| slash + 1))
        .unwrap_or(("", &name));
    html! { span.quiet { (prefix) } (last) }
}

/// Renders a link to a principal's page.
pub(crate) fn principal_link(full_name: &str) -> Html {
    labelled_principal_link(full_name, full_name)
}

/// Renders a link to a principal's page, with `label` as the name.
pub(crate) fn labelled_principal_link(full_name: &str, label: &str) -> Html {
    match full_name {
        "" => html! { b { "An unregistered client" } },
        _ => html! { a.name href=(Url::agent(full_name)) { (name(label)) } },
    }
}

/// Renders what a request asked for. Only a valid path becomes a link, which leads to the console's own page about it.
pub(crate) fn resource(action: &str, resource: &str) -> Html {
    match resource {
        "" | "(cluster)" => html! {},
        name if SpiffeId::parse(name).is_ok() => principal_link(name),
        path if Path::parse(path.trim_end_matches('/')).is_err() => quote(path),
        // For example, `policies/7` is a version of the policies.
        name if !action.is_empty() && Action::ALL.iter().all(|known| known.name() != action) => {
            html! { span.path { (short(name)) } }
        }
        path if action == "list" || path.ends_with('/') => html! { a.path href=(Url::folder(path)) { (short(path)) } },
        path => html! { a.path href=(Url::secret(path)) { (short(path)) } },
    }
}
