//! ACME Renewal Information (ARI, RFC 9773): the time at which the CA wants a certificate renewed.

use std::collections::BTreeMap;
use std::time::Duration;

use instant_acme::CertificateIdentifier;
use quorate_objects::{fnv, time};
use quorate_pki::SiteCertificate;
use serde_json::Value;
use tokio::time::Instant;

use super::transport::{CaClient, HttpError};

/// Seconds until the CA is asked again: the default, and the bounds of its `Retry-After`.
const POLL_INTERVAL: i64 = 6 * 3600;
const MIN_POLL_INTERVAL: i64 = 60;
const MAX_POLL_INTERVAL: i64 = 24 * 3600;
/// A pass that has waited this long for the CA leaves its other certificates to the next one.
const PASS_BUDGET: Duration = Duration::from_secs(2);

/// The CA's last answer about a certificate.
#[derive(Clone, Copy)]
pub(super) struct Advice {
    /// In Unix seconds. `None` if it has suggested no time.
    pub renew_at: Option<i64>,
    pub next_poll: Instant,
}

/// The answers for one namespace, by certificate ID. A new leader asks again.
#[derive(Default)]
pub(super) struct Renewals {
    /// From the last pass. What is still needed moves to `current`.
    earlier: BTreeMap<String, Advice>,
    current: BTreeMap<String, Advice>,
    spent: Duration,
}

impl Renewals {
    /// What the next pass needs, if anything.
    pub fn finish(self) -> Option<Self> {
        (!self.current.is_empty()).then(|| Self { earlier: self.current, ..Self::default() })
    }

    /// Asks the CA, if it is time to. After a failure, its last answer stands.
    pub async fn advice(
        &mut self,
        ca: &CaClient,
        directory: &str,
        certificate: &SiteCertificate,
    ) -> Option<Advice> {
        let (id, began) = (identifier(certificate)?.to_string(), Instant::now());
        let unknown = Advice { renew_at: None, next_poll: began };
        let mut advice = self.earlier.get(&id).copied().unwrap_or(unknown);
        if advice.next_poll <= began && self.spent < PASS_BUDGET {
            match Box::pin(window(ca, directory, &id)).await {
                Ok(window) => advice.renew_at = pick(&window, certificate).or(advice.renew_at),
                Err(error) => tracing::warn!(%error, %id, "failed to fetch renewal information"),
            }
            let delay = ca.retry_after().unwrap_or(POLL_INTERVAL);
            let delay = delay.clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL).unsigned_abs();
            advice.next_poll = Instant::now() + Duration::from_secs(delay);
            self.spent += began.elapsed();
        }
        self.current.insert(id, advice);
        Some(advice)
    }
}

pub(super) fn identifier(certificate: &SiteCertificate) -> Option<CertificateIdentifier<'static>> {
    let authority = certificate.authority_key_id.as_deref()?;
    Some(CertificateIdentifier::new(authority.into(), certificate.serial.as_slice().into()))
}

/// The suggested window, or null if the CA does not offer ARI.
async fn window(ca: &CaClient, directory: &str, id: &str) -> Result<Value, HttpError> {
    let directory = ca.get_json(directory).await?;
    let Some(base) = directory["renewalInfo"].as_str() else { return Ok(Value::Null) };
    let url = format!("{}/{id}", base.trim_end_matches('/'));
    Ok(ca.get_json(&url).await?["suggestedWindow"].clone())
}

/// A time in the window, the same on every master. It leaves a quarter of the lifetime for retries.
fn pick(window: &Value, certificate: &SiteCertificate) -> Option<i64> {
    let second = |field: &str| Some(time::parse(window[field].as_str()?).ok()?.as_second());
    let (start, end) = (second("start")?, second("end")?);
    let offset = fnv(&certificate.serial).checked_rem(u64::try_from(end - start).ok()?)?;
    let latest = certificate.not_after - (certificate.not_after - certificate.not_before) / 4;
    Some(start.saturating_add_unsigned(offset).min(latest))
}

#[cfg(test)]
#[path = "renewal_test.rs"]
mod tests;
