//! Event expiry: an Event is kept for an hour after it was last written.
//!
//! No object stores that time, and an Event's author chooses its `lastTimestamp`. So the time is derived
//! from the Event's revision, and `lastTimestamp` only fills in where this master has not been watching.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use crate::object::Object;

const EVENT_TTL: SignedDuration = SignedDuration::from_hours(1);

/// The time and the revision of this master's rounds of expiry: the last hour's, and one before those.
#[derive(Clone, Default)]
pub(crate) struct Expiry(Vec<(Timestamp, u64)>);

/// The part of an Event that expiry reads. [`Object::typed`] would keep every Event decoded.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LastSeen {
    last_timestamp: Option<Time>,
}

impl Expiry {
    /// Notes a round, and returns the state for it.
    pub fn begin(&mut self, now: Timestamp, revision: u64) -> Self {
        self.0.retain(|(at, _)| *at < now);
        let old = self.0.partition_point(|(at, _)| now.duration_since(*at) >= EVENT_TTL);
        self.0.drain(..old.saturating_sub(1));
        self.0.push((now, revision));
        self.clone()
    }

    pub fn is_expired(&self, event: &Object, now: Timestamp) -> bool {
        for (at, revision) in self.0.iter().take(2) {
            let (is_old, existed) =
                (now.duration_since(*at) >= EVENT_TTL, event.revision <= *revision);
            // It was written before an old round, or after a recent one.
            if is_old == existed {
                return is_old;
            }
        }
        let claimed = serde_json::from_slice::<LastSeen>(&event.json).ok();
        let claimed =
            claimed.and_then(|it| it.last_timestamp).map(|it| it.0).filter(|at| *at <= now);
        let created = event.meta.creation_timestamp.as_ref().map(|it| it.0);
        claimed.max(created).is_some_and(|last| now.duration_since(last) >= EVENT_TTL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn age_counts_from_the_last_write() {
        let at = |time: &str| format!("2030-01-01T{time}Z").parse::<Timestamp>().unwrap();
        let (unwatched, watched) =
            (&[][..], &[("00:30:00", 5), ("00:59:00", 10), ("01:01:00", 20)][..]);
        for (rounds, revision, created, claimed, expected) in [
            (unwatched, 1, "00:00:00", None, true),
            (unwatched, 1, "00:00:00", Some("01:00:00"), true),
            (unwatched, 1, "00:00:00", Some("01:00:01"), false),
            (unwatched, 1, "01:59:00", Some("00:00:00"), false),
            (unwatched, 1, "00:00:00", Some("23:00:00"), true),
            (watched, 10, "00:00:00", Some("01:59:00"), true),
            (watched, 21, "00:00:00", Some("00:00:00"), false),
        ] {
            let (mut expiry, now) = (Expiry::default(), at("02:00:00"));
            for (time, revision) in rounds {
                expiry.begin(at(time), *revision);
            }
            let event = serde_json::json!({"lastTimestamp": claimed.map(|it| Time(at(it))),
                "metadata": {"name": "e", "creationTimestamp": Time(at(created))}});
            let event =
                Object::from_value(&quorate_objects::kinds::EVENT, event, revision).unwrap();
            assert_eq!(
                expiry.begin(now, 30).is_expired(&event, now),
                expected,
                "{revision} {claimed:?}"
            );
        }
    }
}
