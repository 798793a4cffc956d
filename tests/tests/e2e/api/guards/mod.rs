//! Property test: no object near its limits stops a master, an agent or another namespace.
//! `make suite NAME=guards` runs it; docs/reference/limits.md describes its variables.

mod growth;

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use growth::{Sample, Shape, Site};
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use quorate_client::Client;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::{Options, TestCluster};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use serde_json::json;

use crate::support::{ClusterExt as _, manifests};

const SHAPES: [Shape; 4] = [Shape::Nesting, Shape::String, Shape::Map, Shape::List];
/// Each process and its limit on peak memory, in MB.
const PROCESSES: [(&str, u64); 2] = [("m1", 1000), ("n1", 300)];
/// Longer than the master's own timeout, whose 504 fails the test.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const FIRST_CANARY_PORT: u16 = 30_700;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: run `make suite NAME=guards`"]
async fn objects_near_their_limits_stop_nothing() -> Result<()> {
    let seed = std::env::var("GUARDS_SEED").map_or_else(|_| Ok(rand::random()), |v| v.parse())?;
    let rounds: u16 = std::env::var("GUARDS_ROUNDS").map_or(Ok(4), |text| text.parse())?;
    println!("GUARDS_SEED={seed}");
    let test = Box::pin(Test::start(seed)).await?;
    for name in growth::NAMESPACES {
        test.cluster
            .apply(&format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {name}}}}}"))
            .await?;
    }
    test.cluster.apply(&growth::definition().to_string()).await?;
    let blobs = "/apis/guards.example.com/v1/blobs";
    test.cluster.wait("the CRD is served", async || test.ok(Method::GET, blobs, "").await).await?;
    for round in 0..rounds {
        let mut stored = Vec::new();
        Box::pin(test.round(round, &mut stored)).await.with_context(|| {
            format!("GUARDS_SEED={seed}, round {round}; stored:\n{}", stored.join("\n"))
        })?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "stores 150 MB: run `make suite NAME=guards`"]
