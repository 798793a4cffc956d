//! Torn write repair: truncates a partly written last record of a RocksDB write-ahead log (WAL)
//! after a power loss.
//!
//! RocksDB tolerates a last record that is cut short by the end of the file, but not one in which
//! some sectors read as zeros; a disk may persist the file length and the sectors in any order.
//! The log's extent shows whether it may have been acknowledged. Refusing to open the database would keep a
//! cluster down after all its machines lost power at once. So the record is truncated first, as
//! etcd does (`isTornEntry`). Each record is synced before the next is written, so damage followed
//! by a later record is real corruption; it is left in place, for the inspection to find.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

/// Physical records never cross a block boundary (RocksDB's `log_format.h`).
const BLOCK: usize = 32 << 10;
/// Record header: masked CRC-32C of type and payload (4 bytes), length (2), type (1); all
/// little-endian. Recycled WAL files have longer headers, but recycling is disabled.
const HEADER: usize = 7;
/// The disk's unit of atomic writes.
const SECTOR: usize = 512;
/// Physical record types: a whole write, its first fragment and its last fragment.
const FULL: u8 = 1;
const FIRST: u8 = 2;
const LAST: u8 = 4;

/// Truncates a torn record at the end of the newest WAL. The database must not be open.
pub(crate) fn truncate_torn_tail(database: &Path) -> io::Result<()> {
    let Some(path) = newest_log(database)? else { return Ok(()) };
    let bytes = fs::read(&path)?;
    let Some(length) = torn_at(&bytes) else { return Ok(()) };
    tracing::warn!(
        file = %path.display(),
        length,
        was = bytes.len(),
        "truncating a torn write at the end of the WAL (power loss)"
    );
    let file = OpenOptions::new().write(true).open(&path)?;
    file.set_len(length as u64)?;
    file.sync_all()
}

fn newest_log(database: &Path) -> io::Result<Option<PathBuf>> {
    let entries = match fs::read_dir(database) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };
    let mut logs: Vec<(u64, PathBuf)> = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let log = path.extension().is_some_and(|extension| extension == "log");
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        logs.extend(number.filter(|_| log).map(|number| (number, path)));
    }
    Ok(logs.into_iter().max().map(|(_, path)| path))
}

/// The offset of the first bad record, if it has a zeroed sector and belongs to the last write.
fn torn_at(bytes: &[u8]) -> Option<usize> {
    let end_of_data = bytes.iter().rposition(|byte| *byte != 0)? + 1;
    let mut at = 0;
    let bad = loop {
        let room = BLOCK - at % BLOCK;
        if room < HEADER {
            at += room;
            continue;
        }
        // RocksDB ignores zeros after the last record.
        let record = Record::at(bytes, at).filter(|_| at < end_of_data)?;
        if !record.is_intact {
            break record;
        }
        at = record.end;
    };
    // The byte range that this record covers in each sector.
    let end = bad.end.min(bytes.len());
    let mut parts = (at / SECTOR..end.div_ceil(SECTOR))
        .map(|sector| at.max(sector * SECTOR)..end.min((sector + 1) * SECTOR));
    let hole = parts.find(|part| bytes[part.clone()].iter().all(|byte| *byte == 0))?;
    let header_is_there = hole.start >= at + HEADER;
    let later_write = if header_is_there && matches!(bad.kind, FULL | LAST) {
        bad.end < end_of_data
    } else {
        // The end of this write is unknown, so search for the start of a later one.
        let begins = |at: &usize| matches!(bytes.get(at + HEADER - 1), Some(&(FULL | FIRST)));
        let mut candidates = (hole.end..end_of_data).filter(begins);
        candidates.any(|at| Record::at(bytes, at).is_some_and(|record| record.is_intact))
    };
    (!later_write).then_some(at)
}

/// A physical record, as its header describes it.
struct Record {
    kind: u8,
    end: usize,
    is_intact: bool,
}

impl Record {
    fn at(bytes: &[u8], at: usize) -> Option<Self> {
        let [c0, c1, c2, c3, l0, l1, kind] = *bytes.get(at..)?.first_chunk::<HEADER>()?;
        let end = at + HEADER + usize::from(u16::from_le_bytes([l0, l1]));
        // The checksum covers the type and the payload.
        let content = bytes.get(at + HEADER - 1..end).filter(|_| (end - 1) / BLOCK == at / BLOCK);
        let stored = u32::from_le_bytes([c0, c1, c2, c3]);
        let is_intact = content.is_some_and(|content| masked(crc32c::crc32c(content)) == stored);
        Some(Self { kind, end, is_intact })
    }
}

/// A checksum as RocksDB stores it (`crc32c::Mask`).
fn masked(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}

#[cfg(test)]
#[path = "torn_write_test.rs"]
mod tests;
