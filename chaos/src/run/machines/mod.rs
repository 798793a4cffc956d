//! Runner for plans with machine faults: three installed machines with real systemd and Docker run
//! the guestbook. The whole plan is one window.

mod clients;
mod guestbook;
mod steps;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use quorate_client::{Client, ClientOptions};
use quorate_testkit::machines::{Lab, SCRIPT};
use quorate_testkit::process;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::logs;
use super::progress::Progress;
use crate::evidence::Evidence;
use crate::history::Clock;
use crate::meter::Meter;
use crate::plan::{MACHINES, Plan};
use crate::report::{self, Report};
use crate::workload::History;
use crate::{interrupt, invariants};
use clients::Clients;
use steps::Steps;

/// Timeout of one attempt, after which the API client tries the next master.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Config {
    pub plan: Plan,
    /// The binary to install; `None`: the one beside this program.
    pub binary: Option<PathBuf>,
    /// Where the report, the evidence and the logs go.
    pub out: PathBuf,
    /// Keep the logs even if the run passes.
    pub keep_logs: bool,
}

/// Runs the plan, checks the invariants and writes the report. The current directory must be the
/// root of the repository.
///
/// # Errors
/// When the machines cannot be created or the report cannot be written. The report has all other
/// failures.
pub async fn run(config: Config) -> Result<Report> {
    let repository = std::env::current_dir()?;
    ensure!(
        repository.join(SCRIPT).is_file(),
        "machine faults need {SCRIPT} and the guestbook example; run this command in the root of \
         Quorate's source tree"
    );
    std::fs::create_dir_all(&config.out)
        .with_context(|| format!("failed to create the directory {}", config.out.display()))?;
    let binary = config.binary.clone().map_or_else(process::binary, Ok)?;
    let interrupted = interrupt::token()?;
    let mut progress = Progress::new(config.plan.steps.len(), None);
    progress.line("preparing the images");
    let lab = Lab::with_package(&repository, &binary)?;
    Box::pin(guestbook::share(&lab, &repository)).await?;
    // The clients' sockets must be in the lab's network, so they get a runtime whose threads are.
    let in_lab = || {
        let run = Box::pin(run_in_lab(&config, &lab, &mut progress, &interrupted));
        Ok(Runtime::new()?.block_on(run))
    };
    let report = tokio::task::block_in_place(|| lab.in_network(None, in_lab));
    progress.end();
    report?
}

async fn run_in_lab(
    config: &Config,
    lab: &Lab,
    progress: &mut Progress,
    interrupted: &CancellationToken,
) -> Result<Report> {
    let names = MACHINES.map(str::to_owned).to_vec();
    let mut report = Report::new(config.plan.clone(), names.clone(), names);
    let mut evidence = Evidence::default();
    let set_up = interrupted.run_until_cancelled(Box::pin(set_up(lab, progress))).await;
    let ended = match set_up.context("interrupted before the first step").flatten() {
        Err(error) => Err(error),
        Ok(client) => {
            let (started, meter) = (Instant::now(), Arc::new(Meter::default()));
            let history = History::new(Clock::start(), Arc::clone(&meter), 0);
            let clients = Clients::start(&client, Arc::clone(&history));
            let mut steps = Steps {
                lab,
                client,
                clients: &clients,
                history,
                progress,
                interrupted,
                evidence: &mut evidence,
                injected: &mut report.faults,
            };
            let ended = Box::pin(steps.run(&config.plan)).await;
            report.leaders = clients.stop(&mut evidence).await;
            report.set_buckets(meter.buckets());
            report.seconds = started.elapsed().as_secs();
            ended
        }
    };
    let journals = save_journals(lab).await?;
    logs::read(&journals, &mut evidence);
    report.add(0, invariants::check(&evidence), ended.err());
    report.interrupted = interrupted.is_cancelled();
    report.write(&config.out, &evidence)?;
    if report.failed() || config.keep_logs {
        report::keep_logs(&journals, &config.out.join("logs"))?;
    }
    Ok(report)
}

async fn set_up(lab: &Lab, progress: &mut Progress) -> Result<Client> {
    progress.line("installing the cluster");
    lab.install(&MACHINES).await.context("failed to install the cluster")?;
    progress.line("starting the guestbooks");
    guestbook::deploy(lab).await.context("failed to start the guestbooks")?;
    let options = ClientOptions { attempt_timeout: ATTEMPT_TIMEOUT, ..ClientOptions::default() };
    Ok(Client::from_cluster_file(&lab.cluster_file(&MACHINES).await?, options)?)
}

/// Writes the journal of each machine that runs to `MACHINE/log` in the directory that it returns.
async fn save_journals(lab: &Lab) -> Result<PathBuf> {
    let dir = lab.scratch.path().join("journals");
    for machine in MACHINES {
        std::fs::create_dir_all(dir.join(machine))?;
        if let Ok(journal) = lab.journal(machine).await {
            std::fs::write(dir.join(machine).join("log"), journal)?;
        }
    }
    Ok(dir)
}
