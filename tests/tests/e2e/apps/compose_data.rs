//! End-to-end tests of what outlives a Compose service's pods: its data and its address.

use std::fs;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Result, ensure};
use quorate_testkit::TestCluster;
use quorate_testkit::docker::docker;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::{self, Output, has};
use tempfile::TempDir;

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_directory_keeps_its_services_on_one_node,
        anonymous_volumes_outlive_crashes_and_updates,
        a_volume_of_docker_compose_is_adopted_and_never_deleted,
        an_address_outlives_the_pods,
        a_missing_directory_is_not_recreated,
        a_database_never_runs_twice,
        two_projects_never_write_to_one_directory,
        a_workstations_files_arrive_once,
        an_images_healthcheck_counts_and_a_one_off_ends,
    ]
}

struct Project<'a> {
    cluster: &'a TestCluster,
    name: &'static str,
    dir: TempDir,
}

impl<'a> Project<'a> {
    /// In `services`, `*app` stands for the keys of a web server that stops at once.
    fn new(cluster: &'a TestCluster, name: &'static str, services: &str) -> Result<Self> {
        let project = Self { cluster, name, dir: tempfile::tempdir()? };
        project.write(services).map(|()| project)
    }

    fn write(&self, services: &str) -> Result<()> {
        let app =
            format!("x-app: &app {{image: '{WEB_IMAGE}', init: true, stop_grace_period: 1s}}");
        Ok(fs::write(self.dir.path().join("compose.yaml"), format!("{app}\nservices:{services}"))?)
    }

    async fn compose(&self, args: &[&str]) -> Result<Output> {
        let file = self.dir.path().join("compose.yaml").display().to_string();
        self.cluster.quorate(&[&["compose", "-p", self.name, "-f", &file], args].concat()).await
    }

    /// Runs a command that must succeed, and returns its messages.
    async fn run(&self, args: &[&str]) -> Result<String> {
        let output = self.compose(args).await?;
        let messages = output.stderr.clone();
        output.ok().map(|_| messages)
    }

    async fn quorate(&self, args: &[&str]) -> Result<String> {
        self.cluster.ok(&[&["-n", self.name], args].concat()).await
    }

    async fn shell(&self, service: &str, script: &str) -> Result<String> {
        self.quorate(&["exec", &format!("deploy/{service}"), "--", "sh", "-c", script]).await
    }

    async fn wait_for(&self, service: &str, script: &str, expected: &str) -> Result<()> {
        self.cluster
            .wait(script, async || has(&self.shell(service, script).await?, &[expected]))
            .await
    }

    async fn pods(&self, field: &str) -> Result<String> {
        self.quorate(&["get", "pods", "-o", &format!("jsonpath={{.items[*].{field}}}")]).await
    }
}

async fn a_directory_keeps_its_services_on_one_node(cluster: &TestCluster) -> Result<()> {
    let services = "
  db: {<<: *app, volumes: ['./data:/data']}
  backup: {<<: *app, volumes: ['./data/dump:/dump:ro']}";
    let project = Project::new(cluster, "pinned", services)?;
    let runs_on = async |node: &str, args: &[&str]| {
        has(&project.run(args).await?, &[&format!("Node {node} has the data of backup, db")])?;
        let nodes = project.pods("spec.nodeName").await?;
        ensure!(nodes.trim() == format!("{node} {node}"), "{nodes}");
        Ok(())
    };
    runs_on("n2", &["up", "-d", "--data-node", "db=n2"]).await?;
    let move_it = ["up", "-d", "--data-node", "db=n1"];
    project.compose(&move_it).await?.fails_with(&["cannot move while it is in use"])?;
    has(&project.run(&["down", "-v"]).await?, &["/data is on node n2"])?;
    runs_on("n2", &["up", "-d"]).await?;
    project.run(&["down"]).await?;
    runs_on("n1", &move_it).await?;
    project.run(&["down"]).await.map(drop)
}

