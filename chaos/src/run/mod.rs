//! Test runner: starts a cluster and clients, injects the plan's faults and checks the invariants.
//! A long run is checked in windows of a few steps, which bounds its memory and disk use.

pub mod converge;
mod cron;
mod flows;
mod lasting;
pub mod logs;
pub mod machines;
pub mod observer;
pub mod pods;
pub mod progress;
mod stalls;
mod warm_up;
mod window;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use quorate_testkit::Options;
pub use quorate_testkit::wait_for;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use crate::disk::NameDurability;
use crate::evidence::Evidence;
use crate::history::Clock;
use crate::interrupt;
use crate::invariants;
use crate::meter::Meter;
use crate::plan::{Capabilities, Plan, Step};
use crate::report::{self, Report};
use crate::target::Target;
use progress::Progress;
use window::Window;

#[derive(Debug)]
pub enum Cluster {
    /// One that is started for the purpose.
    Temporary {
        options: Options,
        /// Put the masters' data on disks that can be broken, which keep names like this.
        disks: Option<NameDurability>,
        /// Encrypt pod traffic between nodes before the first fault.
        encrypt_traffic: bool,
    },
    /// One that runs already.
    Running {
        dir: PathBuf,
        /// What may be broken.
        allowed: Capabilities,
    },
}

#[derive(Debug)]
pub struct Config {
    pub cluster: Cluster,
    pub plan: Plan,
    /// No step is begun after this time.
    pub duration: Option<Duration>,
    pub clients: u32,
    /// Steps after which everything is judged and forgotten.
    pub window: usize,
    /// After a violation, go on with a new cluster.
    pub keep_going: bool,
    /// Where report, evidence and (after a violation) logs go.
    pub out: PathBuf,
    /// Keep the logs even when all is well.
    pub keep_logs: bool,
}

/// Runs, judges, and writes the report into `config.out`: anew after each window, so that a run
/// that is killed leaves what it knew. SIGINT and SIGTERM end it early, with a judgement.
///
/// # Errors
/// When the cluster does not start, when nothing of the plan can be broken in it, or when the
/// report cannot be written; not when an invariant is broken: the report says that.
pub async fn run(config: Config) -> Result<Report> {
    std::fs::create_dir_all(&config.out)
        .with_context(|| format!("failed to create the directory {}", config.out.display()))?;
    let interrupted = interrupt::token()?;
    let mut progress = Progress::new(config.plan.steps.len(), config.duration);
    progress.line("starting the cluster");
    let target = start(&config).await?;
    let plan = config.plan.clone().within(&target.capabilities())?;
    for missing in config.plan.missing(&target.capabilities()) {
        progress.line(&format!("skipping the faults that need: {missing}"));
    }
    let mut run = Run {
        random: StdRng::seed_from_u64(plan.seed),
        report: Report::new(plan.clone(), target.masters(), target.nodes.clone()),
        started: Instant::now(),
        clock: Clock::start(),
        meter: Arc::default(),
        seen: Evidence::default(),
        steps_begun: 0,
        progress,
        config,
    };
    let ended = run.windows(target, &plan, &interrupted).await;
    run.progress.end();
    ended?;
    Ok(run.report)
}

async fn start(config: &Config) -> Result<Target> {
    match &config.cluster {
        Cluster::Temporary { options, disks, encrypt_traffic } => {
            let mut options = options.clone();
            options.clocks = true;
            options.environment.push(("QUORATE_LOG".to_owned(), logs::LEVELS.to_owned()));
            let target = Box::pin(Target::start(options, *disks)).await?;
            if *encrypt_traffic {
                target.encrypt_traffic().await?;
            }
            target.create_marker().await?;
            Ok(target)
        }
        Cluster::Running { dir, allowed } => Target::attach(dir, allowed),
    }
}

/// What outlives a window.
struct Run {
    config: Config,
    random: StdRng,
    report: Report,
    started: Instant,
    clock: Clock,
    meter: Arc<Meter>,
    /// What earlier windows know of terms: see [`report::remember`].
    seen: Evidence,
    steps_begun: usize,
    progress: Progress,
}

impl Run {
    /// Has [`Config::duration`] passed?
    fn is_over(&self) -> bool {
        self.config.duration.is_some_and(|duration| self.started.elapsed() >= duration)
    }

    async fn windows(
        &mut self,
        mut target: Target,
        plan: &Plan,
        interrupted: &CancellationToken,
    ) -> Result<()> {
        let size = self.config.window.max(1);
        let count = plan.steps.len().div_ceil(size);
        for (number, steps) in plan.steps.chunks(size).enumerate() {
            let first = number * size;
            let failed = self.window(&target, plan, (number, first), steps, interrupted).await?;
            let last = number + 1 == count || interrupted.is_cancelled() || self.is_over();
            let go_on = self.config.keep_going && target.is_ours();
            if last || failed && !go_on {
                break;
            }
            if failed {
                self.progress.line("continuing with a new cluster");
                drop(target);
                target = start(&self.config).await?;
                self.seen = Evidence::default();
            }
        }
        Ok(())
    }

    /// Runs and judges one window, and writes the report so far. Did it fail?
    async fn window(
        &mut self,
        target: &Target,
        plan: &Plan,
        (number, first): (usize, usize),
        steps: &[Step],
        interrupted: &CancellationToken,
    ) -> Result<bool> {
        let known = self.seen.masters.len();
        let mut window = Window::new(self, target, number);
        window.evidence.masters = std::mem::take(&mut window.run.seen.masters);
        let ended = window.all_steps(steps, first, interrupted).await;
        let Window { mut evidence, injected, .. } = window;
        let dir = target.dir();
        if target.is_ours() {
            logs::read(dir, &mut evidence);
        }
        self.progress.line("checking invariants");
        // It may take seconds, and everything else of this process waits on its own threads.
        let verdicts = tokio::task::block_in_place(|| invariants::check(&evidence));
        let failed = ended.is_err() || invariants::any_violation(&verdicts);
        self.seen.masters = report::remember(&evidence.masters);
        let report = &mut self.report;
        if self.config.duration.is_some() {
            // The plan to repeat is what there was time for.
            report.plan.steps = plan.steps[..self.steps_begun.max(1)].to_vec();
        }
        // What earlier windows have seen is in the report already.
        report.leaders.extend(report::leaders(evidence.masters.get(known..).unwrap_or_default()));
        report.faults.extend(injected);
        report.add(number, verdicts, ended.err());
        report.set_buckets(self.meter.buckets());
        report.seconds = self.started.elapsed().as_secs();
        report.interrupted = interrupted.is_cancelled();
        self.progress.line(&report.line(number));
        report.write(&self.config.out, &evidence)?;
        if failed || self.config.keep_logs {
            let kept = self.keep(number, failed);
            std::fs::create_dir_all(&kept)?;
            if failed && kept != self.config.out {
                std::fs::copy(self.config.out.join("evidence.json"), kept.join("evidence.json"))?;
            }
            report::keep_logs(dir, &kept.join("logs"))?;
        }
        if target.is_ours() {
            report::empty_logs(dir)?;
        }
        Ok(failed)
    }

    /// Where logs and evidence of a window go that must outlive the next one.
    fn keep(&self, number: usize, failed: bool) -> PathBuf {
        let out: &Path = &self.config.out;
        let more = self.config.plan.steps.len() > self.config.window.max(1);
        if failed && more { out.join(format!("window-{}", number + 1)) } else { out.to_owned() }
    }
}
