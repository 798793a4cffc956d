//! Rate limiter for pod Events: per pod, container and reason, the first ten pass, then one per
//! minute.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_proto::v1;

/// Events per pod, container and reason that pass unthrottled.
const BURST: u32 = 10;
/// Minimum interval between Events after the burst.
const MIN_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps a repeating Event, such as that of a probe that keeps failing, from flooding the masters.
#[derive(Default)]
pub(super) struct Throttle {
    seen: BTreeMap<(String, String, String), (u32, Instant)>,
}

impl Throttle {
    /// Whether the Event may be sent. If so, it is counted.
    pub(super) fn admits(&mut self, event: &v1::PodEvent, now: Instant) -> bool {
        let key = (event.uid.clone(), event.field_path.clone(), event.reason.clone());
        let (count, last) = self.seen.entry(key).or_insert((0, now));
        let admitted = *count < BURST || now.saturating_duration_since(*last) >= MIN_INTERVAL;
        if admitted {
            *count += 1;
            *last = now;
        }
        admitted
    }

    /// Drops the state of a removed pod.
    pub(super) fn forget(&mut self, uid: &str) {
        self.seen.retain(|(of, _, _), _| of != uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_events_are_rate_limited() {
        let (mut throttle, start) = (Throttle::default(), Instant::now());
        let event = |uid: &str| v1::PodEvent { uid: uid.into(), ..Default::default() };
        let told = (0..100).filter(|_| throttle.admits(&event("1"), start)).count();
        assert_eq!(told, BURST as usize);
        assert!(throttle.admits(&event("2"), start), "another pod");
        assert!(throttle.admits(&event("1"), start + MIN_INTERVAL));
        assert!(!throttle.admits(&event("1"), start + MIN_INTERVAL));
        throttle.forget("1");
        assert!(throttle.admits(&event("1"), start + MIN_INTERVAL));
    }
}
