//! Disk damage: corrupts one file of a master's data directory. The simulator uses it too.

mod files;
mod tolerance;

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

pub use files::{FileClass, OlderFiles};
pub use tolerance::{FULL_TOLERANCE, has_full_tolerance};

/// The longest range that [`DamageKind::ZeroRange`] overwrites, and the length of a file's tail.
const BLOCK_BYTES: usize = 4096;

/// What happens to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DamageKind {
    /// One bit is flipped.
    Flip,
    /// Up to a block is overwritten with zeros.
    ZeroRange,
    /// The same from some byte to the end.
    ZeroTail,
    /// The same for the whole file.
    ZeroAll,
    /// It is truncated.
    Cut,
    /// It is removed.
    Remove,
    /// It gets the contents that it had earlier.
    Revert,
}

impl DamageKind {
    pub const ALL: [Self; 7] = [
        Self::Flip,
        Self::ZeroRange,
        Self::ZeroTail,
        Self::ZeroAll,
        Self::Cut,
        Self::Remove,
        Self::Revert,
    ];
}

/// A damage that has changed a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    pub kind: DamageKind,
    pub class: FileClass,
    /// The file, relative to the data directory.
    pub path: PathBuf,
    /// Where the damage begins.
    pub offset: usize,
    /// The file's length before the damage.
    pub length: usize,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, path, offset, length, .. } = self;
        write!(f, "{kind:?} {} at byte {offset} of {length}", path.display())
    }
}

/// Damages a file below `data`, whose master may be running. `seed` chooses what `class` and `kind`
/// leave open. Returns `None` if no such damage would change a file.
pub fn inflict(
    data: &Path,
    older: &OlderFiles,
    class: Option<FileClass>,
    kind: Option<DamageKind>,
    seed: u64,
) -> io::Result<Option<Damage>> {
    let random = &mut StdRng::seed_from_u64(seed);
    // Drawn before the files are looked at, so that they depend on the seed alone.
    let mut kinds = kind.map_or(DamageKind::ALL.to_vec(), |kind| vec![kind]);
    let mut classes = class.map_or(FileClass::ALL.to_vec(), |class| vec![class]);
    kinds.shuffle(random);
    classes.shuffle(random);
    let position = Position { share: random.random(), choice: random.random::<u16>().into() };
    let mut files: Vec<_> = files::read_all(data)?.into_iter().collect();
    files.shuffle(random);
    for (&kind, &class) in kinds.iter().flat_map(|kind| classes.iter().map(move |it| (kind, it))) {
        for (path, bytes) in files.iter().filter(|(path, _)| FileClass::of(path) == class) {
            let changed = change(&data.join(path), bytes, older.of(path), kind, position);
            if let Some(offset) = files::unless_gone(changed)?.flatten() {
                let (path, length) = (path.clone(), bytes.len());
                return Ok(Some(Damage { kind, class, path, offset, length }));
            }
        }
    }
    Ok(None)
}

/// Where a file is damaged, whatever its length.
#[derive(Clone, Copy)]
struct Position {
    /// From 0 to 1.
    share: f64,
    /// Chooses the bit, the length of a range, or the older version.
    choice: usize,
}

impl Position {
    /// One in three is in the tail, where damage looks most like a torn write.
    fn offset(self, length: usize) -> usize {
        let span = if self.choice.is_multiple_of(3) { length.min(BLOCK_BYTES) } else { length };
        length - span + (span as f64 * self.share) as usize
    }
}

/// Changes a file in place, so that open descriptors and hard links see it. Returns the offset, or
/// `None` if the file would stay the same.
fn change(
    path: &Path,
    bytes: &[u8],
    older: &[Vec<u8>],
    kind: DamageKind,
    position: Position,
) -> io::Result<Option<usize>> {
    let file = OpenOptions::new().write(true).open(path)?;
    let (offset, choice) = (position.offset(bytes.len()), position.choice);
    let rest = bytes.len() - offset;
    let (offset, patch) = match kind {
        DamageKind::Remove => return fs::remove_file(path).map(|()| Some(0)),
        _ if rest == 0 => return Ok(None),
        DamageKind::Cut => return file.set_len(offset as u64).map(|()| Some(offset)),
        DamageKind::Revert => {
            let different = older.iter().filter(|old| *old != bytes).collect::<Vec<_>>();
            let Some(index) = choice.checked_rem(different.len()) else { return Ok(None) };
            file.write_all_at(different[index], 0)?;
            return file.set_len(different[index].len() as u64).map(|()| Some(0));
        }
        DamageKind::Flip => (offset, vec![bytes[offset] ^ (1 << (choice % 8))]),
        DamageKind::ZeroRange => (offset, vec![0; rest.min(1 + choice % BLOCK_BYTES)]),
        DamageKind::ZeroTail => (offset, vec![0; rest]),
        DamageKind::ZeroAll => (0, vec![0; bytes.len()]),
    };
    if bytes[offset..].starts_with(&patch) {
        return Ok(None);
    }
    file.write_all_at(&patch, offset as u64).map(|()| Some(offset))
}

#[cfg(test)]
#[path = "damage_test.rs"]
mod tests;
