//! `quorate recover`: the cluster goes on from the one master that is left.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use nix::unistd::{Uid, setgid, setuid};
use quorate_raftstore::Survivor;

/// Which master is left.
#[derive(clap::Args, Debug)]
pub struct RecoverArgs {
    /// Data directory of the master; it must not run, nor may any other master of its cluster
    #[arg(long, value_name = "DIR", default_value = "/var/lib/quorate/master")]
    data_dir: PathBuf,
    /// Only check, and say how much this master has
    #[arg(long)]
    dry_run: bool,
}

/// Recovers, and says what is to be done next.
///
/// # Errors
/// Why not, in words for an operator.
pub async fn run(args: RecoverArgs) -> anyhow::Result<()> {
    let RecoverArgs { data_dir, dry_run } = args;
    become_owner(&data_dir).with_context(|| format!("--data-dir {}", data_dir.display()))?;
    let Survivor { name, term, index, lost } =
        quorate_raftstore::recover(&data_dir, dry_run).await?;
    let lost = if lost.is_empty() { "none".to_owned() } else { lost.join(", ") };
    println!("{name} has the log up to term {term}, index {index}");
    if dry_run {
        println!("masters that would be given up, with whatever only they have: {lost}");
        println!("of several that are left, recover that with the highest term, and then index");
    } else {
        println!("masters that are given up: {lost}");
        println!("start {name}, then let new ones join: quorate token create --role master");
    }
    Ok(())
}

/// The master could not open files that root has made in its directory.
fn become_owner(directory: &Path) -> anyhow::Result<()> {
    let owner = std::fs::metadata(directory.join("identity.json"))
        .context("no master's identity.json can be read there")?;
    if Uid::effective().is_root() {
        setgid(owner.gid().into())?;
        setuid(owner.uid().into())?;
    }
    Ok(())
}
