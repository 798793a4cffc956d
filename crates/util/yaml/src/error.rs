//! The crate's error: a message with a position.

/// Why a text cannot be read, or a value cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct Error {
    /// Line, from 1.
    pub line: usize,
    /// Column, from 1.
    pub column: usize,
    /// What is wrong, without the position.
    pub message: String,
}

/// A line and a column, both from 1.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub line: usize,
    pub column: usize,
}

impl Position {
    /// The position of the character that follows `text`.
    pub fn after(text: &str) -> Self {
        let last = text.rsplit('\n').next().unwrap_or_default();
        Self { line: text.matches('\n').count() + 1, column: last.chars().count() + 1 }
    }

    pub fn error(self, message: impl Into<String>) -> Error {
        Error { line: self.line, column: self.column, message: message.into() }
    }
}

impl From<libyaml_safer::Mark> for Position {
    fn from(mark: libyaml_safer::Mark) -> Self {
        Self { line: mark.line as usize + 1, column: mark.column as usize + 1 }
    }
}
