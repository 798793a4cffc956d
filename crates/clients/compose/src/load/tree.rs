//! Interpolated YAML in which every value remembers its file, line and directory.

use std::collections::{BTreeMap, btree_map};
use std::path::PathBuf;
use std::rc::Rc;

use quorate_yaml::{Node, Value as Yaml};

use super::reader::{Document, Reader, absolute};
use super::syntax::{abbreviate, interpolate, quote};
use super::{Environment, Result};
use crate::{Diagnostic, Location};

/// What the relative paths and the variables of a file refer to.
#[derive(Debug)]
pub struct Scope {
    pub directory: PathBuf,
    pub environment: Rc<Environment>,
}

impl Scope {
    pub fn variable(&self, name: &str) -> Option<&str> {
        self.environment.get(name).map(String::as_str)
    }
}

/// What a value does to the value that it is merged over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Mappings are merged, lists appended, and scalars replaced.
    Merge,
    /// `!override`, and keys such as `command`.
    Replace,
    /// `!reset`.
    Remove,
}

#[derive(Clone, Debug)]
pub enum Value {
    Null,
    Text(String),
    /// An unquoted number or boolean: `0x10` is spelled so, and its canonical form is `16`.
    Literal {
        spelled: String,
        canonical: String,
    },
    List(Vec<Tree>),
    Map(BTreeMap<String, Tree>),
}

/// A value of a Compose file.
#[derive(Clone, Debug)]
pub struct Tree {
    pub value: Value,
    pub rule: Rule,
    /// For the value of a key, the line is that of the key.
    pub at: Location,
    pub scope: Rc<Scope>,
}

impl Tree {
    /// Interpolates a document. Top-level extensions, which only hold anchors, are left out.
    pub fn new(reader: &Reader<'_>, document: &Document, scope: &Rc<Scope>) -> Result<Self> {
        let tree = Self::convert(reader, &document.root, document.file.clone(), scope)?;
        match tree.value {
            Value::Map(_) | Value::Null => Ok(tree),
            _ => Err(tree.expected("a mapping with a `services` key")),
        }
    }

    fn convert(reader: &Reader<'_>, node: &Node, at: Location, scope: &Rc<Scope>) -> Result<Self> {
        let rule = match node.tag.as_deref() {
            None => Rule::Merge,
            Some("!override") => Rule::Replace,
            Some("!reset") => Rule::Remove,
            Some(tag) => {
                let remedy = "use `!reset` or `!override`, or quote a value that starts with `!`";
                reader.error(&at, format!("unknown tag {}", quote(tag)), remedy);
                Rule::Merge
            }
        };
        let child = |node, line, field| {
            Self::convert(reader, node, Location { file: at.file.clone(), line, field }, scope)
        };
        let literal = |canonical: String| Value::Literal {
            spelled: node.text().unwrap_or(&canonical).to_owned(),
            canonical,
        };
        let value = match &node.value {
            _ if rule == Rule::Remove => Value::Null,
            Yaml::Null => Value::Null,
            Yaml::Bool(value) => literal(value.to_string()),
            Yaml::Int(value) => literal(value.to_string()),
            Yaml::Float(value) => literal(format_float(*value)),
            Yaml::String(text) => {
                let text = interpolate::expand(reader, text, &at, &|name| scope.variable(name));
                reader.recover(text).map_or(Value::Null, Value::Text)
            }
            Yaml::Sequence(items) => Value::List(
                (items.iter().enumerate())
                    .map(|(index, item)| child(item, item.line, format!("{}[{index}]", at.field)))
                    .collect::<Result<_>>()?,
            ),
            Yaml::Mapping(entries) => {
                let top_level = at.field.is_empty();
                let dot = if top_level { "" } else { "." };
                let mut map = BTreeMap::new();
                for entry in entries.iter().filter(|e| !(top_level && e.key.starts_with("x-"))) {
                    let field = format!("{}{dot}{}", at.field, abbreviate(&entry.key));
                    map.insert(entry.key.clone(), child(&entry.value, entry.line, field)?);
                }
                Value::Map(map)
            }
        };
        reader.spend(size_of::<Self>() + at.field.len())?;
        Ok(Self { value, rule, at, scope: Rc::clone(scope) })
    }

    /// Another value at the same place.
    pub fn with(&self, value: Value) -> Self {
        Self { value, rule: Rule::Merge, at: self.at.clone(), scope: Rc::clone(&self.scope) }
    }

