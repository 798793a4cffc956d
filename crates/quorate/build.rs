//! Sets `QUORATE_VERSION`, the text of `--version`: release, commit, and whether faults can be injected.
//! `QUORATE_BUILD_COMMIT` is the commit alone. Other crates get it at run time, so no commit rebuilds them.
//! This is also the build script of the client-only binary.

use std::env;
use std::process::Command;

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn commit() -> Option<String> {
    // For builds from a source archive, and for marking a modified checkout.
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    if let Ok(commit) = env::var("QUORATE_COMMIT") {
        return Some(commit);
    }
    // Fails for sources that are merely unpacked inside another repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--path-format=absolute", "--git-path", name])?;
        if std::path::Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn main() {
    let commit = commit().unwrap_or_else(|| "unknown".to_owned());
    let faults = env::var_os("CARGO_FEATURE_FAULT_INJECTION").map_or("", |_| ", fault injection");
    let release = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=QUORATE_BUILD_COMMIT={commit}");
    println!("cargo::rustc-env=QUORATE_VERSION={release} (commit {commit}{faults})");
}
