//! End-to-end tests of `compose run`, `exec`, `stop`, `start` and `restart`, and of a rollback.

use std::process::Stdio;

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_testkit::TestCluster;
use quorate_testkit::process::{self, has};
use tokio::io::AsyncReadExt as _;

use super::compose::Project;
use crate::support::ClusterExt as _;

pub(super) fn cases() -> Vec<Case> {
    cases![
        one_off_commands,
        stop_start_and_restart,
        a_deploy_by_an_earlier_role_can_be_returned_to,
        hosts_and_passwords_stay_in_their_project,
        a_rollback_fails_up
    ]
}

const ONE_OFF: &str = "
x-app: &app {image: '${IMAGE}', init: true, stop_grace_period: 1s}
services:
  db: *app
  web:
    <<: *app
    environment: {DATABASE: orders}
    volumes: ['files:/data']
    depends_on: [db]
volumes: {files: {}}
";

async fn one_off_commands(cluster: &TestCluster) -> Result<()> {
    let app = Project::new(cluster, "one-off")?;
    app.write("compose.yaml", ONE_OFF)?;
    let script = "echo $DATABASE $STEP >/data/migrated; cat; echo done >&2; exit 3";
    let run = ["run", "--rm", "-T", "-e", "STEP=$(one)", "web", "sh", "-c", script];
    let ran = cluster.quorate_with(&app.arguments(&run), Some("input")).await?;
    ensure!(
        ran.code == Some(3) && ran.stdout == "input" && ran.stderr.ends_with("done\n"),
        "{ran}"
    );
    ensure!(!ran.stderr.contains("is ignored"), "{ran}");
    for (command, code) in [("missing", 127), ("/data", 126)] {
        let failed = app.compose(&["run", "--entrypoint", command, "web"]).await?;
        ensure!(failed.code == Some(code) && failed.stderr.contains("cannot start"), "{failed}");
    }
    let pods = app.ps(&["-a"]).await?;
    ensure!(pods.len() == 1 && pods[0]["Service"] == "db", "{pods:#?}");

    app.compose(&["up", "-d"]).await?.ok()?;
    let read = app.compose(&["exec", "-T", "-w", "/data", "web", "cat", "migrated"]).await?.ok()?;
    ensure!(read == "orders $(one)\n", "{read}");
    let exited = app.compose(&["exec", "-e", "CODE=4", "web", "sh", "-c", "exit $CODE"]).await?;
    ensure!(exited.code == Some(4), "{exited}");
    app.compose(&["run", "-p", "80:80", "web"]).await?.fails_with(&["port-forward"])?;

    // A detached pod serves, but not behind the Service.
    let detached = app.compose(&["run", "-d", "web"]).await?.ok()?;
    let selected = ["get", "pods", "-o", "name", "-l", "compose.quorate.dev/service=web"];
    let selected = app.quorate(&selected).await?.ok()?;
    ensure!(selected.lines().count() == 1 && !selected.contains(detached.trim()), "{selected}");
    interrupt_a_run(cluster, &app).await?;
    app.compose(&["down", "-v"]).await?.ok()?;
    let left = app.objects("all,pvc").await?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}

/// Output that is neither text nor a line arrives unchanged, and an interrupt deletes the pod.
async fn interrupt_a_run(cluster: &TestCluster, app: &Project<'_>) -> Result<()> {
    let run =
        ["run", "--name", "slow", "--entrypoint", "sh -c", "web", r"printf '\377'; sleep 300"];
    let mut child = cluster.spawn(&app.arguments(&run), Stdio::null())?;
    let byte = child.stdout.as_mut().context("no output")?.read_u8().await?;
    ensure!(byte == 0xff, "{byte}");
    kill(Pid::from_raw(child.id().context("it has exited")?.try_into()?), Signal::SIGINT)?;
    ensure!(child.wait().await?.code() == Some(130));
    app.quorate(&["get", "pod", "slow"]).await?.fails_with(&["not found"]).map(drop)
}

const KINDS: &str = "
x-app: &app {image: '${IMAGE}', init: true, stop_grace_period: 1s}
services:
  agent: {<<: *app, deploy: {mode: global, placement: {constraints: [node.hostname == n1]}}}
  worker: {<<: *app, restart: 'no'}
  web: {<<: *app, depends_on: [worker], x-quorate: {host: shop.example.com}}
";

async fn stop_start_and_restart(cluster: &TestCluster) -> Result<()> {
    let app = Project::new(cluster, "paused")?;
    app.write("compose.yaml", KINDS)?;
    let first = app.compose(&["up", "-d"]).await?;
    has(&first.stderr, &["addon install traefik", "quorate acme"])?;
    has(&first.ok()?, &["https://shop.example.com"])?;
    let names = async |args: &[&str]| {
        app.compose(args).await?.ok()?;
        let mut pods = app.ps(&[]).await?;
        pods.retain(|pod| pod["State"] == "running");
        anyhow::Ok(Vec::from_iter(pods.iter().map(|pod| pod["Name"].to_string())))
    };
    ensure!(names(&["stop"]).await?.is_empty());
    app.compose(&["exec", "web", "true"]).await?.fails_with(&["web is stopped"])?;
    has(&app.compose(&["restart", "web"]).await?.stderr, &["worker, which stays stopped"])?;
    ensure!(names(&["start", "web"]).await?.len() == 2);
    let mut before = names(&["up", "-d"]).await?;
    for replace in [&["restart"][..], &["up", "-d", "--force-recreate"]] {
        let after = names(replace).await?;
        let is_new = after.iter().all(|name| !before.contains(name));
        ensure!(before.len() == 3 && after.len() == 3 && is_new, "{before:?} {after:?}");
        before = after;
    }
    ensure!(names(&["up", "-d"]).await? == before, "`up` took the restart back");
    app.compose(&["down"]).await?.ok()?;
    ensure!(app.objects("all,ingresses").await?.is_empty());
    Ok(())
}

