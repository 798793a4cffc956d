//! Tests of the simulator's binary.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate-simulator");

/// Runs the simulator, checks its exit code, and returns what it printed.
fn simulator(arguments: &str, code: i32) -> Result<String> {
    let output = Command::new(PROGRAM).args(arguments.split_whitespace()).output()?;
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    ensure!(output.status.code() == Some(code), "{arguments}: {}\n{text}", output.status);
    Ok(text)
}

fn prints(arguments: &str, code: i32, parts: &[&str]) -> Result<()> {
    let text = simulator(arguments, code)?;
    ensure!(parts.iter().all(|part| text.contains(part)), "{arguments}: {text}");
    Ok(())
}

/// Seed 125 has found a watch that repeated events after a relist.
#[test]
fn a_seed_that_once_failed_passes_and_repeats_its_run() -> Result<()> {
    let first = simulator("run 125", 0)?;
    for invariant in ["linearizable registers", "watch: ordered", "members agree"] {
        ensure!(first.contains(&format!("held      {invariant}")), "{first}");
    }
    let second = simulator("run 125", 0)?;
    let trace = |text: &str| text.lines().find(|it| it.starts_with("seed 125:")).map(str::to_owned);
    ensure!(trace(&first).is_some() && trace(&first) == trace(&second), "{first}\n{second}");
    Ok(())
}

/// In this seed, power losses undo an addition that a master has listed but never acknowledged.
#[test]
fn a_master_whose_addition_was_lost_is_added_again() -> Result<()> {
    prints("run 701740", 0, &["m4 has joined"])
}

/// Seed 800038 has found a watch that stayed on a master without a leader, and 900034 a writer.
#[test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
fn clients_leave_a_master_without_a_leader() -> Result<()> {
    simulator("run 800038", 0)?;
    prints("run 900034", 0, &["stays cut off from the masters"])
}

/// In this seed, the master that is cut off has the highest leader priority.
#[test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
fn a_watch_leaves_the_preferred_master_without_a_leader() -> Result<()> {
    prints("run 381760002 --zones --only", 0, &["m3 stays cut off from the masters"])
}

/// In this seed, a node restarts while its clock is behind.
#[test]
fn a_restarted_node_displaces_its_old_session() -> Result<()> {
    prints("run 901215", 0, &["Clock { seconds: -600 } on n"])
}

#[test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
fn damaged_masters_repair_themselves() -> Result<()> {
    let campaign = "campaign --damage-only --from 1 --jobs 1 --damages 1 --shrink-runs 0";
    prints(campaign, 0, &["1 seeds", "25 damages"])
}

#[test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
fn lasting_faults_and_latent_damage_are_named() -> Result<()> {
    let parts = [
        "LatentDamage(",
        "held      lasting faults are named (3 checked)",
        "held      tolerance is not overstated",
        "held      no finding is left (5 checked)",
        "held      a calm cluster sends nothing",
    ];
    prints("run 7", 0, &parts)
}

/// An odd seed loses the leader's zone before its other faults.
#[test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
fn a_cluster_survives_a_zone() -> Result<()> {
    let text = simulator("run 1 --zones --only 0-15", 0)?;
    ensure!(text.contains("loses power"), "{text}");
    ensure!(text.matches("has the voters").count() > 1, "no swap: {text}");
    for invariant in ["swaps keep the members", "roles come to rest", "members agree"] {
        ensure!(text.contains(&format!("held      {invariant}")), "{text}");
    }
    Ok(())
}

