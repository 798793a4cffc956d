//! Breaks the network of one of three installed machines in many ways. Each fault must be repaired,
//! or named by `quorate status`, in time. `make suite NAME=network-faults` runs it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::machines::{Lab, OUTSIDE};
use quorate_testkit::{process, wait_for};

const MACHINES: [&str; 3] = ["m1", "m2", "m3"];
const VICTIM: &str = "m3";
/// The time that docs/reference/hosts.md promises.
const DEADLINE: Duration = Duration::from_secs(15);
/// A port outside the cluster, which pods reach only with masquerading.
const OUTSIDE_PORT: u16 = 9000;

const BRIDGE: &str = "$(basename /sys/class/net/qr[0-9a-f]*)";

/// Faults that the agent repairs.
const REPAIRED: [&str; 8] = [
    "nft flush ruleset",
    "iptables -F; iptables -A INPUT ! -i qr+ -j ACCEPT; \
     iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT; \
     iptables -P INPUT DROP; iptables -P FORWARD DROP",
    "ip link set qr-pods down",
    "ip link delete qr-pods",
    "ip route flush dev qr-pods",
    "ip link set BRIDGE down",
    "echo 0 >/proc/sys/net/ipv4/ip_forward",
    "pkill -KILL -x quorate-dns",
];

/// Rules in a table that the agent cannot overrule, by hook, and what `status` must say of them.
const NAMED: [(&str, &str, &str); 6] = [
    ("input", "udp dport 7201 drop", "its pods reach no other node's"),
    ("forward", "iifname qr-pods ct state new drop", "its pods reach no other node's"),
    ("input", "ip saddr 192.0.2.1 udp dport 7201 drop", "do not reach those of m1"),
    ("input", "udp dport 7201 meta length gt 1300 drop", "lower --mtu"),
    ("input", "udp dport 53 ct state new drop", "cluster DNS does not answer"),
    ("prerouting", "ip daddr 10.208.0.0/16 drop", "cannot connect to ClusterIPs"),
];

#[tokio::test]
#[ignore = "takes minutes; run `make suite NAME=network-faults`"]
async fn faults_are_repaired_or_named() -> Result<()> {
    let lab =
        Lab::with_package(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &process::binary()?)?;
    let result = Box::pin(run(&lab)).await;
    if result.is_err() {
        lab.print_logs().await;
    }
    result
}

async fn run(lab: &Lab) -> Result<()> {
    let _outside = lab.in_network(None, || std::net::TcpListener::bind((OUTSIDE, OUTSIDE_PORT)))?;
    let test = Box::pin(Test::deploy(lab)).await?;
    for fault in REPAIRED {
        lab.sh(VICTIM, &fault.replace("BRIDGE", BRIDGE)).await?;
        within_deadline(fault, async || test.pods_work().await).await?;
    }
    Box::pin(chains_are_left_to_a_starting_docker(lab)).await?;
    Box::pin(test.publish_host_port()).await?;
    for (hook, rule, message) in NAMED {
        lab.healthy(&MACHINES).await?;
        let chain = format!("chain c {{ type filter hook {hook} priority -150; {rule}; }}");
        lab.sh(VICTIM, &format!("nft 'table ip fault {{ {chain}; }}'")).await?;
        within_deadline(rule, async || test.is_named(message).await).await?;
        let is_isolated = message.contains("no other");
        test.until_endpoints(if is_isolated { 2 } else { 3 }).await?;
        lab.sh(VICTIM, "nft delete table ip fault").await?;
        test.until_endpoints(3).await?;
    }
    Box::pin(test.follow_mtu()).await?;
    lab.healthy(&MACHINES).await?;
    ensure!(test.containers().await? == test.containers, "containers were restarted");
    Ok(())
}

/// A stopped Docker without its chain looks like one that is about to create it.
async fn chains_are_left_to_a_starting_docker(lab: &Lab) -> Result<()> {
    let nat_has = async |text: &str| {
        lab.sh(VICTIM, &format!("iptables -t nat -S | grep -x -e '{text}'")).await.map(drop)
    };
    let (chain, own_rule) = ("-N DOCKER", "-A POSTROUTING -o qr+ -j ACCEPT");
    // In one transaction, so that no repair comes in between.
    let remove =
        "iptables-save -t nat | grep -v -e DOCKER -e 'POSTROUTING -o qr+' | iptables-restore";
    lab.sh(VICTIM, &format!("pkill -STOP -x dockerd && {remove}")).await?;
    within_deadline("rules without Docker", async || nat_has(own_rule).await).await?;
    ensure!(nat_has(chain).await.is_err(), "the agent created Docker's chain");
    lab.sh(VICTIM, "pkill -CONT -x dockerd").await?;
    within_deadline("Docker's chain", async || nat_has(chain).await).await
}

async fn within_deadline(fault: &str, check: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    let ((), elapsed) = Box::pin(wait_for(fault, DEADLINE, check)).await?;
    println!("{:4.1} s  {fault:.60}", elapsed.as_secs_f32());
    Ok(())
}

