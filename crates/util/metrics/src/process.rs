//! Metrics of the running process, read from `/proc/self`.

use crate::Scrape;

/// Unit of CPU times in /proc (Linux's `USER_HZ`, the same on all machines).
const TICKS_PER_SECOND: f64 = 100.0;

/// Adds the `process_*` metrics, under the names that Prometheus' own libraries use.
pub fn write(scrape: &mut Scrape) {
    let resident = resident_bytes();
    scrape.gauge("process_resident_memory_bytes", "Resident memory.", resident);
    if let Some(seconds) = cpu_seconds() {
        scrape.counter("process_cpu_seconds_total", "User and system CPU time.", seconds);
    }
    if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
        scrape.gauge("process_open_fds", "Open file descriptors.", files.count());
    }
}

/// utime and stime: fields 14 and 15 of /proc/self/stat, counted behind the name in brackets.
fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<f64>().ok();
    Some((ticks()? + ticks()?) / TICKS_PER_SECOND)
}

/// Resident memory; 0 when unknown. `/proc/self/statm` counts pages, whose size varies on arm64.
#[must_use]
pub fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let value = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = value.and_then(|value| value.split_whitespace().next()?.parse::<u64>().ok());
    kibibytes.unwrap_or(0) * 1024
}
