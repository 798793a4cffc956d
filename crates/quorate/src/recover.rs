//! `quorate recover`: disaster recovery from one surviving master after a loss of quorum.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use nix::unistd::{Uid, setgid, setuid};
use quorate_raftstore::Survivor;

/// Makes a surviving master the only member of its cluster.
#[derive(clap::Args, Debug)]
pub struct RecoverArgs {
    /// Data directory of the master; all masters of its cluster must be stopped
    #[arg(long, value_name = "DIR", default_value = "/var/lib/quorate/master")]
    data_dir: PathBuf,
    /// Change nothing; print how far this master's log goes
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
        println!("masters that would be removed, with any writes that only they have: {lost}");
        println!(
            "if several masters survive, recover the one with the highest term, then the highest index"
        );
    } else {
        println!("removed masters: {lost}");
        println!("start {name}, then add new masters: quorate token create --role master");
    }
    Ok(())
}

/// The master could not open files that root has made in its directory.
fn become_owner(directory: &Path) -> anyhow::Result<()> {
    let owner = std::fs::metadata(directory.join("identity.json"))
        .context("cannot read identity.json; is this a master's data directory?")?;
    if Uid::effective().is_root() {
        setgid(owner.gid().into())?;
        setuid(owner.uid().into())?;
    }
    Ok(())
}
