//! Fault injection: named failpoints at which a test makes an operation fail or kills the process,
//! and deliberate defects that prove that the chaos harness detects such bugs.

use std::sync::OnceLock;

#[cfg(test)]
use std::cell::RefCell;

#[cfg(test)]
thread_local! {
    static ARMED: RefCell<Option<&'static str>> = const { RefCell::new(None) };
}

/// Environment variable, `NAME:VISIT`: the failpoint and hit count at which a test's child process
/// kills itself.
#[cfg(test)]
pub(crate) const DIE_AT: &str = "QUORATE_TEST_DIE_AT";

/// Fails when a test has armed `name` on this thread; does nothing otherwise.
#[cfg_attr(not(test), expect(clippy::unnecessary_wraps, reason = "only tests make it fail"))]
pub(crate) fn hit(name: &'static str) -> std::io::Result<()> {
    #[cfg(test)]
    if ARMED.with_borrow(|armed| *armed == Some(name)) {
        return Err(std::io::Error::other(format!("failpoint {name}")));
    }
    pass(name);
    Ok(())
}

/// Like [`hit`], for code that cannot return an error: this failpoint can only kill the process.
pub(crate) fn pass(name: &'static str) {
    #[cfg(test)]
    die(name);
    let _ = name;
}

#[cfg(test)]
fn die(name: &str) {
    use std::sync::atomic::{AtomicU64, Ordering};
    static VISITS: AtomicU64 = AtomicU64::new(0);
    let Ok(at) = std::env::var(DIE_AT) else { return };
    let Some((place, visit)) = at.split_once(':') else { return };
    if place == name && VISITS.fetch_add(1, Ordering::Relaxed).to_string() == visit {
        let _ = nix::sys::signal::kill(nix::unistd::Pid::this(), nix::sys::signal::SIGKILL);
        loop {
            std::thread::park();
        }
    }
}

/// Arms (or disarms) a failpoint on this thread.
#[cfg(test)]
pub(crate) fn arm(name: Option<&'static str>) {
    ARMED.set(name);
}

/// The defect injected into this process; at most one.
static INJECTED: OnceLock<Defect> = OnceLock::new();

/// A deliberate bug that violates an invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Log writes are not fsynced, so a power loss drops acknowledged writes.
    SkipSync,
    /// Writes are acknowledged before they reach the disk.
    EarlyAcknowledgement,
    /// Fences are ignored, so controller and scheduler writes from an old term still apply.
    IgnoreFence,
    /// A log is taken to be complete if it opens, so a damaged disk drops acknowledged writes.
    TrustLog,
}

impl Defect {
    /// Injects the defect into this process, unless one is already injected.
    pub fn inject(self) {
        INJECTED.get_or_init(|| self);
    }

    pub(crate) fn is_present(self) -> bool {
        INJECTED.get() == Some(&self)
    }
}
