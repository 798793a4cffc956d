//! Shrinking: the search for fewer faults that violate the same invariant.

use anyhow::{Context as _, Result};

use super::child;
use crate::Common;
use crate::report::Report;

/// Shrinks a failure, and prints its timeline and the command that repeats it.
pub(super) fn explain(mut failure: Report, max_runs: usize, common: &Common) -> Result<()> {
    let seed = failure.seed;
    let invariant = failure.violations.first().context("nothing to shrink")?.invariant.clone();
    let plan = common.plan(seed);
    let mut faults: Vec<usize> = plan.fault_numbers().collect();
    let all = faults.len();
    println!("shrinking seed {seed}, which plans {all} faults");
    // Leaves out ever smaller runs of faults, from the end, as long as the same invariant is violated.
    let (mut size, mut runs, mut remark) = (all, 0, "");
    'search: while size > 0 {
        let mut end = faults.len();
        while end > 0 {
            if runs == max_runs {
                remark = "; stopped at --shrink-runs";
                break 'search;
            }
            let start = end.saturating_sub(size);
            let fewer = [&faults[..start], &faults[end..]].concat();
            let report = child::run(child::arguments(seed, Some(&fewer), common), seed, common)?;
            (end, runs) = (start, runs + 1);
            println!("attempt {runs}: {} faults, {}", fewer.len(), report.verdict());
            if report.violates(&invariant) {
                (faults, failure) = (fewer, report);
            }
        }
        size /= 2;
    }
    println!("shrank from {all} to {} faults in {runs} runs{remark}", faults.len());
    failure.print(&plan);
    let program = std::env::current_exe()?;
    let only = (faults.len() < all).then_some(&faults[..]);
    let arguments = child::arguments(seed, only, common).join(" ");
    println!("To repeat it: {} {arguments}", program.display());
    Ok(())
}
