//! End-to-end tests of a node's resources: allocatable, QoS settings and pod cgroups.

use std::path::{Path, PathBuf};

use crate::cases;
use crate::suite::Case;
use crate::support::{ClusterExt as _, manifests};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use quorate_client::ListOptions;
use quorate_objects::quantity;
use quorate_testkit::TestCluster;
use quorate_testkit::image::WEB_IMAGE;
use serde_json::{Value, json};

pub(super) fn cases() -> Vec<Case> {
    cases![
        allocatable_is_less_than_capacity,
        qos_classes_set_cpu_weight_and_oom_score,
        a_pod_cgroup_has_the_pod_level_limits_and_goes_with_its_pod,
    ]
}

fn container(name: &str, resources: Value) -> Value {
    json!({"name": name, "image": WEB_IMAGE, "resources": resources,
           "command": ["/bin/sh", "-c", "exec busybox sleep 600"]})
}

async fn allocatable_is_less_than_capacity(cluster: &TestCluster) -> Result<()> {
    let nodes: Vec<Node> = cluster.client()?.list_as(&ListOptions::default()).await?;
    let status = nodes.into_iter().find_map(|node| node.status).context("no node")?;
    let (capacity, allocatable) = status.capacity.zip(status.allocatable).context("no capacity")?;
    for name in ["cpu", "memory", "ephemeral-storage"] {
        let [all, left] =
            [&capacity, &allocatable].map(|list| list.get(name).map(quantity::parsed));
        ensure!(left.is_some() && left < all, "{name}: {left:?} of {all:?}");
    }
    Ok(())
}

async fn qos_classes_set_cpu_weight_and_oom_score(cluster: &TestCluster) -> Result<()> {
    let classes = [
        ("best-effort", json!({})),
        ("burstable", json!({"requests": {"cpu": "100m", "memory": "16Mi"}})),
        ("guaranteed", json!({"limits": {"cpu": "500m", "memory": "32Mi"}})),
    ];
    for (name, resources) in &classes {
        let spec = json!({"containers": [container("main", resources.clone())]});
        cluster.apply(&manifests::pod(name, "qos", spec)).await?;
    }
    cluster.wait_pods_ready("app=qos", classes.len()).await?;
    let script = "busybox cat /proc/1/oom_score_adj /sys/fs/cgroup/cpu.weight \
                  /sys/fs/cgroup/cpu/cpu.shares 2>/dev/null; true";
    let mut found: Vec<(i64, i64)> = Vec::new();
    for (name, _) in classes {
        let output = cluster.sh(name, script).await?;
        let (score, weight) = output.trim().split_once('\n').with_context(|| output.clone())?;
        found.push((score.parse()?, weight.parse()?));
    }
    let ordered = found.is_sorted_by(|low, high| low.0 > high.0 && low.1 < high.1);
    ensure!(ordered && found[0].0 == 1000, "OOM scores and weights: {found:?}");
    Ok(())
}

/// The cgroup whose name contains `part`, at most `depth` levels below `dir`.
fn find_cgroup(dir: &Path, part: &str, depth: u32) -> Option<PathBuf> {
    let entries = std::fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
    entries.filter(|path| path.is_dir()).find_map(|path| {
        if path.file_name()?.to_str()?.contains(part) {
            return Some(path);
        }
        find_cgroup(&path, part, depth.checked_sub(1)?)
    })
}

async fn a_pod_cgroup_has_the_pod_level_limits_and_goes_with_its_pod(
    cluster: &TestCluster,
) -> Result<()> {
    let spec = json!({"resources": {"limits": {"memory": "48Mi"}},
                      "containers": [container("a", json!({})), container("b", json!({}))]});
    let pod = cluster.start_pod("shared", "shared", spec).await?;
    let uid = pod.metadata.uid.as_deref().context("no UID")?;
    // Slices have underscores in place of the UID's dashes.
    let part = uid.rsplit('-').next().context("empty UID")?;
    let root = Path::new("/sys/fs/cgroup");
    let unified = root.join("cgroup.controllers").exists();
    let read = |controller: &str, file: &str| -> Result<u64> {
        let hierarchy = root.join(if unified { "" } else { controller });
        let cgroup = find_cgroup(&hierarchy, part, 3).context("the pod has no cgroup")?;
        Ok(std::fs::read_to_string(cgroup.join(file))?.trim().parse()?)
    };
    let limit = read("memory", if unified { "memory.max" } else { "memory.limit_in_bytes" })?;
    ensure!(limit == 48 << 20, "memory limit: {limit}");
    let (pids, max_pids) = (read("pids", "pids.current")?, read("pids", "pids.max")?);
    ensure!(pids >= 3 && max_pids <= 32_768, "{pids} of {max_pids} processes");
    cluster.ok(&["delete", "pod", "shared"]).await?;
    cluster
        .wait("the pod's cgroup is removed", async || {
            let left = find_cgroup(root, part, 4);
            ensure!(left.is_none(), "{left:?}");
            Ok(())
        })
        .await
}
