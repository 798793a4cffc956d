//! The workspace's layout: which crate may depend on which.

mod cycles;
mod features;
mod keys;
mod portable;
mod seams;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use cargo_metadata::{DependencyKind, MetadataCommand};

/// Our crates, and those of ours that each may depend on directly. Names in these tables lack the
/// prefix `quorate-`.
const LAYERS: &[(&str, &str)] = &[
    ("chaos", "client compose node-fs objects proto testkit yaml"),
    (
        "agent",
        "assignments csi devices log-archive netlink network node-fs objects pki pod-streams \
         proto resources restic runtime",
    ),
    (
        "api",
        "admin dashboard dispatcher etcd-api health monitor objects pki pod-streams proto \
         registry release serve store yaml",
    ),
    ("cli", "client encryption health login objects pki proto yaml"),
    ("client", "objects pki pod-streams proto yaml"),
    ("compose-engine", "cli client compose objects release"),
    ("compose", "objects yaml"),
    ("endpoint", "client pki pod-streams proto"),
    ("installer", "cli client encryption health objects pki"),
    ("login", "clock oidc"),
    ("workstation", "cli client compose-engine endpoint objects pki"),
    ("admin", "clock encryption health objects pki proto registry store"),
    ("compat", "admin controllers health objects registry store"),
    ("controllers", "health objects pki registry release scheduler store"),
    ("dashboard", "admin objects proto registry serve store"),
    ("dispatcher", "objects pod-streams proto registry serve store"),
    ("etcd-api", "encryption objects proto registry serve store"),
    (
        "master",
        "admin api client compat controllers encryption health monitor objects pki planner \
         proto raftstore registry scheduler store",
    ),
    ("monitor", "health objects pki proto registry store"),
    ("planner", "health"),
    ("registry", "encryption objects store"),
    ("serve", "objects oidc pki pod-streams proto registry store"),
    ("store", "clock"),
    ("assignments", "node-fs objects proto"),
    ("csi", "node-fs objects proto"),
    ("devices", "objects proto runtime"),
    ("log-archive", "node-fs objects proto resources runtime"),
    ("netlink", "objects"),
    ("network", "assignments netlink node-fs objects runtime"),
    ("node-fs", "objects"),
    ("resources", "node-fs objects runtime"),
    ("restic", "node-fs objects"),
    ("runtime", "netlink objects"),
    (
        "quorate",
        "admin agent chaos cli client clock encryption endpoint installer master objects pki \
         raftstore workstation",
    ),
    ("raftstore", "clock pki proto store"),
    ("scheduler", "objects registry store"),
    ("encryption", ""),
    ("health", "objects proto"),
    ("objects", "cel clock oidc yaml"),
    ("oidc", ""),
    ("pki", "clock"),
    ("pod-streams", "proto"),
    ("proto", ""),
    ("release", "health objects"),
    ("simulator", "agent chaos client encryption master objects pki turmoil"),
    ("test-programs", "client testkit"),
    ("testkit", "client node-fs objects proto"),
    // The library of the same name.
    ("cel", "cel"),
    ("clock", ""),
    ("fs-util", ""),
    ("host", ""),
    ("metrics", ""),
    ("net-util", ""),
    ("process-local", ""),
    ("yaml", ""),
    ("fuzz", "api assignments compose objects registry"),
    ("getrandom", "getrandom"),
    ("turmoil", ""),
    ("tests", "client health objects proto test-programs testkit"),
    ("tools", "chaos client objects pki proto test-programs testkit"),
];

/// Crates of ours that any may use.
const UTILITIES: &str = "fs-util host metrics net-util process-local";

/// What tests inside a crate may use beyond that.
const TESTS_ONLY: &[(&str, &str)] =
    &[("api", "client"), ("release", "compose"), ("workstation", "testkit")];

