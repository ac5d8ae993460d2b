//! Finds the fields to which the paths and the names of members in a write lead.

use symbolon_tokenizer::json::Value;

/// The length beyond which a text is not looked up as the name of a field.
pub(crate) const NAME_BYTES_MAX: usize = 256;

/// Returns the names in a path such as `room[name]` or `/rooms/0/name`, without positions and operators.
pub(crate) fn names_in_path(path: &str) -> impl Iterator<Item = String> {
    let names = path[path.ceil_char_boundary(path.len().saturating_sub(NAME_BYTES_MAX))..].split(['[', ']', '/', '.']);
    names
        .filter(|name| name.contains(char::is_alphabetic) && !name.starts_with('$'))
        .map(str::to_owned)
}

/// Returns the `path` among the `members` of an operation in a patch.
pub(crate) fn path_in_patch(members: &[(String, Value)]) -> Option<&str> {
    members.iter().find(|(name, _)| name == "path")?.1.as_text()
}

/// Returns the field to which a path such as `patient[status]` or `/tags/0` leads.
pub(crate) fn last_name_in(mut path: &str) -> &str {
    // MongoDB names the items of a list, as in `tags.$[item]`.
    while let Some((list, _)) = path.rsplit_once(".$[").filter(|(_, item)| !item.contains('.')) {
        path = list;
    }
    let mut names = path.rsplit(['[', ']', '/', '.']);
    let name = names
        .find(|name| name.contains(char::is_alphabetic))
        .unwrap_or_default();
    // SCIM puts the URN of a schema before the name.
    let after_urn = name.rsplit_once(':').filter(|_| path.starts_with("urn:"));
    after_urn.map_or(name, |(_, name)| name)
}

/// Returns the `status` of `visit-0-status`, as Django calls a field in a list of forms.
pub(crate) fn without_form_prefix(field: &str) -> Option<&str> {
    let (_, rest) = field.split_once('-')?;
    let (number, name) = rest.split_once('-')?;
    number.parse::<u32>().is_ok().then_some(name)
}

/// Returns the `tags` of `new_tags`, `addTags` or `tags_to_add`.
pub(crate) fn without_verb(field: &str) -> Option<&str> {
    let rest = ["add", "append", "new", "set"]
        .iter()
        .find_map(|verb| field.strip_prefix(verb));
    let start = || {
        ["_to_add", "ToAdd", "_add", "Add"]
            .iter()
            .find_map(|end| field.strip_suffix(end))
    };
    rest.filter(|rest| rest.starts_with(|sign: char| !sign.is_lowercase()))
        .or_else(start)
}

/// Returns the field that ends a path such as `/patients/7/status.json` or `/Patients(7)/status/$value`.
pub(crate) fn field_in_path(path: &str) -> &str {
    let segment = path.rsplit('/').find(|segment| !["", "$value"].contains(segment));
    segment.unwrap_or_default().trim_end_matches(".json")
}

/// Returns whether a request for `path` only looks for records.
pub(crate) fn is_search(path: &str) -> bool {
    ["search", "_search", "_find"].contains(&last_name_in(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_field_is_found_behind_a_schema_and_before_an_item() {
        for path in [
            "urn:ietf:params:scim:schemas:extension:enterprise:2.0:User:blood-type",
            "urn:example:User:profile.blood-type",
            "visits.$[visit].blood-type.$[item].$[]",
            "patient[blood-type][0]",
        ] {
            assert_eq!(last_name_in(path), "blood-type", "{path}");
        }
        assert_eq!(
            ["addTags", "tags_to_add", "address"].map(without_verb),
            [Some("Tags"), Some("tags"), None]
        );
        assert_eq!(without_form_prefix("visit-10-blood-type"), Some("blood-type"));
    }
}
