//! Chooses which architectures of an image are pushed, and links them under one digest.

use std::collections::BTreeSet;

use quorate_client::{Client, ListOptions};
use quorate_objects::kinds;
use quorate_objects::pushed_image::VARIANTS_KEY;
use serde_json::{Map, Value, json};

use super::archive::Archive;
use crate::context::list_all;
use crate::error::{CliError, Result};
use crate::json::text;

/// What a node can have.
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// The nodes' architectures, or all possible ones if the user may not list Nodes.
pub async fn of_nodes(client: &Client) -> Result<BTreeSet<String>> {
    let nodes = match Box::pin(list_all(client, &kinds::NODE, ListOptions::default())).await {
        Err(error) if error.is("Forbidden") => return Ok(ARCHITECTURES.map(str::to_owned).into()),
        other => other?.1,
    };
    Ok(nodes.iter().map(|it| text(&it.value, "/status/nodeInfo/architecture").to_owned()).collect())
}

/// The image that gets the tag, and the variants that it names: the first of each architecture
/// that is `wanted`. If none is, the first image alone.
pub fn link(all: Vec<Archive>, mut wanted: BTreeSet<String>) -> Result<(Archive, Vec<Archive>)> {
    let (mut variants, others): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|one| wanted.remove(&one.architecture));
    variants.sort_by(|a, b| b.architecture.cmp(&a.architecture));
    let main = variants.pop().or_else(|| others.into_iter().next());
    let mut main = main.ok_or_else(|| CliError::local("Docker has exported no image"))?;
    if !variants.is_empty() {
        let mut config: Map<String, Value> = serde_json::from_slice(&main.config)?;
        let digests: Vec<_> = variants.iter().map(Archive::digest).collect();
        config.insert(VARIANTS_KEY.to_owned(), json!(digests));
        main.config = serde_json::to_vec(&config)?.into();
    }
    Ok((main, variants))
}

#[cfg(test)]
#[path = "platforms_test.rs"]
mod tests;
