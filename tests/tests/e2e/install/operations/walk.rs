//! The walk through the manual: each step runs the page's commands and checks what the page promises.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use quorate_test_programs::pinned;
use quorate_testkit::machines::{Lab, TARBALL};
use quorate_testkit::process::has;
use serde_json::Value;

use super::MACHINES;
use super::manual::Manual;
use super::source;

const NEW_MACHINES: [&str; 3] = ["m4", "m5", "m6"];
/// The headings whose commands `tests/recovery/run.sh` runs.
const TESTED_WITH_S3: [&str; 3] =
    ["Prepare for the loss of every machine", "Rehearse a rebuild", "Rebuild from S3"];
/// The data of a Secret, which must be in no file on a master.
const PASSWORD: &str = "correct-horse-battery-staple";
const PASSWORD_BASE64: &str = "Y29ycmVjdC1ob3JzZS1iYXR0ZXJ5LXN0YXBsZQ==";
/// A pod that writes a file to a local PVC, and ends.
const WRITER_ON_M2: &str = "\
    {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: kept}, \
     spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}\n---\n\
    {apiVersion: v1, kind: Pod, metadata: {name: writer}, spec: {restartPolicy: Never, \
     nodeSelector: {kubernetes.io/hostname: m2}, \
     volumes: [{name: data, persistentVolumeClaim: {claimName: kept}}], \
     containers: [{name: main, image: \"busybox:local\", command: [/bin/busybox, touch, /data/written], \
     volumeMounts: [{name: data, mountPath: /data}]}]}}";

pub async fn run(lab: &Lab) -> Result<()> {
    let mut walk =
        Walk { lab, manual: Manual::read()?, done: BTreeSet::new(), values: BTreeMap::new() };
    walk.set("TARBALL", TARBALL);
    step("install", Box::pin(walk.install())).await?;
    step("add a user", Box::pin(walk.add_user())).await?;
    step("revoke the user", Box::pin(walk.revoke_user())).await?;
    step("rotate the CA under load", Box::pin(walk.rotate_ca())).await?;
    step("rotate the encryption key", Box::pin(walk.rotate_key())).await?;
    step("lose a master", Box::pin(walk.lose_master())).await?;
    step("lose the majority", Box::pin(walk.lose_majority())).await?;
    step("restore in place", Box::pin(walk.restore_in_place())).await?;
    step("restore on new machines", Box::pin(walk.restore_on_new_machines())).await?;
    step("upgrade", Box::pin(walk.upgrade())).await?;
    step("leave", Box::pin(walk.leave())).await?;
    step("leave with a volume", Box::pin(walk.leave_with_volume())).await?;
    let own =
        walk.manual.blocks().filter(|(heading, _)| !TESTED_WITH_S3.contains(&heading.as_str()));
    let skipped: Vec<_> = own.filter(|key| !walk.done.contains(*key)).collect();
    ensure!(skipped.is_empty(), "no step runs these blocks of the manual: {skipped:?}");
    Ok(())
}

async fn step(name: &str, work: impl Future<Output = Result<()>>) -> Result<()> {
    let start = Instant::now();
    work.await.with_context(|| format!("step \"{name}\" failed"))?;
    println!("{:>5.1} s  {name}", start.elapsed().as_secs_f64());
    Ok(())
}

struct Walk<'a> {
    lab: &'a Lab,
    manual: Manual,
    /// The blocks that have run.
    done: BTreeSet<(String, usize)>,
    /// What stands for each placeholder, in commands and in prompts.
    values: BTreeMap<&'static str, String>,
}

