//! The table of URLs that `up` prints, and the reasons for which one of them does not work yet.

use std::collections::BTreeMap;

use quorate_cli::error::Result;
use quorate_cli::output::{print, table};
use quorate_client::Object;
use quorate_compose::translate::Workload;
use quorate_objects::acme::{self, State};
use quorate_objects::k8s_openapi::api::networking::v1::Ingress;

use crate::deployed::{Deployed, pods_of, service_of};
use crate::ports::{Unserved, reachable, unserved};
use crate::printable;

/// A port is served on every node, and a few addresses are enough.
const MAX_URLS_PER_PORT: usize = 3;

pub async fn print(deployed: &Deployed, workloads: &[&Workload]) -> Result<()> {
    let objects = deployed.list(&["Service", "Pod"]).await?;
    let nodes = deployed.nodes().await.unwrap_or_default();
    let unserved = unserved(&nodes, &objects);
    let mut rows = vec![["SERVICE", "PORT", "URL"].map(str::to_owned).to_vec()];
    for workload in workloads {
        for url in workload.urls() {
            rows.push(vec![workload.service.clone(), "ingress".to_owned(), url]);
        }
        let mut urls: BTreeMap<_, Vec<String>> = BTreeMap::new();
        let pods = pods_of(&objects, std::slice::from_ref(&workload.service));
        for one in reachable(&objects, &workload.name, &pods, &unserved) {
            urls.entry((one.port, one.target, one.protocol.clone())).or_default().push(one.url());
        }
        for ((_, target, protocol), mut urls) in urls {
            if urls.len() > MAX_URLS_PER_PORT {
                let more = urls.split_off(MAX_URLS_PER_PORT).len();
                urls.push(format!("(and {more} more)"));
            }
            let port = format!("{target}/{protocol}");
            rows.push(vec![workload.service.clone(), port, urls.join("  ")]);
        }
    }
    if rows.len() > 1 {
        print::text(&table::render(&rows))?;
    }
    for Unserved { node, problem } in unserved {
        let problem = printable(problem);
        eprintln!("warning: node {node}: {problem}; stop what uses the port, or publish another");
    }
    if workloads.iter().any(|workload| !workload.urls().is_empty()) {
        warn_of_ingresses(deployed, workloads).await;
    }
    Ok(())
}

/// These are only hints, so what the user may not read is left out.
async fn warn_of_ingresses(deployed: &Deployed, workloads: &[&Workload]) {
    if deployed.list_all("IngressClass").await.is_ok_and(|classes| classes.is_empty()) {
        eprintln!(
            "warning: the cluster has no Ingress controller, so nothing serves the host names; run \
             `quorate addon install traefik`"
        );
    }
    for ingress in deployed.list(&["Ingress"]).await.unwrap_or_default() {
        let workload = workloads.iter().find(|one| service_of(&ingress) == Some(&one.name));
        if let Some((workload, problem)) = workload.zip(certificate_problem(&ingress)) {
            eprintln!("{} has no certificate yet: {}", workload.service, printable(&problem));
        }
    }
}

fn certificate_problem(ingress: &Object) -> Option<String> {
    let typed: Ingress = serde_json::from_value(ingress.value.clone()).ok()?;
    typed.metadata.annotations.as_ref()?.get(acme::ANNOTATION)?;
    let statuses = acme::statuses(&typed);
    if !statuses.is_empty() && statuses.iter().all(|one| one.state == State::Ready) {
        return None;
    }
    let failed = statuses.into_iter().find(|one| one.state == State::Failed);
    Some(failed.map_or_else(|| "see `quorate acme status`".to_owned(), |one| one.message))
}
