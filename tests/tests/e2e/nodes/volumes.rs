//! End-to-end tests of volumes: PVC data outlives pods and follows the reclaim policy; Docker volume
//! drivers; volumes in memory.

use std::collections::BTreeMap;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context, Result, ensure};
use quorate_testkit::TestCluster;
use quorate_testkit::cluster::{name, node_of};
use quorate_testkit::docker::docker;
use quorate_testkit::image::WEB_IMAGE;

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_stateful_set_finds_its_data_again,
        claims_that_cannot_be_had_say_why,
        a_claim_for_one_pod_is_for_one_pod,
        retained_data_stays,
        a_pod_brings_its_claim_along,
        a_shared_volume_is_mounted_on_every_node,
        secrets_and_memory_volumes_are_on_tmpfs,
    ]
}

/// Docker volumes by the claim that has them.
async fn volumes(cluster: &TestCluster) -> Result<BTreeMap<String, String>> {
    let id = cluster.file()?.cluster_id;
    let filter = format!("label=quorate.dev/cluster={id}");
    let format = "{{.Label \"quorate.dev/claim\"}} {{.Name}}";
    let args = ["volume", "ls", "--filter", &filter, "--format", format];
    let found = docker(&args).await?;
    let pairs = found.lines().filter_map(|line| line.split_once(' '));
    Ok(pairs.map(|(claim, name)| (claim.to_owned(), name.to_owned())).collect())
}

pub(super) fn claim(name: &str, more: &str) -> String {
    format!(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\nspec: \
         {{resources: {{requests: {{storage: 1Gi}}}}, {more}}}\n---\n"
    )
}

/// A pod that sleeps, with a volume at /data.
pub(super) fn pod(name: &str, volume: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{app: {name}}}}}\nspec:\n  \
         terminationGracePeriodSeconds: 1\n  volumes: [{{name: data, {volume}}}]\n  containers:\n  \
         - {{name: main, image: '{WEB_IMAGE}', command: [sleep, '1000'], volumeMounts: [{{name: \
         data, mountPath: /data}}]}}\n---\n"
    )
}

pub(super) fn of_claim(claim: &str) -> String {
    format!("persistentVolumeClaim: {{claimName: {claim}}}")
}

pub(super) async fn gone(cluster: &TestCluster, what: &str) -> Result<()> {
    cluster
        .wait(&format!("{what} is gone"), async || {
            let found = cluster.quorate(&["get", what]).await?;
            ensure!(found.stderr.contains("not found"), "{found}");
            Ok(())
        })
        .await
}

async fn a_stateful_set_finds_its_data_again(cluster: &TestCluster) -> Result<()> {
    let set = format!(
        "apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {{name: db}}\nspec:\n  serviceName: db\n  \
         replicas: 2\n  selector: {{matchLabels: {{app: db}}}}\n  volumeClaimTemplates:\n  - \
         metadata: {{name: data}}\n    spec: {{accessModes: [ReadWriteOnce], resources: {{requests: \
         {{storage: 1Gi}}}}}}\n  template:\n    metadata: {{labels: {{app: db}}}}\n    spec:\n      \
         terminationGracePeriodSeconds: 1\n      containers:\n      - {{name: main, image: \
         '{WEB_IMAGE}', command: [sleep, '1000'], volumeMounts: [{{name: data, mountPath: /data}}, \
         {{name: data, mountPath: /part, subPath: in/side}}]}}\n"
    );
    cluster.apply(&set).await?;
    let before = cluster.wait_pods_ready("app=db", 2).await?;
    for pod in &before {
        let write = format!("echo {0} > /data/who; echo part > /part/file", name(pod));
        cluster.sh(name(pod), &write).await?;
    }
    ensure!(volumes(cluster).await?.len() == 2, "{:?}", volumes(cluster).await?);
    cluster.ok(&["delete", "pod", "db-0", "db-1"]).await?;
    let uids: Vec<_> = before.iter().map(|pod| pod.metadata.uid.clone()).collect();
    let after = cluster
        .wait("both are made again", async || {
            let pods = cluster.wait_pods_ready("app=db", 2).await?;
            ensure!(pods.iter().all(|pod| !uids.contains(&pod.metadata.uid)), "still the old");
            Ok(pods)
        })
        .await?;
    for pod in &after {
        let old = before.iter().find(|old| name(old) == name(pod)).context("another name")?;
        ensure!(node_of(old) == node_of(pod), "{} has moved", name(pod));
        let read = ["exec", name(pod), "--", "cat", "/data/who", "/data/in/side/file"];
        let found = cluster.ok(&read).await?;
        ensure!(found == format!("{}\npart\n", name(pod)), "{found}");
    }
    // The claims stay with their data until somebody deletes them.
    cluster.ok(&["delete", "sts", "db"]).await?;
    gone(cluster, "pod/db-0").await?;
    ensure!(volumes(cluster).await?.len() == 2);
    cluster.ok(&["delete", "pvc", "data-db-0", "data-db-1"]).await?;
    cluster
        .wait("the data goes with them", async || {
            let left = volumes(cluster).await?;
            ensure!(left.is_empty(), "{left:?}");
            let objects = cluster.ok(&["get", "pv", "-o", "name"]).await?;
            ensure!(objects.trim().is_empty(), "{objects}");
            Ok(())
        })
        .await
}

