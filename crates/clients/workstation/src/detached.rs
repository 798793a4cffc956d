//! Startup of the helper processes that outlive their parent: the agent, or a kubeconfig's plugin.

use std::ffi::CStr;
use std::io;
use std::process::ExitCode;

use tokio_util::sync::CancellationToken;

use crate::{logging, shutdown};

#[cfg(target_os = "linux")]
const DESCRIPTORS: &str = "/proc/self/fd";
#[cfg(not(target_os = "linux"))]
const DESCRIPTORS: &str = "/dev/fd";

/// Runs `serve` on the calling thread. Call this before the process has opened any file.
pub fn run<F: Future<Output = io::Result<()>>>(
    name: &CStr,
    log: logging::LogArgs,
    serve: impl FnOnce(CancellationToken) -> F,
) -> ExitCode {
    detach(name);
    let run = || -> io::Result<()> {
        logging::init(log)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| {
            io::Error::other(format!("failed to start the async runtime: {error}"))
        })?;
        let _entered = runtime.enter();
        runtime.block_on(serve(shutdown::on_signal(|| {})?))
    };
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The agent reports this line in the node's conditions.
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Leaves the agent's session, and closes the descriptors that the agent's own parent passed down.
fn detach(name: &CStr) {
    // It fails only for a process group leader, which the agent does not start.
    let _ = nix::unistd::setsid();
    // The name would otherwise be "exe".
    set_name(name);
    let entries = std::fs::read_dir(DESCRIPTORS).into_iter().flatten().flatten();
    let open: Vec<i32> = entries.filter_map(|fd| fd.file_name().to_str()?.parse().ok()).collect();
    for fd in open.into_iter().filter(|fd| *fd > 2) {
        // One of them was the listing's own, and is closed already.
        let _ = nix::unistd::close(fd);
    }
}

/// Sets the name that `ps` shows.
#[cfg(target_os = "linux")]
pub fn set_name(name: &CStr) {
    // Only the display depends on it.
    let _ = nix::sys::prctl::set_name(name);
}

/// Only Linux lets a process change its name.
#[cfg(not(target_os = "linux"))]
pub fn set_name(_: &CStr) {}