impl Walk<'_> {
    fn set(&mut self, placeholder: &'static str, value: &str) {
        self.values.insert(placeholder, value.to_owned());
    }

    fn fill(&self, text: &str) -> String {
        let words = text.split(' ').map(|word| self.values.get(word).map_or(word, String::as_str));
        words.collect::<Vec<_>>().join(" ")
    }

    /// Runs a code block of the manual, and returns its output.
    async fn follow(&mut self, heading: &str, position: usize) -> Result<String> {
        let mut printed = String::new();
        for line in self.manual.block(heading, position)? {
            let output = self.lab.sh(&self.fill(&line.machine), &self.fill(&line.command)).await?;
            if line.command.starts_with("quorate token create") {
                self.set("TOKEN", &output);
            }
            printed += &output;
            printed.push('\n');
        }
        self.done.insert((heading.to_owned(), position));
        Ok(printed)
    }

    /// Boots machines with the binary under test, or the shared file `binary`, and the workload's image.
    async fn provision(&self, machines: &[&str], binary: Option<&str>) -> Result<()> {
        self.lab.boot(machines).await?;
        let install = match binary {
            Some(name) => format!("install /srv/shared/{name} /usr/local/bin/quorate"),
            None => format!("tar -xf {TARBALL} -C /usr/local --strip-components 1"),
        };
        let image = "tar -C /usr -c bin/busybox | docker import - busybox:local";
        let kubectl = "ln -s /srv/shared/kubectl /usr/local/sbin/";
        for machine in machines {
            self.lab.sh(machine, &format!("{install}; {image}; {kubectl}")).await?;
        }
        Ok(())
    }

    async fn create_cluster(&mut self, binary: Option<&str>) -> Result<()> {
        self.provision(&MACHINES, binary).await?;
        self.follow("Create a cluster", 0).await?;
        self.lab.healthy(&MACHINES).await?;
        self.lab.sh("m1", "quorate apply -f /srv/shared/workload.yaml").await?;
        self.serving(&MACHINES).await
    }

    /// Waits until the cluster is healthy, and each machine runs a ready pod and serves the NodePort.
    async fn serving(&self, machines: &[&str]) -> Result<()> {
        self.lab.healthy(machines).await?;
        for machine in machines {
            let pods = "quorate get pods -o wide --no-headers";
            self.lab
                .until(machine, &format!("{pods} | grep -E '1/1 +Running.* {machine}'"))
                .await?;
            let page = format!("curl -fsS -m 2 http://192.0.2.{}:30080/", &machine[1..]);
            self.lab.until(machine, &page).await?;
        }
        Ok(())
    }

    /// The running containers of the machines, with their start times.
    async fn containers(&self, machines: &[&str]) -> Result<Vec<String>> {
        let line = "docker ps -q | sort | xargs docker inspect -f '{{.Id}} {{.State.StartedAt}}'";
        let mut all = Vec::new();
        for machine in machines {
            all.push(self.lab.sh(machine, line).await?);
        }
        Ok(all)
    }

    async fn still_running(&self, machines: &[&str], before: &[String]) -> Result<()> {
        let now = self.containers(machines).await?;
        ensure!(now == before, "containers were replaced: {before:#?} became {now:#?}");
        Ok(())
    }

    async fn secret_is_readable(&self, machine: &str) -> Result<()> {
        has(&self.lab.sh(machine, "quorate get secret password -o json").await?, &[PASSWORD_BASE64])
    }

    async fn install(&mut self) -> Result<()> {
        self.lab.share(&pinned::program("kubectl-current")?, "kubectl").await?;
        self.lab.share(&source("tests/dist/workload.yaml"), "workload.yaml").await?;
        self.lab.share(&source("tests/tests/e2e/install/operations/load.sh"), "load.sh").await?;
        self.create_cluster(None).await?;
        self.follow("Check a machine", 0).await?;
        has(&self.follow("kubectl and the dashboard", 0).await?, &MACHINES)?;
        has(&self.follow("kubectl and the dashboard", 1).await?, &MACHINES)?;
        let secret = format!("kubectl create secret generic password --from-literal=p={PASSWORD}");
        self.lab.sh("m1", &secret).await?;
        self.secret_is_readable("m2").await
    }

    async fn add_user(&mut self) -> Result<()> {
        has(&self.follow("Users", 0).await?, &["web-", "alice"])?;
        let nodes = self.lab.attempt("m1", "kubectl --kubeconfig alice.kubeconfig get nodes");
        nodes.await?.fails_with(&["forbidden"]).map(drop)
    }

    async fn revoke_user(&mut self) -> Result<()> {
        self.follow("Users", 1).await?;
        // Discovery needs no role, so only the revocation can refuse it.
        let get = "kubectl --kubeconfig alice.kubeconfig get --raw /api";
        self.lab.until("m1", &format!("({get} 2>&1 || true) | grep -E 'revoked|logged in'")).await
    }

    async fn rotate_ca(&mut self) -> Result<()> {
        let lab = self.lab;
        let containers = self.containers(&MACHINES).await?;
        lab.sh("m1", "cp -r /etc/quorate/pki stolen").await?;
        lab.sh("m2", "/srv/shared/load.sh </dev/null >writes 2>&1 &").await?;
        lab.until("m2", "grep -q . writes").await?;
        self.follow("Rotate the CA", 0).await?;
        self.follow("Rotate the CA", 1).await?;
        let count = lab.sh("m2", "wc -l <writes").await?;
        lab.until("m2", &format!("test $(wc -l <writes) -gt $(({count} + 10))")).await?;
        lab.until("m2", "touch stop; grep -qx stopped writes").await?;
        let writes = lab.sh("m2", "cat writes").await?;
        let failed: Vec<_> = writes.lines().filter(|line| line.starts_with("FAILED")).collect();
        ensure!(failed.is_empty(), "writes failed during the rotation: {failed:#?}");
        println!("         {} writes, 0 failed", writes.matches("ok\n").count());

        let get = |dir: &str| {
            format!(
                "curl -fsS --cacert /etc/quorate/pki/ca.crt --cert {dir}/admin.crt \
                 --key {dir}/admin.key https://192.0.2.1:7001/api"
            )
        };
        lab.sh("m1", &get("/etc/quorate/pki")).await?;
        lab.attempt("m1", &get("stolen")).await?.fails_with(&[])?;
        self.serving(&MACHINES).await?;
        self.still_running(&MACHINES, &containers).await
    }

    async fn rotate_key(&mut self) -> Result<()> {
        self.follow("Encryption at rest", 0).await?;
        let patterns = format!("-e {PASSWORD} -e {PASSWORD_BASE64}");
        for machine in MACHINES {
            self.secret_is_readable(machine).await?;
            let grep = format!("grep -rlsF {patterns} /var/lib/quorate || true");
            let files = self.lab.sh(machine, &grep).await?;
            ensure!(files.is_empty(), "the Secret is in plain text on {machine}: {files}");
        }
        Ok(())
    }

    async fn lose_master(&mut self) -> Result<()> {
        self.lab.destroy(&["m3"]).await?;
        self.lab.until("m1", "quorate get nodes | grep 'm3 *NotReady'").await?;
        self.lab.sh("m1", "quorate create configmap without-m3").await?;
        self.provision(&["m3"], None).await?;
        self.follow("A master is lost", 0).await?;
        self.serving(&MACHINES).await?;
        self.secret_is_readable("m3").await
    }

    async fn lose_majority(&mut self) -> Result<()> {
        let containers = self.containers(&["m1"]).await?;
        self.lab.destroy(&["m2", "m3"]).await?;
        self.lab.until("m1", "(quorate status 2>&1 || true) | grep -i 'no quorum'").await?;
        self.follow("Most masters are lost", 0).await?;
        self.lab.healthy(&["m1"]).await?;
        self.provision(&["m2", "m3"], None).await?;
        self.follow("Most masters are lost", 1).await?;
        self.serving(&MACHINES).await?;
        self.lab.sh("m2", "quorate get configmap without-m3").await?;
        self.still_running(&["m1"], &containers).await
    }

    async fn restore_in_place(&mut self) -> Result<()> {
        let lab = self.lab;
        let containers = self.containers(&MACHINES).await?;
        self.follow("Backup", 0).await?;
        let file = lab.sh("m1", "ls /var/lib/quorate/master-backups/*.snapshot | tail -1").await?;
        self.set("FILE", &file);
        lab.sh("m1", "quorate delete secret password; quorate create configmap later").await?;
        self.follow("Restore in place", 0).await?;
        self.secret_is_readable("m2").await?;
        lab.attempt("m2", "quorate get configmap later").await?.fails_with(&["not found"])?;
        self.serving(&MACHINES).await?;
        self.still_running(&MACHINES, &containers).await
    }

    async fn restore_on_new_machines(&mut self) -> Result<()> {
        let lab = self.lab;
        let keep = "cp FILE /srv/shared/backup; cp /etc/quorate/pki/encryption.key /srv/shared/";
        lab.sh("m1", &self.fill(keep)).await?;
        lab.destroy(&MACHINES).await?;
        self.provision(&NEW_MACHINES, None).await?;
        lab.sh("m4", "cp /srv/shared/backup /srv/shared/encryption.key .").await?;
        self.set("FILE", "backup");
        self.follow("Restore on new machines", 0).await?;
        self.serving(&NEW_MACHINES).await?;
        self.secret_is_readable("m6").await?;
        lab.destroy(&NEW_MACHINES).await
    }

    async fn upgrade(&mut self) -> Result<()> {
        let old = std::env::var_os("QUORATE_OLD_BIN").map(PathBuf::from);
        if let Some(old) = &old {
            self.lab.share(old, "old").await?;
        }
        self.create_cluster(old.as_ref().map(|_| "old")).await?;
        let containers = self.containers(&MACHINES).await?;
        self.follow("Upgrade", 0).await?;
        for machine in MACHINES {
            self.set("m2", machine);
            self.follow("Upgrade", 1).await?;
        }
        let mut remaining = MACHINES.to_vec();
        while !remaining.is_empty() {
            let plan = self.lab.attempt("m1", "quorate upgrade plan -o json").await?.json()?;
            let safe = plan["safe_to_restart"].as_array().into_iter().flatten();
            let next = safe
                .filter_map(Value::as_str)
                .find_map(|name| remaining.iter().position(|left| *left == name));
            let next = next.with_context(|| format!("none of {remaining:?} is safe: {plan}"))?;
            self.set("m2", remaining.remove(next));
            self.follow("Restart by hand", 0).await?;
            self.lab.healthy(&MACHINES).await?;
        }
        for machine in MACHINES {
            self.set("m2", machine);
            self.follow("Restart by hand", 1).await?;
            self.lab.healthy(&MACHINES).await?;
        }
        self.values.remove("m2");
        self.follow("Upgrade", 3).await?;
        has(&self.lab.sh("m2", "quorate upgrade finalize --dry-run").await?, &["already"])?;
        // If both releases have the same cluster version, finalizing succeeds with old masters too.
        self.lab.until("m2", "quorate upgrade plan | grep 'nothing to do'").await?;
        // It finds nothing left to do. `make suite NAME=upgrade-apply` has it restart everything.
        self.follow("Upgrade", 2).await?;
        self.follow("Upgrade", 4).await?;
        has(&self.lab.sh("m2", "quorate encryption status").await?, &["enabled with key"])?;
        self.serving(&MACHINES).await?;
        self.still_running(&MACHINES, &containers).await
    }

    async fn leave(&mut self) -> Result<()> {
        self.follow("Remove a machine", 0).await?;
        self.serving(&["m1", "m2"]).await?;
        let leftovers = "docker ps -aq; pgrep -a quorate; nft list tables | grep quorate; \
                         systemctl is-enabled quorate-master quorate-agent | grep -x enabled; \
                         ls -d /etc/quorate/{machine.env,pki/ca.key} /var/lib/quorate/{master,agent}";
        let leftovers = self.lab.sh("m3", &format!("set +e; {leftovers}; true")).await?;
        ensure!(leftovers.is_empty(), "m3 has left these behind:\n{leftovers}");
        Ok(())
    }

    async fn leave_with_volume(&self) -> Result<()> {
        let lab = self.lab;
        lab.sh("m1", &format!("echo '{WRITER_ON_M2}' | quorate apply -f -")).await?;
        lab.until("m1", "quorate get pod writer | grep Completed").await?;
        lab.sh("m1", "quorate delete pod writer").await?;
        has(
            &lab.sh("m2", "quorate leave --move-volumes-to m1").await?,
            &["kept moved to node m1"],
        )?;
        lab.sh("m1", "ls /var/lib/docker/volumes/pvc-*/_data/written").await?;
        let left = lab.sh("m2", "docker volume ls --quiet --filter name=pvc-").await?;
        ensure!(left.is_empty(), "m2 still has the volume {left}");
        Ok(())
    }
}
