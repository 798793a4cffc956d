//! Refill: replaces the damaged parts of a data directory whose databases are closed.
//!
//! Nothing is moved until the peers are known to hold all that those parts held, and the new state is
//! verified. A crash at any step leaves a directory that is intact, or found damaged again.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::RaftLogStorage as _;
use quorate_fs_util::replace_file;
use quorate_store::{MemberId, Term};

use super::fetch::{download, sources};
use super::inspect::{Findings, Part, diagnose};
use super::journal::Journal;
use super::survey::{Surveyor, Verdict};
use crate::disk::files::{PRIVATE_FILE, private_directory};
use crate::disk::identity::DirectoryLock;
use crate::error::RaftStoreError;
use crate::failpoint;
use crate::log::keep_promises;
use crate::membership::epoch::NO_MEMBER;
use crate::options::Options;
use crate::peer::Peers;
use crate::raft::types::{LogId, MemberNode, Vote, log_id};
use crate::recovery::restore::{fill, remove, verify, with_log};
use crate::state::{Depth, verify_state};
use crate::store::storage::blocking;

/// Marker file: the state was replaced, so the member's CORRUPT alarm may be cleared.
pub(super) const REBUILT_MARKER: &str = "rebuilt";
/// Holds the replaced parts, in a numbered directory for each repair.
pub(crate) const SET_ASIDE: &str = "damaged";
const IMAGE: &str = "rebuild.image";
const NEW_STATE: &str = "state.new";

/// Replaces a stopped member's state, and its log if that is damaged, however often it was repaired
/// before and even if it has applied entries that the cluster has lost.
///
/// # Errors
/// If the other members cannot provide the data, in which case nothing is changed.
pub async fn rebuild(options: &Options) -> Result<(), RaftStoreError> {
    options.validate()?;
    let data_dir = &options.data_dir;
    let (_lock, identity) = DirectoryLock::of_master(data_dir)?;
    let mut surveyor = Surveyor::new(&identity, options, identity.connect(options)?);
    if surveyor.is_alone() {
        let reason = "this master has no known peers; start it without --rebuild";
        return Err(RaftStoreError::Fetch(reason.into()));
    }
    let journal = Arc::new(Journal::open(data_dir));
    let (directory, read) = (data_dir.clone(), Arc::clone(&journal));
    let mut findings = blocking(move || diagnose(&directory, &read, usize::MAX)).await?;
    let damage = (!findings.is_intact()).then(|| findings.to_string());
    findings.mark_damaged(data_dir, Part::State, "--rebuild was given")?;
    refill(data_dir, &findings, &mut surveyor).await.map_err(|error| match error {
        RaftStoreError::NoCopy { .. } if damage.is_none() => {
            RaftStoreError::Fetch("none is running with an intact, current state".into())
        }
        error => error,
    })?;
    if journal.recent_repairs() >= options.max_repairs {
        journal.reset()?;
    }
    damage.map_or(Ok(()), |damage| journal.record_success(damage))
}

