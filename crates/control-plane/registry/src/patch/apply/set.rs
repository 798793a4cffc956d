//! Field sets: the `FieldsV1` trees of `metadata.managedFields`, with set operations.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Map, Value};

/// One element of a field path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Element {
    /// A field of an object, `f:name`.
    Field(String),
    /// A list item identified by its keys, `k:{"name":"web"}`. Holds JSON sorted by key.
    Key(String),
    /// A set item identified by its value, `v:"web"`. Holds JSON.
    Item(String),
}

impl Element {
    pub(crate) fn field(name: &str) -> Self {
        Self::Field(name.to_owned())
    }

    fn encode(&self) -> String {
        match self {
            Self::Field(name) => ["f:", name.as_str()].concat(),
            Self::Key(key) => ["k:", key.as_str()].concat(),
            Self::Item(value) => ["v:", value.as_str()].concat(),
        }
    }

    /// `None` for unsupported elements, such as the obsolete indexes (`i:0`).
    fn decode(text: &str) -> Option<Self> {
        let (sort, rest) = text.split_once(':')?;
        let json = || serde_json::from_str::<Value>(rest).ok().map(|value| canonical(&value));
        match sort {
            "f" => Some(Self::Field(rest.to_owned())),
            "k" => json().map(Self::Key),
            "v" => json().map(Self::Item),
            _ => None,
        }
    }
}

/// Serializes to JSON with sorted keys.
pub(crate) fn canonical(value: &Value) -> String {
    match value {
        Value::Object(map) => {
            let sorted: BTreeMap<&String, &Value> = map.iter().collect();
            let fields: Vec<String> = sorted
                .into_iter()
                .map(|(key, value)| format!("{}:{}", Value::from(key.as_str()), canonical(value)))
                .collect();
            format!("{{{}}}", fields.join(","))
        }
        other => other.to_string(),
    }
}

/// A set of fields: a tree in which each node may itself be in the set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldSet {
    /// Whether this node itself is in the set.
    pub own: bool,
    pub children: BTreeMap<Element, FieldSet>,
}

impl FieldSet {
    pub(crate) fn leaf() -> Self {
        Self { own: true, children: BTreeMap::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.own && self.children.is_empty()
    }

    /// The child node for `element`, created if it is missing.
    pub(crate) fn child(&mut self, element: Element) -> &mut Self {
        self.children.entry(element).or_default()
    }

    /// Adds a subtree under `element`, unless the subtree is empty.
    pub(crate) fn insert(&mut self, element: Element, subtree: Self) {
        if subtree.is_empty() {
            return;
        }
        let child = self.child(element);
        if child.is_empty() {
            *child = subtree;
        } else {
            child.add(&subtree);
        }
    }

    /// Adds all paths of `other`.
    pub(crate) fn add(&mut self, other: &Self) {
        self.own |= other.own;
        for (element, child) in &other.children {
            self.child(element.clone()).add(child);
        }
    }

    /// The paths that are in both sets. Only exact paths match, not prefixes.
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let mut out = Self { own: self.own && other.own, children: BTreeMap::new() };
        for (element, child) in &self.children {
            if let Some(theirs) = other.children.get(element) {
                out.insert(element.clone(), child.intersection(theirs));
            }
        }
        out
    }

    /// The paths that are not in `other`. Only exact paths match, not prefixes.
    pub(crate) fn difference(&self, other: &Self) -> Self {
        let mut out = Self { own: self.own && !other.own, children: BTreeMap::new() };
        for (element, child) in &self.children {
            match other.children.get(element) {
                Some(theirs) => out.insert(element.clone(), child.difference(theirs)),
                None => out.insert(element.clone(), child.clone()),
            }
        }
        out
    }

    /// Like [`Self::difference`], but also removes the descendants of each path in `other`.
    pub(crate) fn without_below(&self, other: &Self) -> Self {
        if other.own {
            return Self::default();
        }
        let mut out = Self { own: self.own, children: BTreeMap::new() };
        for (element, child) in &self.children {
            match other.children.get(element) {
                Some(theirs) => out.insert(element.clone(), child.without_below(theirs)),
                None => out.insert(element.clone(), child.clone()),
            }
        }
        out
    }

    /// All paths in the set, formatted like `.spec.containers[name="web"].image`.
    pub(crate) fn paths(&self) -> Vec<String> {
        let mut out = Vec::new();
        self.collect("", &mut out);
        out
    }

    fn collect(&self, path: &str, out: &mut Vec<String>) {
        if self.own {
            out.push(path.to_owned());
        }
        for (element, child) in &self.children {
            let mut path = path.to_owned();
            match element {
                Element::Field(name) => {
                    let _ = write!(path, ".{name}");
                }
                Element::Item(value) => {
                    let _ = write!(path, "[={value}]");
                }
                Element::Key(key) => {
                    let keys: BTreeMap<String, Value> =
                        serde_json::from_str(key).unwrap_or_default();
                    let keys: Vec<String> =
                        keys.iter().map(|(name, value)| format!("{name}={value}")).collect();
                    let _ = write!(path, "[{}]", keys.join(","));
                }
            }
            child.collect(&path, out);
        }
    }

    /// Parses `fieldsV1`, skipping unsupported elements.
    pub(crate) fn decode(fields: &Value) -> Self {
        let mut set = Self::default();
        let Some(map) = fields.as_object() else { return set };
        for (key, value) in map {
            if key == "." {
                set.own = true;
            } else if let Some(element) = Element::decode(key) {
                let mut child = Self::decode(value);
                child.own |= child.children.is_empty();
                set.insert(element, child);
            }
        }
        set
    }

    /// Serializes to `fieldsV1`.
    pub(crate) fn encode(&self) -> Value {
        let mut map = Map::new();
        if self.own && !self.children.is_empty() {
            map.insert(".".into(), Value::Object(Map::new()));
        }
        for (element, child) in &self.children {
            map.insert(element.encode(), child.encode());
        }
        Value::Object(map)
    }
}
