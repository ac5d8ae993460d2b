//! The entry point for the fuzz target.

use crate::commands::command_line;
use crate::pages::audit_form;
use crate::text;
use crate::urls::Url;

/// Treats `input` as a query string, and returns the HTML in which a page would show it as a purpose, a path and a
/// name. It also returns the audit page's command, if the query is valid.
pub fn render(input: &str) -> (String, Option<String>) {
    let url = Url::parse("/audit", input);
    let is_valid = audit_form::parse(&url, &[1, 2, 3]).is_ok();
    let parts = [
        text::quote(input),
        text::resource("read", input),
        text::principal_link(input),
    ];
    let command = command_line(audit_form::command(&url), &[]).filter(|_| is_valid);
    (parts.map(maud::Html::into_string).concat(), command)
}
