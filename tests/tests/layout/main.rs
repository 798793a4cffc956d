//! The workspace's layout: which crate may depend on which.

mod cycles;
mod features;
mod keys;
mod portable;
mod seams;

use std::collections::{BTreeMap, BTreeSet};

use cargo_metadata::{DependencyKind, MetadataCommand};

/// Crates of ours, and the crates of ours that each may depend on directly.
const LAYERS: &[(&str, &[&str])] = &[
    // Stands in for getrandom 0.2 below ring, and uses the real 0.3.
    ("getrandom", &["getrandom"]),
    // Stands in for turmoil below mad-turmoil.
    ("turmoil", &[]),
    ("quorate-clock", &[]),
    ("quorate-encryption", &[]),
    ("quorate-fs-util", &[]),
    ("quorate-host", &[]),
    ("quorate-metrics", &[]),
    ("quorate-net-util", &[]),
    ("quorate-process-local", &[]),
    ("quorate-yaml", &[]),
    ("quorate-compose", &["quorate-yaml"]),
    ("quorate-release", &["quorate-compose", "quorate-health", "quorate-objects"]),
    ("quorate-cel", &[]),
    ("quorate-objects", &["quorate-cel", "quorate-clock", "quorate-yaml"]),
    ("quorate-pki", &["quorate-clock"]),
    ("quorate-proto", &[]),
    ("quorate-pod-streams", &["quorate-proto"]),
    ("quorate-store", &["quorate-clock"]),
    ("quorate-raftstore", &["quorate-clock", "quorate-store", "quorate-pki", "quorate-proto"]),
    ("quorate-registry", &["quorate-encryption", "quorate-store", "quorate-objects"]),
    (
        "quorate-admin",
        &[
            "quorate-health",
            "quorate-clock",
            "quorate-encryption",
            "quorate-objects",
            "quorate-pki",
            "quorate-proto",
            "quorate-registry",
            "quorate-store",
        ],
    ),
    ("quorate-health", &["quorate-objects", "quorate-proto"]),
    ("quorate-planner", &["quorate-health"]),
    (
        "quorate-monitor",
        &[
            "quorate-health",
            "quorate-objects",
            "quorate-pki",
            "quorate-proto",
            "quorate-registry",
            "quorate-store",
        ],
    ),
    ("quorate-scheduler", &["quorate-registry", "quorate-objects", "quorate-store"]),
    (
        "quorate-controllers",
        &[
            "quorate-health",
            "quorate-registry",
            "quorate-release",
            "quorate-objects",
            "quorate-pki",
            "quorate-scheduler",
            "quorate-store",
        ],
    ),
    (
        "quorate-serve",
        &[
            "quorate-objects",
            "quorate-admin",
            "quorate-pki",
            "quorate-pod-streams",
            "quorate-proto",
            "quorate-registry",
            "quorate-store",
        ],
    ),
    (
        "quorate-etcd-api",
        &[
            "quorate-encryption",
            "quorate-objects",
            "quorate-proto",
            "quorate-registry",
            "quorate-serve",
            "quorate-store",
        ],
    ),
    (
        "quorate-dispatcher",
        &[
            "quorate-objects",
            "quorate-pod-streams",
            "quorate-proto",
            "quorate-registry",
            "quorate-serve",
            "quorate-store",
        ],
    ),
    (
        "quorate-dashboard",
        &[
            "quorate-objects",
            "quorate-admin",
            "quorate-proto",
            "quorate-registry",
            "quorate-serve",
            "quorate-store",
        ],
    ),
    (
        "quorate-api",
        &[
            "quorate-dashboard",
            "quorate-dispatcher",
            "quorate-etcd-api",
            "quorate-health",
            "quorate-monitor",
            "quorate-objects",
            "quorate-admin",
            "quorate-pki",
            "quorate-pod-streams",
            "quorate-proto",
            "quorate-registry",
            "quorate-release",
            "quorate-serve",
            "quorate-store",
            "quorate-yaml",
        ],
    ),
    (
        "quorate-master",
        &[
            "quorate-api",
            "quorate-client",
            "quorate-controllers",
            "quorate-encryption",
            "quorate-health",
            "quorate-monitor",
            "quorate-objects",
            "quorate-admin",
            "quorate-pki",
            "quorate-planner",
            "quorate-proto",
            "quorate-raftstore",
            "quorate-registry",
            "quorate-scheduler",
            "quorate-store",
        ],
    ),
    (
        "quorate-client",
        &["quorate-pki", "quorate-pod-streams", "quorate-proto", "quorate-objects", "quorate-yaml"],
    ),
    (
        "quorate-endpoint",
        &["quorate-client", "quorate-pki", "quorate-pod-streams", "quorate-proto"],
    ),
    ("quorate-node-fs", &["quorate-objects"]),
    ("quorate-netlink", &["quorate-objects"]),
    ("quorate-assignments", &["quorate-node-fs", "quorate-objects", "quorate-proto"]),
    ("quorate-runtime", &["quorate-netlink", "quorate-objects"]),
    ("quorate-resources", &["quorate-node-fs", "quorate-objects", "quorate-runtime"]),
    (
        "quorate-log-archive",
        &[
            "quorate-node-fs",
            "quorate-objects",
            "quorate-proto",
            "quorate-resources",
            "quorate-runtime",
        ],
    ),
    ("quorate-restic", &["quorate-node-fs", "quorate-objects"]),
    ("quorate-csi", &["quorate-node-fs", "quorate-objects", "quorate-proto"]),
    (
        "quorate-network",
        &[
            "quorate-assignments",
            "quorate-netlink",
            "quorate-node-fs",
            "quorate-objects",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-agent",
        &[
            "quorate-assignments",
            "quorate-csi",
            "quorate-log-archive",
            "quorate-netlink",
            "quorate-network",
            "quorate-node-fs",
            "quorate-objects",
            "quorate-pki",
            "quorate-pod-streams",
            "quorate-proto",
            "quorate-resources",
            "quorate-restic",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-cli",
        &[
            "quorate-client",
            "quorate-compose",
            "quorate-encryption",
            "quorate-health",
            "quorate-objects",
            "quorate-pki",
            "quorate-proto",
            "quorate-yaml",
        ],
    ),
    (
        "quorate-compose-engine",
        &["quorate-cli", "quorate-client", "quorate-compose", "quorate-objects", "quorate-release"],
    ),
    (
        "quorate-installer",
        &[
            "quorate-cli",
            "quorate-client",
            "quorate-encryption",
            "quorate-health",
            "quorate-objects",
            "quorate-pki",
        ],
    ),
    ("quorate-setup", &["quorate-cli", "quorate-client", "quorate-objects", "quorate-pki"]),
    (
        "quorate-workstation",
        &[
            "quorate-cli",
            "quorate-client",
            "quorate-compose-engine",
            "quorate-endpoint",
            "quorate-pki",
            "quorate-setup",
        ],
    ),
    ("quorate-testkit", &["quorate-client", "quorate-node-fs", "quorate-objects", "quorate-proto"]),
    (
        "quorate-chaos",
        &[
            "quorate-client",
            "quorate-compose",
            "quorate-node-fs",
            "quorate-objects",
            "quorate-proto",
            "quorate-testkit",
            "quorate-yaml",
        ],
    ),
    (
        "quorate-simulator",
        &[
            "quorate-agent",
            "quorate-chaos",
            "quorate-client",
            "quorate-encryption",
            "quorate-master",
            "quorate-objects",
            "quorate-pki",
            "turmoil",
        ],
    ),
    (
        "quorate-fuzz",
        &[
            "quorate-api",
            "quorate-assignments",
            "quorate-compose",
            "quorate-objects",
            "quorate-registry",
        ],
    ),
    (
        "quorate-tools",
        &[
            "quorate-chaos",
            "quorate-client",
            "quorate-objects",
            "quorate-pki",
            "quorate-proto",
            "quorate-testkit",
        ],
    ),
    (
        "quorate-tests",
        &[
            "quorate-client",
            "quorate-health",
            "quorate-objects",
            "quorate-proto",
            "quorate-testkit",
        ],
    ),
    (
        "quorate",
        &[
            "quorate-agent",
            "quorate-chaos",
            "quorate-cli",
            "quorate-client",
            "quorate-clock",
            "quorate-encryption",
            "quorate-endpoint",
            "quorate-installer",
            "quorate-master",
            "quorate-objects",
            "quorate-admin",
            "quorate-pki",
            "quorate-raftstore",
            "quorate-workstation",
        ],
    ),
];

/// Crates of ours that any may use.
const UTILITIES: &[&str] = &[
    "quorate-fs-util",
    "quorate-host",
    "quorate-metrics",
    "quorate-net-util",
    "quorate-process-local",
];

/// What tests inside a crate may use beyond that.
const TESTS_ONLY: &[(&str, &str)] =
    &[("quorate-api", "quorate-client"), ("quorate-workstation", "quorate-testkit")];

/// Crates from elsewhere that only some of ours may depend on.
const RESERVED: &[(&str, &[&str])] = &[
    ("openraft", &["quorate-raftstore"]),
    ("rocksdb", &["quorate-raftstore"]),
    ("bollard", &["quorate-runtime"]),
    // It replaces the clocks and the random numbers of any program that links it.
    ("mad-turmoil", &["quorate-simulator"]),
    (
        "axum",
        &[
            "quorate-api",
            "quorate-dashboard",
            "quorate-etcd-api",
            "quorate-serve",
            "quorate-endpoint",
            "quorate-pod-streams",
        ],
    ),
    ("tonic-reflection", &["quorate-api"]),
    // The service in api; its client in the agent, for gRPC probes; both in the bench, as the call
    // that costs least.
    ("tonic-health", &["quorate-api", "quorate-agent", "quorate-tools"]),
    // Servers in api and raftstore, clients in raftstore, client, agent, csi, and the benchmarks.
    (
        "tonic",
        &[
            "quorate-endpoint",
            "quorate-pod-streams",
            "quorate-api",
            "quorate-dashboard",
            "quorate-dispatcher",
            "quorate-etcd-api",
            "quorate-serve",
            "quorate-raftstore",
            "quorate-pki",
            "quorate-proto",
            "quorate-chaos",
            "quorate-client",
            "quorate-agent",
            "quorate-csi",
            "quorate-testkit",
            "quorate-tests",
            "quorate-tools",
            "quorate-net-util",
            "quorate-host",
        ],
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
    let layers: BTreeMap<&str, &[&str]> = LAYERS.iter().copied().collect();
    let mut wrong = Vec::new();
    for name in crates.iter().filter(|name| !layers.contains_key(name.as_str())) {
        wrong.push(format!("{name} is not in the table of layers"));
    }
    for Edge { from, to, test } in edges {
        let allowed = layers.get(from.as_str()).copied().unwrap_or_default();
        let excepted =
            UTILITIES.contains(&to.as_str()) || *test && TESTS_ONLY.contains(&(from, to));
        if crates.contains(to) && !allowed.contains(&to.as_str()) && !excepted {
            wrong.push(format!("{from} must not depend on {to}"));
        }
        let reserved = RESERVED.iter().find(|(name, _)| name == to);
        if let Some((_, owners)) = reserved
            && !owners.contains(&from.as_str())
        {
            wrong.push(format!("{from} must not depend on {to}: only {owners:?} may"));
        }
    }
    wrong
}

fn workspace() -> anyhow::Result<(BTreeSet<String>, Vec<Edge>)> {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/../Cargo.toml");
    let metadata = MetadataCommand::new().manifest_path(manifest).no_deps().exec()?;
    let packages = metadata.workspace_packages();
    let crates = packages.iter().map(|package| package.name.to_string()).collect();
    let edges = packages.iter().flat_map(|package| {
        package.dependencies.iter().map(|dependency| Edge {
            from: package.name.to_string(),
            to: dependency.name.clone(),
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
    edges.push(edge("quorate-registry", "quorate-raftstore", false));
    edges.push(edge("quorate-objects", "openraft", true));
    edges.push(edge("quorate-cli", "bollard", false));
    edges.push(edge("quorate-api", "quorate-client", false));
    edges.push(edge("quorate-testkit", "quorate", true));
    edges.push(edge("quorate-api", "quorate-controllers", true));
    crates.insert("quorate-new".into());
    let wrong = violations(&crates, &edges);
    assert_eq!(wrong.len() - good, 7, "{wrong:#?}");
    Ok(())
}
