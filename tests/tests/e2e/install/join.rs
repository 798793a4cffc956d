//! End-to-end tests of `quorate init` and `quorate join`; each machine has its own network namespace and
//! Docker daemon.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_client::{Client, ClientOptions, ClusterFile};
use quorate_testkit::host::{Host, Hosts};
use quorate_testkit::ports::PortBase;
use quorate_testkit::process::{self, Output};
use quorate_testkit::wait_for;
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;
use tokio::process::Child;

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

/// One machine, with what runs there by what it was told to start.
struct Machine<'h> {
    name: &'static str,
    host: &'h Host,
    folder: PathBuf,
    running: BTreeMap<&'static str, Child>,
    commands: BTreeMap<&'static str, String>,
}

impl Machine<'_> {
    async fn quorate(&self, args: &[&str], input: Option<&str>) -> Result<Output> {
        let cluster = self.folder.join("etc");
        let env = [("QUORATE_CLUSTER", cluster.as_os_str())];
        self.host.run(process::binary()?, args, &env, input).await
    }

    /// `quorate init` or `quorate join`, with files of this machine's own.
    async fn become_part(&self, args: &[&str], name: &str, input: Option<&str>) -> Result<Output> {
        let address = self.host.address().to_string();
        let [config, data] = ["etc", "data"].map(|dir| self.folder.join(dir).display().to_string());
        let place = ["--address", &address, "--name", name, "--no-start"];
        let folders = ["--config-dir", &config, "--data-dir", &data];
        self.quorate(&[args, &place, &folders].concat(), input).await
    }

    /// Takes the commands that were printed, and runs them.
    fn run_all(&mut self, printed: &str) -> Result<()> {
        for line in printed.lines().filter_map(|line| line.strip_prefix("  ")) {
            let daemon = if line.contains(" master ") { "master" } else { "agent" };
            self.commands.insert(daemon, line.to_owned());
            self.run(daemon)?;
        }
        ensure!(!self.commands.is_empty(), "no command in {printed:?}");
        Ok(())
    }

    fn run(&mut self, daemon: &'static str) -> Result<()> {
        let line = self.commands.get(daemon).context("no such command")?;
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.folder.join(format!("{daemon}.log")))?;
        let docker = format!("unix://{}", self.host.socket().display());
        let mut command = self.host.command("sh");
        command.args(["-c", &format!("exec {line}")]).env("DOCKER_HOST", docker);
        command.stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        self.running.insert(daemon, command.spawn()?);
        Ok(())
    }

    async fn kill(&mut self, daemon: &str) -> Result<()> {
        let mut child = self.running.remove(daemon).context("it does not run")?;
        Ok(child.kill().await?)
    }

    fn signal_master(&self, signal: Signal) -> Result<()> {
        let pid = self.running.get("master").and_then(Child::id).context("no master is running")?;
        Ok(kill(Pid::from_raw(pid.try_into()?), signal)?)
    }

    /// Names of the masters with a vote, and of the nodes that are ready, as this machine sees it.
    async fn seen(&self) -> Result<(Vec<String>, Vec<String>)> {
        let members = self.quorate(&["members", "list", "-o", "json"], None).await?.json()?;
        let nodes = self.quorate(&["get", "nodes", "-o", "json"], None).await?.json()?;
        let ready = |node: &&Value| {
            let conditions = node["status"]["conditions"].as_array().cloned().unwrap_or_default();
            conditions.iter().any(|c| c["type"] == "Ready" && c["status"] == "True")
        };
        let names = |of: Vec<&Value>, name: &str| {
            let name = |one: &&Value| one.pointer(name).and_then(Value::as_str).map(str::to_owned);
            let mut names: Vec<String> = of.iter().filter_map(name).collect();
            names.sort();
            names
        };
        let members = members.as_array().context("members")?.iter();
        let nodes = nodes["items"].as_array().context("nodes")?.iter();
        Ok((
            names(members.filter(|member| member["learner"] == false).collect(), "/name"),
            names(nodes.filter(ready).collect(), "/metadata/name"),
        ))
    }

    async fn wait_seen(&self, masters: &[&str], nodes: &[&str]) -> Result<()> {
        let what = format!("{} sees the masters {masters:?} and the nodes {nodes:?}", self.name);
        let seen = wait_for(&what, WAIT_TIMEOUT, async || {
            let seen = self.seen().await?;
            ensure!(seen.0 == masters && seen.1 == nodes, "{seen:?}");
            Ok(())
        });
        seen.await.map(drop).with_context(|| self.logs())
    }

    /// The end of what its daemons have said.
    fn logs(&self) -> String {
        let mut text = String::new();
        for daemon in self.commands.keys() {
            let path = self.folder.join(format!("{daemon}.log"));
            let log = std::fs::read_to_string(path).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(15)..].join("\n");
            text += &format!("--- {daemon} of {}\n{last}\n", self.name);
        }
        text
    }
}