async fn a_pod_with_too_many_config_maps_fails_alone() -> Result<()> {
    let test = Box::pin(Test::start(0)).await?;
    let namespace = json!({"metadata": {"name": "greedy"}}).to_string();
    test.ok(Method::POST, "/api/v1/namespaces", &namespace).await?;
    let (text, mut variables) = ("x".repeat(1_000_000), Vec::new());
    for name in (0..150).map(|number| format!("c{number}")) {
        let map = json!({"metadata": {"name": name}, "data": {"small": "1", "large": text}});
        test.ok(Method::POST, "/api/v1/namespaces/greedy/configmaps", &map.to_string()).await?;
        let source = json!({"name": name, "key": "small", "optional": true});
        variables.push(json!({"name": name, "valueFrom": {"configMapKeyRef": source}}));
    }
    let container = json!({"name": "c", "image": WEB_IMAGE, "env": variables});
    let pod = json!({"metadata": {"name": "many"}, "spec": {"containers": [container]}});
    test.ok(Method::POST, "/api/v1/namespaces/greedy/pods", &pod.to_string()).await?;
    let describe = ["describe", "-n", "greedy", "pod", "many"];
    test.cluster.wait_prints(&describe, &["more than 64 MiB of ConfigMaps"]).await?;
    println!("{:4?} MB  150 ConfigMaps of 1 MB in one pod", test.check_memory()?);
    test.restart().await?;
    Box::pin(test.canary(0)).await?;
    test.check_memory().map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes 1.2 GB: run `make suite NAME=guards`"]
async fn updates_of_a_large_object_do_not_add_up() -> Result<()> {
    let test = Box::pin(Test::start(0)).await?;
    let maps = "/api/v1/namespaces/default/configmaps";
    let map = json!({"metadata": {"name": "large"}, "data": {"large": "x".repeat(1_000_000)}});
    test.ok(Method::POST, maps, &map.to_string()).await?;
    for number in 0..1200 {
        let patch = json!({"data": {"number": number.to_string()}}).to_string();
        test.ok(Method::PATCH, &format!("{maps}/large"), &patch).await?;
    }
    println!("{:4?} MB  1,200 updates of a ConfigMap of 1 MB", test.check_memory()?);
    test.restart().await?;
    Box::pin(test.canary(0)).await?;
    test.check_memory().map(drop)
}

struct Test {
    cluster: TestCluster,
    client: Client,
    seed: u64,
}

impl Test {
    async fn start(seed: u64) -> Result<Self> {
        let options = Options { masters: 1, nodes: 1, ..Options::default() };
        let cluster = Box::pin(TestCluster::start(options)).await?;
        cluster.build_web_image(WEB_IMAGE).await?;
        Ok(Self { client: cluster.client_of("m1", REQUEST_TIMEOUT)?, cluster, seed })
    }

    /// Kills and restarts the master, and then the agent.
    async fn restart(&self) -> Result<()> {
        for (name, _) in PROCESSES {
            self.check_memory()?;
            self.cluster.kill(name).await?;
            self.cluster.start_again(name)?;
            self.cluster.wait_ready().await.with_context(|| format!("failed to restart {name}"))?;
        }
        Ok(())
    }

    /// Stores one grown object of each kind, and describes each in `stored`.
    async fn round(&self, round: u16, stored: &mut Vec<String>) -> Result<()> {
        let (pass, shape) = (usize::from(round) / SHAPES.len(), usize::from(round) % SHAPES.len());
        let samples = growth::samples(&format!("round{round}"))?;
        // The same order in every pass, so that further passes reach further sites.
        let mut random = StdRng::seed_from_u64(self.seed);
        for sample in &samples {
            let mut sites = sample.sites();
            sites.retain(|site| site.shape == SHAPES[shape]);
            sites.shuffle(&mut random);
            let first = pass % sites.len().max(1);
            sites.rotate_left(first);
            let what = Box::pin(self.store(sample, &sites)).await?;
            stored.push(what.clone());
            let peaks = self.check_memory().with_context(|| format!("after storing {what}"))?;
            println!("{peaks:4?} MB  {what}");
        }
        self.restart().await?;
        Box::pin(self.canary(round)).await?;
        for sample in &samples {
            self.ok(Method::GET, &sample.collection, "").await?;
            let path = format!("{}?propagationPolicy=Background", sample.path);
            self.ok(Method::DELETE, &path, "").await?;
        }
        self.check_memory().map(drop)
    }

    /// Stores the sample with the first site that can grow, at the largest size that is accepted.
    async fn store(&self, sample: &Sample, sites: &[Site]) -> Result<String> {
        let (small, mut exists) = (sample.object.to_string(), false);
        // Otherwise a refusal of a grown object would mean nothing.
        self.ok(Method::POST, &format!("{}?dryRun=All", sample.collection), &small).await?;
        for site in sites {
            let (method, path) = match (site.is_patch, exists) {
                (true, _) => (Method::PATCH, &sample.path),
                (false, false) => (Method::POST, &sample.collection),
                (false, true) => continue,
            };
            if site.is_patch {
                self.ok(Method::POST, &sample.collection, &small).await?;
                exists = true;
            }
            for size in site.sizes() {
                let what =
                    format!("{}: {} as a {:?} of {size}", sample.path, site.pointer, site.shape);
                let sent = self.send(method.clone(), path, &site.grown(size)).await;
                let (code, text) = sent.with_context(|| what.clone())?;
                self.check_memory().with_context(|| what.clone())?;
                match code.as_u16() {
                    200 | 201 => {
                        self.ok(Method::GET, &sample.path, "")
                            .await
                            .with_context(|| what.clone())?;
                        return Ok(what);
                    }
                    400 | 413 | 422 => {}
                    _ => bail!("{what}: {code}: {text}"),
                }
            }
        }
        if !exists {
            self.ok(Method::POST, &sample.collection, &small).await?;
        }
        Ok(format!("{}: not grown", sample.path))
    }

    /// Deploys a web server in the namespace `default`, and reaches it through its Service.
    async fn canary(&self, round: u16) -> Result<()> {
        let (name, port) = (format!("canary{round}"), FIRST_CANARY_PORT + round);
        let ports = json!([{"port": 80, "targetPort": 8080, "nodePort": port}]);
        let spec = json!({"type": "NodePort", "selector": {"app": name}, "ports": ports});
        self.cluster.apply(&manifests::deployment(&name, 1, json!({}))).await?;
        self.cluster.apply(&manifests::service(&name, spec)).await?;
        self.cluster.wait_pods_ready(&format!("app={name}"), 1).await?;
        let address = self.cluster.node_addresses(port)?[0];
        let get =
            async || Ok(quorate_testkit::http::get(address, "/", Duration::from_secs(2)).await?);
        self.cluster.wait("the canary is reachable", get).await?;
        self.cluster.ok(&["delete", "deployment", &name]).await.map(drop)
    }

    /// Returns the peak of each process.
    fn check_memory(&self) -> Result<Vec<u64>> {
        let (pids, mut peaks) = (self.cluster.pids()?, Vec::new());
        for (name, limit) in PROCESSES {
            let pid = pids.get(name).with_context(|| format!("{name} has no pid"))?;
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
            let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
            let peak = peak.with_context(|| format!("{name} has exited"))?;
            let megabytes = peak.trim_end_matches("kB").trim().parse::<u64>()? * 1024 / 1_000_000;
            ensure!(megabytes < limit, "{name} has used {megabytes} MB; the limit is {limit} MB");
            peaks.push(megabytes);
        }
        Ok(peaks)
    }

    async fn ok(&self, method: Method, path: &str, body: &str) -> Result<()> {
        let what = format!("{method} {path}");
        let (code, text) = self.send(method, path, body).await.with_context(|| what.clone())?;
        ensure!(code.is_success(), "{what}: {code}: {text}");
        Ok(())
    }

    /// The status code, and the beginning of the response.
    async fn send(&self, method: Method, path: &str, body: &str) -> Result<(StatusCode, String)> {
        let format = if method == Method::PATCH { "merge-patch+json" } else { "json" };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("content-type", format!("application/{format}"))
            .body(Bytes::from(body.to_owned()))?;
        let (head, body) = Box::pin(self.client.http(request)).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        Ok((head.status, String::from_utf8_lossy(&body[..body.len().min(1000)]).into_owned()))
    }
}
