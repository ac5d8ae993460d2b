//! Reads the call of a tool that sends any request, so that its writes are checked like those to an API.

use symbolon_tokenizer::json::Value;

use crate::Origin;
use crate::replaced_members::{body_of, has_method, may_update, path_of};

/// Returns whether the `arguments` of a tool are a request whose method may write.
pub fn has_writing_method(arguments: &str) -> bool {
    Value::parse(arguments).is_ok_and(|request| written_path(&request).is_some())
}

/// Notes the path of such a `request`. Returns its body if that is a list or a single value, which goes to the field at the
/// end of that path.
pub(crate) fn note_general_request(origin: &mut Origin, request: &Value) -> Option<String> {
    let path = written_path(request)?;
    origin.written_path = path.to_owned();
    origin.unsafe_fields.may_update |= may_update(path) || !has_method(request, &["POST"]);
    let body = body_of(request)?;
    (!matches!(body, Value::Object(_)) || body.member("value").is_some()).then(|| body.to_json())
}

fn written_path(request: &Value) -> Option<&str> {
    path_of(request).filter(|_| has_method(request, &["DELETE", "PATCH", "POST", "PUT"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_general_tool_writes_if_its_method_says_so() {
        assert!(has_writing_method(r#"{"method":"patch","path":"/patients?id=eq.7"}"#));
        assert!(!has_writing_method(r#"{"method":"GET","path":"/patients"}"#));
        assert!(!has_writing_method(r#"{"method":"post"}"#));
    }

    #[test]
    fn a_list_in_the_body_goes_to_the_end_of_the_path() {
        let request = Value::parse(r#"{"method":"PATCH","path":"/patients/7/tags?x=1","body":["a"]}"#).unwrap();
        let mut origin = Origin::default();
        assert_eq!(note_general_request(&mut origin, &request).as_deref(), Some(r#"["a"]"#));
        assert!(origin.written_path == "/patients/7/tags" && origin.unsafe_fields.may_update);
    }
}