async fn two_projects_never_write_to_one_directory(cluster: &TestCluster) -> Result<()> {
    let data = tempfile::tempdir()?;
    let services = format!("\n  db: {{<<: *app, volumes: ['{}:/data']}}", data.path().display());
    let left = Project::new(cluster, "left", &services)?;
    let right = Project::new(cluster, "right", &services)?;
    let up = ["up", "-d"];
    let (winner, loser) = match tokio::join!(Box::pin(left.run(&up)), Box::pin(right.run(&up))) {
        (Ok(_), Err(_)) => (&left, &right),
        (Err(_), Ok(_)) => (&right, &left),
        both => anyhow::bail!("exactly one must start: {both:?}"),
    };
    winner.run(&["stop"]).await?;
    loser.run(&up).await?;
    winner.compose(&["start"]).await?.fails_with(&["another project now writes to"])?;
    let node = loser.pods("spec.nodeName").await?;
    winner.run(&["up", "-d", "--data-node", &format!("db={}", node.trim())]).await?;
    winner.run(&["down"]).await?;
    loser.run(&["down"]).await.map(drop)
}

async fn a_missing_directory_is_not_recreated(cluster: &TestCluster) -> Result<()> {
    let services = "\n  db: {<<: *app, volumes: ['./data:/data']}";
    let project = Project::new(cluster, "missing", services)?;
    project.run(&["up", "-d"]).await?;
    let data = project.dir.path().join("data");
    fs::rename(&data, project.dir.path().join("away"))?;
    project.quorate(&["rollout", "restart", "deploy/db"]).await?;
    let waits = async || {
        let why = project.pods("status.containerStatuses[*].state.waiting.message").await?;
        has(&why, &["its data is missing", "quorate volume accept-loss -n missing"])
    };
    cluster.wait("the pod waits", waits).await?;
    ensure!(!data.exists());
    let pin = project.quorate(&["get", "pvc", "-o", "name"]).await?;
    let accept = ["volume", "accept-loss", pin.trim(), "--yes"];
    cluster.wait("the loss is accepted", async || project.quorate(&accept).await.map(drop)).await?;
    project.wait_for("db", "ls -d /data", "/data").await?;
    project.run(&["down"]).await.map(drop)
}

async fn anonymous_volumes_outlive_crashes_and_updates(cluster: &TestCluster) -> Result<()> {
    let image = "quorate-test-volume:1";
    let services = |replicas: u32, release: u32| {
        format!(
            "
  db:
    <<: *app
    image: {image}
    command: [sh, -c, 'echo start >>/declared/log; until rm /tmp/crash 2>&-; do sleep 0.2; done']
    environment: {{RELEASE: {release}}}
    volumes: [/listed]
    deploy: {{replicas: {replicas}}}"
        )
    };
    let project = Project::new(cluster, "anonymous", &services(2, 1))?;
    fs::write(
        project.dir.path().join("Dockerfile"),
        format!("FROM {WEB_IMAGE}\nVOLUME /declared"),
    )?;
    docker(&["build", "--quiet", "-t", image, &project.dir.path().display().to_string()]).await?;

    // With two replicas the volumes belong to the pods.
    has(&project.run(&["up", "-d"]).await?, &["[DATA]", "its own volume at /declared"])?;
    project.quorate(&["scale", "deploy/db", "--replicas", "1"]).await?;
    let one_pod = async || {
        let names = project.pods("metadata.name").await?;
        ensure!(names.split_whitespace().count() == 1, "{names}");
        Ok(())
    };
    cluster.wait("one pod is left", one_pod).await?;
    project.shell("db", "echo row >/listed/log; touch /tmp/crash").await?;
    let logs = "cat /declared/log /listed/log";
    project.wait_for("db", logs, "start\nstart\nrow").await?;
    for release in [2, 3] {
        project.write(&services(1, release))?;
        project.run(&["up", "-d"]).await?;
        project.wait_for("db", logs, &("start\n".repeat(release as usize + 1) + "row")).await?;
    }

    let handles = ["get", "pv", "-o", "jsonpath={.items[*].spec.csi.volumeHandle}"];
    has(&project.quorate(&handles).await?, &["-image-"])?;
    let pod = project.pods("metadata.uid").await?;
    let filter = format!("label=quorate.dev/pod-uid={}", pod.trim());
    let mounted =
        docker(&["ps", "--no-trunc", "--filter", &filter, "--format", "{{.Mounts}}"]).await?;
    project.run(&["down", "-v"]).await?;
    let removed = async || {
        let all = docker(&["volume", "ls", "--quiet"]).await?;
        ensure!(!all.lines().any(|volume| mounted.contains(volume)), "{mounted} in {all}");
        Ok(())
    };
    cluster.wait("the Docker volumes are removed", removed).await?;
    docker(&["rmi", "--force", image]).await.map(drop)
}

