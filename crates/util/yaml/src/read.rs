//! Builds a document's tree from its events: expands aliases and merge keys, within limits.

use std::collections::HashSet;

use crate::error::{Error, Position};
use crate::events::{Event, Events, Kind, MAX_DEPTH, too_deep};
use crate::node::{Entry, Node, Value};
use crate::scalar::{self, Dialect};

/// The prefix that `!!` stands for.
const STANDARD_TAG: &str = "tag:yaml.org,2002:";

/// Reads the documents of a text. Empty documents are skipped, and an error is the last item.
pub fn documents(
    text: &str,
    dialect: Dialect,
) -> impl Iterator<Item = Result<Node, Error>> + use<> {
    documents_within(text, dialect, usize::MAX)
}

/// Like [`documents`], but stops reading at a document of more than `max_values` values.
pub fn documents_within(
    text: &str,
    dialect: Dialect,
    max_values: usize,
) -> impl Iterator<Item = Result<Node, Error>> + use<> {
    let mut budget = Budget::new(text.len(), max_values);
    let mut source = Some(Events::new(text));
    std::iter::from_fn(move || {
        let result = source.take()?.and_then(|mut events| {
            let node = next_document(&mut events, dialect, &mut budget)?;
            source = node.is_some().then_some(Ok(events));
            Ok(node)
        });
        result.transpose()
    })
}

fn next_document(
    source: &mut Events,
    dialect: Dialect,
    budget: &mut Budget,
) -> Result<Option<Node>, Error> {
    while let Some(events) = source.next_document(budget.max_values)? {
        let node = Builder { events: &events, dialect, budget }.node(&mut 0, 0)?;
        if !node.is_null() {
            return Ok(Some(node));
        }
    }
    Ok(None)
}

/// What is left of the limits on a text's trees. Every alias is expanded to a copy, so a small
/// text could otherwise exhaust memory.
struct Budget {
    limit: usize,
    max_values: usize,
    bytes: usize,
    values: usize,
    /// Counted apart, as the smallest JSON map takes over 600 bytes of memory.
    maps: usize,
}

impl Budget {
    /// Cost of one key or value, in addition to its text.
    const ITEM_COST: usize = 4;
    /// Budget per input byte, more than any input costs without aliases: the worst case, `a,` in a
    /// map (a one-byte key and its null), costs 9 for 2 bytes.
    const EXPANSION_FACTOR: usize = 5;
    /// Minimum budgets, so that small documents can use aliases freely.
    const MIN_BYTES: usize = 1 << 20;
    const MIN_VALUES: usize = Self::MIN_BYTES / Self::ITEM_COST;
    const MIN_MAPS: usize = 20_000;

    fn new(len: usize, max_values: usize) -> Self {
        let limit = len.saturating_mul(Self::EXPANSION_FACTOR).max(Self::MIN_BYTES);
        // A value that is written out takes at least two bytes.
        let written = len / 2 + 1;
        Self {
            limit,
            max_values,
            bytes: limit,
            values: written.max(Self::MIN_VALUES).min(max_values),
            maps: written.max(Self::MIN_MAPS),
        }
    }

    fn key(&mut self, event: &Event) -> Result<(), Error> {
        let text = if let Kind::Scalar { text, .. } = &event.kind { text.len() } else { 0 };
        let cost = Self::ITEM_COST + text + event.tag.as_deref().map_or(0, str::len);
        self.bytes = self.bytes.checked_sub(cost).ok_or_else(|| {
            event.at.error(format!("aliases expand to more than {} bytes", self.limit))
        })?;
        Ok(())
    }

    fn value(&mut self, event: &Event) -> Result<(), Error> {
        self.key(event)?;
        let too_many = |what: &str| event.at.error(format!("aliases expand to too many {what}"));
        self.values = self.values.checked_sub(1).ok_or_else(|| too_many("values"))?;
        if matches!(event.kind, Kind::Mapping) {
            self.maps = self.maps.checked_sub(1).ok_or_else(|| too_many("maps"))?;
        }
        Ok(())
    }
}

/// Its methods read the events from index `next`, and advance `next` past what they have read.
struct Builder<'a> {
    events: &'a [Event],
    dialect: Dialect,
    budget: &'a mut Budget,
}