/// What is said of a pod that cannot run: by its condition, by an event, by `why`.
async fn says(cluster: &TestCluster, pod: &str, what: &str) -> Result<()> {
    cluster
        .wait(&format!("pod {pod} says “{what}”"), async || {
            let told = cluster.json(&["why", &format!("pod/{pod}")]).await?;
            let event = |event: &serde_json::Value| {
                event["reason"] == "FailedScheduling" && event["message"].to_string().contains(what)
            };
            let condition = told["conditions"][0]["message"].as_str().unwrap_or_default();
            ensure!(condition.contains(what), "{told:#}");
            let events = told["events"].as_array().context("no events")?;
            ensure!(events.iter().any(event), "{told:#}");
            let reasons = told["decision"].to_string();
            ensure!(reasons.contains(what), "{told:#}");
            Ok(())
        })
        .await
}

async fn claims_that_cannot_be_had_say_why(cluster: &TestCluster) -> Result<()> {
    let cases = [
        ("shared", "accessModes: [ReadWriteMany]", "use ReadWriteOnce"),
        ("block", "accessModes: [ReadWriteOnce], volumeMode: Block", "use Filesystem"),
        (
            "foreign",
            "accessModes: [ReadWriteOnce], storageClassName: nowhere",
            "storageclass.storage.k8s.io",
        ),
    ];
    for (name, more, what) in cases {
        cluster.apply(&(claim(name, more) + &pod(name, &of_claim(name)))).await?;
        says(cluster, name, what).await?;
        let claim = format!("pvc/{name}");
        ensure!(cluster.field(&claim, ".status.phase").await? == "Pending");
        cluster
            .wait("the claim says it too", async || {
                let events = cluster.json(&["get", "events"]).await?;
                let items = events["items"].as_array().context("no items")?;
                let about = |e: &&serde_json::Value| {
                    e["involvedObject"]["kind"] == "PersistentVolumeClaim"
                        && e["involvedObject"]["name"] == name
                        && e["message"].to_string().contains(what)
                };
                items.iter().find(about).context("no event")?;
                Ok(())
            })
            .await?;
        cluster.ok(&["delete", &format!("pod/{name}"), &claim]).await?;
        gone(cluster, &claim).await?;
    }
    cluster.apply(&pod("lacks", &of_claim("none"))).await?;
    says(cluster, "lacks", "not found").await?;
    cluster.ok(&["delete", "pod/lacks"]).await.map(drop)
}

async fn a_claim_for_one_pod_is_for_one_pod(cluster: &TestCluster) -> Result<()> {
    cluster.apply(&(claim("alone", "accessModes: [ReadWriteOncePod]"))).await?;
    cluster.apply(&pod("first", &of_claim("alone"))).await?;
    cluster.wait_pods_ready("app=first", 1).await?;
    cluster.apply(&pod("second", &of_claim("alone"))).await?;
    says(cluster, "second", "ReadWriteOncePod").await?;
    // A claim in use stays until its pod has gone.
    cluster.ok(&["delete", "pod/first"]).await?;
    cluster.wait_pods_ready("app=second", 1).await?;
    cluster.ok(&["delete", "pvc/alone", "--wait=false"]).await?;
    ensure!(volumes(cluster).await?.contains_key("default/alone"));
    ensure!(!cluster.field("pvc/alone", ".metadata.deletionTimestamp").await?.is_empty());
    cluster.ok(&["delete", "pod/second"]).await?;
    gone(cluster, "pvc/alone").await
}

async fn retained_data_stays(cluster: &TestCluster) -> Result<()> {
    let class = "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: \
                 kept}\nprovisioner: docker.quorate.dev\nreclaimPolicy: Retain\n---\n";
    let kept = "accessModes: [ReadWriteOnce], storageClassName: kept";
    cluster.apply(&(class.to_owned() + &claim("keep", kept))).await?;
    // Its class does not wait for a pod; the pod goes where the volume is.
    cluster.wait_field("pvc/keep", ".status.phase", "Bound").await?;
    let volume = cluster.field("pvc/keep", ".spec.volumeName").await?;
    let node = cluster.field(&format!("pv/{volume}"), ".spec.csi.volumeAttributes.node").await?;
    cluster.apply(&pod("keeper", &of_claim("keep"))).await?;
    let pods = cluster.wait_pods_ready("app=keeper", 1).await?;
    ensure!(node_of(&pods[0]) == node, "{pods:?}");
    cluster.ok(&["delete", "pod/keeper", "pvc/keep"]).await?;
    cluster.wait_field(&format!("pv/{volume}"), ".status.phase", "Released").await?;
    cluster.ok(&["delete", &format!("pv/{volume}")]).await?;
    gone(cluster, &format!("pv/{volume}")).await?;
    let left = volumes(cluster).await?;
    ensure!(left.get("default/keep") == Some(&volume), "{left:?}");
    docker(&["volume", "rm", &volume]).await.map(drop)
}

