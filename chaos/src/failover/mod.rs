//! Failover benchmark: the time from the loss of the leader until clients are served again. Quorate
//! and etcd are measured in one run, with the same client on the same machine.

mod client_probe;
mod pod_probe;
mod probe;
mod system;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::ValueEnum;
use quorate_metrics::percentile;
use quorate_testkit::wait_for;
use rand::RngExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::history::{Clock, Nanos};
use crate::interrupt;
use client_probe::ClientProbe;
use probe::Probe;
use system::System;

/// Timeout of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the probe keeps looking for failed writes after the first response.
const OBSERVATION_PERIOD: Duration = Duration::from_millis(700);
/// How much longer a frozen or cut-off leader stays away. One that returned within the election timeout
/// would count as stalled, and the next fault would not hit a calm cluster.
const SILENCE_EXTENSION: Duration = Duration::from_secs(1);
/// Leader kills before switching to the other binary, because the machine's speed drifts.
const KILLS_PER_ROUND: usize = 5;
/// Names in the figures: the binary under test, the one it is compared with, the main delay.
const QUORATE: &str = "quorate";
const VERSUS: &str = "versus";
const WRITE: &str = "write";

/// How the leader fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FailureMode {
    /// SIGKILL.
    Kill,
    /// SIGTERM: a graceful shutdown.
    Terminate,
    /// A network partition that silently drops all of its packets.
    Cut,
    /// SIGSTOP: the process hangs, and its host still completes TCP handshakes.
    Freeze,
}

impl FailureMode {
    fn name(self) -> &'static str {
        match self {
            Self::Kill => "SIGKILL",
            Self::Terminate => "SIGTERM",
            Self::Cut => "cut off",
            Self::Freeze => "SIGSTOP",
        }
    }

    /// Whether connections stay open, so that clients have to detect the failure themselves.
    fn is_silent(self) -> bool {
        matches!(self, Self::Cut | Self::Freeze)
    }
}

#[derive(Clone, Debug)]
pub struct Options {
    /// How often, per way.
    pub kills: usize,
    /// What happens to the leader.
    pub how: Vec<FailureMode>,
    /// Measure etcd too?
    pub etcd: bool,
    /// Another binary to measure.
    pub versus: Option<PathBuf>,
    /// Measure until the next pod is bound too? Needs hollow nodes.
    pub pods: bool,
}

/// One series: system, what happened, what was waited for, milliseconds in order of time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Series {
    /// `quorate`, `versus` or `etcd`
    pub system: String,
    /// What happened to the leader.
    pub how: FailureMode,
    /// What was waited for.
    pub what: String,
    /// Milliseconds.
    pub millis: Vec<f64>,
}

/// The measurements of a failover benchmark.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Results {
    pub series: Vec<Series>,
    /// Writes that were not acknowledged after an orderly end, by system.
    pub failed_writes: BTreeMap<String, u64>,
}

/// Measures. SIGINT and SIGTERM end it early, with the figures so far.
pub async fn measure(options: &Options) -> Result<Results> {
    let mut results = Results::default();
    let interrupted = interrupt::token()?;
    // One for all probes: the name of a pod that an earlier one left says when it was created.
    let clock = Clock::start();
    for how in options.how.iter().take_while(|_| !interrupted.is_cancelled()) {
        let links = *how == FailureMode::Cut;
        let mut systems = vec![System::quorate(None, links, options.pods).await?];
        if options.versus.is_some() {
            systems.push(System::quorate(options.versus.clone(), links, options.pods).await?);
        }
        let all: Vec<usize> = (1..=options.kills).collect();
        let round = |kills| Round { how: *how, kills, of: options.kills, clock };
        for kills in all.chunks(if systems.len() > 1 { KILLS_PER_ROUND } else { all.len().max(1) })
        {
            for system in &mut systems {
                series(system, round(kills), &mut results, &interrupted).await?;
            }
        }
        drop(systems);
        if options.etcd && !interrupted.is_cancelled() {
            series(&mut System::etcd(links).await?, round(&all), &mut results, &interrupted)
                .await?;
        }
    }
    Ok(results)
}

/// Consecutive kills of one system's leader.
#[derive(Clone, Copy)]
struct Round<'a> {
    how: FailureMode,
    /// Their numbers.
    kills: &'a [usize],
    /// The number of the very last.
    of: usize,
    clock: Clock,
}

