//! Instruction counts: three masters under callgrind, which a busy machine changes little.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_testkit::{TestCluster, process};

use crate::hardware::{Hardware, HardwareOption};
use crate::masters;

/// Without fair scheduling, a busy thread starves the one that sends Raft's heartbeats.
const VALGRIND: [&str; 3] = ["--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes"];
/// The masters are slowed down so much that the default timeouts would cause elections.
const TIMEOUTS: [&str; 3] =
    ["--heartbeat-ms=1000", "--election-ms=10000", "--node-grace-seconds=60"];
/// While valgrind translates their code, the masters can be without a leader for over a minute.
pub const WARM_UP_TIMEOUT: Duration = Duration::from_secs(300);
/// A multiple of the periods of the masters' timers.
const IDLE_WINDOW: Duration = Duration::from_secs(10);
const IDLE_WINDOWS: usize = 4;
const ROLES: [&str; 3] = ["leader", "follower-1", "follower-2"];

/// Controls the counting in the masters of one cluster.
#[derive(Debug)]
pub struct Counter {
    pids: Vec<i32>,
    dumps: PathBuf,
    /// How many dumps each master has written.
    dumped: usize,
    /// Each role's instructions per second without requests, in millions. Empty until the first count.
    idle: Vec<f64>,
}

impl Counter {
    /// Starts three masters of `binary`, at nearly their usual speed until [`Self::instrument`].
    pub async fn start(binary: &Path) -> Result<(TestCluster, Self)> {
        process::run("valgrind", &["--version"], &[], None).await?.ok()?;
        let cluster = masters::start(binary, &mut Hardware::new(HardwareOption::default())).await?;
        let (dumps, program) = (cluster.dir().to_owned(), binary.display().to_string());
        let output = format!("--callgrind-out-file={}/%p", dumps.display());
        for master in cluster.file()?.masters {
            cluster.kill(&master.name).await?;
            let command = cluster.command_of(&master.name)?;
            let mut line = VALGRIND.to_vec();
            line.extend([output.as_str(), program.as_str()]);
            line.extend(command.iter().map(String::as_str));
            line.extend(TIMEOUTS);
            cluster.remember_command(&master.name, line);
            cluster.start_with(&master.name, Path::new("valgrind"))?;
        }
        let counter = Self { pids: masters::pids(&cluster)?, dumps, dumped: 0, idle: Vec::new() };
        cluster.wait_ready().await?;
        Ok((cluster, counter))
    }

    /// Turns the instrumentation on. Warm up afterwards, because valgrind translates all code again.
    pub async fn instrument(&self) -> Result<()> {
        self.send("instrumentation on").await
    }

    /// Counts the instructions that `work` costs each master, in millions, with the leader first. `leader` is its
    /// position in the cluster file. Leaves the profiles in `dir`, under the names that it returns.
    ///
    /// What idle masters execute in the same time is subtracted, because a slower machine runs more timers per request.
    pub async fn count(
        &mut self,
        leader: usize,
        dir: &Path,
        work: impl Future<Output = Result<()>>,
    ) -> Result<Vec<(&'static str, f64)>> {
        if self.idle.is_empty() {
            self.idle = self.measure_idle(leader, &dir.join("idle")).await?;
        }
        let (totals, seconds) = self.profile(leader, dir, work).await?;
        let costs = totals.iter().zip(&self.idle).map(|(total, idle)| total - idle * seconds);
        let mut counts: Vec<_> = ROLES.into_iter().zip(costs).collect();
        counts.push(("three masters", counts.iter().map(|(_, count)| count).sum()));
        Ok(counts)
    }

    /// The instructions per second of all idle masters, in millions, as the first [`Self::count`] measured them.
    pub fn idle_rate(&self) -> f64 {
        self.idle.iter().sum()
    }

    /// Takes each role's quietest window: after the warm-up, the masters replace connections that timed out in it.
    async fn measure_idle(&mut self, leader: usize, dir: &Path) -> Result<Vec<f64>> {
        let mut rates = vec![f64::INFINITY; ROLES.len()];
        for _ in 0..IDLE_WINDOWS {
            let rest = async {
                tokio::time::sleep(IDLE_WINDOW).await;
                Ok(())
            };
            let (totals, seconds) = self.profile(leader, dir, rest).await?;
            for (rate, total) in rates.iter_mut().zip(totals) {
                *rate = rate.min(total / seconds);
            }
        }
        Ok(rates)
    }

    /// Returns all instructions of each role during `work`, in millions, and the seconds that it took.
    async fn profile(
        &mut self,
        leader: usize,
        dir: &Path,
        work: impl Future<Output = Result<()>>,
    ) -> Result<(Vec<f64>, f64)> {
        std::fs::create_dir_all(dir)
            .with_context(|| format!("failed to create {}", dir.display()))?;
        // Both times are taken before a command, so the commands' delays cancel out.
        let start = Instant::now();
        self.send("zero").await?;
        work.await?;
        let seconds = start.elapsed().as_secs_f64();
        self.send("dump").await?;
        self.dumped += 1;
        let mut pids = self.pids.clone();
        pids.swap(0, leader);
        let mut totals = Vec::new();
        for (pid, role) in pids.iter().zip(ROLES) {
            let text = std::fs::read_to_string(self.dumps.join(format!("{pid}.{}", self.dumped)));
            let text = text.context("failed to read callgrind's profile")?;
            std::fs::write(dir.join(role), &text)?;
            let total = text.lines().find_map(|line| line.strip_prefix("totals:"));
            let total: f64 = total.context("the profile has no total")?.trim().parse()?;
            totals.push(total / 1e6);
        }
        Ok((totals, seconds))
    }

    /// Sends a monitor command to each master's callgrind, and waits until it is done.
    async fn send(&self, command: &str) -> Result<()> {
        let send = async |pid| {
            // A master wakes up by itself, so vgdb needs no ptrace.
            let pid = format!("--pid={pid}");
            process::run("vgdb", &["--max-invoke-ms=0", pid.as_str(), command], &[], None)
                .await?
                .ok()
                .map(drop)
        };
        futures::future::try_join_all(self.pids.iter().map(send)).await.map(drop)
    }
}

/// The cluster's own teardown does not recognize masters that run under valgrind.
impl Drop for Counter {
    fn drop(&mut self) {
        for pid in &self.pids {
            let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
        }
    }
}
