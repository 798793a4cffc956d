//! The nodes that can store and run pushed images, and the choice among them.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use quorate_objects::node_features::{self, Feature};
use quorate_objects::pushed_image::{COPIES, Catalog, Config, Image};
use quorate_objects::{fnv, kinds, node};
use quorate_registry::Cache;
use quorate_serve::error::{bad_request, status};
use tonic::{Code, Status};

/// Limits on the nodes that are asked which blobs they have: those that store other images of the
/// namespace, and further ones.
const MAX_HOLDERS_ASKED: usize = 8;
const MAX_OTHERS_ASKED: usize = 6;

struct Member {
    is_ready: bool,
    architecture: String,
    zone: Option<String>,
}

/// A snapshot of the cluster's nodes.
#[derive(Default)]
pub(super) struct Nodes {
    capable: BTreeMap<String, Member>,
    /// The nodes whose agents lack the feature.
    others: BTreeSet<String>,
}

impl Nodes {
    pub fn of(cache: &Cache) -> Self {
        let mut nodes = Self::default();
        for object in cache.list(&kinds::NODE, None) {
            let name = object.name().to_owned();
            match object.typed::<Node>() {
                Ok(found) if node_features::supports(&found, Feature::PushedImages) => {
                    let info = found.status.as_ref().and_then(|status| status.node_info.as_ref());
                    let architecture = info.map(|it| it.architecture.clone()).unwrap_or_default();
                    let zone = node::zone(&found).map(str::to_owned);
                    let member = Member { is_ready: node::is_ready(&found), architecture, zone };
                    nodes.capable.insert(name, member);
                }
                _ => drop(nodes.others.insert(name)),
            }
        }
        nodes
    }

    pub fn exists(&self, node: &str) -> bool {
        self.capable.contains_key(node) || self.others.contains(node)
    }

    /// Whether the node is Ready and stores images.
    pub fn is_ready(&self, node: &str) -> bool {
        self.capable.get(node).is_some_and(|member| member.is_ready)
    }

    /// The nodes that are Ready and store images.
    pub fn ready(&self) -> impl Iterator<Item = &String> {
        self.capable.iter().filter(|(_, member)| member.is_ready).map(|(name, _)| name)
    }

    /// Whether both nodes have a zone, and it is the same.
    pub fn share_zone(&self, one: &str, other: &str) -> bool {
        self.zone(one).is_some_and(|zone| self.zone(other) == Some(zone))
    }

    fn zone(&self, node: &str) -> Option<&str> {
        self.capable.get(node)?.zone.as_deref()
    }

    /// Whether several copies are all in one zone, although a node outside it is Ready.
    pub fn can_spread(&self, holders: &BTreeSet<String>) -> bool {
        let Some(first) = holders.first().filter(|_| holders.len() > 1) else { return false };
        holders.iter().all(|node| self.share_zone(first, node))
            && self.ready().any(|node| !self.share_zone(first, node))
    }

    pub fn wanted_copies(&self) -> usize {
        self.capable.len().clamp(1, COPIES)
    }

    /// The Ready nodes to consider for a copy. Those with the namespace's newest images come first,
    /// because they have most of the layers. The order of the others depends only on the namespace,
    /// so a push that is repeated finds what it has uploaded. They span two zones if the nodes do.
    pub fn candidates(&self, catalog: &Catalog) -> Vec<String> {
        let mut chosen: Vec<String> = Vec::new();
        for node in catalog.images.iter().rev().flat_map(|image| &image.nodes) {
            if chosen.len() < MAX_HOLDERS_ASKED && self.is_ready(node) && !chosen.contains(node) {
                chosen.push(node.clone());
            }
        }
        let mut others: Vec<&String> = self.ready().filter(|node| !chosen.contains(node)).collect();
        others.sort_by_cached_key(|node| fnv(format!("{node}/{}", catalog.scope).as_bytes()));
        let mut others = others.into_iter();
        chosen.extend(others.by_ref().take(MAX_OTHERS_ASKED).cloned());
        if let Some(first) = chosen.first().cloned()
            && chosen.iter().all(|node| self.share_zone(&first, node))
        {
            let outside = others.filter(|node| !self.share_zone(&first, node));
            chosen.extend(outside.take(MAX_OTHERS_ASKED).cloned());
        }
        chosen
    }

