//! Wrapper that runs Debian's `etcdctl`.

use std::ffi::OsStr;

use anyhow::{Context, Result};

use crate::process::{Output, run};

/// In the place of etcdctl's own limits, which a busy machine exceeds. The one for dialling, 2 s, is also
/// that for logging in, and a password is slow to check on purpose.
const PATIENCE: &str = "20s";

/// The program, and what it needs in its environment.
#[must_use]
pub fn program() -> (&'static str, [(&'static str, &'static OsStr); 3]) {
    let env = [
        ("ETCDCTL_API", "3"),
        ("ETCDCTL_DIAL_TIMEOUT", PATIENCE),
        ("ETCDCTL_COMMAND_TIMEOUT", PATIENCE),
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
        .context("etcdctl is in Debian's package etcd-client; deploy/install-deps.sh installs it")
}
