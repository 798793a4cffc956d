//! What files take on a disk, and what a tar archive will take once the engine has unpacked it.
//!
//! The headers are read by the rules of Go's `archive/tar`, which the engine uses. The `tar` crate
//! differs on the sizes of links and sparse files, and holds extended headers of any size in memory.

use std::io::{self, Write};
use std::iter::Sum;
use std::mem::take;
use std::ops::Add;

const RECORD_BYTES: usize = 512;
const BLOCK_BYTES: u64 = 4096;
/// A file's inode and directory entry.
const ENTRY_BYTES: u64 = 512;
/// Go's limit on an extended header.
const MAX_EXTENSION_BYTES: u64 = 1 << 20;

/// An amount of disk space. Its arithmetic saturates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footprint {
    pub bytes: u64,
    pub inodes: u64,
}

impl Footprint {
    pub const DIRECTORY: Self = Self { bytes: BLOCK_BYTES + ENTRY_BYTES, inodes: 1 };

    #[must_use]
    pub fn of_bytes(bytes: u64) -> Self {
        Self { bytes, inodes: 0 }
    }

    #[must_use]
    pub fn of_file(length: u64) -> Self {
        let blocks = length.div_ceil(BLOCK_BYTES).saturating_mul(BLOCK_BYTES);
        Self { bytes: blocks.saturating_add(ENTRY_BYTES), inodes: 1 }
    }

    #[must_use]
    pub fn times(self, count: u64) -> Self {
        Self { bytes: self.bytes.saturating_mul(count), inodes: self.inodes.saturating_mul(count) }
    }

    /// Combines the bytes, and the inodes.
    #[must_use]
    pub fn zip(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        Self { bytes: combine(self.bytes, other.bytes), inodes: combine(self.inodes, other.inodes) }
    }

    #[must_use]
    pub fn less(self, other: Self) -> Self {
        self.zip(other, u64::saturating_sub)
    }

    #[must_use]
    pub fn exceeds(self, other: Self) -> bool {
        self.bytes > other.bytes || self.inodes > other.inodes
    }
}

impl Add for Footprint {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.zip(other, u64::saturating_add)
    }
}

impl Sum for Footprint {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

#[derive(Clone, Copy, Default)]
enum Expected {
    #[default]
    Header,
    /// The content of an extended header.
    Extension { kind: u8, length: usize },
    /// More of a sparse file's map, which `stored` bytes of data follow.
    SparseMap { stored: u64 },
}

/// What extended headers say of the next entry.
#[derive(Default)]
struct Extended {
    kinds: Vec<u8>,
    paths: Vec<Vec<u8>>,
    stored: Option<u64>,
    sparse_length: u64,
}

/// Measures the tar archive that is written to it. A write fails if the archive is malformed.
#[derive(Default)]
pub struct TarMeter {
    total: Footprint,
    /// Content to pass over before the `expected` part.
    skip: u64,
    expected: Expected,
    buffer: Vec<u8>,
    extended: Extended,
    previous_path: Vec<u8>,
}

impl TarMeter {
    #[must_use]
    pub fn total(&self) -> Footprint {
        self.total
    }

    fn charge(&mut self, more: Footprint) {
        self.total = self.total + more;
    }

    fn header(&mut self, header: &[u8]) -> Option<()> {
        if header.iter().all(|byte| *byte == 0) {
            return Some(());
        }
        let (kind, size) = (header[156], number(&header[124..136])?);
        if b"xgLK".contains(&kind) {
            let seen = &mut self.extended.kinds;
            if size > MAX_EXTENSION_BYTES || seen.iter().any(|it| kind == *it || kind == b'g') {
                return None;
            }
            seen.extend((kind != b'g').then_some(kind));
            self.expected = Expected::Extension { kind, length: usize::try_from(size).ok()? };
            return Some(());
        }
        let Extended { mut paths, stored, mut sparse_length, .. } = take(&mut self.extended);
        let mut own = text(&header[..100]).to_vec();
        if header[345] != 0 {
            own = [text(&header[345..500]), own.as_slice()].join(&b'/');
        }
        // Links, devices, directories and FIFOs have no content, whatever size they state.
        let stored = if (b'1'..=b'6').contains(&kind) { 0 } else { stored.unwrap_or(size) };
        let has_slash = paths.iter().chain([&own]).any(|path| path.ends_with(b"/"));
        if kind == 0 && has_slash && stored > 0 {
            return None;
        }
        if paths.is_empty() {
            paths.push(own);
        }
        for path in paths {
            self.charge_parents(path);
        }
        if kind == b'S' {
            sparse_length = sparse_length.max(number(&header[483..495])?);
        }
        // The engine fills the holes of a sparse file. A directory or a symlink can take a block.
        let least = u64::from(has_slash || b"25".contains(&kind));
        self.charge(Footprint::of_file(stored.max(sparse_length).max(least)));
        self.expect_content(stored, kind == b'S' && header[482] != 0)
    }

