//! Orderly shutdowns under real systemd: reboots, and restarts of Docker and of the agent, fail no
//! request to a Deployment of three. `make suite NAME=outages` runs it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::docker::Container;
use quorate_testkit::load::Load;
use quorate_testkit::machines::{Lab, OUTSIDE, TIMEOUT};
use quorate_testkit::{process, wait_for};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

const MACHINES: [&str; 3] = ["m1", "m2", "m3"];
const FLOATING: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 200);
/// The preStop hooks call this port outside the machines, which also shows that they had a network.
const HOOK_PORT: u16 = 9000;
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// Requests that each client sends after an event, while late effects could still show.
const REQUESTS_AFTER: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Reboot,
    DockerRestart,
    AgentRestart,
}

#[tokio::test]
#[ignore = "takes minutes; run `make suite NAME=outages`"]
async fn reboots_and_restarts_fail_no_request() -> Result<()> {
    let lab =
        Lab::with_package(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &process::binary()?)?;
    let result = Box::pin(run(&lab)).await;
    if result.is_err() {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("reboot");
        std::fs::create_dir_all(&dir)?;
        for machine in MACHINES {
            let journal = lab.journal(machine).await.unwrap_or_else(|error| format!("{error:#}"));
            std::fs::write(dir.join(format!("{machine}.log")), journal)?;
        }
        eprintln!("the machines' journals are in {}", dir.display());
    }
    result
}

async fn run(lab: &Lab) -> Result<()> {
    lab.install(&MACHINES).await?;
    let web = Web::deploy(lab).await?;
    let mut failures = Vec::new();
    for machine in MACHINES {
        failures.extend(web.endure(Event::Reboot, machine).await?);
    }
    for event in [Event::DockerRestart, Event::AgentRestart] {
        let containers = web.containers().await?;
        let busiest = MACHINES.into_iter().max_by_key(|name| pods_on(name, &containers).len());
        failures.extend(web.endure(event, busiest.context("there are no machines")?).await?);
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// The Deployment, with its Service and the receiver of its hooks.
struct Web<'a> {
    lab: &'a Lab,
    cluster_ip: Ipv4Addr,
    /// The pods whose preStop hook has run.
    hooks: Arc<Mutex<BTreeSet<String>>>,
    _hook_server: JoinSet<()>,
}

impl<'a> Web<'a> {
    async fn deploy(lab: &'a Lab) -> Result<Self> {
        let listener =
            lab.in_network(None, || std::net::TcpListener::bind((OUTSIDE, HOOK_PORT)))?;
        listener.set_nonblocking(true)?;
        let (hooks, mut server) = (Arc::default(), JoinSet::new());
        // Task "hook server": if it fails, the test reports hooks that did not run.
        server.spawn(receive_hooks(TcpListener::from_std(listener)?, Arc::clone(&hooks)));

        for machine in MACHINES {
            lab.sh(machine, "tar -C /usr -c bin/busybox | docker import - busybox:local").await?;
        }
        let manifest =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/install/reboot/web.yaml");
        lab.share(&manifest, "web.yaml").await?;
        lab.sh("m1", "quorate apply -f /srv/shared/web.yaml").await?;
        let service = lab.attempt("m1", "quorate get service web -o json").await?.json()?;
        let cluster_ip = service["spec"]["clusterIP"].as_str().context("no ClusterIP")?.parse()?;
        let web = Self { lab, cluster_ip, hooks, _hook_server: server };
        web.settle().await?;
        Ok(web)
    }

    /// Waits for a healthy cluster with exactly three pods, all ready and reachable from everywhere.
    async fn settle(&self) -> Result<()> {
        self.lab.healthy(&MACHINES).await?;
        let ready = "pods=$(quorate get pods --no-headers); echo \"$pods\"; \
                     [ $(wc -l <<<\"$pods\") = 3 ]; [ $(grep -cE '1/1 +Running' <<<\"$pods\") = 3 ]";
        self.lab.until("m1", ready).await?;
        for machine in MACHINES {
            for address in [self.cluster_ip, FLOATING] {
                self.lab.until(machine, &format!("curl -fsS -m 2 http://{address}/name")).await?;
            }
        }
        Ok(())
    }

    async fn containers(&self) -> Result<Vec<Container>> {
        let mut all = Vec::new();
        for machine in MACHINES {
            all.extend(self.lab.containers(machine).await?);
        }
        Ok(all)
    }

    /// Causes an event under load, and returns what went wrong.
    async fn endure(&self, event: Event, machine: &str) -> Result<Vec<String>> {
        let before = self.containers().await?;
        let pods = pods_on(machine, &before);
        ensure!(!pods.is_empty(), "{machine} has no pod, so a {event:?} would test nothing");
        self.hooks.lock().unwrap_or_else(PoisonError::into_inner).clear();
        let mut clients = vec![Client::start(self.lab, None, FLOATING)?];
        for name in MACHINES.into_iter().filter(|name| event != Event::Reboot || *name != machine) {
            clients.push(Client::start(self.lab, Some(name), self.cluster_ip)?);
        }
        wait_for_requests(&clients, 10).await?;
        match event {
            Event::Reboot => self.lab.reboot(machine).await?,
            Event::DockerRestart => drop(self.lab.sh(machine, "systemctl restart docker").await?),
            Event::AgentRestart => {
                self.lab.sh(machine, "systemctl restart quorate-agent").await?;
            }
        }
        self.settle().await?;
        wait_for_requests(&clients, REQUESTS_AFTER).await?;
        self.settle().await?;

        let mut failures = Vec::new();
        for client in clients {
            failures.extend(client.stop(&format!("{event:?} of {machine}")).await);
        }
        let after = self.containers().await?;
        let hooks = self.hooks.lock().unwrap_or_else(PoisonError::into_inner);
        let expected = if event == Event::AgentRestart { BTreeSet::new() } else { pods };
        if !hooks.is_superset(&expected) {
            failures
                .push(format!("of the pods {expected:?}, only {hooks:?} ran their preStop hook"));
        }
        if event == Event::AgentRestart && (after != before || !hooks.is_empty()) {
            failures.push(format!("hooks of {hooks:?} ran, and {before:#?} became {after:#?}"));
        }
        Ok(failures.iter().map(|text| format!("{event:?} of {machine}: {text}")).collect())
    }
}

fn pods_on(machine: &str, containers: &[Container]) -> BTreeSet<String> {
    let label = |container: &Container, key| container.labels.get(key).cloned();
    let own =
        containers.iter().filter(|c| label(c, "quorate.dev/node").as_deref() == Some(machine));
    own.filter_map(|container| label(container, "quorate.dev/pod-name")).collect()
}

/// Records the pod name in each request `GET /NAME`.
async fn receive_hooks(listener: TcpListener, hooks: Arc<Mutex<BTreeSet<String>>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let (mut stream, mut line) = (BufReader::new(stream), String::new());
        // A pod that loses its network in mid-request must not block the others.
        drop(tokio::time::timeout(Duration::from_secs(2), stream.read_line(&mut line)).await);
        let pod = line.strip_prefix("GET /").and_then(|rest| rest.split(' ').next());
        hooks.lock().unwrap_or_else(PoisonError::into_inner).extend(pod.map(str::to_owned));
        drop(stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await);
    }
}

