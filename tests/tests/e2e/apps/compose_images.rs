//! End-to-end tests of the images that `compose up` deploys: from the local Docker, and from a
//! registry on loopback.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, ensure};
use quorate_testkit::TestCluster;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::{has, run};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::compose::Project;

pub(super) fn cases() -> Vec<Case> {
    cases![
        up_follows_a_local_tag,
        the_source_decides_what_runs,
        up_follows_a_registry_without_docker
    ]
}

const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";

pub(super) async fn docker(args: &[&str]) -> Result<String> {
    Ok(run("docker", args, &[], None).await?.ok()?.trim().to_owned())
}

fn file(image: &str) -> String {
    format!("services: {{web: {{image: '{image}', init: true, stop_grace_period: 1s}}}}")
}

/// Checks which release runs, and returns its pod.
async fn runs(app: &Project<'_>, release: &str) -> Result<Value> {
    let found = app.compose(&["exec", "web", "sh", "-c", "echo $RELEASE"]).await?.ok()?;
    ensure!(found.trim() == release, "release {found} runs, not {release}");
    app.ps(&[]).await?.pop().context("no pod")
}

async fn up_follows_a_local_tag(cluster: &TestCluster) -> Result<()> {
    let (app, tag) = (Project::new(cluster, "moving")?, "quorate-test-moving:1");
    app.write("compose.yaml", &file(tag))?;
    let mut ids = Vec::new();
    for (release, up) in
        [("1", &["up", "-d"][..]), ("2", &["up", "-d"]), ("3", &["up", "-d", "--push"])]
    {
        let dockerfile = format!("FROM {WEB_IMAGE}\nENV RELEASE={release}");
        let build = ["build", "--quiet", "--tag", tag, "-"];
        ids.push(run("docker", &build, &[], Some(&dockerfile)).await?.ok()?.trim().to_owned());
        let output = app.compose(up).await?;
        ensure!(output.stderr.contains("Pushed ") == up.contains(&"--push"), "{output}");
        output.ok()?;
        let pod = runs(&app, release).await?;
        ensure!(pod["Image"] == tag && pod["ImageDigest"] != "", "{pod}");
    }
    let before = app.pod_names().await?;
    app.compose(&["up", "-d"]).await?.ok()?;
    ensure!(app.pod_names().await? == before, "an unchanged image replaced the pod");
    app.compose(&["down"]).await?.ok()?;
    for id in ids {
        docker(&["rmi", "--force", &id]).await?;
    }
    Ok(())
}

async fn the_source_decides_what_runs(cluster: &TestCluster) -> Result<()> {
    let (app, tag) = (Project::new(cluster, "sourced")?, "quorate-test-sourced:1");
    app.write("compose.yaml", &file(tag).replace("init:", "build: ., init:"))?;
    let (up, mut ids) = (["up", "-d", "--push"], Vec::new());
    for day in ["monday", "tuesday"] {
        app.write("Dockerfile", &format!("FROM {WEB_IMAGE}\nENV RELEASE={day}"))?;
        app.compose(&up).await?.ok()?;
        ids.push(docker(&["inspect", "--format", "{{.Id}}", tag]).await?);
    }
    let before = runs(&app, "tuesday").await?;

    // The Docker of somebody who last built on Monday.
    docker(&["tag", &ids[0], tag]).await?;
    let again = app.compose(&up).await?;
    has(&again.stderr, &["the source is unchanged"])?;
    again.ok()?;
    ensure!(runs(&app, "tuesday").await?["ID"] == before["ID"], "the pod was replaced");

    app.write("Dockerfile", &format!("FROM {WEB_IMAGE}\nENV RELEASE=wednesday"))?;
    let once = app.compose(&["run", "--rm", "web", "sh", "-c", "echo $RELEASE"]).await?;
    has(&once.stderr, &["uses the deployed"])?;
    has(&once.ok()?, &["tuesday"])?;
    app.compose(&["down"]).await?.ok()?;
    docker(&["rmi", "--force", &ids[0], &ids[1]]).await.map(drop)
}

