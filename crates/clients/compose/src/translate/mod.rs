//! Turns a loaded project into Kubernetes objects.
//!
//! `service.rs` takes each service apart and hands every key to the module for its subject. The
//! model's structs are destructured without `..`, so a new field does not compile until it is
//! honoured or reported.

mod anonymous;
mod application;
mod bind;
mod context;
mod data;
mod devices;
mod discovery;
mod environment;
mod file_objects;
mod health;
mod image;
mod image_config;
mod ingress;
mod names;
mod networks;
mod placement;
mod ports;
mod process;
mod release;
mod security;
mod service;
mod templates;
mod volumes;
mod workload;

pub use self::application::*;
use self::context::Context;
pub use self::data::{is_in_project, pin};
pub use self::image_config::{IMAGE_CONFIG_ANNOTATION, ImageConfig};
pub use self::names::{namespace_name, project_label, service_label};
pub use self::release::{files, spec_of};
pub use self::volumes::{claim_name, claim_spec, named_volumes};
use crate::model::Project;
use crate::{Diagnostics, Files, Location};

/// Translates all enabled services of a project. Equal inputs give equal objects.
///
/// # Errors
/// Every setting that the application could not run without, together with the warnings.
pub fn translate(
    project: &Project,
    options: &TranslateOptions,
    files: &dyn Files,
) -> Result<Application, Diagnostics> {
    let mut context = Context::new(project, options, files);
    if !names::is_dns_label(&context.namespace) {
        let message = format!("\"{}\" is not a valid namespace", context.namespace);
        let remedy = "use at most 63 lowercase letters, digits and hyphens";
        context.diagnostics.error(&Location::flag("--namespace"), message, remedy);
    }
    let mut shared = volumes::claims(&mut context);
    let directories = context.sharing.groups.iter().flat_map(|group| group.directories.keys());
    let label = project_label(&project.name);
    shared.extend(directories.map(|path| pin(&label, &context.namespace, path)));
    shared.extend(networks::policies(&mut context));
    let services = project.order.iter().filter_map(|name| project.services.get(name));
    let workloads = services.map(|service| service::translate(&mut context, service)).collect();
    let Context { diagnostics, namespace, external, sharing, .. } = context;
    if diagnostics.has_errors() {
        return Err(diagnostics);
    }
    Ok(Application {
        project: label,
        namespace,
        shared,
        workloads,
        external,
        data: sharing.groups.into_iter().filter(|group| group.claims().next().is_some()).collect(),
        warnings: diagnostics.into_iter().collect(),
    })
}

#[cfg(test)]
mod testing;

#[cfg(test)]
#[path = "translate_test.rs"]
mod tests;
