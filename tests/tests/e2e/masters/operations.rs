//! Operations under faults, on installed hosts: the leader dies after each step and each undo, each is
//! repeated, and each step fails. `make suite NAME=operations` runs this. The test learns the steps from the
//! masters (`master/src/fault_injection.rs`), so it covers new ones.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_client::ListOptions;
use quorate_objects::own::operation::{Operation, Phase, Type};
use quorate_testkit::cluster::node_of;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::{Options, TestCluster};
use serde_json::json;

use crate::support::{ClusterExt as _, manifests};

const CLAIM: &str = "data-db-0";
const ENCRYPTED: &str =
    r#"jsonpath={.items[*].status.conditions[?(@.type=="TunnelEncrypted")].status}"#;

struct Rig {
    cluster: TestCluster,
    dir: tempfile::TempDir,
}

impl Rig {
    async fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let environment = vec![("QUORATE_STEP_FAULTS".into(), dir.path().display().to_string())];
        let options = Options { installed: true, environment, ..Options::default() };
        Ok(Self { cluster: TestCluster::start(options).await?, dir })
    }

    async fn quorate(&self, command: &str) -> Result<String> {
        self.cluster.ok(&command.split(' ').collect::<Vec<_>>()).await
    }

    async fn shell(&self, script: &str) -> Result<String> {
        let exec = async || self.cluster.sh("db-0", script).await;
        self.cluster.wait("the pod runs a command", exec).await
    }

    async fn node(&self) -> Result<String> {
        Ok(node_of(&self.cluster.wait_pods_ready("app=db", 1).await?[0]).to_owned())
    }

    /// Writes a project whose service has this version, and returns the command that deploys it.
    fn write_project(&self, version: &str) -> Result<String> {
        let web = json!({"image": WEB_IMAGE, "command": ["sleep", "9999"], "restart": "always",
            "stop_grace_period": "1s", "environment": {"VERSION": version}});
        let path = self.dir.path().join("compose.yaml");
        fs::write(&path, json!({"name": "shop", "services": {"web": web}}).to_string())?;
        Ok(format!("compose -f {} up", path.display()))
    }

    /// Brings the cluster into a state that the operation changes, and returns its command.
    async fn arrange(&self, type_: Type) -> Result<String> {
        let (first, command) = match type_ {
            Type::BackUpVolume => (None, format!("volume backup {CLAIM}")),
            Type::RestoreVolume => (None, format!("volume restore {CLAIM} --yes")),
            Type::MoveVolumes => {
                let to = if self.node().await? == "n1" { "n2" } else { "n1" };
                (None, format!("volume move {CLAIM} --to {to}"))
            }
            Type::UndoRestore => (None, format!("volume restore {CLAIM} --undo --yes")),
            Type::CheckBackups | Type::PruneBackups | Type::Upgrade | Type::Reboot => {
                anyhow::bail!("{type_:?} has nothing to undo")
            }
            Type::Deploy => (None, self.write_project(&(self.observe(type_).await?.0 + "x"))?),
            Type::RotateCA => (Some("ca finish"), "ca rotate".into()),
            Type::FinishCARotation => (Some("ca rotate"), "ca finish".into()),
            // These have the same steps.
            Type::EnableEncryption | Type::RotateEncryptionKey => {
                (None, "encryption rotate".into())
            }
            Type::EncryptNetwork => (Some("network decrypt"), "network encrypt".into()),
            Type::DecryptNetwork => (Some("network encrypt"), "network decrypt".into()),
        };
        if let Some(first) = first {
            self.quorate(first).await?;
        } else if matches!(type_, Type::RestoreVolume | Type::MoveVolumes) {
            self.shell("echo later >> /data/rows").await?;
        }
        Ok(command)
    }

    /// What the operation changes, and the volume's rows. Fails on any state in between.
    async fn observe(&self, type_: Type) -> Result<(String, String)> {
        if type_ == Type::Deploy {
            let exec = ["exec", "-n", "shop", "deployment/web", "--", "sh", "-c", "echo $VERSION"];
            let pods = self.quorate("get pods -n shop -o name").await?;
            ensure!(pods.lines().count() == 1, "pods are left: {pods}");
            return Ok((self.cluster.ok(&exec).await?.trim().to_owned(), String::new()));
        }
        if type_.has_claims() {
            let names = self.quorate("get pods,pvc -o name").await?;
            ensure!(names.lines().count() == 2, "objects are left: {names}");
            let claim = self.cluster.json(&["get", "pvc", CLAIM]).await?;
            let annotations = claim["metadata"]["annotations"].to_string();
            let marks = ["held-by", "dev/request", "dev/restore", "stage"];
            ensure!(!marks.iter().any(|mark| annotations.contains(mark)), "{annotations}");
            let state = format!("{} on {}", claim["spec"]["volumeName"], self.node().await?);
            return Ok((state, self.shell("cat /data/rows").await?));
        }
        let (state, settled): (String, &[&str]) = match type_ {
            Type::RotateCA | Type::FinishCARotation => {
                let status = self.quorate("ca status").await?;
                let stable = status.split("Connected with").next().unwrap_or_default();
                (stable.to_owned(), &["none in progress", "Nodes without a new certificate: none"])
            }
            Type::EncryptNetwork | Type::DecryptNetwork => (
                format!("[{}]", self.quorate(&format!("get nodes -o {ENCRYPTED}")).await?.trim()),
                &["[]", "[True True]"],
            ),
            _ => (
                self.quorate("encryption status").await?.lines().take(1).collect(),
                &["enabled with key"],
            ),
        };
        ensure!(settled.iter().any(|text| state.contains(text)), "{state}");
        Ok((state, String::new()))
    }

    async fn finished_operations(&self) -> Result<Vec<Operation>> {
        let list = async || {
            let all = self.cluster.client()?.list_as::<Operation>(&ListOptions::default()).await?;
            let open = all.iter().find(|one| !one.status.phase.is_finished());
            ensure!(open.is_none(), "{open:?}");
            Ok(all)
        };
        self.cluster.wait("all operations have finished", list).await
    }

    /// Restarts the masters that die, as systemd would.
    async fn restart_masters(&self) -> Result<Operation> {
        loop {
            ["m1", "m2", "m3"].iter().try_for_each(|name| self.cluster.start_again(name))?;
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Runs one operation under `fault`, checks that it has finished or is wholly undone, and returns
    /// whether it finished, and the `STEP.FAULT` of each injection.
    async fn attempt(&self, type_: Type, fault: &str) -> Result<(bool, BTreeSet<String>)> {
        let settled =
            || self.cluster.wait("a settled state", async move || self.observe(type_).await);
        let command = self.arrange(type_).await?;
        let (before, earlier) = (settled().await?, self.finished_operations().await?);
        fs::write(self.dir.path().join("fault"), fault)?;
        let run = async {
            let printed = self.quorate(&command).await;
            let new = self
                .finished_operations()
                .await?
                .into_iter()
                .find(|one| one.is(type_) && !earlier.contains(one));
            let new = new.with_context(|| format!("no operation: {printed:?}"))?;
            ensure!(
                printed.is_ok() == (new.status.phase == Phase::Succeeded),
                "{printed:?}\n{new:?}"
            );
            Ok(new)
        };
        let operation = tokio::select! {
            operation = Box::pin(run) => operation?,
            failure = self.restart_masters() => failure?,
        };
        fs::remove_file(self.dir.path().join("fault"))?;
        self.cluster.heal().await?;
        let (after, status) = (settled().await?, &operation.status);
        let is_right = match (status.error.as_deref(), type_) {
            (Some(why), _) => why == "injected failure" && after == before,
            (None, Type::BackUpVolume) => {
                after == before && status.log.iter().any(|line| line.text.starts_with("saved"))
            }
            (None, Type::RestoreVolume) => after.0 != before.0 && after.1 == "saved\n",
            (None, Type::UndoRestore) => after.0 != before.0 && after.1.starts_with("saved\n"),
            (None, _) => after.0 != before.0 && after.1 == before.1,
        };
        ensure!(is_right, "{type_:?} with {fault}: from {before:?} to {after:?}\n{status:#?}");
        let prefix = format!("{}.", operation.name());
        let names = fs::read_dir(self.dir.path())?.flatten().map(|entry| entry.file_name());
        let injected =
            names.filter_map(|name| Some(name.to_str()?.strip_prefix(&prefix)?.to_owned()));
        Ok((status.error.is_none(), injected.collect()))
    }

    async fn break_each_step(&self, type_: Type) -> Result<()> {
        let (_, injected) = Box::pin(self.attempt(type_, "kill repeat")).await?;
        let steps: Vec<&str> = injected.iter().filter_map(|it| it.strip_suffix(".kill")).collect();
        ensure!(steps.len() >= 3 && injected.len() == 2 * steps.len(), "{injected:?}");
        let (mut undone, mut undos) = (Vec::new(), BTreeSet::new());
        for step in &steps {
            let (finished, injected) =
                Box::pin(self.attempt(type_, &format!("{step} kill-undo"))).await?;
            ensure!(injected.contains(&format!("{step}.fail")), "{step}: {injected:?}");
            undone.extend((!finished).then_some(*step));
            undos.extend(injected.into_iter().filter(|it| it.ends_with(".kill")));
        }
        ensure!(!undone.is_empty(), "{type_:?} can never be undone");
        eprintln!(
            "{type_:?}: killed, repeated and failed at {steps:?}; undone at {undone:?}; {undos:?}"
        );
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make suite NAME=operations"]
async fn volumes() -> Result<()> {
    let rig = Rig::start().await?;
    rig.cluster.build_web_image(WEB_IMAGE).await?;
    let container = json!({"name": "db", "image": WEB_IMAGE, "command": ["sleep", "9999"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let claim =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let spec = json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]});
    let set = manifests::workload("StatefulSet", "db", spec, json!({"containers": [container]}));
    rig.cluster.apply(&set).await?;
    rig.quorate(&format!("volume configure {}", rig.dir.path().display())).await?;
    rig.shell("echo saved > /data/rows").await?;
    for type_ in [Type::BackUpVolume, Type::RestoreVolume, Type::UndoRestore, Type::MoveVolumes] {
        rig.break_each_step(type_).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make suite NAME=operations"]
async fn keys_and_network() -> Result<()> {
    let rig = Rig::start().await?;
    let keys = [Type::RotateEncryptionKey, Type::RotateCA, Type::FinishCARotation];
    for type_ in keys.into_iter().chain([Type::EncryptNetwork, Type::DecryptNetwork]) {
        rig.break_each_step(type_).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make suite NAME=operations"]
async fn deploys() -> Result<()> {
    let rig = Rig::start().await?;
    rig.cluster.build_web_image(WEB_IMAGE).await?;
    rig.quorate(&rig.write_project("x")?).await?;
    rig.cluster.wait("the first release runs", async || rig.observe(Type::Deploy).await).await?;
    rig.break_each_step(Type::Deploy).await
}