async fn a_volume_of_docker_compose_is_adopted_and_never_deleted(
    cluster: &TestCluster,
) -> Result<()> {
    let volume = format!("quorate-test-adopted-{}", std::process::id());
    let services = format!(
        "\n  db: {{<<: *app, volumes: ['data:/data']}}\nvolumes: {{data: {{name: {volume}}}}}"
    );
    let project = Project::new(cluster, "adopted", &services)?;
    let (mount, label) = (format!("{volume}:/data"), "com.docker.compose.project=adopted");
    let old = ["run", "-d", "--network=none", "--label", label, "-v", &mount, WEB_IMAGE];
    let old = docker(&old).await?;
    docker(&["exec", old.trim(), "touch", "/data/orders"]).await?;
    let refused = project.compose(&["up", "-d"]).await?;
    docker(&["rm", "--force", old.trim()]).await?;
    refused.fails_with(&["still uses the Docker volume", "docker compose down"])?;
    for _ in 0..2 {
        has(&project.run(&["up", "-d"]).await?, &["Adopted the Docker volume"])?;
        project.wait_for("db", "ls /data", "orders").await?;
        has(&project.run(&["down", "-v"]).await?, &["Kept the adopted Docker volume"])?;
    }
    docker(&["volume", "rm", &volume]).await.map(drop)
}

async fn a_database_never_runs_twice(cluster: &TestCluster) -> Result<()> {
    let services = r#"
  db:
    <<: *app
    stop_grace_period: 30s
    command: [sh, -c, 'trap "sleep 3; echo stop >>/d/log; exit" TERM; echo start >>/d/log; while sleep 0.2; do :; done']
    volumes: ['data:/d']
volumes: {data: {}}"#;
    let project = Project::new(cluster, "once", services)?;
    let replaced = async |service: &str, times: usize| {
        project.wait_for(service, "cat /d/log", &("start\nstop\n".repeat(times) + "start")).await
    };
    project.run(&["up", "-d"]).await?;
    replaced("db", 0).await?;
    project.quorate(&["delete", "pods", "--all"]).await?;
    replaced("db", 1).await?;
    project.quorate(&["delete", "pods", "--all", "--force", "--grace-period=0"]).await?;
    replaced("db", 2).await?;
    project.write(&services.replace("db:", "renamed:"))?;
    project.compose(&["up", "-d"]).await?.fails_with(&["up --remove-orphans"])?;
    project.run(&["up", "-d", "--remove-orphans"]).await?;
    replaced("renamed", 3).await?;
    project.run(&["down", "-v", "-t", "1s"]).await.map(drop)
}