async fn up_follows_a_registry_without_docker(cluster: &TestCluster) -> Result<()> {
    let app = Project::new(cluster, "pulled")?;
    let registry = Registry::new(app.dir.path()).await?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let repository = format!("{}/app", listener.local_addr()?);
    let server = tokio::spawn(serve(listener, registry.dir.clone()));
    app.write("compose.yaml", &file(&format!("{repository}:1")))?;
    let absent = format!("unix://{}/absent.sock", app.dir.path().display());
    let remotely = async |args: &[&str]| {
        let env =
            [("DOCKER_HOST", OsStr::new(&absent)), ("QUORATE_CLUSTER", cluster.dir().as_os_str())];
        run(cluster.binary(), &app.arguments(args), &env, None).await
    };
    let mut digests = Vec::new();
    for release in ["1", "2"] {
        digests.push(registry.publish(release).await?);
        remotely(&["up", "-d"]).await?.ok()?;
        let pod = runs(&app, release).await?;
        ensure!(pod["ImageDigest"].as_str() == digests.last().map(String::as_str), "{pod}");
    }
    digests.push(registry.publish("3").await?);
    remotely(&["up", "-d", "--pull", "missing"]).await?.ok()?;
    runs(&app, "2").await?;
    remotely(&["pull"]).await?.ok()?;

    server.abort();
    let _cancelled = server.await;
    remotely(&["up", "-d", "--pull", "always"]).await?.fails_with(&["failed to pull"])?;
    remotely(&["up", "-d", "--pull", "never"]).await?.ok()?;
    let before = runs(&app, "3").await?;
    let again = remotely(&["up", "-d"]).await?;
    has(&again.stderr, &["web keeps its image"])?;
    again.ok()?;
    ensure!(runs(&app, "3").await?["ID"] == before["ID"], "the pod was replaced");
    app.compose(&["down"]).await?.ok()?;
    let ids = docker(&["images", "--quiet", &repository]).await?;
    docker(&Vec::from_iter(["rmi", "--force"].into_iter().chain(ids.lines()))).await.map(drop)
}

/// The files of a registry with one tag. Each is named as the last segment of its URL.
struct Registry {
    dir: PathBuf,
    /// The descriptor of the only layer.
    layer: Value,
}

impl Registry {
    async fn new(dir: &Path) -> Result<Self> {
        let mut registry = Self { dir: dir.to_owned(), layer: Value::Null };
        let archive = dir.join("layer.tar").display().to_string();
        let container = docker(&["create", "--network=none", WEB_IMAGE]).await?;
        docker(&["export", "--output", &archive, &container]).await?;
        docker(&["rm", &container]).await?;
        let kind = "application/vnd.docker.image.rootfs.diff.tar";
        registry.layer = registry.store(kind, &fs::read(archive)?).await?;
        Ok(registry)
    }

    /// Stores a blob, and returns its descriptor.
    async fn store(&self, kind: &str, bytes: &[u8]) -> Result<Value> {
        let path = self.dir.join("blob");
        fs::write(&path, bytes)?;
        let sum = run("sha256sum", &[&path], &[], None).await?.ok()?;
        let digest = format!("sha256:{}", sum.split(' ').next().unwrap_or_default());
        fs::rename(path, self.dir.join(&digest))?;
        Ok(json!({"mediaType": kind, "size": bytes.len(), "digest": digest}))
    }

    /// Moves the tag `1` to a new image, and returns its digest.
    async fn publish(&self, release: &str) -> Result<String> {
        let config = json!({
            "os": "linux",
            "architecture": docker(&["version", "--format", "{{.Server.Arch}}"]).await?,
            "config": {"Env": [format!("RELEASE={release}")], "Cmd": ["/bin/sleep", "300"]},
            "rootfs": {"type": "layers", "diff_ids": [self.layer["digest"]]},
        });
        let kind = "application/vnd.docker.container.image.v1+json";
        let config = self.store(kind, config.to_string().as_bytes()).await?;
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [self.layer]});
        fs::write(self.dir.join("1"), manifest.to_string())?;
        let stored = self.store(MANIFEST, manifest.to_string().as_bytes()).await?;
        Ok(stored["digest"].as_str().context("no digest")?.to_owned())
    }
}

async fn serve(listener: TcpListener, dir: PathBuf) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(respond(stream, dir.clone()));
    }
}

/// Docker tries TLS first, and takes any HTTP response as a reason to go on without.
async fn respond(mut stream: TcpStream, dir: PathBuf) -> std::io::Result<()> {
    let mut request = vec![0; 16 * 1024];
    let length = stream.read(&mut request).await?;
    let request = String::from_utf8_lossy(&request[..length]).into_owned();
    let path = request.split(' ').nth(1).filter(|path| path.starts_with("/v2/")).unwrap_or("/v2/");
    let body = fs::read(dir.join(path.rsplit('/').next().unwrap_or_default())).unwrap_or_default();
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: {MANIFEST}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).await?;
    if request.starts_with("GET ") { stream.write_all(&body).await } else { Ok(()) }
}
