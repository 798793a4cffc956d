//! Comparison of discovery, in the legacy and the aggregated format.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::Both;
use super::data::matches;
use super::server::Server;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
/// Quorate's own groups, and what `docs/reference/compatibility.md` lists under "Not served" and
/// `/proxy`.
const TOLERATED: [&str; 5] = [
    "*quorate.dev/*",
    "metrics.k8s.io/*",
    "resource.k8s.io/*",
    "/v1 bindings *",
    "/v1 nodes/proxy *",
];
const FIELDS: [&str; 11] = [
    "/categories",
    "/group",
    "/kind",
    "/namespaced",
    "/responseKind/kind",
    "/scope",
    "/shortNames",
    "/singularName",
    "/singularResource",
    "/verbs",
    "/version",
];

pub(super) async fn compare(both: &Both) -> Result<()> {
    let (kubernetes, quorate) = (lines(&both.kubernetes).await?, lines(&both.quorate).await?);
    let is_unlisted = |line: &&String| !TOLERATED.iter().any(|pattern| matches(pattern, line));
    let missing: Vec<_> = kubernetes.difference(&quorate).filter(is_unlisted).collect();
    let extra: Vec<_> = quorate.difference(&kubernetes).filter(is_unlisted).collect();
    ensure!(missing.is_empty() && extra.is_empty(), "Quorate lacks {missing:#?}, adds {extra:#?}");
    Ok(())
}

/// One line for each group's preferred version, and for each resource in each format.
async fn lines(server: &Server) -> Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    for group in list(server, "/apis", "*/*", "groups").await? {
        lines.insert(format!("{} preferred", text(&group["preferredVersion"]["groupVersion"])));
    }
    for (root, prefix) in [("/api", "/api"), ("/apis", "/apis/")] {
        for group in list(server, root, AGGREGATED, "items").await? {
            for version in items(&group["versions"]) {
                let place =
                    format!("{}/{}", text(&group["metadata"]["name"]), text(&version["version"]));
                for resource in
                    list(server, &format!("{prefix}{place}"), "*/*", "resources").await?
                {
                    lines.insert(line(&place, text(&resource["name"]), &resource));
                }
                for resource in items(&version["resources"]) {
                    let name = text(&resource["resource"]);
                    lines.insert(line(&place, name, resource));
                    for part in items(&resource["subresources"]) {
                        let name = format!("{name}/{}", text(&part["subresource"]));
                        lines.insert(line(&place, &name, part));
                    }
                }
            }
        }
    }
    Ok(lines)
}

fn line(place: &str, name: &str, entry: &Value) -> String {
    let field = |path: &&str| entry.pointer(path).map(|value| format!("{path}={value}"));
    let fields: Vec<String> = FIELDS.iter().filter_map(field).collect();
    // Kubernetes stores a few kinds in a beta version, so the hashes themselves may differ.
    let has_hash = entry["storageVersionHash"].is_string();
    format!("{place} {name} {} hash={has_hash}", fields.join(" "))
}

async fn list(server: &Server, path: &str, accept: &str, field: &str) -> Result<Vec<Value>> {
    let (_, answer) = server.fetch("GET", path, accept).await?;
    ensure!(answer.body[field].is_array(), "{path} has no {field}: {answer}");
    Ok(items(&answer.body[field]).to_vec())
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