struct Test<'a> {
    lab: &'a Lab,
    /// The IDs of the web servers' containers, and their addresses, by machine.
    containers: Vec<String>,
    addresses: Vec<String>,
}

impl<'a> Test<'a> {
    async fn deploy(lab: &'a Lab) -> Result<Self> {
        lab.install(&MACHINES).await?;
        for machine in MACHINES {
            lab.sh(machine, "tar -C /usr -c bin/busybox | docker import - busybox:local").await?;
        }
        let manifest = "tests/e2e/network/network_faults/workload.yaml";
        lab.share(&Path::new(env!("CARGO_MANIFEST_DIR")).join(manifest), "workload.yaml").await?;
        lab.sh("m1", "quorate apply -f /srv/shared/workload.yaml").await?;
        let mut test = Self { lab, containers: Vec::new(), addresses: Vec::new() };
        test.until_endpoints(3).await?;
        test.containers = test.containers().await?;
        let pods = lab.attempt("m1", "quorate get pods -o json").await?.json()?;
        for machine in MACHINES {
            let mut all = pods["items"].as_array().into_iter().flatten();
            let pod = all.find(|pod| pod["spec"]["nodeName"] == machine).context("no pod")?;
            test.addresses.push(pod["status"]["podIP"].as_str().context("no address")?.to_owned());
        }
        Box::pin(wait_for("working pods", DEADLINE, async || test.pods_work().await)).await?;
        Ok(test)
    }

    async fn containers(&self) -> Result<Vec<String>> {
        let mut ids = Vec::new();
        for machine in MACHINES {
            ids.push(self.lab.sh(machine, "docker ps -q --filter name=httpd").await?);
        }
        Ok(ids)
    }

    /// Runs busybox applets in the web server of the machine at `index`.
    async fn in_pod(&self, index: usize, commands: &[String]) -> Result<()> {
        let line =
            Vec::from_iter(commands.iter().map(|one| format!("busybox timeout 1 busybox {one}")));
        let exec = format!("docker exec {} busybox sh -c", self.containers[index]);
        self.lab.sh(MACHINES[index], &format!("{exec} '{}'", line.join(" && "))).await.map(drop)
    }

    /// The victim's pod reaches DNS, a Service, a remote pod and the outside, and is reached.
    async fn pods_work(&self) -> Result<()> {
        let get = |host: &str| format!("wget -q -O /file.copy http://{host}/file");
        let pod = |index: usize| get(&format!("{}:8080", self.addresses[index]));
        let outside = format!("nc {OUTSIDE} {OUTSIDE_PORT} -e busybox true");
        self.in_pod(2, &[get("web"), pod(0), outside]).await?;
        self.in_pod(0, &[pod(2)]).await
    }

    async fn is_named(&self, message: &str) -> Result<()> {
        let status = self.lab.attempt("m1", "quorate status -o json").await?.json()?;
        let mut problems = status["problems"].as_array().into_iter().flatten();
        let names = |text: &str| text.contains(VICTIM) && text.contains(message);
        let is_named = problems.any(|problem| names(&problem.to_string()));
        ensure!(is_named && status["health"] != "healthy", "problems: {}", status["problems"]);
        Ok(())
    }

    async fn until_endpoints(&self, ready: usize) -> Result<()> {
        let check = async || {
            let list = "quorate get endpointslices -l kubernetes.io/service-name=web -o json";
            let slices = self.lab.attempt("m1", list).await?.json()?;
            let endpoints = slices["items"][0]["endpoints"].as_array().into_iter().flatten();
            let found = endpoints.filter(|one| one["conditions"]["ready"] == true).count();
            ensure!(found == ready, "{found} endpoints are ready");
            Ok(())
        };
        Box::pin(wait_for("the Service's endpoints", 4 * DEADLINE, check)).await.map(drop)
    }

    /// Docker can publish a port although its chains were flushed.
    async fn publish_host_port(&self) -> Result<()> {
        let container = "{name: c, image: busybox:local, ports: [{containerPort: 80, hostPort: 81}], \
                         command: [busybox, httpd, -f, -h, /]}";
        let spec = format!("{{nodeName: {VICTIM}, containers: [{container}]}}");
        let pod = format!("{{apiVersion: v1, kind: Pod, metadata: {{name: port}}, spec: {spec}}}");
        self.lab.sh("m1", &format!("quorate apply -f - <<<'{pod}'")).await?;
        self.lab.until("m1", "curl -fsS -m 2 -o /dev/null http://192.0.2.3:81/etc/hosts").await
    }

    /// Running pods follow the machines' MTU.
    async fn follow_mtu(&self) -> Result<()> {
        for machine in MACHINES {
            self.lab.sh(machine, "ip link set eth0 mtu 1400").await?;
        }
        let followed = async || {
            self.in_pod(2, &["grep -qx 1340 /sys/class/net/eth0/mtu".to_owned()]).await?;
            self.pods_work().await
        };
        within_deadline("ip link set eth0 mtu 1400", followed).await
    }
}
