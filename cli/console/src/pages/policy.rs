//! The source text of one policy file.

use http::StatusCode;
use maud::{Html, html};
use symbolon_monitor::Policies;
use symbolon_monitor::text::printable;
use symbolon_policy::PolicyRef;

use crate::layout::{Page, Section};
use crate::text;
use crate::urls::Url;
use crate::view::{View, missing};
use crate::widgets::{card, sentence};

pub(super) fn file_url(file: &str) -> Url {
    Url::new("/policy").with("file", file)
}

/// Renders a link to the line on which a policy begins.
pub(super) fn link(policy: &PolicyRef) -> Html {
    html! {
        a href={ (file_url(&policy.file)) "#line-" (policy.line) } { (text::short(&policy.id)) }
        small { (text::short(&policy.file)) ":" (policy.line) }
    }
}

/// Renders the `when` and `unless` clauses of a policy, as its author wrote them.
pub(super) fn condition(view: &View<'_>, policy: &PolicyRef) -> Html {
    let source = view
        .snapshot
        .policies
        .value()
        .and_then(|policies| source_of(policies, policy));
    match source.as_deref().map(clauses) {
        Some(None) => html! {},
        Some(Some(clauses)) => html! { code.condition { @for line in clauses.lines() { (text::message(line)) "\n" } } },
        None => html! { "See the policy" },
    }
}

/// Returns the lines from the start of a policy to the start of the next, unless another policy starts on its line.
fn source_of(policies: &Policies, policy: &PolicyRef) -> Option<String> {
    let others = policies.compiled.as_ref().ok()?.policies();
    let later = others.filter(|other| other.line >= policy.line && other.file == policy.file && other.id != policy.id);
    let line_count = later.map(|other| other.line - policy.line).min().unwrap_or(u32::MAX);
    let file = policies
        .reply
        .sources
        .iter()
        .find(|source| *source.name == *policy.file)?;
    let lines = file
        .text
        .lines()
        .skip(policy.line.checked_sub(1)? as usize)
        .take(line_count as usize);
    let lines: Vec<&str> = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
    (line_count > 0).then(|| lines.join("\n"))
}

/// Returns a policy's text from its first clause to its end. If a string in the policy looks like a clause, this returns
/// more text, but never less.
fn clauses(policy: &str) -> Option<&str> {
    let keywords = policy.match_indices("when").chain(policy.match_indices("unless"));
    let starts_clause = |(start, keyword): &(usize, &str)| {
        let rest = policy.get(start + keyword.len()..);
        rest.is_some_and(|rest| rest.trim_start().starts_with(['{', '/']))
    };
    let (start, _) = keywords.filter(starts_clause).min()?;
    policy.get(start..policy.rfind(';')?)
}

pub(crate) fn page(view: &View<'_>) -> Page {
    let file = view.url.get("file");
    let page = |body| Page::new(Section::Cluster, &format!("Policy file {file}"), body).without_updates();
    if !view.is_whole_page() {
        return page(html! {});
    }
    let Some(policies) = view.snapshot.policies.value() else {
        return page(card(
            "Source",
            "",
            sentence(missing("the policies", "readPolicy", &view.snapshot.policies)),
        ));
    };
    let Some(source) = policies.reply.sources.iter().find(|source| source.name == file) else {
        let body =
            html! { p { "The active policies have no such file. " a href="/cluster#policies" { "Show all files" } } };
        return Page {
            status: StatusCode::NOT_FOUND,
            ..page(body)
        };
    };
    let lines = html! {
        ol.source {
            @for (index, line) in source.text.lines().enumerate() {
                li id={ "line-" (index + 1) } { code { (printable(&line.replace('\t', "    "))) } }
            }
        }
    };
    page(card(
        "Source",
        html! { small { "Policy version " (policies.reply.version) } },
        lines,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_of_a_policy_includes_every_clause() {
        let scope = "@note(\"only when needed\") permit(principal, action, resource)";
        let condition = "unless { a }\nwhen{ b == \";\" }";
        assert_eq!(clauses(&format!("{scope} {condition};\n")), Some(condition));
        assert_eq!(clauses(&format!("{scope};")), None);
    }
}
