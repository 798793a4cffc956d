//! The output of a dry run: what a release would change and restart. It names fields, never values.

use quorate_cli::error::Result;
use quorate_cli::output::{print, table};
use quorate_client::Object;
use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::own::release::Spec;
use quorate_release::{Change, Difference, common_port};

use crate::deployed::{Deployed, label, reference};

/// Has the masters admit the objects that would be written, without storing them.
pub async fn validate(deployed: &Deployed, spec: &Spec, differences: &[Difference]) -> Result<()> {
    let own = spec.services.iter().flat_map(|one| one.supporting.iter().chain([&one.workload]));
    for object in spec.shared.iter().chain(own) {
        let name = reference(object);
        let is_written = |one: &Difference| {
            one.reference == name && matches!(one.change, Change::Created | Change::Configured)
        };
        if differences.iter().any(is_written) {
            deployed.apply(object, true).await?;
        }
    }
    Ok(())
}

/// Warns of ports that others publish, as far as the user may see them.
pub async fn warn_of_taken_ports(deployed: &Deployed, spec: &Spec) -> Result<()> {
    let services = deployed.list_everywhere("Service", "").await?.unwrap_or_default();
    for (port, Object { namespace, name, .. }) in taken_ports(spec, &deployed.namespace, &services)
    {
        eprintln!("warning: the Service {namespace}/{name} has port {port}; publish another");
    }
    Ok(())
}

fn taken_ports<'a>(spec: &Spec, namespace: &str, services: &'a [Object]) -> Vec<(i64, &'a Object)> {
    let others = services.iter().filter(|one| {
        one.namespace != namespace
            || label(&one.value, PROJECT_LABEL) != Some(spec.project.as_str())
    });
    let taken = others.filter_map(|other| {
        let mut own = spec.services.iter().flat_map(|one| &one.supporting);
        Some((own.find_map(|one| common_port(one, &other.value))?, other))
    });
    taken.collect()
}

/// A line for each object, as `apply --dry-run` prints them.
pub fn print_objects(differences: &[Difference]) -> Result<()> {
    for Difference { reference, change, .. } in differences {
        if matches!(change, Change::Replaced) {
            print::line(&format!("{reference} deleted (dry run)"))?;
            print::line(&format!("{reference} created (dry run)"))?;
        } else {
            print::line(&format!("{reference} {change} (dry run)"))?;
        }
    }
    Ok(())
}

pub fn summary(differences: &[Difference]) -> String {
    let changed = differences.iter().filter(|one| one.restarts || one.change != Change::Unchanged);
    let row = |one: &Difference| {
        vec![one.reference.clone(), one.change.to_string(), one.fields.join(", ")]
    };
    let rows = Vec::from_iter(changed.map(row));
    if rows.is_empty() {
        return "Nothing would change.\n".to_owned();
    }
    let restarting = differences.iter().filter(|one| one.restarts);
    let names: Vec<&str> = restarting.filter_map(|one| one.service.as_deref()).collect();
    let names = if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
    table::with_headings(&["OBJECT", "CHANGE", "FIELDS"], rows)
        + &format!("Would restart: {names}\n")
}

#[cfg(test)]
mod tests {
    use quorate_objects::own::operation::Phase;

    use super::*;
    use crate::testing::{deployed, release};

    #[test]
    fn only_another_project_takes_a_port() {
        let file = "services: {web: {image: a, ports: ['8080:80']}}";
        let (spec, stored) = (release(1, Phase::Pending, file).spec, deployed(file));
        assert!(taken_ports(&spec, "app", &stored).is_empty());
        assert_eq!(taken_ports(&spec, "staging", &stored)[0].0, 8080);
    }
}
