//! Code that runs in the simulator gets its sockets and threads from `quorate-host`. Clippy's bans
//! cannot say this: they would also apply to the tests of these crates, which use real ones.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Directories below `crates/` whose code runs in the simulator.
const SIMULATED: &[&str] = &[
    "agent/src/agent",
    "agent/src/credentials",
    "agent/src/pods/worker",
    "agent/src/session",
    "api/src",
    "clients/client/src",
    "control-plane",
    "node/assignments/src",
    "raftstore/src",
    "scheduler/src",
    "shared/encryption/src",
    "shared/pki/src",
    "util/net-util/src",
];

const BANNED: &[&str] = &[
    ".blocking_recv(",
    ".blocking_send(",
    ".connect()",
    ".connect_lazy(",
    "TcpStream::connect",
    "available_parallelism",
    "task::spawn_blocking",
    "thread::Builder",
    "thread::sleep",
    "thread::spawn",
    "tokio::fs",
];

/// Files that the simulator does not run, or whose thread it replaces. Prefer a seam to a new entry.
const EXEMPT: &[&str] = &[
    "api/src/middleware/audit/sink.rs",
    "client/src/testing.rs",
    "master/src/raft_thread.rs",
    "admin/src/backup/download.rs",
    "admin/src/backup/s3.rs",
    "raftstore/src/recovery/quorum_loss.rs",
];

/// The Rust files below `directory` that are not tests.
pub fn sources(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.to_string_lossy();
        if path.is_dir() && !path.ends_with("tests") {
            sources(&path, files)?;
        } else if name.ends_with(".rs") && !name.ends_with("_test.rs") {
            files.push(path);
        }
    }
    Ok(())
}

fn banned_calls(source: &str) -> Vec<&'static str> {
    let code = source.lines().take_while(|line| !line.starts_with("mod tests {"));
    let code: String = code.filter(|line| !line.trim_start().starts_with("//")).collect();
    BANNED.iter().copied().filter(|call| code.contains(call)).collect()
}

#[test]
fn simulated_code_uses_the_host_crate() -> io::Result<()> {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
    let mut files = Vec::new();
    for directory in SIMULATED {
        sources(&crates.join(directory), &mut files)?;
    }
    for file in files {
        let calls = banned_calls(&fs::read_to_string(&file)?);
        if EXEMPT.iter().any(|exempt| file.ends_with(exempt)) {
            assert!(!calls.is_empty(), "{} needs no exemption", file.display());
        } else {
            assert!(calls.is_empty(), "{} uses {calls:?}; use quorate_host", file.display());
        }
    }
    Ok(())
}