/// A client on a machine or outside, which opens a connection for each request and never retries.
struct Client {
    name: String,
    load: Load,
    _runtime: BackgroundRuntime,
}

impl Client {
    fn start(lab: &Lab, machine: Option<&str>, address: Ipv4Addr) -> Result<Self> {
        let runtime = lab.in_network(machine, Runtime::new)?;
        let addresses = vec![SocketAddr::from((address, 80))];
        let entered = runtime.enter();
        let load = Load::start(addresses, "/name", "web-", 1, REQUEST_INTERVAL);
        drop(entered);
        let name = format!("from {} to {address}", machine.unwrap_or("outside"));
        Ok(Self { name, load, _runtime: BackgroundRuntime(Some(runtime)) })
    }

    /// Prints the counts, and describes the failed requests if there were any.
    async fn stop(self, event: &str) -> Option<String> {
        let messages = self.load.messages();
        let counts = self.load.stop().await;
        let summary = format!("{} of {} requests failed {}", counts.failed, counts.sent, self.name);
        println!("{event}: {summary}");
        (counts.failed > 0).then(|| format!("{summary}: {}", messages.join("; ")))
    }
}

/// A runtime that may be dropped inside another.
struct BackgroundRuntime(Option<Runtime>);

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Waits until each client has sent `count` more requests.
async fn wait_for_requests(clients: &[Client], count: u64) -> Result<()> {
    let starts: Vec<_> = clients.iter().map(|client| client.load.counts()).collect();
    for (client, start) in clients.iter().zip(starts) {
        let check = async || {
            let counts = client.load.counts().since(start);
            ensure!(counts.sent >= count, "{counts:?}: {:?}", client.load.messages());
            Ok(())
        };
        wait_for(&format!("{count} requests {}", client.name), TIMEOUT / 2, check).await?;
    }
    Ok(())
}