async fn series(
    system: &mut System,
    Round { how, kills, of, clock }: Round<'_>,
    results: &mut Results,
    interrupted: &CancellationToken,
) -> Result<()> {
    let probe = Probe::start(system, clock).await?;
    for number in kills.iter().take_while(|_| !interrupted.is_cancelled()) {
        system.wait_ready().await?;
        let clients = match system.target().filter(|_| how.is_silent()) {
            Some(target) => Some(ClientProbe::start(target, clock).await?),
            None => None,
        };
        // Not always at the same moment of the heartbeat's interval.
        let pause = rand::rng().random_range(300..900);
        sleep(Duration::from_millis(pause)).await;
        let leader = system.leader().await?;
        let moment = probe.begin();
        system.inject(&leader, how)?;
        let what = format!("{} after {} of {leader}", system.name(), how.name());
        let (seen, _) = wait_for(&what, WAIT_TIMEOUT, async || {
            probe.seen(moment).context("clients are not served yet")
        })
        .await?;
        if let Some(clients) = clients {
            let (delays, _) = wait_for(&what, WAIT_TIMEOUT, async || {
                clients.seen(moment).context("a client with default options is not served yet")
            })
            .await?;
            for (what, nanos) in delays {
                results.add(system.name(), how, what, millis(nanos));
            }
        }
        sleep(OBSERVATION_PERIOD).await;
        let (gap, failed) = probe.aftermath(moment);
        let delays = [
            ("bound pod", seen.bound),
            ("gap between writes", Some(gap)),
            ("watch event", Some(seen.event)),
            (WRITE, Some(seen.write)),
        ];
        for (what, nanos) in delays {
            nanos
                .into_iter()
                .for_each(|nanos| results.add(system.name(), how, what, millis(nanos)));
        }
        if how == FailureMode::Terminate {
            let count = results.failed_writes.entry(system.name().to_owned()).or_default();
            *count += failed.len() as u64;
            failed.iter().for_each(|why| eprintln!("  a write failed: {why}"));
        }
        eprintln!(
            "{} {} {number}/{of}: write {:.0} ms, event {:.0} ms{}, gap {:.0} ms, {} failed",
            system.name(),
            how.name(),
            millis(seen.write),
            millis(seen.event),
            seen.bound.map(|b| format!(", bound pod {:.0} ms", millis(b))).unwrap_or_default(),
            millis(gap),
            failed.len()
        );
        if how.is_silent() {
            sleep(SILENCE_EXTENSION).await;
        }
        system.heal(&leader, how).await?;
    }
    probe.stop().await;
    Ok(())
}

fn millis(nanos: Nanos) -> f64 {
    nanos as f64 / 1e6
}

impl Results {
    fn find(&self, system: &str, how: FailureMode, what: &str) -> Option<usize> {
        self.series.iter().position(|s| s.system == system && s.how == how && s.what == what)
    }

    fn add(&mut self, system: &str, how: FailureMode, what: &str, millis: f64) {
        match self.find(system, how, what) {
            Some(at) => self.series[at].millis.push(millis),
            None => {
                let (system, what) = (system.to_owned(), what.to_owned());
                self.series.push(Series { system, how, what, millis: vec![millis] });
            }
        }
    }

    /// Median milliseconds until the next write, of the binary under test and of the other one.
    #[must_use]
    pub fn ratios(&self) -> Vec<(FailureMode, f64, f64)> {
        let median = |system, how| {
            Some(percentile(&self.series[self.find(system, how, WRITE)?].millis, 0.5))
        };
        let both = |how| Some((how, median(QUORATE, how)?, median(VERSUS, how)?));
        FailureMode::value_variants().iter().copied().filter_map(both).collect()
    }

    #[must_use]
    pub fn table(&self) -> String {
        let mut text = format!(
            "{:<8} {:<8} {:<20} {:>4} {:>8} {:>8} {:>8} {:>8}\n",
            "system", "leader", "until the next", "n", "p50 ms", "p95 ms", "p99 ms", "max ms"
        );
        for series in &self.series {
            let [p50, p95, p99, max] =
                [0.5, 0.95, 0.99, 1.0].map(|share| percentile(&series.millis, share));
            let _ = writeln!(
                text,
                "{:<8} {:<8} {:<20} {:>4} {p50:>8.0} {p95:>8.0} {p99:>8.0} {max:>8.0}",
                series.system,
                series.how.name(),
                series.what,
                series.millis.len()
            );
        }
        for (system, failed) in &self.failed_writes {
            let _ = writeln!(text, "{system}: {failed} writes failed around SIGTERM");
        }
        for (how, own, other) in self.ratios() {
            let _ = writeln!(
                text,
                "{} to next write: median {own:.1} ms versus {other:.1} ms, ratio {:.2}",
                how.name(),
                own / other
            );
        }
        text
    }
}

#[cfg(test)]
#[path = "failover_test.rs"]
mod tests;
