//! The `set image` command: updates the container images of a pod or workload.

use std::collections::BTreeMap;

use clap::Subcommand;
use quorate_client::{PatchOptions, PatchType};
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::json::{list, text};
use crate::output::print;
use crate::resource::{self, reference};

/// The subcommands of `quorate set`.
#[derive(Subcommand, Debug)]
pub enum Set {
    /// Update container images
    Image {
        /// Objects as TYPE/NAME, followed by CONTAINER=IMAGE pairs; `*` matches all containers
        #[arg(required = true)]
        args: Vec<String>,
    },
}

impl Set {
    pub async fn run(self, context: &Context) -> Result<()> {
        let Self::Image { args } = self;
        let (images, what): (Vec<String>, Vec<String>) =
            args.into_iter().partition(|arg| arg.contains('=') && !arg.starts_with('='));
        if images.is_empty() {
            return Err(CliError::local("at least one image update is required"));
        }
        let client = context.client()?;
        for target in resource::parse(&what)? {
            let kind = target.kind;
            let Some(name) = target.name else {
                return Err(CliError::local("required resource not specified: TYPE/NAME"));
            };
            let Some(path) = pod_spec_path(kind.kind) else {
                return Err(CliError::local(format!("a {} has no containers", kind.singular)));
            };
            let object = client.get(kind, context.namespace(), name).await?;
            let Some(patch) = patch(&object.value, path, &images)? else { continue };
            let options = PatchOptions::default();
            let (namespace, how) = (context.namespace(), PatchType::Strategic);
            client.patch(kind, namespace, name, how, &patch, &options).await?;
            print::line(&format!("{} image updated", reference(kind, name)))?;
        }
        Ok(())
    }
}

/// Where the pod spec of a kind is.
fn pod_spec_path(kind: &str) -> Option<&'static [&'static str]> {
    match kind {
        "Pod" => Some(&["spec"]),
        "Deployment"
        | "ReplicaSet"
        | "ReplicationController"
        | "StatefulSet"
        | "DaemonSet"
        | "Job" => Some(&["spec", "template", "spec"]),
        "CronJob" => Some(&["spec", "jobTemplate", "spec", "template", "spec"]),
        _ => None,
    }
}

/// The patch that sets the images; `None`: they are so already.
fn patch(object: &Value, path: &[&str], images: &[String]) -> Result<Option<Value>> {
    let pointer = format!("/{}", path.join("/"));
    let mut changes: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for image in images {
        let (name, image) = image.split_once('=').unwrap_or((image, ""));
        let mut found = false;
        for field in ["containers", "initContainers"] {
            for container in list(object, &format!("{pointer}/{field}")) {
                let this = text(container, "/name");
                if this != name && name != "*" {
                    continue;
                }
                found = true;
                if text(container, "/image") != image {
                    changes.entry(field).or_default().push(json!({"name": this, "image": image}));
                }
            }
        }
        if !found {
            return Err(CliError::local(format!("unable to find container named {name:?}")));
        }
    }
    let patch = path.iter().rev().fold(json!(changes), |inner, field| json!({*field: inner}));
    Ok((!changes.is_empty()).then_some(patch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patches_name_what_changes() {
        let containers = json!([{"name": "a", "image": "x:1"}, {"name": "b", "image": "y:1"}]);
        let web = json!({"spec": {"template": {"spec": {"containers": containers}}}});
        let path = pod_spec_path("Deployment").unwrap();
        let of = |images: &[&str]| {
            patch(&web, path, &images.iter().map(|i| (*i).to_owned()).collect::<Vec<_>>())
        };
        let one = of(&["a=x:2"]).unwrap().unwrap();
        let changed = json!([{"name": "a", "image": "x:2"}]);
        assert_eq!(one["spec"]["template"]["spec"]["containers"], changed);
        let all = of(&["*=z"]).unwrap().unwrap();
        assert_eq!(all["spec"]["template"]["spec"]["containers"].as_array().unwrap().len(), 2);
        assert!(of(&["a=x:1"]).unwrap().is_none(), "nothing changes");
        assert!(of(&["c=x:1"]).is_err());
    }
}
