//! Tests of the chaos harness: short runs violate no invariant, and each injected defect is caught.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_test_programs::etcdctl::etcdctl;
use quorate_testkit::process::{self, Output};
use quorate_testkit::{Options, TestCluster};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Command;
use tokio::time::timeout;

use crate::support::ClusterExt as _;

/// Longest time of one run: hosts with Docker daemons of their own take a while to come back.
const LIMIT: Duration = Duration::from_secs(300);

/// Runs the harness; returns what it printed, and its report.
async fn chaos(args: &[&str], defect: Option<&str>) -> Result<(Output, Value)> {
    let folder = tempfile::Builder::new().prefix("quorate-chaos-test-").tempdir()?;
    let out = folder.path().join("out");
    let args = [&["chaos", "run", "--out", path(&out)?][..], args].concat();
    let env: Vec<(&str, &OsStr)> =
        defect.iter().map(|defect| ("QUORATE_DEFECT", OsStr::new(*defect))).collect();
    let output = process::run_within(LIMIT, process::binary()?, &args, &env, None).await?;
    let text = std::fs::read(out.join("report.json")).with_context(|| output.to_string())?;
    Ok((output, serde_json::from_slice(&text)?))
}

fn path(path: &Path) -> Result<&str> {
    path.to_str().context("a path that is no text")
}

/// Outcome and number of things checked of one promise.
fn verdict(report: &Value, name: &str) -> Result<(Value, u64)> {
    let verdicts = report["verdicts"].as_array().context("verdicts")?;
    let verdict = verdicts.iter().find(|verdict| verdict["name"] == name);
    let verdict = verdict.with_context(|| format!("no verdict {name:?}"))?;
    Ok((verdict["outcome"].clone(), verdict["checked"].as_u64().unwrap_or(0)))
}

#[tokio::test]
async fn a_short_run_keeps_every_promise() -> Result<()> {
    let (output, report) = chaos(&["--scenario", "short", "--seed", "1"], None).await?;
    ensure!(output.code == Some(0), "{output}");
    for (name, least) in [
        ("linearizable registers", 200),
        ("linearizable lists of objects", 100),
        ("linearizable appends", 50),
        ("no lost acknowledged write", 100),
        ("watch: reliable", 300),
        ("the past stays", 10),
        ("compaction is exact", 20),
        ("one leader per term", 10),
        ("members agree", 10),
        ("bounded convergence", 5),
        ("no finding is left", 1),
    ] {
        let (outcome, checked) = verdict(&report, name)?;
        ensure!(outcome == "kept" && checked >= least, "{name}: {outcome}, {checked}\n{output}");
    }
    Ok(())
}

/// That these promises were checked, and kept.
fn kept(output: &Output, report: &Value, promises: &[&str]) -> Result<()> {
    for name in promises {
        let (outcome, checked) = verdict(report, name)?;
        ensure!(outcome == "kept" && checked > 0, "{name}: {outcome}, {checked}\n{output}");
    }
    Ok(())
}

/// Runs a scenario: all its faults are carried out, and these promises are kept.
async fn keeps(args: &[&str], faults: usize, promises: &[&str]) -> Result<Value> {
    let (output, report) = chaos(args, None).await?;
    ensure!(output.code == Some(0), "{output}");
    let struck = report["faults"].as_array().context("faults")?;
    let skipped: Vec<_> = struck.iter().filter(|fault| !fault["skipped"].is_null()).collect();
    ensure!(struck.len() == faults && skipped.is_empty(), "{} faults, {skipped:?}", struck.len());
    kept(&output, &report, promises)?;
    Ok(report)
}

/// Masters on disks that lose what was not synced, and masters that are replaced.
#[tokio::test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
async fn power_cuts_and_new_members_keep_every_promise() -> Result<()> {
    for (scenario, faults) in [("power", 3), ("members", 7)] {
        let (output, report) = chaos(&["--scenario", scenario, "--seed", "1"], None).await?;
        ensure!(output.code == Some(0), "{scenario}: {output}");
        let struck = report["faults"].as_array().context("faults")?;
        let happened = struck.iter().filter(|fault| fault["skipped"].is_null()).count();
        ensure!(happened >= faults, "{scenario}: {happened} faults\n{output}");
        let promises = ["no lost acknowledged write", "members agree", "locks are fenced"];
        kept(&output, &report, &promises)?;
        if scenario == "power" {
            let answers = answers_before_each_fault(&report)?;
            ensure!(answers.iter().all(|count| *count >= 20), "{answers:?}\n{output}");
        }
    }
    Ok(())
}

