//! Eviction signals, and their thresholds in the syntax of the kubelet's `--eviction-hard`.

use std::fmt;
use std::str::FromStr;

use quorate_objects::quantity::{self, Quantity};

/// 100 %, in the unit of [`Level::Share`].
const WHOLE: u32 = 10_000;

/// An invalid threshold of eviction or image collection.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum ThresholdError {
    #[error("invalid threshold {entry:?}: expected SIGNAL<AMOUNT, like memory.available<100Mi")]
    Syntax { entry: String },
    #[error("unknown signal {name:?}: use one of {known}")]
    UnknownSignal { name: String, known: String },
    #[error("invalid amount {level:?} of {name}: use a quantity, or a percentage below 100%")]
    Amount { level: String, name: String },
    #[error("--image-gc-high-threshold is {high}; use 100 or less")]
    ImageGcHigh { high: u8 },
    #[error(
        "--image-gc-low-threshold ({low}) must be less than --image-gc-high-threshold \
         ({high})"
    )]
    ImageGcLow { low: u8, high: u8 },
}

/// An eviction signal: a resource that a node can run out of. Ordered from most to least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    Memory,
    Pids,
    /// The file system of the agent's data directory.
    NodeBytes,
    /// The file system of the container engine.
    ImageBytes,
    NodeInodes,
    ImageInodes,
}

impl Signal {
    const ALL: [Self; 6] = [
        Self::Memory,
        Self::Pids,
        Self::NodeBytes,
        Self::ImageBytes,
        Self::NodeInodes,
        Self::ImageInodes,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::Pids => "pid.available",
            Self::NodeBytes => "nodefs.available",
            Self::ImageBytes => "imagefs.available",
            Self::NodeInodes => "nodefs.inodesFree",
            Self::ImageInodes => "imagefs.inodesFree",
        }
    }

    /// The resource's name in eviction messages.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Pids => "pids",
            Self::NodeBytes | Self::ImageBytes => "ephemeral-storage",
            Self::NodeInodes | Self::ImageInodes => "inodes",
        }
    }

    pub fn is_disk(self) -> bool {
        !matches!(self, Self::Memory | Self::Pids)
    }

    /// Formats an amount of the resource; bytes are rounded down to KiB.
    pub fn format(self, amount: u64) -> String {
        match self {
            Self::Memory | Self::NodeBytes | Self::ImageBytes => bytes_text(amount / 1024 * 1024),
            Self::Pids | Self::NodeInodes | Self::ImageInodes => amount.to_string(),
        }
    }
}

fn bytes_text(bytes: u64) -> String {
    quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).0
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Amount(u64),
    /// Hundredths of a percent of the capacity.
    Share(u32),
}

impl Level {
    fn parse(text: &str) -> Option<Self> {
        let Some(percent) = text.strip_suffix('%') else {
            return u64::try_from(Quantity::parse(text).ok()?.units()).ok().map(Self::Amount);
        };
        let percent = percent.parse::<f64>().ok().filter(|value| (0.0..100.0).contains(value))?;
        Some(Self::Share((percent * 100.0).round() as u32))
    }

    fn of(self, capacity: u64) -> u64 {
        match self {
            Self::Amount(amount) => amount,
            Self::Share(share) => {
                let amount = u128::from(capacity) * u128::from(share) / u128::from(WHOLE);
                u64::try_from(amount).unwrap_or(capacity)
            }
        }
    }
}

/// Hard eviction thresholds: the minimum of each resource that must stay available, for example
/// `memory.available<100Mi,nodefs.available<10%`. If a signal is listed twice, the smaller amount
/// applies, which caps a percentage. A signal that is not listed never causes an eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Thresholds(Vec<(Signal, Level)>);

impl Default for Thresholds {
    /// The percentages are capped, because 10% of a large disk is far more headroom than needed.
    fn default() -> Self {
        let capped = [
            (Signal::NodeBytes, 10, 2 << 30),
            (Signal::ImageBytes, 15, 2 << 30),
            (Signal::NodeInodes, 5, 50_000),
            (Signal::ImageInodes, 5, 50_000),
            (Signal::Pids, 5, 1000),
        ];
        let mut levels = vec![(Signal::Memory, Level::Amount(100 << 20))];
        for (signal, percent, cap) in capped {
            levels.extend([(signal, Level::Share(percent * 100)), (signal, Level::Amount(cap))]);
        }
        Self(levels)
    }
}

impl Thresholds {
    /// The signal's threshold for the given capacity, or 0 if the signal is not listed.
    pub fn of(&self, signal: Signal, capacity: u64) -> u64 {
        let levels = self.0.iter().filter(|(listed, _)| *listed == signal);
        levels.map(|(_, level)| level.of(capacity)).min().unwrap_or(0)
    }

    /// Bytes of memory that are kept free, and therefore are not allocatable.
    #[must_use]
    pub fn memory_bytes(&self, capacity: i64) -> i64 {
        self.signed(Signal::Memory, capacity)
    }

    /// Bytes of the data directory's disk that are kept free, and therefore are not allocatable.
    #[must_use]
    pub fn disk_bytes(&self, capacity: i64) -> i64 {
        self.signed(Signal::NodeBytes, capacity)
    }

    fn signed(&self, signal: Signal, capacity: i64) -> i64 {
        i64::try_from(self.of(signal, u64::try_from(capacity).unwrap_or(0))).unwrap_or(i64::MAX)
    }
}

impl FromStr for Thresholds {
    type Err = ThresholdError;

    fn from_str(text: &str) -> Result<Self, ThresholdError> {
        let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.map(parse_entry).collect::<Result<_, _>>().map(Self)
    }
}

fn parse_entry(entry: &str) -> Result<(Signal, Level), ThresholdError> {
    let (name, level) =
        entry.split_once('<').ok_or_else(|| ThresholdError::Syntax { entry: entry.to_owned() })?;
    let signal = Signal::ALL.into_iter().find(|signal| signal.name() == name).ok_or_else(|| {
        ThresholdError::UnknownSignal {
            name: name.to_owned(),
            known: Signal::ALL.map(Signal::name).join(", "),
        }
    })?;
    let level = Level::parse(level)
        .ok_or_else(|| ThresholdError::Amount { level: level.to_owned(), name: name.to_owned() })?;
    Ok((signal, level))
}

impl fmt::Display for Thresholds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.0.iter().map(|(signal, level)| match level {
            Level::Amount(amount) => format!("{}<{}", signal.name(), bytes_text(*amount)),
            Level::Share(share) => format!("{}<{}%", signal.name(), f64::from(*share) / 100.0),
        });
        f.write_str(&entries.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
#[path = "thresholds_test.rs"]
mod tests;
