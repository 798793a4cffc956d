//! Where pods run: Swarm's placement, the platform, and resources.

use serde_json::{Value, json};

use super::context::{bytes, push};
use super::service::Builder;
use super::{CONTROL_PLANE_LABEL, names};
use crate::Location;
use crate::model::{Constraint, Located, Placement, Resources};

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const ARCH_LABEL: &str = "kubernetes.io/arch";

/// Go's name of an architecture, for the kernel's.
fn architecture(name: &str) -> &str {
    match name {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The node label that stands for one of Swarm's attributes.
fn node_label(attribute: &str) -> Option<&str> {
    match attribute {
        "node.hostname" => Some(HOSTNAME_LABEL),
        "node.platform.os" => Some("kubernetes.io/os"),
        "node.platform.arch" => Some(ARCH_LABEL),
        _ => attribute.strip_prefix("node.labels.").or(attribute.strip_prefix("engine.labels.")),
    }
    .filter(|label| names::is_label_key(label))
}

impl Builder<'_, '_> {
    pub fn platform(&mut self, platform: Option<&str>) {
        let Some(platform) = platform else { return };
        let mut parts = platform.split('/');
        let (os, arch) = (parts.next(), parts.next().map(architecture));
        if os != Some("linux") || !arch.is_none_or(names::is_label_value) {
            let message = format!("nodes run only Linux containers, not {platform}");
            let remedy = "use an image for linux/amd64 or linux/arm64";
            self.refuse(self.at("platform"), message, remedy);
        } else if let Some(arch) = arch {
            self.pod["nodeSelector"][ARCH_LABEL] = json!(arch);
        }
    }

    pub fn placement(&mut self, placement: &Placement, replicas: u32) {
        let Placement { constraints, spread, max_replicas_per_node } = placement;
        let required: Vec<Value> = constraints.iter().filter_map(|c| self.constraint(c)).collect();
        if !required.is_empty() {
            self.pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
                json!({"nodeSelectorTerms": [{"matchExpressions": required}]});
        }
        let mut topologies = Vec::new();
        for Located { value, location } in spread {
            match node_label(value) {
                Some(label) => topologies.push(label),
                None => self.refuse(
                    location,
                    format!("cannot spread over {value}"),
                    "use node.labels.NAME",
                ),
            }
        }
        let own = json!({"matchLabels": self.selector()});
        match *max_replicas_per_node {
            Some(1) => {
                self.pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
                    json!([{"labelSelector": own, "topologyKey": HOSTNAME_LABEL}]);
            }
            Some(most) if most > 1 && most < replicas => {
                let at = self.at("deploy.placement.max_replicas_per_node");
                let message = "replicas are spread evenly, but only a limit of 1 is enforced";
                self.warn(at, message, "use 1, or reserve resources so that no more fit");
                topologies.push(HOSTNAME_LABEL);
            }
            _ => {}
        }
        topologies.sort_unstable();
        topologies.dedup();
        for label in topologies {
            let constraint = json!({
                "topologyKey": label,
                "maxSkew": 1,
                "whenUnsatisfiable": "ScheduleAnyway",
                "labelSelector": own,
            });
            push(&mut self.pod["topologySpreadConstraints"], constraint);
        }
    }

    fn constraint(&mut self, constraint: &Located<Constraint>) -> Option<Value> {
        let Located { value: Constraint { attribute, equal, value }, location } = constraint;
        if attribute == "node.role" {
            return self.role(value, *equal, location);
        }
        let Some(label) = node_label(attribute) else {
            let remedy = "use node.hostname, node.role, node.labels.NAME, node.platform.os or node.platform.arch";
            self.refuse(location, format!("nodes have no attribute {attribute}"), remedy);
            return None;
        };
        let value = if label == ARCH_LABEL { architecture(value) } else { value };
        if !names::is_label_value(value) {
            let remedy = "use at most 63 letters, digits, '-', '_' and '.'";
            self.refuse(location, format!("no node can have the value \"{value}\""), remedy);
        }
        let operator = if *equal { "In" } else { "NotIn" };
        Some(json!({"key": label, "operator": operator, "values": [value]}))
    }

    fn role(&mut self, role: &str, equal: bool, at: &Location) -> Option<Value> {
        if !["manager", "worker"].contains(&role) {
            self.refuse(at, format!("no node has the role \"{role}\""), "use manager or worker");
            return None;
        }
        if self.context.options.single_machine {
            let message = "all nodes and masters of this cluster are on one machine, so the service \
                           may run on any node";
            self.warn(at, message, format!("label some nodes {CONTROL_PLANE_LABEL} to try roles"));
            return None;
        }
        let operator = if (role == "manager") == equal { "Exists" } else { "DoesNotExist" };
        Some(json!({"key": CONTROL_PLANE_LABEL, "operator": operator}))
    }

    pub fn resources(&mut self, limits: Resources, reservations: Resources) {
        let Resources { millicpus: cpu_limit, memory: memory_limit } = limits;
        let Resources { millicpus: cpu, memory } = reservations;
        let cores: fn(u64) -> String = |millis| match millis % 1000 {
            0 => (millis / 1000).to_string(),
            _ => format!("{millis}m"),
        };
        let all = [("cpu", cpu_limit, cpu, cores), ("memory", memory_limit, memory, bytes)];
        for (name, limit, reserved, quantity) in all {
            if let Some(limit) = limit {
                self.container["resources"]["limits"][name] = json!(quantity(limit));
                if reserved.is_some_and(|reserved| reserved > limit) {
                    let message = format!("more {name} is reserved than the limit allows");
                    let at = self.at("deploy.resources.reservations");
                    self.refuse(at, message, "raise the limit");
                }
            }
            // Without a request, Kubernetes would reserve the whole limit.
            if let Some(request) = reserved.or(limit.map(|_| 0)) {
                self.container["resources"]["requests"][name] = json!(quantity(request));
            }
        }
    }
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
