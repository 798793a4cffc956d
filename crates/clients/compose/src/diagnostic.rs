//! Errors and warnings about a Compose file.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::path::Path;
use std::sync::Arc;

/// How many diagnostics are printed; the rest are counted.
const MAX_PRINTED: usize = 100;
/// A warning that occurs more often than this is printed once, with a count.
const MAX_REPEATS: usize = 3;

/// Where a value was written.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The file, relative to the working directory if it is below it. `None` for a flag.
    pub file: Option<Arc<Path>>,
    /// The line, from 1; 0 means the whole file.
    pub line: usize,
    /// The field, as in `services.web.ports[0]`, or the flag. May be empty.
    pub field: String,
}

impl Location {
    /// The location of a command-line flag or an environment variable.
    pub fn flag(name: &str) -> Self {
        Self { file: None, line: 0, field: name.to_owned() }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(file) = &self.file {
            write!(f, "{}", file.display())?;
            if self.line > 0 {
                write!(f, ":{}", self.line)?;
            }
            if !self.field.is_empty() {
                f.write_str(": ")?;
            }
        }
        f.write_str(&self.field)
    }
}

/// Whether a diagnostic stops the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The application runs, but its data may not be where its author expects, or may not last.
    DataWarning,
    /// The application still runs as its author meant.
    Warning,
    /// The file is invalid, or the application would not run as its author meant.
    Error,
}

/// One problem. Prints as `error: FILE:LINE: FIELD: MESSAGE; REMEDY`, on one line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Diagnostic {
    pub location: Location,
    pub severity: Severity,
    /// What is wrong: lower case, without a full stop.
    pub message: String,
    /// What to do about it: lower case, without a full stop.
    pub remedy: String,
}

impl Diagnostic {
    pub fn error(at: &Location, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            location: at.clone(),
            severity: Severity::Error,
            message: message.into(),
            remedy: remedy.into(),
        }
    }

    pub fn warning(at: &Location, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { severity: Severity::Warning, ..Self::error(at, message, remedy) }
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.severity {
            Severity::DataWarning => "warning: [DATA] ",
            Severity::Warning => "warning: ",
            Severity::Error => "error: ",
        })?;
        let location = self.location.to_string();
        let separator = if location.is_empty() { "" } else { ": " };
        // Keys and values come from the file, and must not control the terminal.
        for c in format!("{location}{separator}{}; {}", self.message, self.remedy).chars() {
            if c.is_control() {
                write!(f, "{}", c.escape_default())?;
            } else {
                f.write_char(c)?;
            }
        }
        Ok(())
    }
}

/// The problems of a project, without duplicates, in the order of file and line.
/// Prints one per line: warnings about data, the other warnings, and then errors.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnostics(std::collections::BTreeSet<Diagnostic>);

impl Diagnostics {
    pub fn push(&mut self, diagnostic: Diagnostic) {
        self.0.insert(diagnostic);
    }

    pub fn error(&mut self, at: &Location, message: impl Into<String>, remedy: impl Into<String>) {
        self.push(Diagnostic::error(at, message, remedy));
    }

    pub fn warning(
        &mut self,
        at: &Location,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        self.push(Diagnostic::warning(at, message, remedy));
    }

    pub fn has_errors(&self) -> bool {
        self.iter().any(|diagnostic| diagnostic.severity == Severity::Error)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The diagnostics, in the order of file and line.
    pub fn iter(&self) -> impl Iterator<Item = &Diagnostic> {
        self.0.iter()
    }
}

impl Extend<Diagnostic> for Diagnostics {
    fn extend<I: IntoIterator<Item = Diagnostic>>(&mut self, diagnostics: I) {
        self.0.extend(diagnostics);
    }
}

impl IntoIterator for Diagnostics {
    type Item = Diagnostic;
    type IntoIter = std::collections::btree_set::IntoIter<Diagnostic>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |severity| self.iter().filter(move |d| d.severity == severity);
        let mut repeats: BTreeMap<_, (usize, &Diagnostic)> = BTreeMap::new();
        for warning in of(Severity::Warning) {
            repeats.entry((&warning.message, &warning.remedy)).or_insert((0, warning)).0 += 1;
        }
        let warnings = of(Severity::Warning).filter_map(|warning| {
            let (count, first) = *repeats.get(&(&warning.message, &warning.remedy))?;
            if count <= MAX_REPEATS {
                return Some(warning.to_string());
            }
            (warning == first).then(|| format!("{warning} (and in {} other places)", count - 1))
        });
        let limited = |mut lines: Vec<String>| {
            if lines.len() > MAX_PRINTED {
                let more = lines.split_off(MAX_PRINTED).len();
                lines.push(format!("and {more} more"));
            }
            lines
        };
        let mut lines = limited(of(Severity::DataWarning).map(ToString::to_string).collect());
        let mut rest = limited(warnings.collect());
        // Errors come last, where the reader looks first, and warnings never crowd them out.
        rest.extend(limited(of(Severity::Error).map(ToString::to_string).collect()));
        if !lines.is_empty() && !rest.is_empty() {
            lines.push(String::new());
        }
        lines.extend(rest);
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for Diagnostics {}