impl Builder<'_> {
    fn node(&mut self, next: &mut usize, depth: usize) -> Result<Node, Error> {
        let event = &self.events[*next];
        *next += 1;
        if let Kind::Alias(mut anchored) = event.kind {
            return self.node(&mut anchored, depth);
        }
        self.budget.value(event)?;
        let value = match &event.kind {
            Kind::Scalar { text, plain } => return self.scalar(event, text, *plain),
            _ if depth == MAX_DEPTH => return Err(too_deep(event.at)),
            Kind::Mapping => Value::Mapping(self.mapping(next, depth + 1)?),
            _ => Value::Sequence(self.sequence(next, depth + 1)?),
        };
        Ok(node(event, value, None))
    }

    /// Whether the open collection ends here. If so, its end is consumed.
    fn ends(&self, next: &mut usize) -> bool {
        let ends = matches!(self.events[*next].kind, Kind::End);
        *next += usize::from(ends);
        ends
    }

    fn scalar(&self, event: &Event, text: &str, plain: bool) -> Result<Node, Error> {
        let resolved = match event.tag.as_deref() {
            Some("!") => None,
            Some(tag) if tag.starts_with(STANDARD_TAG) => {
                typed(&tag[STANDARD_TAG.len()..], text)
                    .map_err(|problem| event.at.error(problem))?
            }
            _ if plain => scalar::resolve(text, self.dialect),
            _ => None,
        };
        Ok(match resolved {
            None => node(event, Value::String(text.to_owned()), None),
            Some(Value::Null) => node(event, Value::Null, None),
            Some(value) => node(event, value, Some(text.into())),
        })
    }

    fn sequence(&mut self, next: &mut usize, depth: usize) -> Result<Vec<Node>, Error> {
        let mut items = Vec::new();
        while !self.ends(next) {
            items.push(self.node(next, depth)?);
        }
        items.shrink_to_fit();
        Ok(items)
    }

    fn mapping(&mut self, next: &mut usize, depth: usize) -> Result<Vec<Entry>, Error> {
        let (mut own, mut keys) = (Vec::new(), HashSet::new());
        // For each merge key, the number of own entries before it, and the entries that it brings.
        let mut merges = Vec::new();
        while !self.ends(next) {
            let at = self.events[*next].at;
            let key = self.key(next)?;
            let value = self.node(next, depth)?;
            match key {
                None => merges.push((own.len(), merged_entries(value, at)?)),
                Some(key) if keys.insert(key.clone()) => {
                    own.push(Entry { key, line: at.line, column: at.column, value });
                }
                Some(key) => return Err(at.error(format!("key {key:?} already set in map"))),
            }
        }
        let mut entries = if merges.is_empty() { own } else { merge(own, merges, self.dialect) };
        entries.shrink_to_fit();
        Ok(entries)
    }

    /// A key's text, or `None` for a merge key.
    fn key(&mut self, next: &mut usize) -> Result<Option<String>, Error> {
        let written = &self.events[*next];
        *next += 1;
        let event =
            if let Kind::Alias(index) = written.kind { &self.events[index] } else { written };
        let Kind::Scalar { text, plain } = &event.kind else {
            return Err(written.at.error(
                "a key must be a scalar, not a map or a list; quote text that begins with '{' or '['",
            ));
        };
        self.budget.key(event)?;
        let is_merge = match event.tag.as_deref() {
            Some(tag) => tag.strip_prefix(STANDARD_TAG) == Some("merge"),
            None => *plain && &**text == "<<",
        };
        if is_merge {
            return Ok(None);
        }
        let key = self.scalar(event, text, *plain)?;
        // Kubernetes spells keys such as `0x10` and `True` as JSON does. kubectl also turns `on`
        // and `y` into "true", which nobody means.
        let as_json = self.dialect == Dialect::Kubernetes && !key.is_string_in_yaml_1_2();
        Ok(Some(match key.to_json() {
            serde_json::Value::String(text) => text,
            other if as_json => other.to_string(),
            _ => text.to_string(),
        }))
    }
}

fn node(event: &Event, value: Value, source: Option<Box<str>>) -> Node {
    let tag = event.tag.as_deref().filter(|tag| *tag != "!" && !tag.starts_with(STANDARD_TAG));
    Node { line: event.at.line, column: event.at.column, tag: tag.map(Into::into), value, source }
}

/// The value of a scalar with the tag `!!name`; `None` if it is a string.
fn typed(name: &str, text: &str) -> Result<Option<Value>, String> {
    match (name, scalar::resolve(text, Dialect::Kubernetes)) {
        ("null", value @ Some(Value::Null))
        | ("bool", value @ Some(Value::Bool(_)))
        | ("int", value @ Some(Value::Int(_)))
        | ("float", value @ Some(Value::Float(_))) => Ok(value),
        ("float", Some(Value::Int(value))) => Ok(Some(Value::Float(value as f64))),
        ("null" | "bool" | "int" | "float", _) => Err(format!("the value is not a valid !!{name}")),
        _ => Ok(None),
    }
}

/// The entries of the map or maps after a merge key, those with the highest precedence first.
fn merged_entries(source: Node, at: Position) -> Result<Vec<Entry>, Error> {
    let maps = match source.value {
        Value::Sequence(items) => items,
        _ => vec![source],
    };
    let mut entries = Vec::new();
    for map in maps {
        let Value::Mapping(more) = map.value else {
            return Err(at.error("the value of the merge key '<<' must be a map or a list of maps"));
        };
        entries.extend(more);
    }
    Ok(entries)
}

fn merge(mut own: Vec<Entry>, merges: Vec<(usize, Vec<Entry>)>, dialect: Dialect) -> Vec<Entry> {
    // In order of precedence.
    let mut entries = Vec::new();
    for (position, merged) in merges.into_iter().rev() {
        let overridden = if dialect == Dialect::Kubernetes { position } else { 0 };
        entries.extend(own.drain(overridden..));
        entries.extend(merged);
    }
    entries.extend(own);
    let mut keys = HashSet::new();
    entries.retain(|entry| keys.insert(entry.key.clone()));
    entries
}

#[cfg(test)]
#[path = "read_test.rs"]
mod tests;