fn machines<'h>(
    hosts: &'h Hosts,
    dir: &Path,
    names: [&'static str; 3],
) -> Result<[Machine<'h>; 3]> {
    let [a, b, c] = names.map(|name| {
        let (host, folder) = (hosts.get(name).context("no such host")?, dir.join(name));
        std::fs::create_dir(&folder)?;
        anyhow::Ok(Machine {
            name,
            host,
            folder,
            running: BTreeMap::new(),
            commands: BTreeMap::new(),
        })
    });
    Ok([a?, b?, c?])
}

/// As in docs/reference/certificates.md; there is no agent on that computer.
fn copy_for_administrator(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to.join("pki"))?;
    for file in ["pki/ca.crt", "pki/admin.crt", "pki/admin.key"] {
        std::fs::copy(from.join(file), to.join(file))?;
    }
    let mut file: Value = serde_json::from_slice(&std::fs::read(from.join("cluster.json"))?)?;
    file["endpoint"] = Value::Null;
    Ok(std::fs::write(to.join("cluster.json"), file.to_string())?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_join_by_a_token_and_outlive_the_first() -> Result<()> {
    let base = PortBase::reserve(0)?;
    let names = ["a", "b", "c"];
    let hosts = Hosts::start(base.number(), &names.map(str::to_owned), &[]).await?;
    let folder = tempfile::tempdir()?;
    let mut machines = machines(&hosts, folder.path(), names)?;
    let [a, b, c] = &mut machines;

    let printed = a.become_part(&["init"], "a", None).await?.ok()?;
    a.run_all(&printed)?;
    // As a script does it: without waiting for the master.
    let for_nodes = a.quorate(&["token", "create", "--role", "node"], None).await?.ok()?;
    let printed = b.become_part(&["join", "-"], "b", Some(&for_nodes)).await?.ok()?;
    b.run_all(&printed)?;
    a.wait_seen(&["a"], &["a", "b"]).await?;
    let again = a.become_part(&["init"], "a", None).await?;
    again.fails_with(&["already belongs to a cluster"])?;

    let for_masters = a.quorate(&["token", "create", "--role", "master"], None).await?.ok()?;
    let copy = folder.path().join("copy");
    copy_for_administrator(&a.folder.join("etc"), &copy)?;
    let by_copy = ["get", "nodes", "--cluster", &copy.display().to_string()].map(str::to_owned);
    let by_copy = by_copy.each_ref().map(String::as_str);

    // Neither kind of token gets the name of a node, and no member is added.
    for token in [&for_nodes, &for_masters] {
        let taken = c.become_part(&["join", token], "b", None).await?;
        taken.fails_with(&["node \"b\" already exists", "quorate delete node b"])?;
    }

    // The same machine as a master, too: here with other files, beside its agent.
    b.folder = folder.path().join("b-master");
    std::fs::create_dir(&b.folder)?;
    let join = ["join", &for_masters, "--no-agent"];
    let printed = b.become_part(&join, "b", None).await?.ok()?;
    b.run_all(&printed)?;
    let printed = c.become_part(&["join", &for_masters], "c", None).await?.ok()?;
    c.run_all(&printed)?;
    c.wait_seen(&["a", "b", "c"], &["a", "b", "c"]).await?;

    let elsewhere = folder.path().join("d").display().to_string();
    a_deleted_token_opens_nothing(a, &for_nodes, &elsewhere).await?;

    // The first machine's agent was told of one master only, and that one is dead. What it has heard
    // since leads it, and whoever works on that machine, to the others.
    for early in ["a", "b"] {
        wait_for("an early agent has heard of all masters", WAIT_TIMEOUT, async || {
            let known =
                std::fs::read_to_string(folder.path().join(early).join("data/agent/masters"))?;
            ensure!(known.lines().count() == 3, "{early}: {known}");
            let stored = folder.path().join(early).join("data/agent/assignments.json");
            let stored: Value = serde_json::from_slice(&std::fs::read(stored)?)?;
            ensure!(stored["incarnation"].is_u64(), "{early} has pinned no incarnation");
            Ok(())
        })
        .await?;
    }
    // So does a copy of cluster.json from when there was one master, once it has been used.
    c.quorate(&by_copy, None).await?.ok()?;
    let for_nodes = a.quorate(&["token", "create", "--role", "node"], None).await?.ok()?;
    a.kill("master").await?;
    a.kill("agent").await?;
    b.wait_seen(&["a", "b", "c"], &["b", "c"]).await?;
    c.quorate(&by_copy, None).await?.ok()?;
    let join = ["join", &for_nodes, "--address", "127.0.0.1", "--name", "d", "--no-start"];
    a.quorate(&[&join[..], &["--config-dir", &elsewhere]].concat(), None).await?.ok()?;
    a.run("agent")?;
    a.wait_seen(&["a", "b", "c"], &["a", "b", "c"]).await?;
    wait_for("a status with the masters' own addresses", WAIT_TIMEOUT, async || {
        let status = a.quorate(&["status", "-o", "json"], None).await?.ok()?;
        ensure!(status.contains("degraded") && !status.contains(":7000"), "{status}");
        Ok(())
    })
    .await?;
    go_on_from(c, a, b).await
}

async fn a_deleted_token_opens_nothing(
    a: &Machine<'_>,
    for_nodes: &str,
    config: &str,
) -> Result<()> {
    let listed = a.quorate(&["token", "list"], None).await?.ok()?;
    let id = listed.lines().find(|line| line.contains("node")).context("no token for nodes")?;
    let id = id.split_whitespace().next().unwrap_or_default();
    a.quorate(&["token", "delete", id], None).await?.ok()?;
    let join = ["join", for_nodes, "--address", "127.0.0.1", "--name", "d", "--no-start"];
    let expired = a.quorate(&[&join[..], &["--config-dir", config]].concat(), None).await?;
    expired.fails_with(&["Unauthorized", "quorate token create"]).map(drop)
}

/// As docs/recovery.md has it under "Most masters are lost"; that of `a` is dead already.
async fn go_on_from<'h>(
    c: &mut Machine<'h>,
    a: &mut Machine<'h>,
    b: &mut Machine<'h>,
) -> Result<()> {
    b.kill("master").await?;
    c.kill("master").await?;
    let data_dir = c.folder.join("data/master").display().to_string();
    c.quorate(&["recover", "--data-dir", &data_dir], None).await?.ok()?;
    c.run("master")?;
    c.wait_seen(&["c"], &["a", "b", "c"]).await?;
    let token = c.quorate(&["token", "create", "--role", "master"], None).await?.ok()?;
    for (machine, name) in [(&mut *a, "a2"), (&mut *b, "b2")] {
        machine.folder.set_file_name(name);
        std::fs::create_dir(&machine.folder)?;
        let printed = machine.become_part(&["join", &token, "--no-agent"], name, None).await?;
        machine.run_all(&printed.ok()?)?;
    }
    c.wait_seen(&["a2", "b2", "c"], &["a", "b", "c"]).await?;
    repair_and_leave(c, b, &token).await
}

