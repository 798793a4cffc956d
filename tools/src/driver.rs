//! What every benchmark shares: common options, clean-up after a signal, and publishing results.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::until_interrupted;

/// The option `--json`.
#[derive(Debug, clap::Args)]
pub struct JsonOption {
    /// File for the results, as JSON
    #[arg(long = "json", value_name = "FILE")]
    pub file: Option<PathBuf>,
}

/// The option `--versus`.
#[derive(Debug, clap::Args)]
pub struct VersusOption {
    /// Also measure this other `quorate` binary, as the column "versus"
    #[arg(long, value_name = "BINARY")]
    versus: Option<PathBuf>,
}

impl VersusOption {
    /// The absolute path of the other binary, if one is named.
    pub fn binary(&self) -> Result<Option<PathBuf>> {
        let Some(path) = &self.versus else { return Ok(None) };
        path.canonicalize().map(Some).with_context(|| format!("--versus {}", path.display()))
    }
}

/// What a benchmark has measured. [`Display`] gives the table.
pub trait Results: Display {
    /// Whether nothing has been measured.
    fn is_empty(&self) -> bool;

    /// A JSON object, to which [`run`] adds `bench` and `processors`.
    fn to_json(&self) -> Value;

    /// An SVG chart, which is written beside the JSON file.
    fn chart(&self) -> Option<String> {
        None
    }
}

/// Runs `measure`, prints the results and writes them to `file`. A failure does not discard what
/// was measured before it. SIGINT and SIGTERM drop the measurement, which removes its clusters.
///
/// # Errors
/// When `measure` fails or is interrupted, or a file cannot be written.
pub async fn run<R: Results>(
    name: &str,
    file: Option<&Path>,
    mut results: R,
    measure: impl AsyncFnOnce(&mut R) -> Result<()>,
) -> Result<()> {
    let start = Instant::now();
    let outcome = until_interrupted(measure(&mut results)).await;
    if results.is_empty() {
        return outcome;
    }
    println!("{}", results.to_string().trim_end());
    println!("\n{:.0} s in total", start.elapsed().as_secs_f64());
    let saved = file.map_or(Ok(()), |file| save(name, file, &results));
    outcome.and(saved)
}

fn save(name: &str, file: &Path, results: &impl Results) -> Result<()> {
    let mut json = results.to_json();
    json["bench"] = name.into();
    json["processors"] = processors().into();
    write(file, &format!("{json:#}\n"))?;
    results.chart().map_or(Ok(()), |chart| write(&file.with_extension("svg"), &chart))
}

fn write(file: &Path, text: &str) -> Result<()> {
    std::fs::write(file, text).with_context(|| format!("failed to write {}", file.display()))?;
    println!("wrote {}", file.display());
    Ok(())
}

/// The number of CPUs, or 0 if it is unknown.
#[must_use]
pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(0, usize::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{Report, Row};

    /// Runs a benchmark that fails after `rows` results.
    async fn fail_after(rows: usize, file: &Path) {
        let measure = async |report: &mut Report| -> Result<()> {
            report.rows.resize_with(rows, || Row::of_delays("Gap".into(), vec![2.0], " s", 4.0));
            anyhow::bail!("the cluster is gone")
        };
        let error = run("test", Some(file), Report::default(), measure).await.unwrap_err();
        assert_eq!(error.to_string(), "the cluster is gone");
    }

    #[tokio::test]
    async fn a_failed_run_keeps_its_results_and_an_empty_one_overwrites_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("results.json");
        fail_after(1, &file).await;
        fail_after(0, &file).await;
        let json: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        assert_eq!(json["bench"], "test");
        assert_eq!(json["results"][0]["result"], 2.0);
    }
}
