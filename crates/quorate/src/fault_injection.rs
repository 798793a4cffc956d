//! Fault injection for the chaos harness: environment variables that break a process on purpose.
//! Compiled only with the cargo feature `fault-injection`, which packages lack.

use std::path::Path;

use anyhow::Context as _;

/// Names a file beside the data directory that holds the clock's skew in seconds.
const CLOCK_FILE: &str = "QUORATE_CLOCK_FILE";
/// Names a defect of the store.
const DEFECT: &str = "QUORATE_DEFECT";

/// Injects the faults that the environment asks for.
///
/// # Errors
/// When a variable's value cannot be used.
pub fn from_environment(data_dir: &Path) -> anyhow::Result<()> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(name) = variable(CLOCK_FILE) {
        let path = data_dir.with_file_name(name);
        tracing::error!(path = %path.display(), "FAULT INJECTION: a file can skew the clock");
        quorate_clock::enable_skew(path).context(CLOCK_FILE)?;
    }
    if let Some(name) = variable(DEFECT) {
        quorate_master::inject_defect(&name).with_context(|| format!("{DEFECT}={name}"))?;
    }
    Ok(())
}
