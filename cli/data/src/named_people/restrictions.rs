//! Decides whether a person in a search in JSON restricts all of its results. They can also only rank or exclude some.

use symbolon_tokenizer::field_names::{is_word_for_person, precedes_person};
use symbolon_tokenizer::json::Value;
use symbolon_tokenizer::{Evidence, field_words};

use super::filters::is_syntax;

/// The words in the names of the members that hold for all results, or that only wrap a request or its values.
const RESTRICTING_WORDS: &str = "add all and args arguments attribute attributes bind bindings binds body bool by \
    clause compound condition conditions constant constraints context create criteria data doc entry eq equal equals \
    expr expression field fields filter filters groups id ids in input insert is item items json key keys knn kwargs \
    link links long m match metadata must n nested number object objects of oid on options page parameter parameters \
    params patch payload phrase pipeline post properties put queries query record records reference relationships \
    request resource retriever row rows s score search selector set some stages standard string subject term terms \
    to update upsert value values variables vars where";

/// Returns whether a person inside the member `name`, whose value is an object or a list of those, is that of all results.
pub(super) fn may_restrict(name: &str) -> bool {
    let is_known = |word: &String| {
        RESTRICTING_WORDS.split(' ').any(|other| other == word)
            || is_word_for_person(word)
            || Evidence::of_name(word) == Evidence::Things
    };
    is_syntax(name) || precedes_person(name) || field_words(name).iter().all(is_known)
}

/// Returns whether a request has a part that adds results to those of its conditions. A search for the nearest neighbours
/// does not if it `names_person` itself.
pub(super) fn adds_results(request: &Value, names_person: &impl Fn(&Value) -> bool) -> bool {
    match request {
        Value::Array(items) => items.iter().any(|item| adds_results(item, names_person)),
        Value::Object(members) => members.iter().any(|(name, value)| match name.as_str() {
            "knn" => !names_person(value),
            "$unionWith" | "sub_searches" => true,
            _ => adds_results(value, names_person),
        }),
        value => value.as_text().is_some_and(|text| text.contains("$unionWith")),
    }
}

/// Returns whether JSON:API's parameter `include` leads to somebody else's things, as `doctor.visits` does.
pub(super) fn includes_others(include: &str) -> bool {
    let has_things = |name: &str| {
        field_words(name)
            .last()
            .is_some_and(|word| Evidence::of_name(word) == Evidence::Things)
    };
    include.split(',').any(|path| {
        let mut names = path
            .split('.')
            .skip_while(|name| has_things(name) || precedes_person(name));
        names.next().is_some() && names.any(has_things)
    })
}

#[cfg(test)]
mod tests {
    use symbolon_tokenizer::Rules;

    use super::*;
    use crate::named_people::in_json;

    #[test]
    fn a_person_restricts_a_search_only_under_known_members() {
        for (body, is_restricted) in [
            (r#"{"query":{"bool":{"filter":[TERM]}}}"#, true),
            (r#"{"query":{"constant_score":{"filter":TERM}}}"#, true),
            (r#"{"knn":{"field":"v","filter":TERM}}"#, true),
            (r#"{"query":TERM,"knn":{"field":"v"}}"#, false),
            (r#"{"query":{"function_score":{"functions":[{"filter":TERM}]}}}"#, false),
            (r#"{"query":{"boosting":{"negative":TERM}}}"#, false),
            (r#"{"query":TERM,"knn":{"filter":{"term":{"status":"open"}}}}"#, false),
            (r#"{"knn":[{"filter":TERM}]}"#, true),
            (r#"{"rescore":{"query":TERM}}"#, false),
            (r#"{"query":{"compound":{"mustNot":[TERM]}}}"#, false),
            (r#"{"filters":[TERM,{"code":"B20"}],"condition":"OR"}"#, false),
            (r#"{"conditions":[TERM,{"code":"B20"}],"type":"or"}"#, false),
            (r#"{"pipeline":[{"$match":TERM},{"$unionWith":"visits"}]}"#, false),
        ] {
            let (request, mut ids) = (body.replace("TERM", r#"{"term":{"patient_id":7}}"#), Vec::new());
            in_json(
                &Value::parse(&request).unwrap(),
                "/visits/_search",
                &Rules::default(),
                &mut ids,
            );
            assert_eq!(ids.join(" "), if is_restricted { "7" } else { "7 " }, "{body}");
        }
    }

    #[test]
    fn the_visits_of_an_included_doctor_are_anybodys() {
        assert!(includes_others("labs,doctor.visits") && !includes_others("doctor,labs.results,patient.visits"));
    }
}
