//! Reads the fields of a JSON object, either plain or as `vault kv get -format=json` prints a secret. A string is
//! stored as it is, and any other value as it is written in the file, so that a long number keeps its digits.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use symbolon_cli_common::failure::{Error, usage};
use symbolon_cli_common::json::Members;
use zeroize::Zeroizing;

/// A JSON object to import: its fields, and its custom metadata if it was exported from HashiCorp Vault.
pub(crate) struct Object {
    /// The name and value of each field, in the order of the file.
    pub(crate) fields: Vec<(String, Zeroizing<String>)>,
    /// The custom metadata that Vault keeps for the secret.
    pub(crate) metadata: BTreeMap<String, String>,
    /// The time at which Vault deletes this version of the secret.
    pub(crate) expires: Option<String>,
}

/// Parses a JSON object of secrets, plain or as Vault prints it. Errors name the position, and never quote the text.
pub(crate) fn read(text: &str) -> Result<Object, Error> {
    let root: Members<'_> = serde_json::from_str(text).map_err(|error| {
        usage(format!(
            "line {} column {}: this is not a JSON object of names and values",
            error.line(),
            error.column()
        ))
        .next("vault kv get -format=json PATH   (prints such an object)")
    })?;
    // Every response from Vault has these two fields. KV version 2 also has metadata next to the data.
    let data = root
        .object("data")
        .filter(|_| root.has("request_id") || root.has("lease_id") || root.0.len() == 1);
    let is_null = |data: &Members<'_>| {
        let mut fields = data.0.iter();
        fields.any(|(name, value)| name == "data" && value.get() == "null")
    };
    if data.as_ref().is_some_and(|data| is_null(data) && data.has("metadata")) {
        return Err(usage("Vault has deleted this version of the secret")
            .next("vault kv get -version=N -format=json PATH   (an earlier one)"));
    }
    let versioned = data.as_ref().and_then(|data| {
        let metadata = data.object("metadata");
        (data.0.len() <= 2).then_some((data.object("data")?, metadata))
    });
    let (fields, metadata) = match (versioned, data) {
        (Some((fields, metadata)), _) => (fields, metadata),
        (None, Some(fields)) => (fields, None),
        (None, None) => (root, None),
    };
    let (null_fields, fields): (Vec<_>, Vec<_>) = fields.0.into_iter().partition(|(_, value)| value.get() == "null");
    for (name, _) in null_fields {
        symbolon_cli_common::output::say(&format!(
            "warning: {} is null and is skipped",
            symbolon_cli_common::output::printable(&name)
        ));
    }
    let fields = fields.into_iter().map(|(name, value)| (name, value_text(value)));
    let custom = metadata
        .as_ref()
        .and_then(|metadata| metadata.object("custom_metadata"));
    let custom = custom.into_iter().flat_map(|custom| custom.0);
    let expires = metadata.and_then(|metadata| {
        let (_, time) = metadata.0.iter().find(|(name, _)| name == "deletion_time")?;
        serde_json::from_str::<String>(time.get())
            .ok()
            .filter(|time| !time.is_empty())
    });
    Ok(Object {
        fields: fields.collect(),
        metadata: custom
            .map(|(name, value)| (name, value_text(value).to_string()))
            .collect(),
        expires,
    })
}

fn value_text(value: &RawValue) -> Zeroizing<String> {
    let text = serde_json::from_str(value.get());
    Zeroizing::new(text.unwrap_or_else(|_| value.get().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(text: &str) -> Vec<(String, String)> {
        let fields = read(text).unwrap().fields.into_iter();
        fields.map(|(name, value)| (name, value.to_string())).collect()
    }

    #[test]
    fn null_is_no_value() {
        assert_eq!(
            fields(r#"{"a": null, "b": "null"}"#),
            [("b".to_owned(), "null".to_owned())]
        );
    }

    #[test]
    fn each_form_of_a_secret_gives_the_same_values() {
        let data =
            r#"{"PIN": 12345678901234567890123, "pem": "a\nb", "on": true, "nested": {"a": [1, 2.50]}, "pin": ""}"#;
        let expected = [
            ("PIN", "12345678901234567890123"),
            ("pem", "a\nb"),
            ("on", "true"),
            ("nested", r#"{"a": [1, 2.50]}"#),
            ("pin", ""),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        for text in [
            data.to_owned(),
            format!(r#"{{"data": {data}, "lease_id": "", "request_id": "x"}}"#),
            format!(r#"{{"data": {{"data": {data}}}}}"#),
            format!(r#"{{"request_id": "x", "data": {{"data": {data}, "metadata": {{"version": 3}}}}}}"#),
        ] {
            assert_eq!(fields(&text), expected, "{text}");
        }
        assert_eq!(
            fields(r#"{"data": "x", "user": "y"}"#).len(),
            2,
            "names of the secret itself"
        );
        assert_eq!(fields(r#"{"a": "1", "a": "2"}"#).len(), 2, "none hides the other");
    }

    #[test]
    fn what_vault_keeps_beside_a_secret_is_found() {
        let metadata = r#"{"custom_metadata": {"owner": "shop"}, "deletion_time": "2027-01-15T10:00:00Z"}"#;
        let object = read(&format!(
            r#"{{"lease_id": "", "data": {{"data": {{}}, "metadata": {metadata}}}}}"#
        ))
        .unwrap();
        assert_eq!(object.metadata["owner"], "shop");
        assert_eq!(object.expires.as_deref(), Some("2027-01-15T10:00:00Z"));
    }

    #[test]
    fn an_error_does_not_repeat_the_text() {
        let error = read("{\"key\": \"hunter2\"").err().unwrap().to_string();
        assert!(error.contains("line 1") && !error.contains("hunter2"), "{error}");
    }
}