#[test]
fn errors_name_the_flag_and_value() -> Result<()> {
    let past_the_last_seed = format!("campaign --from {}", u64::MAX);
    let cases: [(&str, &[&str]); 10] = [
        ("campaign --defect none", &["--defect: expected skip-sync", r#"not "none""#]),
        ("run 1 --trace /dev/null/trace", &["error: --trace /dev/null/trace: "]),
        ("run 1 --log openraft=loud", &["error: --log openraft=loud: "]),
        ("campaign --seconds 0", &["invalid value '0'"]),
        ("campaign --count 0", &["invalid value '0'"]),
        ("campaign --timeout 0", &["invalid value '0'"]),
        ("run 1 --timeout 0", &["invalid value '0'"]),
        (&past_the_last_seed, &["no seed ran"]),
        ("run 1 --only 0,1-9999", &["this seed has no fault 9999"]),
        ("run 1 --only 3-1", &["an ascending range"]),
    ];
    cases.into_iter().try_for_each(|(arguments, parts)| prints(arguments, 2, parts))
}

/// Also shows that the largest `--min-faults` is reachable, and that skipped seeds do not count.
#[test]
fn a_timeout_is_explained_and_not_shrunk() -> Result<()> {
    let text = simulator("campaign --from 1 --count 1 --min-faults 200 --timeout 1", 1)?;
    ensure!(text.contains("killed after 1 s; raise --timeout"), "{text}");
    ensure!(text.contains("1 seeds") && !text.contains("shrinking"), "{text}");
    Ok(())
}

#[test]
fn a_campaign_outlives_its_program_file() -> Result<()> {
    let program = Path::new(PROGRAM);
    let directory = tempfile::tempdir_in(program.parent().context("no target directory")?)?;
    let link = directory.path().join("simulator");
    fs::hard_link(program, &link)?;
    let arguments =
        "campaign --from 1 --count 2 --jobs 1 --min-faults 200 --timeout 1 --keep-going";
    let campaign = Command::new(&link).args(arguments.split(' ')).stdout(Stdio::piped()).spawn()?;
    directory.close()?;
    let text = String::from_utf8(campaign.wait_with_output()?.stdout)?;
    ensure!(text.contains("killed after 1 s") && text.contains("2 seeds"), "{text}");
    Ok(())
}

#[test]
fn only_abandoned_directories_are_removed() -> Result<()> {
    let parent = tempfile::tempdir()?;
    let [abandoned, in_use, foreign] = ["quorate-simulator-1-a", "quorate-simulator-1-b", "other"]
        .map(|it| parent.path().join(it));
    for directory in [&abandoned, &in_use, &foreign] {
        fs::create_dir(directory)?;
        fs::write(directory.join("claimed"), "")?;
    }
    let lock = File::open(&in_use)?;
    lock.lock()?;
    simulator(&format!("run 1 --only 9999 --scratch {}", parent.path().display()), 2)?;
    ensure!(!abandoned.exists() && in_use.exists() && foreign.exists());
    ensure!(fs::read_dir(parent.path())?.count() == 2, "the run left its own directory");
    Ok(())
}

/// One job, so that the reported failure is that of the first failing seed, not of the fastest.
/// In some seeds a defect stops the cluster, and the run ends before its history is checked.
#[test]
#[ignore = "searches seeds: run `make suite NAME=slow`"]
fn lost_writes_are_found() -> Result<()> {
    for defect in ["skip-sync", "early-acknowledgement"] {
        let campaign =
            format!("campaign --from 1 --jobs 1 --seconds 600 --shrink-runs 0 --defect {defect}");
        let text = simulator(&campaign, 1)?;
        let is_violated = |invariant: &&str| text.contains(&format!("VIOLATED  {invariant}"));
        ensure!(
            ["no lost acknowledged write", "nothing goes back"].iter().any(is_violated),
            "{text}"
        );
    }
    Ok(())
}

#[test]
#[ignore = "searches seeds: run `make suite NAME=slow`"]
fn a_failure_is_shrunk_to_a_command_that_repeats_it() -> Result<()> {
    let violation = "VIOLATED  deposed leaders decide nothing";
    let campaign = "campaign --from 1 --seconds 600 --shrink-runs 5 --defect ignore-fence";
    let text = simulator(campaign, 1)?;
    let command = text.lines().find_map(|line| line.strip_prefix("To repeat it: "));
    let (_, arguments) = command.and_then(|it| it.split_once(" run ")).context(text.clone())?;
    let repeated = simulator(&format!("run {arguments}"), 1)?;
    ensure!(text.contains(violation) && repeated.contains(violation), "{text}\n{repeated}");
    Ok(())
}
