//! The state of one load: files, diagnostics and the memory budget.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Component, Path, PathBuf};

use quorate_yaml::{Dialect, Node};

use super::{Options, Result};
use crate::{Diagnostic, Diagnostics, FileKind, Files, Location, Severity};

/// The largest Compose file or environment file.
const MAX_FILE_BYTES: usize = 4 << 20;
/// What a project may take once aliases, variables, `extends` and `include` are expanded.
const MAX_PROJECT_BYTES: usize = 64 << 20;
/// What opening a file is charged, so that the number of files is limited too.
const BYTES_PER_FILE: usize = 4 << 10;
/// The file name that stands for standard input.
pub const STDIN: &str = "-";

/// A YAML document and the file that it came from.
pub struct Document {
    /// The absolute path, or [`STDIN`].
    pub path: PathBuf,
    /// The file as diagnostics name it.
    pub file: Location,
    pub root: Node,
}

/// Reads files within the limits, and collects diagnostics.
pub struct Reader<'a> {
    pub options: &'a Options,
    files: &'a dyn Files,
    diagnostics: RefCell<Diagnostics>,
    spent: Cell<usize>,
}

impl<'a> Reader<'a> {
    pub fn new(options: &'a Options, files: &'a dyn Files) -> Self {
        Self { options, files, diagnostics: RefCell::default(), spent: Cell::new(0) }
    }

    pub fn report(&self, diagnostic: Diagnostic) {
        // Running out of budget fails the load at the next `spend` or in `finish`.
        let size = diagnostic.location.field.len() + diagnostic.message.len();
        if self.spend(size_of::<Diagnostic>() + size).is_ok() {
            self.diagnostics.borrow_mut().push(diagnostic);
        }
    }

    pub fn error(&self, at: &Location, message: impl Into<String>, remedy: impl Into<String>) {
        self.report(Diagnostic::error(at, message, remedy));
    }

    pub fn warning(&self, at: &Location, message: impl Into<String>, remedy: impl Into<String>) {
        self.report(Diagnostic::warning(at, message, remedy));
    }

    /// Records an error, so that loading can go on and find more.
    pub fn recover<T>(&self, result: Result<T>) -> Option<T> {
        result.map_err(|error| self.report(error)).ok()
    }

    /// Fails if an error has been recorded.
    pub fn checkpoint(&self) -> Result<()> {
        let diagnostics = self.diagnostics.borrow();
        let error = diagnostics.iter().find(|diagnostic| diagnostic.severity == Severity::Error);
        error.cloned().map_or(Ok(()), Err)
    }

    /// The result with the warnings, or everything that was reported.
    pub fn finish<T>(&self, result: Result<T>) -> Result<(T, Diagnostics), Diagnostics> {
        let mut diagnostics = self.diagnostics.take();
        match self.spend(0).and(result) {
            Ok(value) if !diagnostics.has_errors() => Ok((value, diagnostics)),
            result => {
                diagnostics.extend(result.err());
                Err(diagnostics)
            }
        }
    }

    /// Charges memory to the project's budget.
    pub fn spend(&self, bytes: usize) -> Result<()> {
        self.spent.set(self.spent.get().saturating_add(bytes));
        if self.spent.get() <= MAX_PROJECT_BYTES {
            return Ok(());
        }
        Err(Diagnostic::error(
            &Location::default(),
            format!("the project expands to more than {} MiB", MAX_PROJECT_BYTES >> 20),
            "split it, or repeat less through aliases, variables, `extends` and `include`",
        ))
    }

    /// The type of what is at `path`, if anything is.
    pub fn kind(&self, path: &Path) -> Option<FileKind> {
        self.files.metadata(path).ok().map(|metadata| metadata.kind)
    }

    /// Whether `path` is certainly absent, as opposed to present or inaccessible.
    pub fn is_missing(&self, path: &Path) -> bool {
        self.files.metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// The location of a whole file.
    pub fn locate(&self, path: &Path) -> Location {
        let name = match path.strip_prefix(&self.options.working_directory) {
            _ if path == Path::new(STDIN) => Path::new("<stdin>"),
            Ok(relative) if !relative.as_os_str().is_empty() => relative,
            _ => path,
        };
        Location { file: Some(name.into()), ..Location::default() }
    }

    /// The text of the file that the value at `named_at` names.
    pub fn text(&self, path: &Path, named_at: &Location) -> Result<String> {
        let file = self.locate(path);
        let bytes = match &self.options.stdin {
            Some(bytes) if path == Path::new(STDIN) && bytes.len() > MAX_FILE_BYTES => {
                Err(io::ErrorKind::FileTooLarge.into())
            }
            Some(bytes) if path == Path::new(STDIN) => Ok(bytes.clone()),
            _ => self.files.read(path, MAX_FILE_BYTES as u64),
        };
        let bytes = bytes.map_err(|error| {
            let (message, remedy) = match error.kind() {
                io::ErrorKind::NotFound => {
                    (format!("{file} does not exist"), "create it or correct the path")
                }
                io::ErrorKind::FileTooLarge => {
                    (format!("{file} is larger than {} MiB", MAX_FILE_BYTES >> 20), "split it")
                }
                _ => (format!("cannot read {file}: {error}"), "name a file that you may read"),
            };
            Diagnostic::error(named_at, message, remedy)
        })?;
        self.spend(BYTES_PER_FILE + bytes.len())?;
        let text = quorate_yaml::decode(&bytes).map_err(|error| {
            let at = Location { line: error.line, ..file };
            Diagnostic::error(&at, error.message, "save the file as UTF-8")
        })?;
        Ok(text.into_owned())
    }

    /// The YAML documents of the file that the value at `named_at` names.
    pub fn documents(&self, path: &Path, named_at: &Location) -> Result<Vec<Document>> {
        let file = self.locate(path);
        let text = self.text(path, named_at)?;
        quorate_yaml::documents(&text, Dialect::Compose)
            .map(|root| {
                let root = root.map_err(|error| {
                    let at = Location { line: error.line, ..file.clone() };
                    let remedy = format!("correct the YAML at column {}", error.column);
                    Diagnostic::error(&at, error.message, remedy)
                })?;
                self.spend(weight(&root))?;
                Ok(Document { path: path.to_owned(), file: file.clone(), root })
            })
            .collect()
    }
}

/// Roughly the memory that a document takes, which aliases can make far more than its text.
fn weight(node: &Node) -> usize {
    let items = node.as_sequence().into_iter().flatten().map(weight);
    let entries = node.as_mapping().into_iter().flatten();
    let entries = entries.map(|entry| entry.key.len() + weight(&entry.value));
    size_of::<Node>() + node.text().map_or(0, str::len) + items.chain(entries).sum::<usize>()
}

/// `path` relative to the absolute path `base`, without `.` and `..`.
pub fn absolute(base: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut result = PathBuf::new();
    for component in base.join(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => _ = result.pop(),
            other => result.push(other),
        }
    }
    result
}

/// The directory that holds the file at an absolute path.
pub fn directory_of(path: &Path) -> PathBuf {
    absolute(path, "..")
}