/// Fails with [`RaftStoreError::NoCopy`] or [`RaftStoreError::Fetch`] if the peers are the obstacle.
pub(crate) async fn refill(
    data_dir: &Path,
    findings: &Findings,
    surveyor: &mut Surveyor,
) -> Result<(), RaftStoreError> {
    let survey = surveyor.survey().await;
    let is_unproven =
        |doubt| matches!(survey.judge(findings.last(), doubt), Verdict::Undecided | Verdict::Lost);
    let (log, state) = (findings.is_damaged(Part::Log), findings.is_damaged(Part::State));
    // An intact state is replaced with its log too, unless it is the newest, so that it is current.
    let needed = findings.log.purged.max(findings.applied);
    let sources = if log || state { sources(&survey, needed) } else { Vec::new() };
    if (log && findings.log.doubt.is_some_and(is_unproven)) || (state && sources.is_empty()) {
        let mut advice = surveyor.restore_advice();
        if !log && findings.log.purged.is_none() {
            advice = format!(
                "its log is complete, so stop it, move state/ and snapshots/ out of {} and start \
                 it, which loses nothing; failing that, {advice}",
                data_dir.display()
            );
        }
        let obstacle = survey.obstacle(findings.log.doubt.and_then(|it| it.certain), &advice);
        return Err(RaftStoreError::NoCopy { damage: findings.to_string(), obstacle });
    }
    let term = stage_state(data_dir, &surveyor.peers, sources, needed).await?;
    let failed = |error| RaftStoreError::io("cannot replace the data in", data_dir, error);
    let aside = next_set_aside(data_dir).map_err(failed)?;
    if log {
        keep_promises(&data_dir.join(Part::Log.name())).map_err(failed)?;
        set_aside(data_dir, Part::Log, &aside).map_err(failed)?;
    }
    // A leader of an earlier term may lack entries of the new state, and must not be followed.
    with_log(data_dir, async |log| match term.filter(|term| *term > log.term()) {
        Some(term) => log.save_vote(&Vote::new(term, NO_MEMBER)).await,
        None => Ok(()),
    })
    .await?;
    failpoint::hit("refill-after-log").map_err(failed)?;
    if term.is_some() || findings.is_damaged(Part::Snapshots) {
        set_aside(data_dir, Part::Snapshots, &aside).map_err(failed)?;
    }
    if term.is_some() {
        set_aside(data_dir, Part::State, &aside).map_err(failed)?;
        failpoint::hit("refill-without-state").map_err(failed)?;
        let state = data_dir.join(Part::State.name());
        std::fs::rename(data_dir.join(NEW_STATE), state).map_err(failed)?;
        replace_file(&data_dir.join(REBUILT_MARKER), b"", PRIVATE_FILE).map_err(failed)?;
    }
    tracing::warn!(reason = %findings, set_aside = %aside.display(), "replaced data from an intact copy");
    Ok(())
}

/// Copies the state of one of `sources` to [`NEW_STATE`], and returns that member's term; `None` if
/// there are no sources.
async fn stage_state(
    data_dir: &Path,
    peers: &Peers,
    sources: Vec<(MemberId, &MemberNode)>,
    needed: Option<LogId>,
) -> Result<Option<Term>, RaftStoreError> {
    let mut reasons = Vec::new();
    for source in sources {
        remove_staged(data_dir)?;
        let (image, new) = (data_dir.join(IMAGE), data_dir.join(NEW_STATE));
        let staged = async {
            let term = download(peers, source, &image).await?;
            blocking(move || load(&image, &new, needed).map(|()| term)).await
        };
        let error = match staged.await {
            Ok(term) => return Ok(Some(term)),
            Err(error) => error,
        };
        remove_staged(data_dir)?;
        match error {
            RaftStoreError::Fetch(reason) | RaftStoreError::Snapshot { reason, .. } => {
                reasons.push(format!("{}: {reason}", source.1.name));
            }
            error => return Err(error),
        }
    }
    if reasons.is_empty() { Ok(None) } else { Err(RaftStoreError::Fetch(reasons.join("; "))) }
}

/// Turns `image` into a database, and reads that back. Blocks.
fn load(image: &Path, database: &Path, needed: Option<LogId>) -> Result<(), RaftStoreError> {
    let info = verify(image)?;
    if Some(log_id(info.term, info.index)) < needed {
        return Err(RaftStoreError::Fetch("it is behind this master".into()));
    }
    fill(image, database, None)?;
    verify_state(database, Depth::Records, &mut |_| {})
        .map_err(|error| RaftStoreError::io("cannot read back", database, error))?;
    remove(image)
}

/// Removes what an interrupted refill has left.
pub(crate) fn remove_staged(data_dir: &Path) -> Result<(), RaftStoreError> {
    [IMAGE, NEW_STATE].iter().try_for_each(|name| remove(&data_dir.join(name)))
}

fn next_set_aside(data_dir: &Path) -> io::Result<PathBuf> {
    let all = data_dir.join(SET_ASIDE);
    private_directory(&all)?;
    let numbers = std::fs::read_dir(&all)?.flatten();
    let last = numbers.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok()).max();
    let next = all.join(last.map_or(1, |last| u64::from(last) + 1).to_string());
    private_directory(&next).map(|()| next)
}

fn set_aside(data_dir: &Path, part: Part, aside: &Path) -> io::Result<()> {
    match std::fs::rename(data_dir.join(part.name()), aside.join(part.name())) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        moved => moved.and_then(|()| File::open(data_dir)?.sync_all()),
    }
}
