//! Linearizability model of registers with compare-and-set on a revision: an object's
//! `resourceVersion`, or an etcd key's mod revision.

use serde::{Deserialize, Serialize};

use super::Model;

/// One register per key.
#[derive(Debug)]
pub struct Registers;

/// What a register holds, and the revision at which it got it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Versioned {
    /// Unique in the whole history.
    pub value: u64,
    /// The store's revision.
    pub revision: u64,
}

/// Asked of a register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegisterInput {
    Read {
        key: String,
    },
    /// Make it, if there is nothing.
    Create {
        key: String,
        value: u64,
    },
    /// Replace what it holds, whatever that is: an object must be there.
    Write {
        key: String,
        value: u64,
    },
    /// Write it if it was last changed at `expected`.
    CompareAndSet {
        key: String,
        /// The revision it must be at.
        expected: u64,
        value: u64,
    },
    Delete {
        key: String,
    },
}

impl RegisterInput {
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Self::Read { key }
            | Self::Create { key, .. }
            | Self::Write { key, .. }
            | Self::CompareAndSet { key, .. }
            | Self::Delete { key } => key,
        }
    }
}

/// Answered by a register.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegisterOutput {
    /// What was read; `None`: there is nothing.
    Found(Option<Versioned>),
    /// Written, at this revision.
    Written(u64),
    /// It was at another revision.
    Mismatch,
    Deleted,
    /// There was nothing to remove or to replace.
    Missing,
}

/// What is known of the revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RevisionIs {
    Known(u64),
    /// Some revision after this one: the writer's answer was lost.
    After(u64),
}

impl Default for RevisionIs {
    fn default() -> Self {
        Self::Known(0)
    }
}

impl RevisionIs {
    fn least(self) -> u64 {
        match self {
            Self::Known(revision) => revision,
            Self::After(revision) => revision + 1,
        }
    }

    /// A revision that the present one is not before. For an unknown one this may be one less
    /// than is known: states that differ by that alone would only multiply the search.
    fn floor(self) -> u64 {
        let (Self::Known(revision) | Self::After(revision)) = self;
        revision
    }

    fn may_be(self, revision: u64) -> bool {
        match self {
            Self::Known(known) => known == revision,
            Self::After(before) => revision > before,
        }
    }
}

/// The register's state. A register that was removed still knows after which revision the next
/// write must come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct RegisterState {
    value: Option<u64>,
    revision: RevisionIs,
}

impl Model for Registers {
    type Input = RegisterInput;
    type Output = RegisterOutput;
    type State = RegisterState;
    type Part = String;

    fn part(input: &RegisterInput) -> String {
        input.key().to_owned()
    }

    fn step(
        state: &RegisterState,
        input: &RegisterInput,
        output: Option<&RegisterOutput>,
    ) -> Option<RegisterState> {
        match input {
            RegisterInput::Read { .. } => state.read(output),
            RegisterInput::Create { value, .. } => state.create(*value, output),
            RegisterInput::Write { value, .. } => state.write(*value, output),
            RegisterInput::CompareAndSet { expected, value, .. } => {
                state.compare_and_set(*expected, *value, output)
            }
            RegisterInput::Delete { .. } => state.delete(output),
        }
    }

    fn reads_only(input: &RegisterInput) -> bool {
        matches!(input, RegisterInput::Read { .. })
    }
}

impl RegisterState {
    fn read(self, output: Option<&RegisterOutput>) -> Option<Self> {
        match output {
            None => Some(self),
            Some(RegisterOutput::Found(None)) => self.value.is_none().then_some(self),
            Some(RegisterOutput::Found(Some(found))) => {
                let fits = self.value == Some(found.value) && self.revision.may_be(found.revision);
                // From now on the revision is known.
                fits.then_some(Self {
                    value: self.value,
                    revision: RevisionIs::Known(found.revision),
                })
            }
            Some(_) => None,
        }
    }

    fn create(self, value: u64, output: Option<&RegisterOutput>) -> Option<Self> {
        match output {
            Some(RegisterOutput::Mismatch) => self.value.is_some().then_some(self),
            _ if self.value.is_none() => self.put(value, output),
            None => Some(self),
            Some(_) => None,
        }
    }

    fn write(self, value: u64, output: Option<&RegisterOutput>) -> Option<Self> {
        match output {
            Some(RegisterOutput::Missing) => self.value.is_none().then_some(self),
            _ if self.value.is_some() => self.put(value, output),
            // Without an answer it may have found nothing.
            None => Some(self),
            Some(_) => None,
        }
    }

    /// The value is there now, at the revision of the answer if there is one.
    fn put(self, value: u64, output: Option<&RegisterOutput>) -> Option<Self> {
        let revision = match output {
            None => RevisionIs::After(self.revision.floor()),
            Some(RegisterOutput::Written(revision)) if *revision > self.revision.least() => {
                RevisionIs::Known(*revision)
            }
            Some(_) => return None,
        };
        Some(Self { value: Some(value), revision })
    }

    fn compare_and_set(
        self,
        expected: u64,
        value: u64,
        output: Option<&RegisterOutput>,
    ) -> Option<Self> {
        let may_match = self.value.is_some() && self.revision.may_be(expected);
        match output {
            // Unknown: carried out where it matches; where it does not, it changes nothing.
            None if may_match => {
                Some(Self { value: Some(value), revision: RevisionIs::After(expected) })
            }
            None => Some(self),
            Some(RegisterOutput::Written(revision)) => (may_match && *revision > expected)
                .then_some(Self { value: Some(value), revision: RevisionIs::Known(*revision) }),
            Some(RegisterOutput::Mismatch) => {
                let must_match =
                    self.value.is_some() && self.revision == RevisionIs::Known(expected);
                (!must_match).then_some(self)
            }
            Some(RegisterOutput::Missing) => self.value.is_none().then_some(self),
            Some(_) => None,
        }
    }

    fn delete(self, output: Option<&RegisterOutput>) -> Option<Self> {
        let removed = Self { value: None, revision: RevisionIs::After(self.revision.floor()) };
        match output {
            None if self.value.is_none() => Some(self),
            None => Some(removed),
            Some(RegisterOutput::Deleted) => self.value.is_some().then_some(removed),
            Some(RegisterOutput::Missing) => self.value.is_none().then_some(self),
            Some(_) => None,
        }
    }
}
