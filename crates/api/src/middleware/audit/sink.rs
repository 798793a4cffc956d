//! Audit sink: a bounded queue drained by a writer thread. A slow or failing disk never blocks or
//! fails a request; lost events are counted and reported in the master's log.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_metrics::{Collect, Counter, Scrape};
use serde_json::Value;

use super::file::{AuditFileOptions, RotatingFile};

const MAX_QUEUED_BYTES: usize = 16 << 20;
/// Minimum interval between log lines about lost events.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Rate limit on recorded failed logins, so that anonymous clients cannot quickly rotate other
/// events out of the log.
const FAILED_LOGINS_PER_SECOND: u32 = 10;
/// How long shutdown waits for the writer to drain the queue.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const FLUSH_POLL: Duration = Duration::from_millis(5);

/// The audit log of a master. Cheap to clone.
#[derive(Clone)]
pub struct AuditLog {
    lines: mpsc::Sender<String>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    queued_bytes: AtomicUsize,
    events: Counter,
    lost: Counter,
    reported: Mutex<Option<Instant>>,
    failed_logins: Mutex<FailedLogins>,
}

#[derive(Default)]
struct FailedLogins {
    /// The start of the current one-second rate limit window.
    since: Option<Instant>,
    recorded: u32,
    omitted: u64,
}

impl AuditLog {
    /// Creates an audit log that writes to a rotating file.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn to_file(options: AuditFileOptions) -> io::Result<Self> {
        let mut file = RotatingFile::open(options)?;
        Self::start(move |line| file.append(line))
    }

    /// Creates an audit log that writes to stdout.
    ///
    /// # Errors
    /// If the writer thread cannot be spawned.
    pub fn to_stdout() -> io::Result<Self> {
        Self::start(|line| io::stdout().write_all(line))
    }

    fn start(mut write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> io::Result<Self> {
        let (lines, queue) = mpsc::channel::<String>();
        let shared = Arc::<Shared>::default();
        let log = Self { lines, shared: Arc::clone(&shared) };
        // Thread "audit": exits when the last handle is dropped, and reports failed writes.
        std::thread::Builder::new().name("audit".into()).spawn(move || {
            for line in queue {
                if let Err(error) = write(line.as_bytes()) {
                    shared.lose(&error.to_string());
                }
                shared.queued_bytes.fetch_sub(line.len(), Relaxed);
            }
        })?;
        Ok(log)
    }

    pub(super) fn record(&self, event: &Value) {
        let line = format!("{event}\n");
        let (shared, bytes) = (&self.shared, line.len());
        shared.events.inc();
        let fits = shared.queued_bytes.fetch_add(bytes, Relaxed) + bytes <= MAX_QUEUED_BYTES;
        if !fits || self.lines.send(line).is_err() {
            shared.queued_bytes.fetch_sub(bytes, Relaxed);
            shared.lose("the writer is too slow, and its queue is full");
        }
    }

    /// Rate limits failed logins. Returns `None` to omit this one, or else the number omitted since
    /// the last recorded one.
    pub(super) fn admit_failed_login(&self, now: Instant) -> Option<u64> {
        let mut logins = self.shared.failed_logins.lock();
        if logins.since.is_none_or(|since| now.duration_since(since).as_secs() >= 1) {
            (logins.since, logins.recorded) = (Some(now), 0);
        }
        if logins.recorded == FAILED_LOGINS_PER_SECOND {
            logins.omitted += 1;
            return None;
        }
        logins.recorded += 1;
        Some(std::mem::take(&mut logins.omitted))
    }

    /// Waits up to [`FLUSH_TIMEOUT`] for the queue to drain.
    pub(crate) async fn flush(&self) {
        let written = async {
            while self.shared.queued_bytes.load(Relaxed) > 0 {
                tokio::time::sleep(FLUSH_POLL).await;
            }
        };
        if tokio::time::timeout(FLUSH_TIMEOUT, written).await.is_err() {
            tracing::error!("failed to write the last audit events before shutdown");
        }
    }
}

impl Shared {
    fn lose(&self, error: &str) {
        let lost_total = self.lost.inc() + 1;
        let mut reported = self.reported.lock();
        if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            *reported = Some(Instant::now());
            drop(reported);
            tracing::error!(error, lost_total, "failed to write audit event");
        }
    }
}

impl Collect for AuditLog {
    fn write_metrics(&self, scrape: &mut Scrape) {
        let Shared { events, lost, .. } = &*self.shared;
        scrape.metric("apiserver_audit_event_total", "Audit events generated.", events);
        scrape.metric("apiserver_audit_error_total", "Audit events that were lost.", lost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_writer_drops_events_without_blocking() {
        let (fail, stalled) = mpsc::channel::<()>();
        let log = AuditLog::start(move |_| stalled.recv().map_err(io::Error::other)).unwrap();
        let event = Value::from("x".repeat(MAX_QUEUED_BYTES / 4));
        (0..5).for_each(|_| log.record(&event));
        assert_eq!(log.shared.lost.get(), 2, "three fit in the queue");
        drop(fail);
        while log.shared.queued_bytes.load(Relaxed) > 0 {
            std::thread::sleep(FLUSH_POLL);
        }
        assert_eq!(log.shared.lost.get(), 5);
    }

    #[test]
    fn failed_logins_are_rate_limited() {
        let (log, now) = (AuditLog::start(|_| Ok(())).unwrap(), Instant::now());
        assert_eq!((0..13).filter_map(|_| log.admit_failed_login(now)).count(), 10);
        assert_eq!(log.admit_failed_login(now + Duration::from_secs(1)), Some(3));
    }
}