    /// Fails if no node can run the image or a variant, and returns warnings if only some can.
    pub fn check_platform(
        &self,
        config: &Config,
        variants: &[&Image],
    ) -> Result<Vec<String>, Status> {
        if self.capable.is_empty() {
            let text = "no node can store pushed images; add a node, or upgrade the agents";
            return Err(status(Code::Unimplemented, "Unimplemented", text));
        }
        let Config { architecture, os, .. } = config;
        let has_variant =
            |member: &Member| variants.iter().any(|it| it.architecture == member.architecture);
        let foreign: Vec<(&String, &Member)> = (self.capable.iter())
            .filter(|(_, member)| os != "linux" || member.architecture != *architecture)
            .filter(|(_, member)| !has_variant(member))
            .collect();
        if let Some((_, member)) = foreign.first().filter(|_| foreign.len() == self.capable.len()) {
            return Err(bad_request(format!(
                "the image is for {os}/{architecture}, which no node can run; build it with \
                 --platform linux/{}",
                member.architecture
            )));
        }
        let mut warnings = Vec::new();
        if let Some(names) = some_of(foreign.iter().map(|(name, _)| *name)) {
            warnings.push(format!(
                "the image cannot run on {names}; give its pods the nodeSelector \
                 kubernetes.io/arch: {architecture}, or push it for all architectures"
            ));
        }
        if let Some(names) = some_of(self.others.iter()) {
            warnings.push(format!(
                "pushed images cannot run on {names}, where pods look for the name in a registry; \
                 upgrade the agents"
            ));
        }
        Ok(warnings)
    }
}

/// Names the first of some nodes, and counts the rest.
fn some_of<'a>(mut nodes: impl Iterator<Item = &'a String>) -> Option<String> {
    let first = nodes.next()?;
    Some(match nodes.count() {
        0 => format!("node {first}"),
        more => format!("node {first} and {more} more"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(nodes: &[(&str, &str)], architecture: &str) -> Result<Vec<String>, Status> {
        let member = |(name, architecture): &(&str, &str)| {
            (
                (*name).to_owned(),
                Member { is_ready: true, architecture: (*architecture).to_owned(), zone: None },
            )
        };
        let nodes = Nodes { capable: nodes.iter().map(member).collect(), ..Nodes::default() };
        let config = json!({"architecture": architecture, "os": "linux", "rootfs": {}});
        nodes.check_platform(&Config::parse(config.to_string().as_bytes()).unwrap(), &[])
    }

    #[test]
    fn copies_leave_a_crowded_zone() {
        let member = |zone: &str| Member {
            is_ready: true,
            architecture: String::new(),
            zone: Some(zone.to_owned()),
        };
        let capable = (0..100).map(|number| (format!("a{number}"), member("a"))).collect();
        let mut nodes = Nodes { capable, ..Nodes::default() };
        let holders = |names: [&str; 2]| BTreeSet::from(names.map(str::to_owned));
        assert!(!nodes.can_spread(&holders(["a0", "a1"])));
        nodes.capable.insert("b0".to_owned(), member("b"));
        assert!(nodes.can_spread(&holders(["a0", "a1"])));
        assert!(!nodes.can_spread(&holders(["a0", "b0"])));
        for scope in ["u", "v", "w"] {
            let catalog =
                Catalog { namespace: "a".into(), scope: scope.into(), images: Vec::new() };
            assert!(nodes.candidates(&catalog).contains(&"b0".to_owned()));
        }
    }

    #[test]
    fn variant_lets_another_architecture_run_the_image() {
        let member = Member { is_ready: true, architecture: "arm64".into(), zone: None };
        let capable = BTreeMap::from([("b".to_owned(), member)]);
        let nodes = Nodes { capable, ..Nodes::default() };
        let config =
            Config::parse(br#"{"architecture":"amd64","os":"linux","rootfs":{}}"#).unwrap();
        let variant = json!({
            "digest": format!("sha256:{}", "a".repeat(64)), "name": "web:1", "tags": [],
            "bytes": 1, "architecture": "arm64", "pushed": 0, "nodes": [],
        });
        let variant: Image = serde_json::from_value(variant).unwrap();
        assert!(nodes.check_platform(&config, &[&variant]).unwrap().is_empty());
    }

    #[test]
    fn refuses_architecture_that_no_node_has() {
        assert!(check(&[("a", "amd64")], "amd64").unwrap().is_empty());
        let refusal = check(&[("a", "amd64")], "arm64").unwrap_err();
        assert!(refusal.message().contains("--platform linux/amd64"), "{refusal}");
        let warnings = check(&[("a", "amd64"), ("b", "arm64")], "arm64").unwrap();
        assert!(warnings[0].contains("cannot run on node a;"), "{warnings:?}");
        assert_eq!(check(&[], "amd64").unwrap_err().code(), Code::Unimplemented);
    }
}