    /// Roughly the memory that a copy takes.
    pub fn weight(&self) -> usize {
        let own = size_of::<Self>() + self.at.field.len();
        own + match &self.value {
            Value::Null => 0,
            Value::Text(text) | Value::Literal { spelled: text, .. } => text.len(),
            Value::List(items) => items.iter().map(Self::weight).sum(),
            Value::Map(map) => map.iter().map(|(key, value)| key.len() + value.weight()).sum(),
        }
    }

    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub fn is_map(&self) -> bool {
        matches!(self.value, Value::Map(_))
    }

    /// The value of a key, unless it is null.
    pub fn get(&self, key: &str) -> Option<&Self> {
        match &self.value {
            Value::Map(map) => map.get(key).filter(|value| !value.is_null()),
            _ => None,
        }
    }

    /// Takes a key out of a mapping, and returns its value unless that is null.
    pub fn remove(&mut self, key: &str) -> Option<Self> {
        match &mut self.value {
            Value::Map(map) => map.remove(key).filter(|value| !value.is_null()),
            _ => None,
        }
    }

    /// The entries of a mapping. Null has none.
    pub fn entries(&self) -> Result<btree_map::Iter<'_, String, Self>> {
        match &self.value {
            Value::Map(map) => Ok(map.iter()),
            Value::Null => Ok(btree_map::Iter::default()),
            _ => Err(self.expected("a mapping (`key: value`)")),
        }
    }

    pub fn items(&self) -> Result<&[Self]> {
        match &self.value {
            Value::List(items) => Ok(items),
            _ => Err(self.expected("a list (`- item`)")),
        }
    }

    /// The items of a list, or else the value itself.
    pub fn one_or_more(&self) -> &[Self] {
        match &self.value {
            Value::List(items) => items,
            _ => std::slice::from_ref(self),
        }
    }

    /// A scalar as it is spelled.
    pub fn text(&self) -> Result<&str> {
        match &self.value {
            Value::Text(text) | Value::Literal { spelled: text, .. } => Ok(text),
            Value::Map(_) if self.at.field.ends_with(']') => {
                Err(self
                    .error("expected a string, found a mapping", "quote text that contains `: `"))
            }
            _ => Err(self.expected("a string")),
        }
    }

    /// A scalar, with numbers in decimal notation.
    pub fn canonical(&self) -> Result<&str> {
        match &self.value {
            Value::Literal { canonical, .. } => Ok(canonical),
            _ => self.text(),
        }
    }

    /// A path on this machine.
    pub fn path(&self) -> Result<PathBuf> {
        self.resolve(self.text()?)
    }

    /// Makes a path that is part of this value absolute.
    pub fn resolve(&self, path: &str) -> Result<PathBuf> {
        if path.is_empty() {
            return Err(self.error("the path is empty", "give a path, or set the variable in it"));
        }
        let Some(rest) = path.strip_prefix('~') else {
            return Ok(absolute(&self.scope.directory, path));
        };
        match self.scope.variable("HOME") {
            Some(home) if !home.is_empty() && (rest.is_empty() || rest.starts_with('/')) => {
                Ok(absolute(&self.scope.directory, format!("{home}{rest}")))
            }
            _ => Err(self.error(
                format!("cannot expand the `~` of {}", quote(path)),
                "set HOME and start the path with `~/`, or write the full path",
            )),
        }
    }

    pub fn error(&self, message: impl Into<String>, remedy: impl Into<String>) -> Diagnostic {
        Diagnostic::error(&self.at, message, remedy)
    }

    /// The error for a value of the wrong type. It does not show the value, which may be secret.
    pub fn expected(&self, what: &str) -> Diagnostic {
        let found = match self.value {
            Value::Null => "an empty value",
            Value::Text(_) => "a string",
            Value::Literal { .. } => "a number or boolean",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        };
        self.error(format!("{found} is not allowed here"), format!("write {what}"))
    }

    /// The error for a scalar that is not a valid `what`.
    pub fn invalid(&self, what: &str, remedy: impl Into<String>) -> Diagnostic {
        let text = quote(self.text().unwrap_or_default());
        self.error(format!("{text} is not a valid {what}"), remedy)
    }
}

/// Formats a number as Docker Compose does when it needs a string.
fn format_float(value: f64) -> String {
    let scientific = format!("{value:e}");
    let parts = scientific.split_once('e');
    match parts.and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((digits, exponent)) if !(-4..21).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => value.to_string(),
    }
}
