//! The trace of a run: a timeline for people, and a hash that differs if two runs did.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::LazyLock;

use parking_lot::Mutex;

use super::system;

#[derive(Default)]
struct Trace {
    hasher: DefaultHasher,
    timeline: Vec<String>,
}

static TRACE: LazyLock<Mutex<Trace>> = LazyLock::new(Mutex::default);

/// Adds to the hash only.
pub fn mix(value: impl Hash) {
    value.hash(&mut TRACE.lock().hasher);
}

/// Adds to the timeline and the hash.
pub fn event(who: &str, what: &str) {
    event_with_detail(who, what, "");
}

/// Like [`event`]. `detail` is not hashed, so it may hold paths and keys.
pub fn event_with_detail(who: &str, what: &str, detail: &str) {
    let now = system::now_ms();
    mix((now, who, what));
    let text = if detail.is_empty() { what.to_owned() } else { format!("{what}: {detail}") };
    tracing::info!(target: "quorate_simulator", "{who}: {text}");
    TRACE.lock().timeline.push(format!("{:3}.{:03} s  {who:8} {text}", now / 1000, now % 1000));
}

/// The hash and the timeline so far.
pub fn finish() -> (u64, Vec<String>) {
    let mut trace = TRACE.lock();
    (trace.hasher.finish(), std::mem::take(&mut trace.timeline))
}
