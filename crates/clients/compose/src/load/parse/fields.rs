//! Reads the keys of a mapping, and reports every key that was not read.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use super::unsupported::Unsupported;
use crate::load::Result;
use crate::load::reader::Reader;
use crate::load::syntax::{quote, units};
use crate::load::tree::{Tree, Value};
use crate::model::{Located, Origin};
use crate::{Diagnostic, Location};

/// The keys of a mapping. Errors in optional keys are recorded, and the key counts as absent.
pub struct Fields<'a> {
    pub reader: &'a Reader<'a>,
    pub tree: &'a Tree,
    /// False in a definition that the project does not use, such as a service of an inactive
    /// profile. Only its syntax is checked.
    pub in_use: bool,
    known: RefCell<Vec<&'static str>>,
}

/// Reads a mapping. `read` has to ask for every key before it returns, even with an error.
pub fn section<T>(
    reader: &Reader<'_>,
    tree: &Tree,
    read: impl FnOnce(&Fields<'_>) -> Result<T>,
) -> Result<T> {
    definition(reader, tree, true, read)
}

/// Like [`section`], for a definition that may be unused.
pub fn definition<T>(
    reader: &Reader<'_>,
    tree: &Tree,
    in_use: bool,
    read: impl FnOnce(&Fields<'_>) -> Result<T>,
) -> Result<T> {
    let entries = tree.entries()?;
    let fields = Fields { reader, tree, in_use, known: RefCell::default() };
    let result = read(&fields);
    let known = fields.known.into_inner();
    for (key, value) in entries {
        if !key.starts_with("x-") && !known.contains(&key.as_str()) {
            reader.spend(0)?;
            let remedy = match closest(key, known.iter().copied()) {
                Some(meant) => format!("did you mean `{meant}`?"),
                None => "check its spelling and indentation, or start it with `x-`".to_owned(),
            };
            reader.error(&value.at, "unknown key", remedy);
        }
    }
    result
}

impl<'a> Fields<'a> {
    /// The value of a key, unless it is absent or null.
    pub fn child(&self, key: &'static str) -> Option<&'a Tree> {
        self.known.borrow_mut().push(key);
        self.tree.get(key)
    }

    pub fn get<T>(&self, key: &'static str, parse: impl FnOnce(&Tree) -> Result<T>) -> Option<T> {
        self.reader.recover(parse(self.child(key)?))
    }

    pub fn require<T>(
        &self,
        key: &'static str,
        parse: impl FnOnce(&Tree) -> Result<T>,
    ) -> Result<T> {
        let missing = || self.tree.error(format!("`{key}` is missing"), "add it");
        parse(self.child(key).ok_or_else(missing)?)
    }

    /// A string. An empty one, which is what an unset variable gives, counts as absent.
    pub fn string(&self, key: &'static str) -> Option<String> {
        self.get(key, string).filter(|text| !text.is_empty())
    }

    /// A boolean that is false by default.
    pub fn flag(&self, key: &'static str) -> bool {
        self.get(key, boolean).unwrap_or(false)
    }

    /// One of a fixed set of words.
    pub fn choice<T: Copy>(&self, key: &'static str, choices: &[(&str, T)]) -> Option<T> {
        self.get(key, |tree| choice(tree, choices))
    }

    /// The valid items of a list.
    pub fn list<T>(&self, key: &'static str, parse: impl Fn(&Tree) -> Result<T>) -> Vec<T> {
        let items = self.child(key).and_then(|list| self.reader.recover(list.items()));
        // An item can expand to much, so none is read once the budget is spent.
        let items = items.into_iter().flatten().take_while(|_| self.reader.spend(0).is_ok());
        items.filter_map(|item| self.reader.recover(parse(item))).collect()
    }

    /// A list of strings, without repetitions.
    pub fn strings(&self, key: &'static str) -> Vec<String> {
        unique(self.list(key, string), String::clone)
    }

    /// The valid entries of a mapping whose keys the user chooses.
    pub fn map<T>(
        &self,
        key: &'static str,
        parse: impl Fn(&str, &Tree) -> Result<T>,
    ) -> BTreeMap<String, T> {
        let entries = self.child(key).and_then(|map| self.reader.recover(map.entries()));
        let entry = |(name, value): (&String, &Tree)| {
            Some((name.clone(), self.reader.recover(parse(name, value))?))
        };
        entries.unwrap_or_default().filter_map(entry).collect()
    }

    /// A mapping to strings, such as `labels`, in which a key without a value is empty.
    pub fn dictionary(&self, key: &'static str) -> BTreeMap<String, String> {
        self.map(key, |name, value| Ok(self.assigned(name, value)?.unwrap_or_default()))
    }

    /// A mapping such as `environment`, in which a key without a value takes that of the variable.
    pub fn variables(&self, key: &'static str) -> BTreeMap<String, Option<String>> {
        self.map(key, |name, value| match self.assigned(name, value)? {
            Some(text) => Ok(Some(text)),
            None => {
                let inherited = value.scope.variable(name);
                self.reader.spend(inherited.map_or(0, str::len))?;
                Ok(inherited.map(str::to_owned))
            }
        })
    }

    fn assigned(&self, name: &str, tree: &Tree) -> Result<Option<String>> {
        if name.is_empty() {
            return Err(tree.error("the name is empty", "write `NAME=value`"));
        }
        if name.trim() != name {
            let message = format!("the name {} starts or ends with a space", quote(name));
            self.warning(&tree.at, message, "write `NAME=value` without spaces");
        }
        if let Value::Literal { spelled, canonical } = &tree.value
            && !spelled.eq_ignore_ascii_case(canonical)
        {
            let message = format!("{} is a number, and becomes {canonical}", quote(spelled));
            self.warning(&tree.at, message, "quote it to keep it as it is written");
        }
        if tree.is_null() { Ok(None) } else { Ok(Some(tree.canonical()?.to_owned())) }
    }

    /// Reads a mapping below this one, such as the item of a list.
    pub fn nested<T>(&self, tree: &Tree, read: impl FnOnce(&Fields<'_>) -> Result<T>) -> Result<T> {
        definition(self.reader, tree, self.in_use, read)
    }

    /// Reads the mapping that is the value of a key.
    pub fn section<T>(&self, key: &'static str, read: impl FnOnce(&Fields<'_>) -> T) -> Option<T> {
        self.get(key, |tree| self.nested(tree, |fields| Ok(read(fields))))
    }

    /// Reports the keys of `table` that are set.
    pub fn unsupported(&self, table: &[Unsupported]) {
        for entry in table {
            for key in entry.keys {
                if let Some(diagnostic) = self.child(key).and_then(|value| entry.check(value)) {
                    self.report_if_used(diagnostic);
                }
            }
        }
    }

    pub fn warning(&self, at: &Location, message: impl Into<String>, remedy: impl Into<String>) {
        self.report_if_used(Diagnostic::warning(at, message, remedy));
    }

    /// Reports a problem that matters only if the definition is in use.
    pub fn report_if_used(&self, diagnostic: Diagnostic) {
        if self.in_use {
            self.reader.report(diagnostic);
        }
    }

    /// The locations of this mapping and the keys below it.
    pub fn origin(&self) -> Origin {
        let mut keys = BTreeMap::new();
        let mut pending = vec![(String::new(), self.tree)];
        while let Some((prefix, tree)) = pending.pop() {
            for (key, value) in tree.entries().unwrap_or_default() {
                if self.reader.spend(prefix.len() + key.len()).is_ok() {
                    keys.insert(format!("{prefix}{key}"), value.at.clone());
                    pending.push((format!("{prefix}{key}."), value));
                }
            }
        }
        Origin { location: self.tree.at.clone(), keys }
    }
}

pub fn string(tree: &Tree) -> Result<String> {
    tree.text().map(str::to_owned)
}

pub fn located(tree: &Tree) -> Result<Located<String>> {
    Ok(Located { value: string(tree)?, location: tree.at.clone() })
}

pub fn boolean(tree: &Tree) -> Result<bool> {
    units::boolean(tree.text()?).ok_or_else(|| tree.invalid("boolean", "write `true` or `false`"))
}

/// A count or an ID. Kubernetes stores both as signed 32-bit integers.
pub fn count(tree: &Tree) -> Result<u32> {
    let number = tree.canonical()?.parse::<i32>().ok().and_then(|number| number.try_into().ok());
    let remedy = || format!("write a whole number from 0 to {}", i32::MAX);
    number.ok_or_else(|| tree.invalid("number", remedy()))
}

pub fn duration(tree: &Tree) -> Result<Duration> {
    units::duration(tree.text()?).ok_or_else(|| {
        tree.invalid("duration", "write a number and a unit, as in `30s` or `1m30s`")
    })
}

pub fn bytes(tree: &Tree) -> Result<u64> {
    units::bytes(tree.canonical()?)
        .ok_or_else(|| tree.invalid("size", "write a number and a unit, as in `512m` or `1.5g`"))
}

pub fn choice<T: Copy>(tree: &Tree, choices: &[(&str, T)]) -> Result<T> {
    let text = tree.text()?;
    choices.iter().find(|(word, _)| *word == text).map(|(_, value)| *value).ok_or_else(|| {
        let words: Vec<_> = choices.iter().map(|(word, _)| format!("`{word}`")).collect();
        tree.invalid("value", format!("use one of {}", words.join(", ")))
    })
}

/// Keeps the last item of each identity, in the place of the first.
pub fn unique<T, K: Ord>(items: impl IntoIterator<Item = T>, identity: impl Fn(&T) -> K) -> Vec<T> {
    let mut places = BTreeMap::new();
    let mut result = Vec::new();
    for item in items {
        match places.entry(identity(&item)) {
            Entry::Occupied(place) => result[*place.get()] = item,
            Entry::Vacant(place) => {
                place.insert(result.len());
                result.push(item);
            }
        }
    }
    result
}

/// The candidate of which `word` is probably a misspelling.
fn closest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let tolerance = if word.len() > 4 { 2 } else { 1 };
    candidates
        .filter(|candidate| candidate.len().abs_diff(word.len()) <= tolerance)
        .map(|candidate| (edit_distance(word.as_bytes(), candidate.as_bytes()), candidate))
        .filter(|(distance, _)| *distance <= tolerance)
        .min()
        .map(|(_, candidate)| candidate)
}

fn edit_distance(a: &[u8], b: &[u8]) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.iter().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, y) in b.iter().enumerate() {
            let substituted = diagonal + usize::from(!x.eq_ignore_ascii_case(y));
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(diagonal + 1).min(row[j] + 1);
        }
    }
    row[b.len()]
}
