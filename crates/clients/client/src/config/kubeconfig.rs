//! A list of kubeconfig files, merged by kubectl's rules.

use std::collections::HashSet;
use std::path::PathBuf;

use super::ConfigError;
use super::document::{Document, Field};
use super::error::{listed, searched};

const FIELDS: &[&str] = &[
    "apiVersion",
    "kind",
    "clusters",
    "contexts",
    "users",
    "current-context",
    "preferences",
    "extensions",
];
/// How many names an error offers.
const MAX_NAMES_SHOWN: usize = 20;

/// A list of named entries, and the field of an entry that holds its settings.
#[derive(Clone, Copy)]
pub(super) struct Section {
    list: &'static str,
    item: &'static str,
}

pub(super) const CLUSTERS: Section = Section { list: "clusters", item: "cluster" };
pub(super) const CONTEXTS: Section = Section { list: "contexts", item: "context" };
pub(super) const USERS: Section = Section { list: "users", item: "user" };

pub(super) struct Kubeconfig {
    paths: Vec<PathBuf>,
    /// In order of precedence.
    documents: Vec<Document>,
}

impl Kubeconfig {
    pub(super) fn load(paths: Vec<PathBuf>) -> Result<Self, ConfigError> {
        let mut documents = Vec::new();
        for path in &paths {
            let Some(document) = Document::load(path)? else { continue };
            if has_settings(document.root())? {
                documents.push(document);
            }
        }
        if documents.is_empty() {
            return Err(ConfigError::NoKubeconfig { searched: searched(&paths) });
        }
        Ok(Self { paths, documents })
    }

    pub(super) fn current_context(&self) -> Result<&str, ConfigError> {
        match self.documents.iter().find_map(|document| document.root().get("current-context")) {
            Some(current) => current.text(),
            None => Err(self.error(
                "current-context is not set; select one with `kubectl config use-context`".into(),
            )),
        }
    }

    /// The settings of the first entry with this name; `None` if it has none. Entries of the same name
    /// are not combined.
    pub(super) fn find(
        &self,
        section: Section,
        name: &str,
    ) -> Result<Option<Field<'_>>, ConfigError> {
        let mut names = Vec::new();
        for document in &self.documents {
            for entry in document.root().list(section.list)? {
                let own = entry.require("name")?.text()?;
                if own == name {
                    entry.allow(&["name", section.item])?;
                    return Ok(entry.get(section.item));
                }
                names.push(own);
            }
        }
        let more = if names.len() > MAX_NAMES_SHOWN { " and more" } else { "" };
        names.truncate(MAX_NAMES_SHOWN);
        let Section { list, item } = section;
        Err(self.error(format!("no {item} is named {name:?}; the {list} are {names:?}{more}")))
    }

    /// Like [`Self::find`], for an entry that needs settings.
    pub(super) fn require(&self, section: Section, name: &str) -> Result<Field<'_>, ConfigError> {
        self.find(section, name)?
            .ok_or_else(|| self.error(format!("the {} {name:?} is empty", section.item)))
    }

    fn error(&self, problem: String) -> ConfigError {
        ConfigError::invalid(listed(&self.paths), problem)
    }
}

/// Checks a file's outline, and returns whether it defines anything.
fn has_settings(root: Field<'_>) -> Result<bool, ConfigError> {
    for (name, expected) in [("kind", "Config"), ("apiVersion", "v1")] {
        if let Some(field) = root.get(name)
            && field.text()? != expected
        {
            return Err(field.error(format!("not a kubeconfig; expected {expected}")));
        }
    }
    root.allow(FIELDS)?;
    let mut found = root.get("current-context").is_some();
    for section in [CLUSTERS, CONTEXTS, USERS] {
        let mut names = HashSet::new();
        for entry in root.list(section.list)? {
            let name = entry.require("name")?.text()?;
            if !names.insert(name) {
                return Err(entry.error(format!("the name {name:?} is repeated; rename one entry")));
            }
            found = true;
        }
    }
    Ok(found)
}
