//! The `compose ps` command: lists a project's pods in Docker Compose's terms.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use jiff::Timestamp;
use quorate_cli::context::Context;
use quorate_cli::error::Result;
use quorate_cli::json::{int, list, plain, text};
use quorate_cli::output::{print, table};
use quorate_client::Object;
use quorate_compose::translate::IMAGE_NAME_ANNOTATION;
use quorate_objects::time;
use quorate_release::stopped::is_stopped;
use serde_json::{Value, json};

use super::claims::is_lost;
use super::deployed::{
    Deployed, annotation, check_services, has_ended, is_among, is_terminating, is_workload,
    one_off_of, service_name, service_of,
};
use super::ports::{Endpoint, reachable, unserved};
use super::project::ProjectArgs;

/// Arguments of `quorate compose ps`.
#[derive(Args, Debug)]
pub struct Ps {
    /// List only the pods of these services
    #[arg(value_name = "SERVICE")]
    selected: Vec<String>,
    /// Include pods that have exited, and those of `compose run`
    #[arg(long, short)]
    all: bool,
    /// Output format; json prints one object per line
    #[arg(long, value_enum, default_value = "table", group = "output")]
    format: Format,
    /// Print only the names of the pods
    #[arg(long, short, group = "output")]
    quiet: bool,
    /// Print only the names of the services
    #[arg(long, group = "output")]
    services: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Format {
    Table,
    Json,
}

/// A pod's state as Docker would put it.
#[derive(Debug, PartialEq, Eq)]
struct Status {
    /// `created`, `running`, `restarting`, `removing`, `exited`, or `unknown` on a lost node.
    state: &'static str,
    /// `starting`, `healthy` or `unhealthy`; empty without a healthcheck.
    health: &'static str,
    exit_code: i64,
    /// For example `Up 5m (healthy)`.
    summary: String,
}

impl Ps {
    pub async fn run(self, context: &Context, args: &ProjectArgs) -> Result<()> {
        let project = args.name()?;
        let deployed = Deployed::new(context, &project)?;
        let objects = deployed.list(&["Deployment", "DaemonSet", "Job", "Service", "Pod"]).await?;
        if !objects.iter().any(is_workload) {
            deployed.report_absence().await;
        }
        check_services(&objects, &self.selected)?;
        let now = time::timestamp();
        let pods: Vec<(&Object, Status)> = objects
            .iter()
            .filter(|one| one.kind == "Pod" && is_among(one, &self.selected))
            .filter(|pod| self.all || one_off_of(pod).is_none())
            .map(|pod| (pod, status(pod, now)))
            .filter(|(_, status)| self.all || status.state != "exited")
            .collect();
        if self.quiet {
            return pods.iter().try_for_each(|(pod, _)| print::line(&pod.name));
        }
        if self.services {
            let names: BTreeSet<&str> = pods.iter().map(|(pod, _)| service_name(pod)).collect();
            return names.into_iter().try_for_each(print::line);
        }
        let stopped =
            objects.iter().filter(|one| is_stopped(&one.value) && is_among(one, &self.selected));
        for name in stopped.map(service_name) {
            eprintln!("{name} is stopped; `quorate compose start {name}` starts it.");
        }
        let nodes = deployed.nodes().await.unwrap_or_default();
        let unserved = unserved(&nodes, &objects);
        let mut entries = pods.iter().map(|(pod, status)| {
            let ports = reachable(&objects, service_of(pod).unwrap_or_default(), &[pod], &unserved);
            entry(&project, pod, status, &ports)
        });
        if matches!(self.format, Format::Json) {
            return entries.try_for_each(|entry| print::data(&format!("{entry}\n")));
        }
        let keys = ["Name", "Image", "Service", "Node", "Status", "Restarts", "Ports"];
        let mut rows = vec![keys.map(str::to_uppercase).to_vec()];
        rows.extend(entries.map(|entry| keys.map(|key| plain(&entry[key])).to_vec()));
        print::text(&table::render(&rows))
    }
}

/// The keys are Docker Compose's, where it has them.
fn entry(project: &str, pod: &Object, status: &Status, ports: &[Endpoint]) -> Value {
    let publisher = |one: &Endpoint| {
        json!({"URL": one.host, "PublishedPort": one.port, "TargetPort": one.target,
               "Protocol": one.protocol})
    };
    // One address for each port keeps the column narrow on many nodes.
    let mut distinct: Vec<&Endpoint> = ports.iter().collect();
    distinct.dedup_by_key(|one| (one.port, one.protocol.clone()));
    let mapping = |one: &Endpoint| format!("{}->{}/{}", one.address(), one.target, one.protocol);
    let image = text(&pod.value, "/spec/containers/0/image");
    let (name, digest) = match annotation(&pod.value, IMAGE_NAME_ANNOTATION) {
        Some(name) => (name, image),
        None => image.split_once('@').unwrap_or((image, "")),
    };
    json!({
        "ID": pod.uid,
        "Name": pod.name,
        "Project": project,
        "Namespace": pod.namespace,
        "Service": service_name(pod),
        "Image": name,
        "ImageDigest": digest,
        "Node": text(&pod.value, "/spec/nodeName"),
        "CreatedAt": text(&pod.value, "/metadata/creationTimestamp"),
        "State": status.state,
        "Health": status.health,
        "ExitCode": status.exit_code,
        "Status": status.summary,
        "Restarts": int(&pod.value, "/status/containerStatuses/0/restartCount"),
        "Ports": distinct.into_iter().map(mapping).collect::<Vec<_>>().join(", "),
        "Publishers": ports.iter().map(publisher).collect::<Vec<_>>(),
    })
}

fn status(pod: &Object, now: Timestamp) -> Status {
    let value = &pod.value;
    let container = &value["status"]["containerStatuses"][0];
    let exit_code = ["/state/terminated/exitCode", "/lastState/terminated/exitCode"]
        .iter()
        .find_map(|pointer| container.pointer(pointer)?.as_i64());
    let plain = |state, exit_code, summary| Status { state, health: "", exit_code, summary };
    if has_ended(pod) {
        let summary = match exit_code {
            Some(code) => format!("Exited ({code})"),
            None => format!("Exited ({})", text(value, "/status/reason")),
        };
        return plain("exited", exit_code.unwrap_or_default(), summary);
    }
    if is_lost(pod) {
        return plain("unknown", 0, "Unknown (node unreachable)".to_owned());
    }
    if is_terminating(pod) {
        return plain("removing", 0, "Stopping".to_owned());
    }
    if let Ok(since) = text(container, "/state/running/startedAt").parse::<Timestamp>() {
        let health = if value.pointer("/spec/containers/0/readinessProbe").is_none() {
            ""
        } else if container["ready"] == true {
            "healthy"
        } else if container["started"] == true {
            "unhealthy"
        } else {
            "starting"
        };
        let suffix = if health.is_empty() { String::new() } else { format!(" ({health})") };
        let summary = format!("Up {}{suffix}", time::age(since.min(now), now));
        return Status { state: "running", health, exit_code: 0, summary };
    }
    if let Some(code) = exit_code {
        return plain("restarting", code, format!("Restarting ({code})"));
    }
    let unmet = list(value, "/status/conditions")
        .iter()
        .filter(|one| one["type"] == "PodScheduled" && one["status"] == "False");
    let reason = container.pointer("/state/waiting").into_iter().chain(unmet).next();
    let reason = reason.map_or("Pending", |one| text(one, "/reason"));
    plain("created", 0, format!("Created ({reason})"))
}

#[cfg(test)]
#[path = "ps_test.rs"]
mod tests;
