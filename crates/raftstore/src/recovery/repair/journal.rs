//! The repair journal, `repairs.json`: the sign of damage that the next start must examine, and the
//! recent repairs. Losing it loses no data, because damage is found again.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use quorate_fs_util::replace_file;
use quorate_store::StoreWarning;
use serde::{Deserialize, Serialize};

use crate::disk::checked_json;
use crate::disk::files::{self, PRIVATE_FILE};
use crate::error::RaftStoreError;
use crate::sign::Sign;

pub(crate) const JOURNAL: &str = "repairs.json";
/// For how long an event is counted and reported.
const RECENT_SECONDS: u64 = 24 * 3600;
/// Bounds the file if the same damage is found at every start.
const MAX_REPAIRS: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Content {
    sign: Option<Sign>,
    repairs: Vec<Event>,
    possible_loss: Option<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Event {
    unix_seconds: u64,
    reason: String,
}

impl Event {
    fn now(reason: String) -> Self {
        Self { unix_seconds: quorate_clock::since_epoch().as_secs(), reason }
    }

    /// An event from a clock that was far ahead does not count until that time comes.
    fn is_recent(&self) -> bool {
        quorate_clock::since_epoch().as_secs().abs_diff(self.unix_seconds) < RECENT_SECONDS
    }
}

pub(crate) struct Journal {
    path: PathBuf,
    content: Mutex<Content>,
}

impl Journal {
    /// An unreadable journal is itself a sign of damage.
    pub(crate) fn open(data_dir: &Path) -> Self {
        let path = data_dir.join(JOURNAL);
        let read = files::read(&path).and_then(|bytes| match bytes {
            Some(bytes) => Ok(serde_json::from_value(checked_json::decode(&bytes)?.value)?),
            None => Ok(Content::default()),
        });
        let mut content: Content = read.unwrap_or_else(|error| Content {
            sign: Some(Sign::Unreadable(format!("{JOURNAL}: {error}"))),
            ..Content::default()
        });
        // Release 0.4 also counted attempts.
        content.repairs.retain(|event| !event.reason.starts_with("failed: "));
        Self { path, content: Mutex::new(content) }
    }

    /// Does not hold the lock while it writes, so that a hung disk cannot block `status`.
    fn update(&self, change: impl FnOnce(&mut Content)) -> Result<(), RaftStoreError> {
        let bytes = {
            let mut content = self.content.lock();
            change(&mut content);
            checked_json::encode(&*content)
        };
        let written = bytes.and_then(|bytes| replace_file(&self.path, &bytes, PRIVATE_FILE));
        written.map_err(|error| RaftStoreError::io("cannot write", &self.path, error))
    }

    pub(crate) fn sign(&self) -> Option<Sign> {
        self.content.lock().sign.clone()
    }

    pub(crate) fn set_sign(&self, sign: Option<Sign>) -> Result<(), RaftStoreError> {
        self.update(|content| content.sign = sign)
    }

    /// Counts a completed repair.
    pub(crate) fn record_repair(&self, reason: String) -> Result<(), RaftStoreError> {
        self.update(|Content { repairs, .. }| {
            repairs.retain(Event::is_recent);
            repairs.push(Event::now(reason));
            repairs.drain(..repairs.len().saturating_sub(MAX_REPAIRS));
        })
    }

    /// Counts a repair that has answered the sign of damage.
    pub(crate) fn record_success(&self, reason: String) -> Result<(), RaftStoreError> {
        self.content.lock().sign = None;
        self.record_repair(reason)
    }

    pub(crate) fn record_possible_loss(&self, reason: String) -> Result<(), RaftStoreError> {
        self.update(|content| content.possible_loss = Some(Event::now(reason)))
    }

    pub(crate) fn reset(&self) -> Result<(), RaftStoreError> {
        self.update(|content| *content = Content::default())
    }

    pub(crate) fn recent_repairs(&self) -> usize {
        self.content.lock().repairs.iter().filter(|event| event.is_recent()).count()
    }

    /// What `status` reports.
    pub(crate) fn warnings(&self) -> Vec<(StoreWarning, String)> {
        let (count, content) = (self.recent_repairs(), self.content.lock());
        let repaired = content.repairs.iter().rfind(|event| event.is_recent()).map(|last| {
            let reason = &last.reason;
            let text = format!("data repairs in the last 24 hours: {count} (the last: {reason})");
            (StoreWarning::Repaired, text)
        });
        let loss = content.possible_loss.iter().filter(|event| event.is_recent());
        let loss = loss.map(|event| (StoreWarning::PossibleLoss, event.reason.clone()));
        repaired.into_iter().chain(loss).collect()
    }
}