async fn a_pod_brings_its_claim_along(cluster: &TestCluster) -> Result<()> {
    let brings = "ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: \
                  {requests: {storage: 1Mi}}}}}";
    cluster.apply(&pod("bearer", brings)).await?;
    cluster.wait_pods_ready("app=bearer", 1).await?;
    ensure!(volumes(cluster).await?.contains_key("default/bearer-data"));
    cluster.ok(&["delete", "pod/bearer"]).await?;
    cluster
        .wait("it takes it away", async || {
            let left = volumes(cluster).await?;
            ensure!(left.is_empty(), "{left:?}");
            Ok(())
        })
        .await
}

/// Uses a bind mount as the shared file system, because the test kernel may lack NFS.
async fn a_shared_volume_is_mounted_on_every_node(cluster: &TestCluster) -> Result<()> {
    let export = tempfile::tempdir()?;
    let class = format!(
        "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {{name: everywhere}}\n\
         provisioner: docker.quorate.dev\nparameters: {{shared: 'true', option.type: none, \
         option.o: bind, option.device: '{}'}}\n---\n",
        export.path().display()
    );
    let many = claim("many", "accessModes: [ReadWriteMany], storageClassName: everywhere");
    let mut manifest = class + &many;
    let nodes = cluster.ok(&["get", "nodes", "-o", "name"]).await?;
    let nodes: Vec<&str> = nodes.lines().filter_map(|line| line.rsplit('/').next()).collect();
    ensure!(nodes.len() > 1, "{nodes:?}");
    for node in &nodes {
        let selector = format!("spec:\n  nodeSelector: {{kubernetes.io/hostname: {node}}}\n");
        manifest +=
            &pod(&format!("on-{node}"), &of_claim("many")).replacen("spec:\n", &selector, 1);
    }
    cluster.apply(&manifest).await?;
    for node in &nodes {
        let name = format!("on-{node}");
        cluster.wait_pods_ready(&format!("app={name}"), 1).await?;
        let write = format!("echo {node} >> /data/nodes");
        cluster.sh(&name, &write).await?;
        cluster.ok(&["delete", "pod", &name, "--wait=false"]).await?;
    }
    let volume = cluster.field("pvc/many", ".spec.volumeName").await?;
    cluster.ok(&["delete", "pvc/many"]).await?;
    gone(cluster, &format!("pv/{volume}")).await?;
    let written = std::fs::read_to_string(export.path().join("nodes"))?;
    ensure!(written.lines().eq(nodes.iter().copied()), "{written}");
    cluster
        .wait("no node keeps a Docker volume for it", async || {
            let left = volumes(cluster).await?;
            ensure!(!left.contains_key("default/many"), "{left:?}");
            Ok(())
        })
        .await
}

async fn secrets_and_memory_volumes_are_on_tmpfs(cluster: &TestCluster) -> Result<()> {
    let manifest = format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: app}}\ndata: {{conf: one}}\n---\n\
         apiVersion: v1\nkind: Secret\nmetadata: {{name: tls}}\nstringData: {{cert: two}}\n---\n\
         apiVersion: v1\nkind: Pod\nmetadata: {{name: memory, labels: {{app: memory}}}}\nspec:\n  \
         terminationGracePeriodSeconds: 1\n  volumes: [{{name: app, configMap: {{name: app}}}}, \
         {{name: tls, secret: {{secretName: tls}}}}, {{name: small, emptyDir: {{medium: Memory, \
         sizeLimit: 1Mi}}}}]\n  containers:\n  - {{name: main, image: '{WEB_IMAGE}', command: \
         [sleep, '1000'], volumeMounts: [{{name: app, mountPath: /app}}, {{name: tls, mountPath: \
         /app/tls}}, {{name: small, mountPath: small}}]}}\n"
    );
    cluster.apply(&manifest).await?;
    cluster.wait_pods_ready("app=memory", 1).await?;
    let script = "cat /app/conf /app/tls/cert /proc/mounts; \
                  busybox dd if=/dev/zero of=/small/file bs=65536 count=32 2>&1; true";
    let found = cluster.sh("memory", script).await?;
    ensure!(found.starts_with("onetwo"), "{found}");
    for expected in ["/app/tls tmpfs ro", "/serviceaccount tmpfs ro", "No space left"] {
        ensure!(found.contains(expected), "no {expected:?} in {found}");
    }
    cluster.ok(&["delete", "pod/memory"]).await.map(drop)
}
