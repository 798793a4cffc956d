//! CertificateSigningRequest cleaner: deletes requests that are finished or abandoned.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use quorate_objects::signing_request::{DENIED, FAILED, conditions, has};
use quorate_objects::{Kind, kinds, time};
use quorate_registry::ObjectEvent;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

static KIND: &Kind = &kinds::CERTIFICATE_SIGNING_REQUEST;
/// How long a denied or failed request is kept after its last condition was written.
const KEEP_REFUSED: Duration = Duration::from_secs(3600);
/// The same for other requests. Nothing records when a certificate was issued, so with a shorter
/// time that of a slow signer could be deleted before its requester has read it.
const KEEP_OTHERS: Duration = Duration::from_secs(24 * 3600);

pub(crate) struct SigningRequestCleaner {
    pub context: Arc<Context>,
}

#[async_trait]
impl Controller for SigningRequestCleaner {
    fn name(&self) -> &'static str {
        "csrcleaner"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        Vec::from_iter(event.object.as_deref().filter(|object| object.kind == KIND).map(key_of))
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(KIND)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(request) = self.context.live::<CertificateSigningRequest>(key) else {
            return Ok(Requeue::Done);
        };
        let left = time_left(&request, time::timestamp());
        if !left.is_zero() {
            return Ok(Requeue::After(left));
        }
        self.context.remove(KIND, &request.metadata).await?;
        Ok(Requeue::Done)
    }
}

fn time_left(request: &CertificateSigningRequest, now: Timestamp) -> Duration {
    let updates = conditions(request).iter().filter_map(|one| one.last_update_time.as_ref());
    // Clients set the times of conditions. Allow for clock skew, but not for keeping it forever.
    let times = updates.map(|time| time.0).filter(|time| time.duration_since(now).as_hours() < 24);
    let last = times.chain(request.metadata.creation_timestamp.as_ref().map(|time| time.0)).max();
    let age = last.and_then(|last| Duration::try_from(now.duration_since(last)).ok());
    let keep =
        if has(request, DENIED) || has(request, FAILED) { KEEP_REFUSED } else { KEEP_OTHERS };
    keep.saturating_sub(age.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use quorate_objects::Typed as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn refused_requests_are_kept_for_an_hour_and_others_for_a_day() {
        let now = time::parse("2026-01-01T12:00:00Z").unwrap();
        for (condition, updated, minutes) in [
            ("Denied", "2026-01-01T11:30:00Z", 30),
            ("Failed", "2026-01-01T11:00:00Z", 0),
            ("Denied", "2099-01-01T00:00:00Z", 0),
            ("Approved", "2026-01-01T11:00:00Z", 23 * 60),
        ] {
            let value = json!({
                "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"},
                "status": {"conditions": [{"type": condition, "status": "True", "lastUpdateTime": updated}]},
            });
            let request = CertificateSigningRequest::from_value(&value).unwrap();
            assert_eq!(time_left(&request, now).as_secs(), minutes * 60, "{condition} {updated}");
        }
    }
}
