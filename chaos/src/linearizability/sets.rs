//! Linearizability model of sets with add, remove and read-all. It models listing objects by label.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Model;

/// One set per name.
#[derive(Debug)]
pub struct Sets;

/// Asked of a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetInput {
    Add { set: String, element: u64 },
    Remove { set: String, element: u64 },
    Read { set: String },
}

/// Answered by a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetOutput {
    Done,
    /// It was there already (Add), or was not there (Remove).
    Unchanged,
    Elements(BTreeSet<u64>),
}

impl Model for Sets {
    type Input = SetInput;
    type Output = SetOutput;
    type State = BTreeSet<u64>;
    type Part = String;

    fn part(input: &SetInput) -> String {
        let (SetInput::Add { set, .. } | SetInput::Remove { set, .. } | SetInput::Read { set }) =
            input;
        set.clone()
    }

    fn step(
        state: &BTreeSet<u64>,
        input: &SetInput,
        output: Option<&SetOutput>,
    ) -> Option<BTreeSet<u64>> {
        let mut after = state.clone();
        let changed = match input {
            SetInput::Add { element, .. } => Some(after.insert(*element)),
            SetInput::Remove { element, .. } => Some(after.remove(element)),
            SetInput::Read { .. } => None,
        };
        let fits = output.is_none_or(|output| match output {
            SetOutput::Done => changed == Some(true),
            SetOutput::Unchanged => changed == Some(false),
            SetOutput::Elements(elements) => changed.is_none() && elements == state,
        });
        fits.then_some(after)
    }

    fn reads_only(input: &SetInput) -> bool {
        matches!(input, SetInput::Read { .. })
    }
}
