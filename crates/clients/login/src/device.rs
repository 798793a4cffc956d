//! The device authorization grant (RFC 8628), for a machine without a browser.

use std::time::Duration;

use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::provider::{Provider, Tokens};
use crate::{LoginError, Result};

const GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
const MAX_WAIT_SECONDS: u64 = 1800;
/// The default interval of polls, and what `slow_down` adds to it.
const STEP_SECONDS: u64 = 5;

#[derive(Deserialize)]
struct Authorization {
    device_code: String,
    user_code: String,
    /// The alias is Google's.
    #[serde(alias = "verification_url")]
    verification_uri: String,
    verification_uri_complete: Option<String>,
    expires_in: u64,
    interval: Option<u64>,
}

pub(crate) async fn login(provider: &Provider, prompt: fn(&str)) -> Result<Tokens> {
    let discovery = provider.discover().await?;
    let url = discovery.device_authorization_endpoint.as_ref();
    let url = url.ok_or(LoginError::Unsupported("device flow"))?;
    let scope = provider.scope(&discovery);
    let started: Authorization = provider.post(url, &[("scope", scope.as_str())]).await?;
    let page = started.verification_uri_complete.as_ref().unwrap_or(&started.verification_uri);
    let (code, page) = (started.user_code.escape_debug(), page.escape_debug());
    prompt(&format!("To log in, confirm the code {code} at {page}"));
    let deadline = Instant::now() + Duration::from_secs(started.expires_in.min(MAX_WAIT_SECONDS));
    let mut interval = started.interval.unwrap_or(STEP_SECONDS).clamp(1, 60);
    let fields = [("grant_type", GRANT), ("device_code", started.device_code.as_str())];
    while Instant::now() < deadline {
        sleep(Duration::from_secs(interval)).await;
        match provider.grant(&discovery, &fields).await {
            Err(LoginError::Refused { code, .. }) if code == "authorization_pending" => {}
            Err(LoginError::Refused { code, .. }) if code == "slow_down" => {
                interval += STEP_SECONDS
            }
            other => return other,
        }
    }
    Err(LoginError::Abandoned)
}
