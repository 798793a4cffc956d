//! One kubeconfig file, and typed access to its fields. Errors give a field's line and name, never its
//! value.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_yaml::{Dialect, Entry, Node};

use super::ConfigError;
use super::source::{Source, read_text};

pub(super) struct Document {
    path: PathBuf,
    root: Node,
}

impl Document {
    /// `None` if the file is missing or empty.
    pub(super) fn load(path: &Path) -> Result<Option<Self>, ConfigError> {
        let text = match read_text(path) {
            Ok(text) => text,
            Err(error) if is_missing(error.kind()) => return Ok(None),
            Err(error) => {
                let problem = format!("failed to read the kubeconfig: {error}");
                return Err(ConfigError::invalid(path.display().to_string(), problem));
            }
        };
        let mut documents = quorate_yaml::documents(&text, Dialect::Kubernetes);
        let mut next = || documents.next().transpose().map_err(|error| syntax_error(path, &error));
        let Some(root) = next()? else { return Ok(None) };
        if let Some(second) = next()? {
            return Err(ConfigError::invalid(
                format!("{}:{}", path.display(), second.line),
                "a kubeconfig has one YAML document; to merge files, list them in KUBECONFIG",
            ));
        }
        Ok(Some(Self { path: path.to_owned(), root }))
    }

    pub(super) fn root(&self) -> Field<'_> {
        Field { path: &self.path, name: "kubeconfig", line: self.root.line, node: &self.root }
    }
}

fn is_missing(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename)
}

fn syntax_error(path: &Path, error: &quorate_yaml::Error) -> ConfigError {
    // These messages quote the text.
    let problem = if error.message.contains("already set in map") {
        "a key is repeated; to merge files, list them in KUBECONFIG"
    } else if error.message.contains("anchor &") {
        "invalid alias; quote text that begins with '*'"
    } else {
        &error.message
    };
    let location = format!("{}:{}:{}", path.display(), error.line, error.column);
    ConfigError::invalid(location, format!("not valid YAML: {problem}"))
}

/// A value in a kubeconfig.
#[derive(Clone, Copy)]
pub(super) struct Field<'a> {
    path: &'a Path,
    name: &'static str,
    line: usize,
    pub(super) node: &'a Node,
}

impl<'a> Field<'a> {
    fn location(self) -> String {
        format!("{}:{}: {}", self.path.display(), self.line, self.name)
    }

    pub(super) fn error(self, problem: impl Into<String>) -> ConfigError {
        ConfigError::invalid(self.location(), problem)
    }

    /// A field of this map. As in client-go, null and the empty string count as not set.
    pub(super) fn get(self, name: &'static str) -> Option<Self> {
        let entry = self.node.as_mapping()?.iter().find(|entry| entry.key == name)?;
        let is_set = !entry.value.is_null() && entry.value.as_str() != Some("");
        is_set.then_some(Self { name, line: entry.line, node: &entry.value, ..self })
    }

    pub(super) fn require(self, name: &'static str) -> Result<Self, ConfigError> {
        self.get(name).ok_or_else(|| self.error(format!("`{name}` is missing")))
    }

    /// The keys and values of this map.
    pub(super) fn entries(self) -> Result<Vec<(&'a str, Self)>, ConfigError> {
        let entries = self.node.as_mapping().ok_or_else(|| self.error("expected a map"))?;
        let pair = |entry: &'a Entry| {
            (entry.key.as_str(), Self { line: entry.line, node: &entry.value, ..self })
        };
        Ok(entries.iter().map(pair).collect())
    }

    /// Checks that this is a map with no other keys. An unknown key is not quoted: without the space
    /// after a colon, it includes the value.
    pub(super) fn allow(self, known: &[&str]) -> Result<(), ConfigError> {
        match self.entries()?.into_iter().find(|(key, _)| !known.contains(key)) {
            Some((_, field)) => {
                Err(field.error(format!("unknown field; expected one of {}", known.join(", "))))
            }
            None => Ok(()),
        }
    }

    /// The items of this list.
    pub(super) fn items(self) -> Result<Vec<Self>, ConfigError> {
        let items = self.node.as_sequence().ok_or_else(|| self.error("expected a list"))?;
        Ok(items.iter().map(|node| Self { line: node.line, node, ..self }).collect())
    }

    /// The items of a field of this map; none if it is not set.
    pub(super) fn list(self, name: &'static str) -> Result<Vec<Self>, ConfigError> {
        self.get(name).map_or(Ok(Vec::new()), Self::items)
    }

    pub(super) fn text(self) -> Result<&'a str, ConfigError> {
        if self.node.tag.is_some() {
            return Err(self.error("YAML tags are not supported; quote text that begins with '!'"));
        }
        self.node.text().ok_or_else(|| self.error("expected a string"))
    }

    pub(super) fn flag(self) -> Result<bool, ConfigError> {
        self.node.to_json().as_bool().ok_or_else(|| self.error("expected true or false"))
    }

    /// The text itself.
    pub(super) fn inline(self) -> Result<Source, ConfigError> {
        Ok(Source::inline(self.location(), self.text()?.to_owned()))
    }

    /// The text that this one encodes in base64.
    pub(super) fn decoded(self) -> Result<Source, ConfigError> {
        let encoded: String = self.text()?.split_whitespace().collect();
        let bytes = STANDARD.decode(encoded).ok();
        let text = bytes.and_then(|bytes| Some(quorate_yaml::decode(&bytes).ok()?.into_owned()));
        let text = text.ok_or_else(|| {
            self.error("expected PEM text in base64; `kubectl config view` omits it without --raw")
        })?;
        Ok(Source::inline(self.location(), text))
    }

    /// The file that this text names, relative to the kubeconfig. Errors do not repeat the text, which
    /// may be a secret in the wrong field.
    pub(super) fn file(self) -> Result<Source, ConfigError> {
        let (dir, name) = (self.path.parent().unwrap_or(Path::new("")), self.text()?);
        let relative = if Path::new(name).is_relative() { " (relative to this file)" } else { "" };
        Ok(Source::file_at(self.location() + relative, &dir.join(name)))
    }
}
