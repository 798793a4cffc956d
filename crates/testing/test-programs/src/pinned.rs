//! Locations and versions of the programs that the scripts in `tools/install` have installed.

use std::path::{PathBuf, absolute};

use anyhow::{Context as _, Result, bail, ensure};

const VERSIONS: &str = include_str!("../../../../tools/install/versions");

/// The fields that follow `name` in the list.
fn row(name: &str) -> Vec<&'static str> {
    let mut rows = VERSIONS.lines().map(str::split_whitespace);
    rows.find_map(|mut row| (row.next()? == name).then(|| row.collect())).unwrap_or_default()
}

/// The version of a program in `tools/install/versions`.
#[must_use]
pub fn version(name: &str) -> Option<&'static str> {
    row(name).get(2)?.split("==").nth(1)
}

/// The path of a program in `tools/install/versions`, or the one in `QUORATE_NAME`.
pub fn program(name: &str) -> Result<PathBuf> {
    let row = row(name);
    let [source, program, packages @ ..] = row.as_slice() else {
        bail!("{name} is not in tools/install/versions");
    };
    let prefix = packages.join("_").replace("==", "-");
    cached("get.sh", name, &format!("quorate-{source}/{prefix}/{program}"))
}

/// The etcd 3.5 or later that `tools/install/debian.sh etcd` has installed, or that QUORATE_ETCD names.
pub fn recent_etcd() -> Result<PathBuf> {
    cached("debian.sh", "etcd", "quorate-debian/etcd")
}

/// What `script name` has installed at `path` below `~/.cache`, or the program in `QUORATE_NAME`.
fn cached(script: &str, name: &str, path: &str) -> Result<PathBuf> {
    let variable = format!("QUORATE_{}", name.to_uppercase().replace('-', "_"));
    let program = match std::env::var_os(variable) {
        Some(path) => absolute(path)?,
        None => std::env::home_dir().context("no home directory")?.join(".cache").join(path),
    };
    let shown = program.display();
    ensure!(program.is_file(), "{shown} not found; run tools/install/{script} {name}");
    Ok(program)
}
