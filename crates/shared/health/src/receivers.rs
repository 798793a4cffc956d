//! The stored form of the receivers of notifications, which the CLI writes and the masters read.

use std::collections::BTreeMap;

use http::Uri;
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};

/// The namespace and name of the Secret that has one [`Receiver`] under each key.
pub const SECRET: (&str, &str) = ("kube-system", "quorate-notifications");
pub const MAX_RECEIVERS: usize = 8;
const MAX_URL_BYTES: usize = 2048;
const MAX_AFTER_SECONDS: u32 = 24 * 3600;

/// What a receiver is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    #[default]
    Json,
    Slack,
    Ntfy,
    /// A periodic request, and no findings.
    Heartbeat,
}

/// It does not implement `Debug`, because the URL is a secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Receiver {
    pub url: String,
    #[serde(default)]
    pub format: Format,
    /// How long a finding must last, or the interval of a heartbeat.
    #[serde(default = "default_after")]
    pub after_seconds: u32,
}

fn default_after() -> u32 {
    60
}

/// Why a receiver cannot be used. It never quotes the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidReceiver {
    #[error("its value must be JSON with `url`, and optionally `format` and `afterSeconds`")]
    Malformed,
    #[error("the URL must be http[s]://HOST[:PORT]/PATH, of at most {MAX_URL_BYTES} bytes")]
    Url,
    #[error("the URL must not have a user or password; put a token in its path or query")]
    UserInfo,
    #[error("--after must be whole seconds up to 24h, and at least 1s for a heartbeat")]
    After,
    #[error("a cluster can have at most {MAX_RECEIVERS} receivers; remove one")]
    TooMany,
}

impl Receiver {
    /// Returns the parsed URL.
    ///
    /// # Errors
    /// If a setting is invalid.
    pub fn validate(&self) -> Result<Uri, InvalidReceiver> {
        let least = u32::from(self.format == Format::Heartbeat);
        if !(least..=MAX_AFTER_SECONDS).contains(&self.after_seconds) {
            return Err(InvalidReceiver::After);
        }
        let uri: Uri = self.url.parse().map_err(|_| InvalidReceiver::Url)?;
        let authority = uri.authority().ok_or(InvalidReceiver::Url)?;
        if authority.as_str().contains('@') {
            return Err(InvalidReceiver::UserInfo);
        }
        let is_valid = self.url.len() <= MAX_URL_BYTES
            && matches!(uri.scheme_str(), Some("http" | "https"))
            && !authority.host().is_empty()
            && (authority.as_str() == authority.host() || authority.port_u16() > Some(0));
        is_valid.then_some(uri).ok_or(InvalidReceiver::Url)
    }
}

/// Receivers by name. An invalid one does not affect the others.
pub type Receivers = BTreeMap<String, Result<Receiver, InvalidReceiver>>;

/// The receivers in [`SECRET`]. The first one beyond the limit stands for all of those.
#[must_use]
pub fn read(secret: &Secret) -> Receivers {
    let parse = |index: usize, json: &[u8]| -> Result<Receiver, InvalidReceiver> {
        if index == MAX_RECEIVERS {
            return Err(InvalidReceiver::TooMany);
        }
        let receiver: Receiver =
            serde_json::from_slice(json).map_err(|_| InvalidReceiver::Malformed)?;
        receiver.validate()?;
        Ok(receiver)
    };
    let values = secret.data.iter().flatten().take(MAX_RECEIVERS + 1).enumerate();
    values.map(|(index, (name, value))| (name.clone(), parse(index, &value.0))).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;

    use super::*;

    #[test]
    fn each_receiver_is_validated_on_its_own() {
        let cases = [
            (r#"{"url":"https://example.com?token=1"}"#, Ok(60)),
            (r#"{"url":"http://[::1]:8080/a","afterSeconds":0}"#, Ok(0)),
            (r#"{"url":"http://example.com:99999/"}"#, Err(InvalidReceiver::Url)),
            (r#"{"url":"ftp://example.com/"}"#, Err(InvalidReceiver::Url)),
            (r#"{"url":"http://a:b@example.com/"}"#, Err(InvalidReceiver::UserInfo)),
            (r#"{"url":"http://example.com/","after":1}"#, Err(InvalidReceiver::Malformed)),
            (r#"{"url":"http://example.com/","afterSeconds":86401}"#, Err(InvalidReceiver::After)),
            ("https://example.com/", Err(InvalidReceiver::Malformed)),
            (r#"{"url":"https://example.com/"}"#, Err(InvalidReceiver::TooMany)),
        ];
        let values = cases.map(|(json, _)| ByteString(json.as_bytes().to_vec()));
        let data = Some(('a'..='z').map(String::from).zip(values).collect());
        let found = read(&Secret { data, ..Secret::default() }).into_values();
        let found: Vec<_> = found.map(|one| one.map(|one| one.after_seconds)).collect();
        assert_eq!(found, cases.map(|(_, expected)| expected));
    }
}
