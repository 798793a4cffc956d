//! A provider's discovery and token endpoints.

use quorate_oidc::{Discovery, discovery_url};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{LoginError, Result, https};

/// The scopes that are asked for by default, if the provider lists them.
const USUAL_SCOPES: [&str; 4] = ["email", "profile", "groups", "offline_access"];

/// How a person logs in. It has no `Debug`, because of the secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Provider {
    pub issuer: String,
    /// The CA certificates of its server, instead of the system's.
    pub ca: Option<String>,
    pub client_id: String,
    pub client_secret: Option<String>,
    /// Besides `openid`. Empty for the usual ones.
    pub scopes: Vec<String>,
    /// Whether to use the device flow instead of a redirect to `port`.
    pub device: bool,
    pub port: u16,
}

/// A response of the token endpoint.
#[derive(Deserialize)]
pub(crate) struct Tokens {
    pub id_token: Option<String>,
    pub refresh_token: Option<String>,
}

impl Provider {
    pub(crate) async fn discover(&self) -> Result<Discovery> {
        let url = discovery_url(&self.issuer);
        let response = https::send(&url, self.ca.as_deref(), None).await?;
        let found = if response.status().is_success() {
            Discovery::parse(&self.issuer, response.body())
        } else {
            Err(format!("it responds with {}; check --issuer", response.status()))
        };
        found.map_err(|problem| LoginError::Provider { url, problem })
    }

    pub(crate) fn scope(&self, discovery: &Discovery) -> String {
        let is_usual = |scope: &&String| USUAL_SCOPES.contains(&scope.as_str());
        let usual = discovery.scopes_supported.iter().filter(is_usual);
        let scopes =
            if self.scopes.is_empty() { usual.cloned().collect() } else { self.scopes.clone() };
        let others = scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        ["openid"].into_iter().chain(others).collect::<Vec<_>>().join(" ")
    }

    pub(crate) async fn grant(
        &self,
        discovery: &Discovery,
        fields: &[(&str, &str)],
    ) -> Result<Tokens> {
        let url = discovery.token_endpoint.as_ref();
        self.post(url.ok_or(LoginError::Unsupported("token endpoint"))?, fields).await
    }

    /// Posts a form as this client.
    pub(crate) async fn post<T: DeserializeOwned>(
        &self,
        url: &str,
        fields: &[(&str, &str)],
    ) -> Result<T> {
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("client_id", &self.client_id)
            .extend_pairs(self.client_secret.iter().map(|secret| ("client_secret", secret)))
            .extend_pairs(fields)
            .finish();
        let response = https::send(url, self.ca.as_deref(), Some(form)).await?;
        let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if let Some(code) = json["error"].as_str() {
            return Err(refused(code, json["error_description"].as_str().unwrap_or_default()));
        }
        let parsed = T::deserialize(&json).ok().filter(|_| response.status().is_success());
        parsed.ok_or_else(|| LoginError::Provider {
            url: url.to_owned(),
            problem: format!("unexpected response ({}); check the client", response.status()),
        })
    }
}

pub(crate) fn refused(code: &str, description: &str) -> LoginError {
    let short = |text: &str| text.chars().take(300).collect::<String>();
    LoginError::Refused { code: short(code), description: short(description) }
}
