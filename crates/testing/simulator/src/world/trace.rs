//! The trace of a run: a timeline for people, and a hash that differs if two runs did.

use std::fmt::Debug;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::io::{self, LineWriter, Write as _};
use std::sync::LazyLock;

use parking_lot::Mutex;

use super::system;

#[derive(Default)]
struct Trace {
    hasher: DefaultHasher,
    timeline: Vec<String>,
    file: Option<LineWriter<File>>,
    /// Why `file` was given up.
    error: Option<io::Error>,
}

static TRACE: LazyLock<Mutex<Trace>> = LazyLock::new(Mutex::default);

/// Also writes all that is hashed to `file`, so that two runs can be compared.
pub fn copy_to(file: File) {
    TRACE.lock().file = Some(LineWriter::new(file));
}

/// Closes the file of [`copy_to`].
pub fn close_copy() -> io::Result<()> {
    let mut trace = TRACE.lock();
    trace.file = None;
    trace.error.take().map_or(Ok(()), Err)
}

/// Adds to the hash only.
pub fn mix(value: impl Hash + Debug) {
    let mut trace = TRACE.lock();
    value.hash(&mut trace.hasher);
    if let Some(Err(error)) = trace.file.as_mut().map(|file| writeln!(file, "{value:?}")) {
        trace.error = Some(error);
        trace.file = None;
    }
}

/// Adds to the timeline and the hash.
pub fn event(who: &str, what: &str) {
    event_with_detail(who, what, "");
}

/// Like [`event`]. `detail` is not hashed, so it may hold paths and keys.
pub fn event_with_detail(who: &str, what: &str, detail: &str) {
    mix((system::now_ms(), who, what));
    let text = if detail.is_empty() { what.to_owned() } else { format!("{what}: {detail}") };
    note(who, &text);
}

/// Adds to the timeline only.
pub fn note(who: &str, text: &str) {
    let now = system::now_ms();
    tracing::info!(target: "quorate_simulator", "{who}: {text}");
    TRACE.lock().timeline.push(format!("{:3}.{:03} s  {who:8} {text}", now / 1000, now % 1000));
}

/// The hash and the timeline so far.
pub fn finish() -> (u64, Vec<String>) {
    let mut trace = TRACE.lock();
    (trace.hasher.finish(), std::mem::take(&mut trace.timeline))
}
