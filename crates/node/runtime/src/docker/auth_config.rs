//! Parser for the credentials in Docker's `config.json`. Like Docker's own, it ignores the case of
//! field names and treats `null` as absent. No I/O.

use k8s_openapi::ByteString;
use serde_json::Value;

/// Looks up a non-null field of a JSON object, ignoring case.
#[must_use]
pub fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    let mut fields = object.as_object()?.iter();
    let found = fields.find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null());
    found.map(|(_, value)| value)
}

/// Looks up a string field; an empty string counts as absent.
#[must_use]
pub fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    field(object, name)?.as_str().filter(|text| !text.is_empty())
}

/// The username and password of an entry of `auths`. Its `auth` field takes precedence.
///
/// # Errors
/// If the entry is malformed. The message never includes the entry's content.
pub fn user(entry: &Value) -> Result<(String, String), &'static str> {
    let decoded = text(entry, "auth").map(decode);
    let pair = decoded.as_ref().and_then(|pair| pair.as_deref()?.split_once(':'));
    let separate = || Some((text(entry, "username")?, text(entry, "password").unwrap_or_default()));
    match pair.filter(|(username, _)| !username.is_empty()).or_else(separate) {
        Some((username, password)) => Ok((username.to_owned(), password.to_owned())),
        None if decoded.is_some() => Err("\"auth\" is not USERNAME:PASSWORD in base64"),
        None => Err("it has neither \"auth\" nor \"username\""),
    }
}

/// Decodes base64 in either alphabet, with or without padding and line breaks.
fn decode(encoded: &str) -> Option<String> {
    let mut standard: String = encoded.split_whitespace().collect();
    standard = standard.trim_end_matches('=').replace('-', "+").replace('_', "/");
    while !standard.len().is_multiple_of(4) {
        standard.push('=');
    }
    let bytes: ByteString = serde_json::from_value(Value::String(standard)).ok()?;
    String::from_utf8(bytes.0).ok()
}

#[cfg(test)]
#[path = "auth_config_test.rs"]
mod tests;