/// Crates from elsewhere that only some of ours may depend on.
const RESERVED: &[(&str, &str)] = &[
    ("openraft", "raftstore"),
    ("rocksdb", "raftstore"),
    ("bollard", "runtime"),
    // It replaces the clocks and the random numbers of any program that links it.
    ("mad-turmoil", "simulator"),
    ("axum", "api dashboard endpoint etcd-api pod-streams serve"),
    ("tonic-reflection", "api"),
    // The agent calls it for gRPC probes, and the benchmarks as the cheapest call.
    ("tonic-health", "agent api tools"),
    (
        "tonic",
        "agent api chaos client csi dashboard devices dispatcher endpoint etcd-api host net-util \
         pki pod-streams proto raftstore serve testkit tests tools",
    ),
];

/// One direct dependency.
#[derive(Debug, Clone)]
struct Edge {
    from: String,
    to: String,
    test: bool,
}

/// What is wrong with a graph; empty when nothing is.
fn violations(crates: &BTreeSet<String>, edges: &[Edge]) -> Vec<String> {
    let layers: BTreeMap<&str, &str> = LAYERS.iter().copied().collect();
    let has = |list: &str, name: &str| list.split(' ').any(|listed| listed == name);
    let mut wrong = Vec::new();
    for name in crates.iter().filter(|name| !layers.contains_key(name.as_str())) {
        wrong.push(format!("{name} is not in the table of layers"));
    }
    for Edge { from, to, test } in edges {
        let allowed = layers.get(from.as_str()).copied().unwrap_or_default();
        let excepted =
            has(UTILITIES, to) || *test && (from == to || TESTS_ONLY.contains(&(from, to)));
        if crates.contains(to) && !has(allowed, to) && !excepted {
            wrong.push(format!("{from} must not depend on {to}"));
        }
        let reserved = RESERVED.iter().find(|(name, _)| name == to);
        if let Some((_, owners)) = reserved
            && !has(owners, from)
        {
            wrong.push(format!("{from} must not depend on {to}: only {owners} may"));
        }
    }
    wrong
}

/// The directories of the crates below `crates/`, by name.
fn directories() -> io::Result<BTreeMap<String, PathBuf>> {
    let mut queue = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates")];
    let mut found = BTreeMap::new();
    while let Some(directory) = queue.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if entry.path().join("Cargo.toml").exists() {
                found.insert(entry.file_name().to_string_lossy().into_owned(), entry.path());
            } else {
                queue.push(entry.path());
            }
        }
    }
    Ok(found)
}

fn workspace() -> anyhow::Result<(BTreeSet<String>, Vec<Edge>)> {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
    let metadata = MetadataCommand::new().manifest_path(manifest).no_deps().exec()?;
    let packages = metadata.workspace_packages();
    let short = |name: &str| name.trim_start_matches("quorate-").to_owned();
    let crates = packages.iter().map(|package| short(&package.name)).collect();
    let edges = packages.iter().flat_map(|package| {
        package.dependencies.iter().map(move |dependency| Edge {
            from: short(&package.name),
            to: short(&dependency.name),
            test: dependency.kind == DependencyKind::Development,
        })
    });
    Ok((crates, edges.collect()))
}

#[test]
fn every_crate_keeps_to_its_layer() -> anyhow::Result<()> {
    let (crates, edges) = workspace()?;
    assert_eq!(violations(&crates, &edges), Vec::<String>::new());
    assert_eq!(crates.len(), LAYERS.len(), "a crate of the table is gone");
    Ok(())
}

#[test]
fn the_check_finds_what_is_wrong() -> anyhow::Result<()> {
    let edge = |from: &str, to: &str, test| Edge { from: from.into(), to: to.into(), test };
    let (mut crates, mut edges) = workspace()?;
    let good = violations(&crates, &edges).len();
    edges.push(edge("registry", "raftstore", false));
    edges.push(edge("objects", "openraft", true));
    edges.push(edge("cli", "bollard", false));
    edges.push(edge("api", "client", false));
    edges.push(edge("testkit", "quorate", true));
    edges.push(edge("api", "controllers", true));
    crates.insert("new".into());
    let wrong = violations(&crates, &edges);
    assert_eq!(wrong.len() - good, 7, "{wrong:#?}");
    Ok(())
}
