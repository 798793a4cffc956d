//! The files in `manifests/differential/`, and the patterns that they use.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use quorate_objects::kinds;
use quorate_objects::manifest::parse_yaml;
use serde_json::Value;

/// Relative to the package, where cargo runs tests.
const DIR: &str = "manifests/differential";

/// A valid object.
pub struct Object {
    /// `Kind/name`
    pub id: String,
    pub kind: String,
    /// URL path of its collection.
    pub collection: String,
    /// URL path of the object.
    pub path: String,
    pub value: Value,
}

/// Deliberate differences, and the phrase in `docs/reference/compatibility.md` that describes them.
pub struct Tolerated {
    pub phrase: String,
    pub patterns: Vec<String>,
}

pub struct Data {
    /// What the corpus refers to.
    pub fixtures: Vec<Object>,
    /// The corpus.
    pub objects: Vec<Object>,
    /// Replacement values by operation and JSON type.
    pub mutations: Value,
    pub variants: Vec<Value>,
    pub patches: Vec<Value>,
    /// Patterns of differences in values that servers and controllers generate.
    pub generated: Vec<String>,
    pub tolerated: Vec<Tolerated>,
}

impl Data {
    pub fn load() -> Result<Self> {
        let dir = Path::new(DIR);
        let mut files: Vec<PathBuf> = Vec::new();
        for entry in std::fs::read_dir(dir.join("objects"))? {
            files.push(entry?.path());
        }
        files.sort();
        let mut corpus = Vec::new();
        for file in &files {
            corpus.extend(objects(file)?);
        }
        let mut tolerated = Vec::new();
        for entry in read_list(&dir.join("tolerated.yaml"))? {
            let patterns = strings(list(&entry, "differences")?)?;
            tolerated.push(Tolerated { phrase: text(&entry, "documented")?.to_owned(), patterns });
        }
        Ok(Self {
            fixtures: objects(&dir.join("fixtures.yaml"))?,
            objects: corpus,
            mutations: read(&dir.join("mutations.yaml"))?,
            variants: read_list(&dir.join("variants.yaml"))?,
            patches: read_list(&dir.join("patches.yaml"))?,
            generated: strings(&read_list(&dir.join("generated.yaml"))?)?,
            tolerated,
        })
    }

    /// The object of the corpus that an entry names.
    pub fn object_of(&self, entry: &Value) -> Result<&Object> {
        let id = text(entry, "object")?;
        let mut stored = self.objects.iter().chain(&self.fixtures);
        stored.find(|object| object.id == id).with_context(|| format!("no {id}"))
    }
}

fn read(path: &Path) -> Result<Value> {
    let context = || format!("failed to read {}", path.display());
    parse_yaml(&std::fs::read(path).with_context(context)?).with_context(context)
}

fn read_list(path: &Path) -> Result<Vec<Value>> {
    read(path)?.as_array().cloned().with_context(|| format!("{} is not a list", path.display()))
}

fn objects(path: &Path) -> Result<Vec<Object>> {
    read_list(path)?.into_iter().map(object).collect()
}

fn object(value: Value) -> Result<Object> {
    let kind = text(&value, "kind")?.to_owned();
    let served = kinds::builtin().iter().find(|served| served.kind == kind);
    let plural = served.with_context(|| format!("unknown kind {kind}"))?.plural;
    let version = text(&value, "apiVersion")?;
    let root = if version.contains('/') { "apis" } else { "api" };
    let collection = match value["metadata"]["namespace"].as_str() {
        Some(namespace) => format!("/{root}/{version}/namespaces/{namespace}/{plural}"),
        None => format!("/{root}/{version}/{plural}"),
    };
    let name = text(&value["metadata"], "name")?.to_owned();
    let path = format!("{collection}/{name}");
    Ok(Object { id: format!("{kind}/{name}"), kind, collection, path, value })
}

fn strings(values: &[Value]) -> Result<Vec<String>> {
    let string = |value: &Value| {
        value.as_str().map(str::to_owned).with_context(|| format!("{value} is not a string"))
    };
    values.iter().map(string).collect()
}

/// A required string member.
pub fn text<'a>(entry: &'a Value, key: &str) -> Result<&'a str> {
    entry[key].as_str().with_context(|| format!("no string `{key}` in {entry}"))
}

/// A required list member.
pub fn list<'a>(entry: &'a Value, key: &str) -> Result<&'a [Value]> {
    entry[key].as_array().map(Vec::as_slice).with_context(|| format!("no list `{key}` in {entry}"))
}

/// Whether the whole text fits a pattern in which `*` stands for any characters.
pub fn matches(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(first).and_then(|text| text.strip_suffix(last));
    let Some(inner) = inner else { return false };
    let mut parts = middle.split('*');
    parts.try_fold(inner, |text, part| Some(text.split_once(part)?.1)).is_some()
}

#[test]
fn patterns_match_whole_texts() {
    assert!(matches("a*c*e", "abcde") && matches("*", "") && matches("a[]", "a[]"));
    assert!(!matches("a*c", "abcd") && !matches("ab*bc", "abc") && !matches("*c*b*", "abc"));
}