/// For each fault, the number of requests that were answered since the one before was healed.
fn answers_before_each_fault(report: &Value) -> Result<Vec<u64>> {
    let bucket_ns = report["bucketMs"].as_u64().context("bucketMs")? * 1_000_000;
    let buckets = report["buckets"].as_array().context("buckets")?;
    let index = |time: &Value| -> Result<usize> {
        Ok(usize::try_from(time.as_u64().context("a fault's time")? / bucket_ns)?)
    };
    let (mut answers, mut healed) = (Vec::new(), 0);
    for fault in report["faults"].as_array().context("faults")? {
        let between = buckets.iter().take(index(&fault["from"])? + 1).skip(healed);
        answers.push(between.filter_map(|bucket| bucket["answered"].as_u64()).sum());
        healed = index(&fault["until"])?;
    }
    Ok(answers)
}

/// Nodes on hosts of their own, whose Docker daemons die and hang.
#[tokio::test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
async fn daemons_that_die_and_hang_keep_every_promise() -> Result<()> {
    let promises = [
        "no pod on two nodes",
        "no container notices a master's death",
        "no orphan containers",
        "bounded convergence",
    ];
    keeps(&["--scenario", "docker", "--nodes", "2", "--seed", "1"], 8, &promises).await.map(drop)
}

/// TCP, UDP and DNS traffic from a pod continues while agents and masters are restarted and killed.
#[tokio::test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
async fn service_flows_survive_agent_and_master_restarts() -> Result<()> {
    let args = ["--scenario", "network", "--nodes", "2", "--clients", "3", "--seed", "1"];
    keeps(&args, 11, &["service flows survive restarts"]).await.map(drop)
}

#[tokio::test]
#[ignore = "needs an idle machine: run `make suite NAME=unnoticed`"]
async fn ordinary_clients_notice_no_master_failure() -> Result<()> {
    let invariants = [
        "no client notices",
        "writes apply exactly once",
        "proxied watches are intact",
        "pod streams are intact",
    ];
    let args = ["--scenario=unnoticed", "--nodes=1", "--tls", "--clients=3", "--seed=1"];
    keeps(&args, 10, &invariants).await.map(drop)
}

/// A leader that no node reaches, though the other masters hear them: it judges nobody, and gives
/// way to one that hears them.
#[tokio::test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
async fn a_deaf_leader_keeps_every_promise() -> Result<()> {
    let promises = [
        "no container notices a master's death",
        "services serve without masters",
        "bounded convergence",
    ];
    let args = ["--scenario", "deaf", "--nodes", "2", "--seed", "1"];
    let report = keeps(&args, 3, &promises).await?;
    let leaders = report["leaders"].as_array().context("leaders")?.len();
    ensure!(leaders > 1, "nobody gave way");
    Ok(())
}

/// A cluster made by `init` and `join` whose founder comes back empty, and a follower outdated.
#[tokio::test]
#[ignore = "may take minutes: run `make suite NAME=slow`"]
async fn empty_and_older_disks_split_no_installed_cluster() -> Result<()> {
    let promises = ["one cluster per id", "status is truthful", "no lost acknowledged write"];
    keeps(&["--scenario", "founder", "--seed", "1"], 3, &promises).await.map(drop)
}

/// In somebody else's cluster nothing is judged or removed but what the harness has made.
#[tokio::test]
async fn a_running_cluster_keeps_its_own_data() -> Result<()> {
    let options = Options { nodes: 0, insecure: true, ..Options::default() };
    let cluster = TestCluster::start(options).await?;
    let urls = cluster.file()?.urls().join(",");
    let keys = ["guarded/mine", "lock/mine", "transaction/mine"];
    for key in keys {
        etcdctl(&urls, &["put", key, "kept"], None).await?.ok()?;
    }
    let job = "apiVersion: batch/v1\nkind: Job\nmetadata: {name: mine, labels: {chaos: job}}\n\
               spec:\n  suspend: true\n  template:\n    spec:\n      restartPolicy: Never\n      \
               containers: [{name: never, image: 'none:1'}]\n";
    cluster.apply(job).await?;
    let dir = path(cluster.dir())?;
    let args = ["--cluster", dir, "--allow", "processes", "--steps", "1", "--seed", "1"];
    let (output, _) = chaos(&args, None).await?;
    ensure!(output.code == Some(0), "{output}");
    for key in keys {
        let value = etcdctl(&urls, &["get", key, "--print-value-only"], None).await?.ok()?;
        ensure!(value.trim() == "kept", "{key}: {value:?}");
    }
    etcdctl(&urls, &["get", keys[0], "--rev", "1"], None).await?.ok().context("its history")?;
    cluster.ok(&["get", "job", "mine"]).await.map(drop)
}

