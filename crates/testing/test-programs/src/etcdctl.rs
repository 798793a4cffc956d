//! Wrapper that runs Debian's `etcdctl`.

use std::ffi::OsStr;

use anyhow::{Context, Result};
use quorate_testkit::process::{Output, run};

/// Replaces etcdctl's default timeouts, which a busy machine exceeds. Its 2 s dial timeout also
/// covers logging in, and password checks are slow on purpose.
const TIMEOUT: &str = "20s";

/// The program, and what it needs in its environment.
#[must_use]
pub fn program() -> (&'static str, [(&'static str, &'static OsStr); 3]) {
    let env = [
        ("ETCDCTL_API", "3"),
        ("ETCDCTL_DIAL_TIMEOUT", TIMEOUT),
        ("ETCDCTL_COMMAND_TIMEOUT", TIMEOUT),
    ];
    ("etcdctl", env.map(|(name, value)| (name, OsStr::new(value))))
}

/// Runs it against `endpoints`, which are URLs with commas between them.
///
/// # Errors
/// When it cannot be run, or does not end; not when it fails.
pub async fn etcdctl(endpoints: &str, args: &[&str], input: Option<&str>) -> Result<Output> {
    let (program, env) = program();
    let args = [&["--endpoints", endpoints], args].concat();
    run(program, &args, &env, input)
        .await
        .context("etcdctl is in Debian's package etcd-client; tools/install/deps.sh installs it")
}
