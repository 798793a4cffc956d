//! Rate limiter for pod Events: per pod, container and reason, the first ten pass, then one per
//! minute.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use quorate_proto::v1;

/// Events per pod, container and reason that pass unthrottled.
const BURST: u32 = 10;
/// Minimum interval between later ones.
const MIN_INTERVAL: Duration = Duration::from_secs(60);

/// Lets the first few events of a pod for one reason through, and then one a minute: a probe that
/// fails all night is no news.
#[derive(Default)]
pub(super) struct Throttle {
    seen: HashMap<(String, String, String), (u32, Instant)>,
}

impl Throttle {
    /// May it be told?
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

    /// The pod is gone.
    pub(super) fn forget(&mut self, uid: &str) {
        self.seen.retain(|(of, _, _), _| of != uid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_repeats_is_told_now_and_then() {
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
