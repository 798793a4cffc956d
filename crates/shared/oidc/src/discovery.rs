//! A provider's discovery document.

use http::Uri;
use serde::Deserialize;

const MAX_URL_BYTES: usize = 2048;

/// The endpoints of a provider. That of a CI platform has only keys.
#[derive(Clone, Debug, Deserialize)]
pub struct Discovery {
    issuer: String,
    pub jwks_uri: String,
    pub authorization_endpoint: Option<String>,
    pub device_authorization_endpoint: Option<String>,
    pub token_endpoint: Option<String>,
    #[serde(default)]
    pub scopes_supported: Vec<String>,
}

impl Discovery {
    /// # Errors
    /// If the document is malformed, or is that of another issuer.
    pub fn parse(issuer: &str, json: &[u8]) -> Result<Self, String> {
        let found: Self = serde_json::from_slice(json)
            .map_err(|error| format!("invalid discovery document: {error}"))?;
        if found.issuer != issuer {
            let other: String = found.issuer.chars().take(200).collect();
            return Err(format!("the provider's issuer is {other:?}; use exactly that URL"));
        }
        Ok(found)
    }
}

#[must_use]
pub fn discovery_url(issuer: &str) -> String {
    format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
}

/// `None` unless it is `https://HOST[:PORT][/PATH][?QUERY]`.
#[must_use]
pub fn https_url(text: &str) -> Option<Uri> {
    let uri: Uri = text.parse().ok()?;
    let authority = uri.authority()?;
    let is_valid = text.len() <= MAX_URL_BYTES
        && text.starts_with("https://")
        && !text.contains('#')
        && !authority.as_str().contains('@')
        && !authority.host().is_empty()
        && (authority.as_str() == authority.host() || authority.port_u16().is_some());
    is_valid.then_some(uri)
}