async fn hosts_and_passwords_stay_in_their_project(cluster: &TestCluster) -> Result<()> {
    const FILE: &str = "services: {web: {image: '${IMAGE}', init: true, env_file: web.env, \
                        x-quorate: {host: owned.example.com}}}";
    let (app, copy) = (Project::new(cluster, "host-owner")?, Project::new(cluster, "host-copy")?);
    for project in [&app, &copy] {
        project.write("compose.yaml", FILE)?;
        project.write("web.env", "PASSWORD=hunter2")?;
    }
    app.compose(&["up", "-d"]).await?.ok()?;
    has(&app.compose(&["exec", "-T", "web", "env"]).await?.ok()?, &["PASSWORD=hunter2"])?;
    let visible = app.quorate(&["get", "deploy,rs,pods,cm,releases", "-o", "json"]).await?.ok()?;
    ensure!(visible.contains("PASSWORD") && !visible.contains("hunter2"), "{visible}");

    let pods = app.pod_names().await?;
    app.quorate(&["delete", "ingress", "web"]).await?.ok()?;
    copy.compose(&["up", "-d"]).await?.fails_with(&["owned.example.com", "project host-owner"])?;
    app.compose(&["up", "-d"]).await?.ok()?;
    ensure!(app.pod_names().await? == pods, "an unchanged environment replaced the pod");
    app.compose(&["down"]).await?.ok().map(drop)
}

async fn a_rollback_fails_up(cluster: &TestCluster) -> Result<()> {
    let app = Project::new(cluster, "undone")?;
    let file = |script: &str| {
        format!(
            "services:
  web:
    image: ${{IMAGE}}
    command: [sh, /start]
    stop_grace_period: 1s
    configs: [start]
    deploy: {{update_config: {{failure_action: rollback, monitor: 2s}}}}
configs: {{start: {{content: '{script}'}}}}"
        )
    };
    app.write("compose.yaml", &file("sleep 300"))?;
    app.compose(&["up"]).await?.ok()?;
    app.write("compose.yaml", &file("echo bad release; exit 1"))?;
    app.compose(&["up"]).await?.fails_with(&[
        "service web failed",
        "rolled back",
        "bad release",
    ])?;
    let runs =
        async || has(&app.compose(&["exec", "web", "cat", "/start"]).await?.ok()?, &["sleep 300"]);
    cluster.wait("the earlier release runs", runs).await?;
    app.compose(&["down"]).await?.ok().map(drop)
}

/// A role written for release 0.3: it covers no releases, and cannot create Secrets.
const EARLIER_ROLE: &str = "
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: earlier-deployer}
rules:
- {apiGroups: ['', apps, batch, networking.k8s.io], resources: ['*'], verbs: [get, list]}
- {apiGroups: ['', apps], resources: [services, deployments], verbs: [create, patch, delete]}
";

async fn a_deploy_by_an_earlier_role_can_be_returned_to(cluster: &TestCluster) -> Result<()> {
    const FILE: &str =
        "services: {web: {image: '${IMAGE}', init: true, environment: {DAY: monday}}}";
    let app = Project::new(cluster, "released")?;
    cluster.ok(&["create", "namespace", "released"]).await?;
    cluster.apply(EARLIER_ROLE).await?;
    let user = app.dir.path().join("ci").display().to_string();
    app.quorate(&["user", "add", "ci", "--role", "earlier-deployer", "--output-dir", &user])
        .await?
        .ok()?;
    app.write("compose.yaml", FILE)?;
    let up = app.arguments(&["--cluster", &user, "up", "-d"]);
    let first = process::run(cluster.binary(), &up, &[], None).await?;
    has(&first.stderr, &["is not recorded", "may not create Secrets"])?;
    first.ok()?;

    app.write("compose.yaml", &FILE.replace("monday", "tuesday"))?;
    let preview = app.compose(&["up", "--dry-run"]).await?.ok()?;
    ensure!(preview.contains("Would restart: web") && !preview.contains("tuesday"), "{preview}");
    ensure!(app.objects("secrets").await?.is_empty(), "the dry run wrote a Secret");
    for (verb, day) in [("up", "DAY=tuesday"), ("rollback", "DAY=monday")] {
        app.compose(&[verb, "-d"]).await?.ok()?;
        has(&app.compose(&["exec", "-T", "web", "env"]).await?.ok()?, &[day])?;
    }
    has(&app.compose(&["history"]).await?.ok()?, &["found running", "current; rollback to 1"])?;
    has(&app.quorate(&["compose", "ls", "--format", "json"]).await?.ok()?, &[r#""Release":3"#])?;
    app.compose(&["down"]).await?.ok()?;
    let left = app.quorate(&["get", "releases,secrets", "-o", "name"]).await?.ok()?;
    ensure!(left.is_empty(), "{left}");
    Ok(())
}
