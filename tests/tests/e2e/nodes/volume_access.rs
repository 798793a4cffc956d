//! End-to-end tests of what needs a volume's content: subdirectories, `subPath` and `fsGroup` on a
//! shared file system, and `volume move`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use crate::cases;
use crate::suite::Case;
use anyhow::{Result, ensure};
use quorate_testkit::TestCluster;
use quorate_testkit::cluster::node_of;
use quorate_testkit::docker::docker;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::{has, run};

use super::volumes::{claim, gone, of_claim, pod};
use crate::support::ClusterExt as _;

pub(super) fn cases() -> Vec<Case> {
    cases![shared_pvcs_get_their_own_subdirectory, a_moved_volume_keeps_every_write]
}

async fn shared_pvcs_get_their_own_subdirectory(cluster: &TestCluster) -> Result<()> {
    let export = tempfile::tempdir()?;
    let class = format!(
        "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {{name: divided}}\n\
         provisioner: docker.quorate.dev\nparameters: {{shared: 'true', subdirectory: 'true', \
         option.type: none, option.o: bind, option.device: '{}'}}\n---\n",
        export.path().display()
    );
    let of_class = "accessModes: [ReadWriteOnce], storageClassName: divided";
    let part = pod("part", &of_claim("part"))
        .replacen("spec:\n", "spec:\n  securityContext: {runAsUser: 1000, fsGroup: 2000}\n", 1)
        .replacen("mountPath: /data", "mountPath: /data, subPath: in/side", 1);
    let whole = pod("whole", &of_claim("whole"));
    let manifest = [class, claim("part", of_class), claim("whole", of_class), part, whole];
    cluster.apply(&manifest.concat()).await?;

    // Without the marker, the directory looks like a file system that is not mounted.
    let waiting = ".status.containerStatuses[0].state.waiting.message";
    cluster
        .wait("the pod waits for the file system", async || {
            has(&cluster.field("pod/whole", waiting).await?, &[".quorate-volumes"])
        })
        .await?;
    ensure!(fs::read_dir(export.path())?.count() == 0);
    fs::write(export.path().join(".quorate-volumes"), "")?;

    let mut volumes = Vec::new();
    for (name, file) in [("part", "in/side/file"), ("whole", "file")] {
        cluster.wait_pods_ready(&format!("app={name}"), 1).await?;
        let listed = cluster.sh(name, &format!("echo {name} > /data/file; ls -A /data")).await?;
        ensure!(listed == "file\n", "{listed}");
        let volume = cluster.field(&format!("pvc/{name}"), ".spec.volumeName").await?;
        let file = export.path().join(&volume).join(file);
        ensure!(fs::read_to_string(&file)?.trim() == name);
        ensure!((fs::metadata(&file)?.gid() == 2000) == (name == "part"), "{}", file.display());
        volumes.push(format!("pv/{volume}"));
    }
    cluster.ok(&["delete", "pod/part", "pod/whole", "pvc/part", "pvc/whole"]).await?;
    for volume in &volumes {
        gone(cluster, volume).await?;
    }
    ensure!(fs::read_dir(export.path())?.count() == 1, "only the marker stays");
    let of_cluster = format!("label=quorate.dev/cluster={}", cluster.file()?.cluster_id);
    let list = ["ps", "-aq", "--filter", &of_cluster, "--filter", "label=quorate.dev/role=mounter"];
    let left = docker(&list).await?;
    ensure!(left.trim().is_empty(), "these mounters are left: {left}");
    Ok(())
}

/// Appends the next number to /data/log, many times a second, also after a restart.
const COUNTER: &str = "trap 'sleep 1; echo stopped > /data/last; exit' TERM; touch /data/log; \
                       n=$(busybox wc -l < /data/log); \
                       while n=$((n + 1)); do echo $n >> /data/log; sleep 0.05; done";
const FILL: &str = "cd /data; echo x > file; busybox ln file link; busybox truncate -s 64M sparse; \
                    busybox chown 70:71 file .; busybox chmod 4750 file; busybox ln -s /etc symlink";
const DESCRIBE: &str = "cd /data; busybox stat -c '%n %u %g %a' .; \
                        busybox stat -c '%N %u %g %a %h %s %b %Y' file link sparse symlink";