    fn expect_content(&mut self, stored: u64, map_continues: bool) -> Option<()> {
        if map_continues {
            self.expected = Expected::SparseMap { stored };
        } else {
            self.skip = stored.checked_next_multiple_of(RECORD_BYTES as u64)?;
        }
        Some(())
    }

    /// The engine also creates the directories that the archive does not list.
    fn charge_parents(&mut self, path: Vec<u8>) {
        let shared =
            parts(&path).zip(parts(&self.previous_path)).take_while(|(a, b)| a == b).count();
        let new = parts(&path).count().saturating_sub(shared + 1);
        self.charge(Footprint::DIRECTORY.times(new as u64));
        self.previous_path = path;
    }

    fn extension(&mut self, kind: u8, mut content: &[u8]) -> Option<()> {
        if kind == b'L' && !text(content).is_empty() {
            self.extended.paths.push(text(content).to_vec());
        }
        let (mut path, mut has_attributes) = (None, false);
        // Each record is "LENGTH KEY=VALUE\n". The last of a key counts, unless it is empty.
        while kind == b'x' && !content.is_empty() {
            let space = content.iter().position(|byte| *byte == b' ')?;
            let length = usize::try_from(decimal(&content[..space])?).ok()?;
            let record = content.get(space + 1..length)?.strip_suffix(b"\n")?;
            let mut halves = record.splitn(2, |byte| *byte == b'=');
            let (key, value) = (halves.next()?, halves.next()?);
            match key {
                b"size" => self.extended.stored = Some(decimal(value)?),
                b"path" => path = (!value.is_empty()).then(|| value.to_vec()),
                b"GNU.sparse.size" | b"GNU.sparse.realsize" => {
                    self.extended.sparse_length = self.extended.sparse_length.max(decimal(value)?);
                }
                b"GNU.sparse.name" => {
                    self.charge(Footprint::DIRECTORY.times(parts(value).count() as u64));
                }
                _ => has_attributes |= key.starts_with(b"SCHILY.xattr."),
            }
            content = &content[length..];
        }
        self.extended.paths.extend(path);
        self.charge(Footprint::of_bytes(BLOCK_BYTES * u64::from(has_attributes)));
        Some(())
    }
}

impl Write for TarMeter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.skip > 0 {
            let skipped = data.len().min(usize::try_from(self.skip).unwrap_or(usize::MAX));
            self.skip -= skipped as u64;
            return Ok(skipped);
        }
        let wanted = match self.expected {
            Expected::Extension { length, .. } => length.next_multiple_of(RECORD_BYTES),
            Expected::Header | Expected::SparseMap { .. } => RECORD_BYTES,
        };
        let taken = data.len().min(wanted - self.buffer.len());
        self.buffer.extend_from_slice(&data[..taken]);
        if self.buffer.len() < wanted {
            return Ok(taken);
        }
        // The engine keeps all headers, to export the layer again.
        self.charge(Footprint::of_bytes(wanted as u64));
        let part = take(&mut self.buffer);
        let read = match take(&mut self.expected) {
            Expected::Header => self.header(&part),
            Expected::Extension { kind, length } => self.extension(kind, &part[..length]),
            Expected::SparseMap { stored } => self.expect_content(stored, part[504] != 0),
        };
        read.ok_or_else(|| io::Error::other("malformed tar header; build the image again"))?;
        if wanted == 0 { self.write(data) } else { Ok(taken) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn parts(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|part| !part.is_empty())
}

fn text(field: &[u8]) -> &[u8] {
    field.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn decimal(digits: &[u8]) -> Option<u64> {
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// A header's number: octal, or binary after the byte 0x80.
fn number(field: &[u8]) -> Option<u64> {
    if let [0x80, binary @ ..] = field {
        return binary
            .iter()
            .try_fold(0_u64, |sum, byte| Some(sum.checked_mul(256)? + u64::from(*byte)));
    }
    let digits = std::str::from_utf8(field).ok()?.trim_matches([' ', '\0']);
    if digits.is_empty() { Some(0) } else { u64::from_str_radix(digits, 8).ok() }
}

#[cfg(test)]
#[path = "footprint_test.rs"]
mod tests;