#[tokio::test]
async fn a_measurement_that_is_ended_leaves_its_figures_and_no_cluster() -> Result<()> {
    // Whatever it starts inherits this.
    let mark = format!("QUORATE_TEST_{}", std::process::id());
    let mut child = Command::new(process::binary()?)
        .args(["chaos", "failover", "--kills", "1000", "--how", "kill", "--no-pods"])
        .env(&mark, "")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut lines = BufReader::new(child.stderr.take().context("stderr")?).lines();
    let mut said = String::new();
    while !said.contains("1/1000") {
        let line = timeout(LIMIT, lines.next_line()).await??;
        said += &line.with_context(|| format!("it has ended: {said}"))?;
    }
    ensure!(processes_with(&mark)? >= 3, "the harness and two masters at least");
    kill(Pid::from_raw(child.id().context("it has ended")?.cast_signed()), Signal::SIGTERM)?;
    let output = timeout(LIMIT, child.wait_with_output()).await??;
    process::has(&String::from_utf8_lossy(&output.stdout), &["SIGKILL", "watch event"])?;
    ensure!(processes_with(&mark)? == 0, "its cluster runs on");
    Ok(())
}

/// How many processes have this variable in their environment.
fn processes_with(variable: &str) -> Result<usize> {
    let all = std::fs::read_dir("/proc")?.flatten();
    let environments = all.filter_map(|process| std::fs::read(process.path().join("environ")).ok());
    let has = |environment: &Vec<u8>| String::from_utf8_lossy(environment).contains(variable);
    Ok(environments.filter(has).count())
}

/// These need a binary with that feature, so `make suite NAME=dist` skips them.
mod fault_injection {
    use super::*;

    /// Clocks that jump by hours and a day.
    #[tokio::test]
    #[ignore = "may take minutes: run `make suite NAME=slow`"]
    async fn clocks_that_jump_keep_every_promise() -> Result<()> {
        let promises = ["no burst of cron runs", "leases live their time", "one leader per term"];
        keeps(&["--scenario", "clocks", "--hollow", "3", "--seed", "1"], 10, &promises)
            .await
            .map(drop)
    }

    /// Runs until the harness has caught the defect: a few times at most, for some defects show only
    /// when something is on its way at the wrong moment.
    async fn is_caught(defect: &str, args: &[&str], by: &str) -> Result<()> {
        let mut last = String::new();
        for seed in ["1", "2", "3"] {
            let args = [args, &["--seed", seed]].concat();
            let (output, report) = chaos(&args, Some(defect)).await?;
            let (outcome, _) = verdict(&report, by)?;
            if output.code == Some(1) && outcome.get("violated").is_some() {
                return Ok(());
            }
            last = format!("{by}: {outcome}\n{output}");
        }
        anyhow::bail!("not caught: {last}")
    }

    #[tokio::test]
    #[ignore = "may take minutes: run `make suite NAME=slow`"]
    async fn an_early_acknowledgement_is_caught() -> Result<()> {
        // Whenever the power fails, something has been acknowledged that is not on a disk yet.
        let plan = ["--scenario", "power"];
        is_caught("early-acknowledgement", &plan, "no lost acknowledged write").await
    }

    #[tokio::test]
    #[ignore = "may take minutes: run `make suite NAME=slow`"]
    async fn a_log_that_is_not_synced_is_caught() -> Result<()> {
        is_caught("skip-sync", &["--scenario", "power"], "no lost acknowledged write").await
    }

    #[tokio::test]
    #[ignore = "may take minutes: run `make suite NAME=slow`"]
    async fn a_damaged_log_that_is_trusted_is_caught() -> Result<()> {
        is_caught("trust-log", &["--scenario", "damage"], "no lost acknowledged write").await
    }

    #[tokio::test]
    #[ignore = "may take minutes: run `make suite NAME=slow`"]
    async fn an_ignored_fence_is_caught() -> Result<()> {
        let plan = ["--scenario", "transfers", "--nodes", "1"];
        is_caught("ignore-fence", &plan, "deposed leaders decide nothing").await
    }
}