async fn an_address_outlives_the_pods(cluster: &TestCluster) -> Result<()> {
    let services = |keys: &str| format!("\n  my_api: {{<<: *app, {keys}}}\n  proxy: *app");
    let project = Project::new(cluster, "address", &services("deploy: {endpoint_mode: dnsrr}"))?;
    project.run(&["up", "-d"]).await?;
    // The Service is headless, and has to be replaced.
    project.write(&services(""))?;
    project.run(&["up", "-d"]).await?;
    let address = ["get", "service", "my-api", "-o", "jsonpath={.spec.clusterIP}"];
    let address = project.quorate(&address).await?.trim().to_owned();
    // As nginx asks: without search domains.
    project.wait_for("proxy", "nslookup -type=a my_api. 127.0.0.11", &address).await?;

    project.write(&services("environment: {RELEASE: 2}"))?;
    project.run(&["up", "-d"]).await?;
    let fetch = format!("wget -qO- http://{address}:8080/");
    project.wait_for("proxy", &fetch, "it works").await?;
    project.wait_for("my-api", &fetch, "it works").await?;
    // A server that listens on its own name needs an address of its pod.
    let own = project.shell("my-api", "wget -O /dev/null http://my_api:8080/ 2>&1").await?;
    let pods = project.pods("status.podIP").await?;
    ensure!(pods.split_whitespace().any(|ip| own.contains(&format!("({ip}:8080)"))), "{own}");
    project.run(&["down"]).await.map(drop)
}

async fn a_workstations_files_arrive_once(cluster: &TestCluster) -> Result<()> {
    let services = "\n  db: {<<: *app, volumes: ['./own/data:/data', './own/conf:/conf']}";
    let project = Project::new(cluster, "seeded", services)?;
    let own = project.dir.path().join("own");
    fs::create_dir(&own)?;
    // In a mount namespace, the command has files that the nodes lack.
    let script = r#"cd "$PROJECT" && mount -t tmpfs none own && mkdir -p own/data/empty &&
        echo "$0" | tee own/data/file >own/conf && exec "$BINARY" compose -p seeded up -d"#;
    let settings = cluster.cli_dir();
    let env = [
        ("QUORATE_CLUSTER", settings.as_os_str()),
        ("PROJECT", project.dir.path().as_os_str()),
        ("BINARY", cluster.binary().as_os_str()),
    ];
    for content in ["first", "second"] {
        process::run("unshare", &["-m", "sh", "-c", script, content], &env, None).await?.ok()?;
        project.wait_for("db", "cd /data/empty && cat ../file /conf", "first\nfirst").await?;
        project.run(&["down"]).await?;
    }
    fs::remove_dir_all(own.join("data"))?;
    let again = process::run("unshare", &["-m", "sh", "-c", script, "third"], &env, None).await?;
    again.fails_with(&["its data is missing"])?;
    ensure!(!own.join("data").exists());
    project.run(&["down"]).await?;
    project.quorate(&["delete", "pvc", "--all"]).await.map(drop)
}

async fn an_images_healthcheck_counts_and_a_one_off_ends(cluster: &TestCluster) -> Result<()> {
    let image = "quorate-test-unhealthy:1";
    let services = format!(
        "
  web: {{<<: *app, image: '{image}'}}
  task: {{<<: *app, image: '{image}', command: ['true'], restart: on-failure}}"
    );
    let project = Project::new(cluster, "inherited", &services)?;
    let check = "HEALTHCHECK --interval=1s --timeout=1s --retries=1 CMD false";
    fs::write(project.dir.path().join("Dockerfile"), format!("FROM {WEB_IMAGE}\n{check}"))?;
    docker(&["build", "--quiet", "-t", image, &project.dir.path().display().to_string()]).await?;
    project.run(&["up", "task"]).await?;
    let has_ended = async || has(&project.pods("status.phase").await?, &["Succeeded"]);
    cluster.wait("the one-off service ends", has_ended).await?;
    // Only a node can describe a pushed image.
    project.compose(&["up", "--push", "web"]).await?.fails_with(&["healthcheck"])?;
    project.run(&["down"]).await.map(drop)
}
