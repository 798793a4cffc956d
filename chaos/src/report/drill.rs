//! What the report of a drill has beyond that of a run.

use serde::{Deserialize, Serialize};

use super::{MAX_BUCKETS, Report};
use crate::history::Nanos;
use crate::meter::{BUCKET_MS, Bucket, coarser};

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DrillReport {
    /// As in the Events and the audit log.
    pub id: String,
    pub target: String,
    pub passed: bool,
    /// Why a probe was out of its limits, if the pods' history suggests a reason.
    pub cause: Option<Cause>,
    pub probes: Vec<ProbeSeries>,
    /// The number of the target's Ready pods, after each change.
    pub ready_pods: Vec<(Nanos, usize)>,
    /// When the probes started. In a finished report, all times count from then.
    #[serde(skip)]
    started: Nanos,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// One word, for programs.
    pub reason: String,
    pub message: String,
    pub remedy: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ProbeSeries {
    pub name: String,
    /// Failed requests count as `refused`.
    pub buckets: Vec<Bucket>,
}

impl DrillReport {
    #[must_use]
    pub fn new(id: &str, target: String, started: Nanos) -> Self {
        let (probes, ready_pods) = (Vec::new(), Vec::new());
        Self { id: id.to_owned(), target, passed: false, cause: None, probes, ready_pods, started }
    }
}

impl Cause {
    pub(super) fn text(&self) -> String {
        format!("Likely cause ({}): {}.\nRemedy: {}.", self.reason, self.message, self.remedy)
    }
}

impl Report {
    /// Completes the report of a drill, with the buckets of each probe. The time before the probes
    /// started, in which the user read the plan, is cut off.
    pub fn set_drill(
        &mut self,
        mut drill: DrillReport,
        probes: Vec<(String, Vec<Bucket>)>,
        ended: Nanos,
    ) {
        let bucket = BUCKET_MS * 1_000_000;
        let (skipped, length) = (drill.started / bucket, (ended / bucket) as usize + 1);
        let shift = |time: &mut Nanos| *time = time.saturating_sub(skipped * bucket);
        self.faults.iter_mut().flat_map(|it| [&mut it.from, &mut it.until]).for_each(shift);
        self.leaders.iter_mut().flat_map(|it| [&mut it.from, &mut it.until]).for_each(shift);
        drill.ready_pods.iter_mut().map(|(time, _)| time).for_each(shift);
        let mut total = vec![Bucket::default(); length - skipped as usize];
        for (name, mut buckets) in probes {
            buckets.resize(length, Bucket::default());
            let buckets = &buckets[skipped as usize..];
            total.iter_mut().zip(buckets).for_each(|(sum, one)| *sum = sum.and(*one));
            drill.probes.push(ProbeSeries { name, buckets: coarser(buckets, MAX_BUCKETS).0 });
        }
        self.set_buckets(total);
        self.seconds = (ended - drill.started) / 1_000_000_000;
        drill.passed = !self.failed();
        self.drill = Some(drill);
    }

    /// The last lines of a drill's summary.
    pub(super) fn drill_summary(&self, drill: &DrillReport) -> Vec<String> {
        let total = Bucket::total(&self.buckets);
        let mut lines: Vec<String> = drill.cause.iter().map(Cause::text).collect();
        lines.extend(self.error.iter().map(|error| format!("The drill did not complete: {error}")));
        lines.push(format!(
            "{}: {} {} in {} s; including the recovery, {} requests succeeded and {} failed; seed {}",
            if drill.passed { "PASSED" } else { "FAILED" },
            self.happened(),
            if self.happened() == 1 { "fault" } else { "faults" },
            self.seconds,
            total.answered,
            total.refused,
            self.seed
        ));
        lines
    }
}
