//! The `cordon` and `uncordon` commands: mark nodes as unschedulable or schedulable.

use clap::Args;
use quorate_client::{PatchOptions, PatchType};
use quorate_objects::kinds;
use serde_json::json;

use crate::context::Context;
use crate::error::Result;
use crate::output::print;

/// Arguments of `quorate cordon` and `quorate uncordon`.
#[derive(Args, Debug)]
pub struct Cordon {
    /// Node names
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
}

impl Cordon {
    pub async fn run(self, context: &Context, unschedulable: bool) -> Result<()> {
        set(context, &self.nodes, unschedulable).await
    }
}

pub async fn set(context: &Context, nodes: &[String], unschedulable: bool) -> Result<()> {
    let client = context.client()?;
    let kind = &kinds::NODE;
    let done = if unschedulable { "cordoned" } else { "uncordoned" };
    for name in nodes {
        let name = name.strip_prefix("node/").unwrap_or(name);
        let node = client.get(kind, "", name).await?;
        let already = node.value["spec"]["unschedulable"].as_bool().unwrap_or(false);
        if already == unschedulable {
            print::line(&format!("node/{name} already {done}"))?;
            continue;
        }
        let patch = json!({"spec": {"unschedulable": unschedulable.then_some(true)}});
        client.patch(kind, "", name, PatchType::Merge, &patch, &PatchOptions::default()).await?;
        print::line(&format!("node/{name} {done}"))?;
    }
    Ok(())
}