/// Runs Python on the file /data/file of the PVC's Docker volume, whose name it returns too.
async fn on_file(cluster: &TestCluster, call: &str) -> Result<(String, String)> {
    let volume = cluster.field("pvc/data-counter-0", ".spec.volumeName").await?;
    let inspect = ["volume", "inspect", "--format", "{{.Mountpoint}}/file", &volume];
    let path = docker(&inspect).await?;
    let script = format!("import os, sys; file = sys.argv[1]; print({call})");
    let printed = run("python3", &["-c", script.as_str(), path.trim()], &[], None).await?.ok()?;
    Ok((volume, printed))
}

async fn a_moved_volume_keeps_every_write(cluster: &TestCluster) -> Result<()> {
    let set = format!(
        "apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {{name: counter}}\nspec:\n  \
         selector: {{matchLabels: {{app: counter}}}}\n  volumeClaimTemplates:\n  - metadata: {{name: \
         data}}\n    spec: {{accessModes: [ReadWriteOncePod], resources: {{requests: {{storage: \
         1Gi}}}}}}\n  template:\n    metadata: {{labels: {{app: counter}}}}\n    spec:\n      \
         containers:\n      - {{name: main, image: '{WEB_IMAGE}', command: [sh, -c, {COUNTER:?}], \
         volumeMounts: [{{name: data, mountPath: /data}}]}}\n"
    );
    cluster.apply(&set).await?;
    let source = node_of(&cluster.wait_pods_ready("app=counter", 1).await?[0]).to_owned();
    let nodes = cluster.field("nodes", ".items[*].metadata.name").await?;
    let target = nodes.split(' ').find(|node| *node != source).unwrap_or_default();
    cluster.sh("counter-0", FILL).await?;
    let before = cluster.sh("counter-0", DESCRIBE).await?;
    let (old, _) = on_file(cluster, "os.setxattr(file, 'user.colour', b'blue')").await?;
    let command = ["volume", "move", "data-counter-0", "--to", target];

    // A move that gives up after it has stopped the pod leaves that running where it was.
    let impatient = [&command[..], &["--max-stop", "1ms"]].concat();
    let stopped = cluster.field("pod/counter-0", ".metadata.uid").await?;
    cluster.quorate(&impatient).await?.fails_with(&["--max-stop", "Nothing was moved"])?;
    cluster
        .wait("the pod is replaced", async || {
            ensure!(cluster.field("pod/counter-0", ".metadata.uid").await? != stopped);
            Ok(())
        })
        .await?;
    ensure!(node_of(&cluster.wait_pods_ready("app=counter", 1).await?[0]) == source);
    let counted = cluster.sh("counter-0", "rm /data/last && cat /data/log && sleep 0.3").await?;

    has(&cluster.ok(&command).await?, &["moved to node", target])?;
    ensure!(node_of(&cluster.wait_pods_ready("app=counter", 1).await?[0]) == target);
    let after = cluster.sh("counter-0", DESCRIBE).await?;
    ensure!(after == before, "before:\n{before}after:\n{after}");
    has(&on_file(cluster, "os.getxattr(file, 'user.colour')").await?.1, &["blue"])?;
    // The old pod wrote /data/last as it stopped, after the first copy.
    let log = cluster.sh("counter-0", "test -e /data/last && cat /data/log").await?;
    ensure!(log.starts_with(&counted) && log.len() > counted.len(), "{log}");
    ensure!(log.lines().zip(1_u32..).all(|(line, n)| line == n.to_string()), "{log}");
    has(&cluster.ok(&command).await?, &["is already on node"])?;

    gone(cluster, &format!("pv/{old}")).await?;
    ensure!(docker(&["volume", "inspect", &old]).await.is_err());
    cluster
        .wait("nothing of the move is left", async || {
            let left = cluster.ok(&["get", "pods,pvc,leases", "-o", "name"]).await?;
            ensure!(!left.contains("-move-") && !left.contains("volume-lease"), "{left}");
            Ok(())
        })
        .await?;
    let new = cluster.field("pvc/data-counter-0", ".spec.volumeName").await?;
    cluster.ok(&["delete", "sts/counter", "pvc/data-counter-0"]).await?;
    gone(cluster, &format!("pv/{new}")).await
}