/// `join` repairs the machine of the master b2, which then leaves.
async fn repair_and_leave(c: &Machine<'_>, b: &mut Machine<'_>, token: &str) -> Result<()> {
    let join = ["join", token, "--no-agent"];
    let live = c.become_part(&["join", token], "c", None).await?.ok()?;
    ensure!(live.contains("nothing to do"), "{live}");

    b.kill("master").await?;
    let [config, data] = ["etc", "data"].map(|dir| b.folder.join(dir).display().to_string());
    std::fs::remove_dir_all(b.folder.join("data/master"))?;
    let printed = b.become_part(&join, "b2", None).await?.ok()?;
    b.run_all(&printed)?;
    b.wait_seen(&["a2", "b2", "c"], &["a", "b", "c"]).await?;

    b.kill("master").await?;
    let leave = ["leave", "--config-dir", &config, "--data-dir", &data];
    for _ in 0..2 {
        b.quorate(&leave, None).await?.ok()?;
    }
    for gone in ["etc/machine.env", "etc/pki/ca.key", "data/master"] {
        ensure!(!b.folder.join(gone).exists(), "{gone} is still there");
    }
    c.wait_seen(&["a2", "c"], &["a", "b", "c"]).await
}

/// Waits until a master other than `not` responds at the API address, and only its machine has that
/// address. The test process is a client on the LAN, and verifies the master's certificate.
async fn api_holder(machines: &[Machine<'_>], address: &str, not: Option<usize>) -> Result<usize> {
    let tls = ClusterFile::load(&machines[0].folder.join("etc"))?.tls()?;
    let found = wait_for("a master holds the API address", WAIT_TIMEOUT, async || {
        let timeout = Duration::from_secs(1);
        let options = ClientOptions {
            tls: tls.clone(),
            timeout,
            attempt_timeout: timeout,
            ..ClientOptions::default()
        };
        let client = Client::new(vec![format!("https://{address}:7001")], options)?;
        let name = client.statuses().await.remove(0).1?.name;
        for machine in machines {
            let listed = machine.host.command("ip").arg("address").output().await?.stdout;
            let has = String::from_utf8_lossy(&listed).contains(&format!(" {address}/32"));
            ensure!(has == (machine.name == name), "{name} responds; on {}: {has}", machine.name);
        }
        let index = machines.iter().position(|machine| machine.name == name);
        index.filter(|_| index != not).with_context(|| format!("still on {name}"))
    });
    Ok(found.await.with_context(|| machines.iter().map(Machine::logs).collect::<String>())?.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_api_address_stays_on_a_healthy_master() -> Result<()> {
    let base = PortBase::reserve(0)?;
    let names = ["a", "b", "c"];
    let hosts = Hosts::start(base.number(), &names.map(str::to_owned), &[]).await?;
    let folder = tempfile::tempdir()?;
    let mut machines = machines(&hosts, folder.path(), names)?;
    let [x, y, z, _] = hosts.gateway().octets();
    let address = format!("{x}.{y}.{z}.200");

    let [a, b, c] = &mut machines;
    let taken = b.host.address().to_string();
    let refused = a.become_part(&["init", "--api-address", &taken], "a", None).await?;
    refused.fails_with(&["--api-address", "in use by another host"])?;
    let init = ["init", "--api-address", &address, "--no-agent"];
    a.become_part(&init, "a", None).await?.fails_with(&["omit --no-agent"])?;
    let printed = a.become_part(&init[..3], "a", None).await?.ok()?;
    a.run_all(&printed)?;
    let token = a.quorate(&["token", "create", "--role", "master"], None).await?.ok()?;
    for machine in [b, c] {
        let printed = machine.become_part(&["join", &token], machine.name, None).await?.ok()?;
        machine.run_all(&printed)?;
    }
    a.wait_seen(&names, &names).await?;

    for signal in [Signal::SIGKILL, Signal::SIGSTOP, Signal::SIGTERM] {
        let shown = wait_for("status names the holder", WAIT_TIMEOUT, async || {
            let holder = api_holder(&machines, &address, None).await?;
            let status = machines[holder].quorate(&["status"], None).await?.ok()?;
            let line = format!("{address}:7001 (on {})", names[holder]);
            process::has(&status, &[&line, "1 more master can fail"])?;
            Ok(holder)
        });
        let holder = shown.await?.0;
        let mut idle = TcpStream::connect(format!("{address}:7001")).await?;
        machines[holder].signal_master(signal)?;
        api_holder(&machines, &address, Some(holder)).await?;
        let ended = tokio::time::timeout(WAIT_TIMEOUT, idle.read_u8()).await;
        ensure!(matches!(ended, Ok(Err(_))), "an idle connection after {signal}: {ended:?}");
        machines[holder].kill("master").await?;
        machines[holder].run("master")?;
    }
    Ok(())
}
