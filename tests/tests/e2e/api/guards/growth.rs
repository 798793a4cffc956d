//! Generator of objects with one list, map, string or nesting grown to a given size.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result, ensure};
use quorate_objects::{Kind, kinds, manifest};
use serde_json::{Value, json};

/// The namespaces that the objects are in.
pub const NAMESPACES: [&str; 2] = ["guards", "guards-limits"];
/// Just below the limit on a stored object.
const MAX_BYTES: usize = 1_500_000;
/// Limits that halving would miss by much.
const KNOWN_LIMITS: [usize; 7] = [1_048_000, 262_000, 1000, 253, 100, 63, 32];
/// Stands for the growth in the text of an object.
const HOLE: &str = "@HOLE@";
/// Marks what must differ between copies.
const UNIQUE: &str = "x0";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    List,
    Map,
    String,
    Nesting,
}

/// The CRD of the custom resource among the samples.
pub fn definition() -> Value {
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "blobs.guards.example.com"},
        "spec": {
            "group": "guards.example.com", "scope": "Namespaced",
            "names": {"plural": "blobs", "kind": "Blob"},
            "versions": [{
                "name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema},
            }],
        },
    })
}

/// A small, valid object.
pub struct Sample {
    pub object: Value,
    /// The URL path of its collection.
    pub collection: String,
    /// Its own URL path.
    pub path: String,
}

/// One sample of every kind, named after `round`.
pub fn samples(round: &str) -> Result<Vec<Sample>> {
    let text = include_str!("objects.yaml").replace("NAME", round);
    let (pod, _) = text.split_once("\n---\n").context("no documents")?;
    let text = text.replace("POD", &manifest::parse_yaml(pod.as_bytes())?["spec"].to_string());
    let samples = text.split("\n---\n").map(|text| Sample::parse(text, round));
    let samples = samples.collect::<Result<Vec<_>>>()?;
    for kind in kinds::builtin() {
        let is_sampled = samples.iter().any(|sample| sample.object["kind"] == kind.kind);
        ensure!(is_sampled, "objects.yaml has no {kind}");
    }
    Ok(samples)
}

impl Sample {
    fn parse(text: &str, round: &str) -> Result<Self> {
        let mut object = manifest::parse_yaml(text.as_bytes())?;
        let field =
            |pointer, default| object.pointer(pointer).and_then(Value::as_str).unwrap_or(default);
        let (version, name) = (field("/apiVersion", ""), field("/metadata/name", round).to_owned());
        let kind = Kind::by_gvk(version, field("/kind", ""));
        let (plural, namespaced) =
            kind.map_or(("blobs", true), |kind| (kind.plural, kind.namespaced));
        let root = if version == "v1" { "api" } else { "apis" };
        let namespace = field("/metadata/namespace", NAMESPACES[0]);
        let scope = if namespaced { format!("/namespaces/{namespace}") } else { String::new() };
        let collection = format!("/{root}/{version}{scope}/{plural}");
        let path = format!("{collection}/{name}");
        object["metadata"]["name"] = name.into();
        object["metadata"]["labels"][UNIQUE] = "a".into();
        object["metadata"]["annotations"][UNIQUE] = "a".into();
        Ok(Self { object, collection, path })
    }

    /// Everything that can grow.
    pub fn sites(&self) -> Vec<Site> {
        let patch = json!({"metadata": {"managedFields": [{
            "manager": "m", "operation": "Update", "apiVersion": self.object["apiVersion"],
            "fieldsType": "FieldsV1", "fieldsV1": HOLE,
        }]}});
        let pointer = "/metadata/managedFields".to_owned();
        let (text, item) = (patch.to_string(), String::new());
        let mut sites = vec![Site { pointer, shape: Shape::Nesting, is_patch: true, text, item }];
        self.collect("", &self.object, &mut sites);
        sites
    }

    fn collect(&self, pointer: &str, value: &Value, sites: &mut Vec<Site>) {
        let mut add = |shape, item: String, with_hole: Value| {
            let mut object = self.object.clone();
            object.pointer_mut(pointer).into_iter().for_each(|at| at.clone_from(&with_hole));
            let (pointer, text) = (pointer.to_owned(), object.to_string());
            sites.push(Site { pointer, shape, is_patch: false, text, item });
        };
        match value {
            _ if ["/apiVersion", "/kind", "/metadata/name", "/metadata/namespace"]
                .contains(&pointer) => {}
            Value::String(text) => add(Shape::String, text.clone(), HOLE.into()),
            Value::Array(items) if !items.is_empty() => {
                let with_hole = items.iter().cloned().chain([HOLE.into()]).collect();
                add(Shape::List, items[0].to_string(), with_hole);
                for (index, item) in items.iter().enumerate() {
                    self.collect(&format!("{pointer}/{index}"), item, sites);
                }
            }
            Value::Object(_) if pointer.ends_with("/nested") => {
                add(Shape::Nesting, String::new(), HOLE.into());
            }
            Value::Object(members) => {
                if let Some((key, member)) = members.iter().find(|(key, _)| key.contains(UNIQUE)) {
                    let mut with_hole = value.clone();
                    with_hole[HOLE] = 0.into();
                    add(Shape::Map, format!("{key:?}:{member}"), with_hole);
                }
                for (key, member) in members {
                    self.collect(&format!("{pointer}/{}", key.replace('/', "~1")), member, sites);
                }
            }
            _ => {}
        }
    }
}

/// A place in an object that can grow.
pub struct Site {
    pub pointer: String,
    pub shape: Shape,
    /// The text is a merge patch for the sample, because a create ignores this field.
    pub is_patch: bool,
    /// JSON with a [`HOLE`].
    text: String,
    /// What is copied or extended.
    item: String,
}

impl Site {
    /// Sizes to try, from one that is about the largest for any object down to the smallest.
    pub fn sizes(&self) -> Vec<usize> {
        let largest = match self.shape {
            Shape::Nesting => return (120..=128).rev().chain([96, 60, 30, 15, 7]).collect(),
            Shape::String => MAX_BYTES,
            Shape::List | Shape::Map => MAX_BYTES / (copy(&self.item, 50_000).len() + 1),
        };
        let halves = std::iter::successors(Some(largest), |size| Some(size / 2));
        let known = KNOWN_LIMITS.into_iter().filter(|size| *size < largest);
        let mut sizes: Vec<usize> = halves.take_while(|size| *size > 1).chain(known).collect();
        sizes.sort_unstable_by(|a, b| b.cmp(a));
        sizes
    }

    /// The JSON text with `size` items, members, bytes or levels. `size` is at least 2.
    pub fn grown(&self, size: usize) -> String {
        let copies = || (1..size).map(|n| copy(&self.item, n)).collect::<Vec<_>>().join(",");
        let (suffix, growth) = match self.shape {
            Shape::List => ("", copies()),
            Shape::Map => (":0", copies()),
            Shape::String => {
                let padding = "a".repeat(size.saturating_sub(self.item.len()).max(1));
                ("", format!("\"{}{padding}\"", self.item))
            }
            Shape::Nesting => {
                ("", format!("{}{{}}{}", r#"{"f:a":"#.repeat(size), "}".repeat(size)))
            }
        };
        self.text.replacen(&format!("\"{HOLE}\"{suffix}"), &growth, 1)
    }
}

/// The text of an item with the name, address and port of copy number `n`.
fn copy(item: &str, n: usize) -> String {
    let address = Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 1).to_bits() + n as u32);
    let item = item.replace("1024", &(1024 + n).to_string());
    item.replace("198.18.0.1", &address.to_string()).replace(UNIQUE, &format!("x{n}"))
}
