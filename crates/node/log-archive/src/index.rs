//! The in-memory index. An agent keeps thousands of entries for days, so the index is one allocation
//! with what retention needs and what narrows a query. The rest is read from the files.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;
use std::path::Path;

use prost::Message as _;
use quorate_proto::v1;

use crate::entry::Entry;

const WORD_DIGITS: usize = 16;

/// A container id, which is also the name of the file.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Id {
    /// Docker's 64 hexadecimal digits.
    Hex([u64; 4]),
    Other(Box<str>),
}

impl Id {
    pub fn new(text: &str) -> Self {
        let hex = Self::Hex(std::array::from_fn(|word| {
            let digits = text.get(word * WORD_DIGITS..(word + 1) * WORD_DIGITS);
            u64::from_str_radix(digits.unwrap_or_default(), 16).unwrap_or_default()
        }));
        if hex.text() == text { hex } else { Self::Other(text.into()) }
    }

    pub fn text(&self) -> String {
        match self {
            Self::Hex([a, b, c, d]) => format!("{a:016x}{b:016x}{c:016x}{d:016x}"),
            Self::Other(text) => String::from(&**text),
        }
    }
}

/// Names are hashed. A collision only costs a read, or makes two groups split one share.
#[derive(Clone)]
pub struct Indexed {
    pub id: Id,
    /// The encoded entry, if it has no file.
    unsaved: Option<Box<[u8]>>,
    pub namespace: u64,
    pub workload: u32,
    owner: u32,
    pod: u32,
    pub archived: i64,
    pub ended_millis: i64,
    pub file_size: u32,
    has_content: bool,
}

impl Indexed {
    fn new(entry: &Entry) -> Self {
        Self {
            id: Id::new(&entry.log.id),
            unsaved: None,
            namespace: hash(&entry.namespace),
            workload: hash(&entry.workload) as u32,
            owner: hash(&entry.log.owner) as u32,
            pod: hash(&entry.log.pod) as u32,
            archived: entry.archived,
            ended_millis: entry.log.ended_millis,
            file_size: u32::try_from(entry.file_size()).unwrap_or(u32::MAX),
            has_content: entry.log.size > 0,
        }
    }

    /// Blocks.
    pub fn load(&self, directory: &Path) -> io::Result<Entry> {
        match self.unsaved.as_deref() {
            Some(encoded) => Entry::decode(encoded).map_err(io::Error::other),
            None => Entry::load(&directory.join(self.id.text())),
        }
    }
}

/// Sorted by id.
#[derive(Default)]
pub struct Index(Vec<Indexed>);

impl Index {
    pub fn entries(&self) -> &[Indexed] {
        &self.0
    }

    pub fn has_content(&self, id: &str) -> bool {
        self.search(&Id::new(id)).is_ok_and(|at| self.0[at].has_content)
    }

    /// Adds or replaces an entry that has a file.
    pub fn insert(&mut self, entry: &Entry) {
        self.put(Indexed::new(entry));
    }

    /// Adds an entry that could not be written, unless a file has its log.
    pub fn insert_unsaved(&mut self, entry: &Entry) {
        if !self.has_content(&entry.log.id) {
            let unsaved = Some(entry.encode_to_vec().into_boxed_slice());
            self.put(Indexed { unsaved, ..Indexed::new(entry) });
        }
    }

    fn put(&mut self, one: Indexed) {
        match self.search(&one.id) {
            Ok(at) => self.0[at] = one,
            Err(at) => self.0.insert(at, one),
        }
    }

    pub fn remove(&mut self, id: &str) {
        if let Ok(at) = self.search(&Id::new(id)) {
            self.0.remove(at);
        }
    }

    /// The entries for which [`Entry::matches`] may hold.
    pub fn candidates(&self, wanted: &v1::ArchivedLogsRequest) -> Vec<Indexed> {
        let (id, namespace) = (Id::new(&wanted.id), hash(&wanted.namespace));
        let (pod, owner) = (hash(&wanted.pod) as u32, hash(&wanted.owner) as u32);
        let found = self.0.iter().filter(|one| {
            one.namespace == namespace
                && one.ended_millis >= wanted.since_millis
                && (wanted.id.is_empty() || one.id == id)
                && (wanted.pod.is_empty() || one.pod == pod)
                && (wanted.owner.is_empty() || one.owner == owner || one.workload == owner)
        });
        found.cloned().collect()
    }

    fn search(&self, id: &Id) -> Result<usize, usize> {
        self.0.binary_search_by(|one| one.id.cmp(id))
    }
}

fn hash(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}
