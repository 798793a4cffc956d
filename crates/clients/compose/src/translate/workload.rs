//! The object that runs a service's pods: its kind, restarts and updates.

use std::time::Duration;

use quorate_objects::compose::{DEPENDS_ON_ANNOTATION, SPEC_HASH_ANNOTATION};
use quorate_objects::own::release::WaitFor;
use quorate_objects::rollback;
use serde_json::{Value, json};

use super::context::{count, seconds};
use super::process::DEFAULT_GRACE;
use super::service::Builder;
use super::{
    IMAGE_CONFIG_ANNOTATION, IMAGE_VOLUMES_ANNOTATION, ImageVolumes, WorkloadKind, names, volumes,
};
use crate::Location;
use crate::model::{
    Deploy, Mode, RestartCondition, RestartPolicy, Rollback, UpdateConfig, UpdateOrder,
};

/// Annotation of a Job's pod: a successful exit does not count if the pod was told to stop.
const RERUN_ANNOTATION: &str = "compose.quorate.dev/rerun-if-deleted";
/// Swarm's default of `update_config.monitor`.
const DEFAULT_MONITOR: Duration = Duration::from_secs(5);
/// How long a replica without a healthcheck may wait for a node before the update has failed.
const DEFAULT_START_TIMEOUT: Duration = Duration::from_secs(60);

/// See the fields of [`Workload`](super::Workload).
pub(super) struct Lifetime {
    pub kind: WorkloadKind,
    pub must_complete: bool,
    pub unhealthy_after: Option<Duration>,
    pub object: Value,
}

/// The restart policy that the file states, and where.
type Stated<'a> = Option<(RestartPolicy, &'a Location)>;

/// Completes the pod and wraps it in its workload.
pub(super) fn finish(
    b: &mut Builder<'_, '_>,
    deploy: &Deploy,
    restart: Option<RestartPolicy>,
    unhealthy_after: Option<Duration>,
) -> Lifetime {
    #[rustfmt::skip]
    let Deploy {
        mode, replicas, labels, limits, reservations, placement, update_config, restart_policy,
        rollback, pauses: _in_the_release, endpoint_mode: _in_the_service, devices: _with_the_gpus,
    } = deploy;
    let replicas = replicas.unwrap_or(1);
    b.resources(*limits, *reservations);
    b.placement(placement, replicas);
    let of_deploy = restart_policy.map(|policy| (policy, b.at("deploy.restart_policy")));
    let restart = of_deploy.or(restart.map(|policy| (policy, b.at("restart"))));
    let (kind, must_complete) = b.kind(*mode, restart);
    // A migration that borrows a server's image would never pass that image's check.
    let inherits =
        kind != WorkloadKind::Job || !b.has_own_command() || b.is_awaited(WaitFor::Healthy);
    let unhealthy_after = if inherits { b.image_healthcheck() } else { None }.or(unhealthy_after);
    b.check_replicas(kind, replicas);
    b.check_slots(kind, replicas);
    let (kind_name, mut spec) = match kind {
        WorkloadKind::Job => ("Job", b.job(replicas, restart, update_config)),
        WorkloadKind::Deployment => ("Deployment", b.deployment(replicas, update_config)),
        WorkloadKind::DaemonSet => ("DaemonSet", b.daemon_set(update_config)),
    };
    if kind != WorkloadKind::Job {
        b.warn_of_restarts(restart);
        spec["selector"] = json!({"matchLabels": b.selector()});
        if let Some(delay) = update_config.delay.filter(|delay| !delay.is_zero()) {
            spec["minReadySeconds"] = json!(seconds(delay));
            if kind == WorkloadKind::Deployment {
                // The default, which must exceed the delay.
                spec["progressDeadlineSeconds"] = json!(seconds(delay).saturating_add(600));
            }
        }
    }
    let rolls_back = rollback.is_some_and(|one| b.rollback(kind, one, unhealthy_after, &mut spec));
    b.pod["containers"] = json!([b.container.take()]);
    spec["template"] = json!({"metadata": b.metadata.take(), "spec": b.pod.take()});
    let hash = names::hash(&spec["template"].to_string());
    b.context.template_hashes.insert(b.service.name.clone(), hash);
    let mut object = b.object(kind_name, "");
    b.context.add_labels(&mut object["metadata"], labels, &b.service.origin, "deploy.labels");
    let (context, service) = (&b.context, b.service);
    let needs = Vec::from_iter(service.depends_on.keys().map(String::as_str));
    let volumes = context.options.image_volumes.get(&service.name);
    let record = |one: &ImageVolumes| json!({"image": one.image, "paths": one.paths}).to_string();
    for (key, value) in [
        (SPEC_HASH_ANNOTATION, (kind == WorkloadKind::Job).then(|| names::hash(&spec.to_string()))),
        (rollback::ANNOTATION, rolls_back.then(|| "true".to_owned())),
        (DEPENDS_ON_ANNOTATION, (!needs.is_empty()).then(|| needs.join(","))),
        (IMAGE_VOLUMES_ANNOTATION, volumes.map(record)),
        (IMAGE_CONFIG_ANNOTATION, context.image_config(&service.name).map(|one| one.encode())),
    ] {
        let Some(value) = value else { continue };
        object["metadata"]["annotations"][key] = json!(value);
    }
    object["spec"] = spec;
    Lifetime { kind, must_complete, unhealthy_after, object }
}

/// The parameters of a rolling update. Swarm's default is one at a time, the old one first.
fn rolling_update(config: &UpdateConfig) -> Value {
    let UpdateConfig { parallelism, order, delay: _as_min_ready_seconds } = config;
    let step = match parallelism.unwrap_or(1) {
        0 => json!("100%"),
        step => json!(count(step)),
    };
    let limits = match order {
        Some(UpdateOrder::StartFirst) => json!({"maxSurge": step, "maxUnavailable": 0}),
        Some(UpdateOrder::StopFirst) | None => json!({"maxSurge": 0, "maxUnavailable": step}),
    };
    json!({"type": "RollingUpdate", "rollingUpdate": limits})
}

impl Builder<'_, '_> {
    /// The kind of the workload, and whether it is known to end.
    fn kind(&mut self, mode: Mode, restart: Stated<'_>) -> (WorkloadKind, bool) {
        let service = self.service;
        let awaited = self.is_awaited(WaitFor::Completed);
        let never = restart.is_some_and(|(policy, _)| policy.condition == RestartCondition::None);
        let is_server = !service.ports.is_empty()
            || service.route.is_some()
            || self.container.get("readinessProbe").is_some();
        match mode {
            Mode::Global if !awaited => (WorkloadKind::DaemonSet, false),
            Mode::Global | Mode::GlobalJob => {
                let message = "a service cannot run to completion on every node";
                self.refuse(self.at("deploy.mode"), message, "use replicated-job");
                (WorkloadKind::Job, true)
            }
            Mode::ReplicatedJob => (WorkloadKind::Job, true),
            Mode::Replicated if awaited => (WorkloadKind::Job, true),
            // A Deployment would repeat a migration or an import for ever.
            Mode::Replicated if never && !is_server => (WorkloadKind::Job, false),
            Mode::Replicated if !is_server && self.may_end_on_success() => {
                self.metadata["annotations"][RERUN_ANNOTATION] = json!("true");
                (WorkloadKind::Job, false)
            }
            Mode::Replicated => (WorkloadKind::Deployment, false),
        }
    }

    fn is_awaited(&self, condition: WaitFor) -> bool {
        let others = self.context.project.services.values();
        let mut dependents = others.filter_map(|other| other.depends_on.get(&self.service.name));
        dependents.any(|one| one.condition == condition)
    }

    fn has_own_command(&self) -> bool {
        self.service.command.is_some() || self.service.entrypoint.is_some()
    }

    /// Whether it has `restart: on-failure` and no sign of a server, for which that is common too.
    fn may_end_on_success(&self) -> bool {
        let (service, deploy) = (self.service, &self.service.deploy);
        let image = self.context.image_config(&service.name).filter(|_| !self.has_own_command());
        service.restart.is_some_and(|policy| policy.condition == RestartCondition::OnFailure)
            && deploy.restart_policy.is_none()
            && deploy.replicas.unwrap_or(1) == 1
            && deploy.update_config == UpdateConfig::default()
            && deploy.rollback.is_none()
            && service.expose.is_empty()
            && image.is_none_or(|image| image.is_known() && !image.is_server())
            && !self.is_awaited(WaitFor::Healthy)
            && !self.context.options.long_running.contains(&self.name)
    }

    /// Sets the times by which an update is judged. Returns whether it can be rolled back.
    fn rollback(
        &mut self,
        kind: WorkloadKind,
        Rollback { monitor }: Rollback,
        unhealthy_after: Option<Duration>,
        spec: &mut Value,
    ) -> bool {
        if kind != WorkloadKind::Deployment {
            let at = self.at("deploy.update_config.failure_action");
            let message = "ignored: jobs, and global services with data, are not rolled back";
            self.warn(at, message, "to roll back, run `up` with the previous file");
            return false;
        }
        let delay = self.service.deploy.update_config.delay.unwrap_or_default();
        // The deadline must be greater, also at the end of the API's range.
        let lasts = seconds(monitor.unwrap_or(DEFAULT_MONITOR).max(delay)).min(i32::MAX - 1);
        let starts = seconds(unhealthy_after.unwrap_or(DEFAULT_START_TIMEOUT)).max(1);
        // The new pod may have to wait for the old one's port, volume or resources.
        let stops = seconds(self.service.stop_grace_period.unwrap_or(DEFAULT_GRACE));
        spec["minReadySeconds"] = json!(lasts);
        spec["progressDeadlineSeconds"] = json!(lasts.saturating_add(starts).saturating_add(stops));
        true
    }

    fn has_host_port(&self) -> bool {
        let mut ports = self.container["ports"].as_array().into_iter().flatten();
        ports.any(|port| port.get("hostPort").is_some())
    }

    /// Reports replicas that may find no node.
    fn check_replicas(&mut self, kind: WorkloadKind, replicas: u32) {
        let project = self.context.project;
        let is_local = |key: &str| {
            project.volumes.get(key).is_some_and(|v| !v.external && v.driver_opts.is_empty())
        };
        let has_volume = volumes::named_volumes(self.service).any(is_local);
        let one_per_node =
            self.has_host_port() || self.service.deploy.placement.max_replicas_per_node == Some(1);
        let key = match kind {
            WorkloadKind::DaemonSet if self.service.deploy.replicas.is_some() => {
                let message = "a global service has one replica on each node";
                return self.refuse(self.at("deploy.replicas"), message, "remove replicas");
            }
            WorkloadKind::DaemonSet => "deploy.mode",
            _ if replicas > 1 && one_per_node => "deploy.replicas",
            _ => return,
        };
        if has_volume {
            self.warn(
                self.at(key),
                "a named volume is on one node, so replicas on other nodes do not start",
                "use an anonymous volume, or an external volume on shared storage",
            );
        } else if (self.context.sharing.group_of(&self.service.name))
            .is_some_and(|group| !group.directories.is_empty())
        {
            self.warn(
                self.at(key),
                "a writable bind mount is on one node, so replicas on other nodes do not start",
                "use deploy.mode global for a directory on each node, or an external volume on \
                 shared storage",
            );
        }
    }

    fn warn_of_restarts(&mut self, restart: Stated<'_>) {
        let Some((RestartPolicy { condition, max_attempts }, at)) = restart else { return };
        let message = match (condition, max_attempts) {
            (RestartCondition::Any, None | Some(0)) => return,
            (RestartCondition::Any, Some(_)) => "the service is restarted without a limit",
            (RestartCondition::OnFailure, None | Some(0)) => {
                "the service is also restarted when it exits successfully"
            }
            (RestartCondition::OnFailure | RestartCondition::None, _) => {
                "the service is restarted whenever it exits"
            }
        };
        self.warn(at, message, "if it is meant to finish, set deploy.mode to replicated-job");
    }

    fn job(&mut self, replicas: u32, restart: Stated<'_>, update: &UpdateConfig) -> Value {
        if *update != UpdateConfig::default() {
            let message = "a service that runs to completion is replaced all at once";
            self.warn(self.at("deploy.update_config"), message, "remove update_config");
        }
        let retries = match restart {
            None | Some((RestartPolicy { condition: RestartCondition::None, .. }, _)) => Some(0),
            Some((RestartPolicy { condition, max_attempts }, at)) => {
                if condition == RestartCondition::Any {
                    let message =
                        "a service that runs to completion is restarted only when it fails";
                    self.warn(at, message, "use on-failure");
                }
                max_attempts.filter(|attempts| *attempts > 0)
            }
        };
        let mut spec = json!({"completions": count(replicas), "parallelism": count(replicas)});
        spec["backoffLimit"] = json!(retries.map_or(i32::MAX, count));
        let mut volumes = self.pod["volumes"].as_array().into_iter().flatten();
        let has_data = volumes.any(|volume| volume["persistentVolumeClaim"].is_object());
        if has_data && self.metadata["annotations"].get(RERUN_ANNOTATION).is_some() {
            // It may be a database, which must not start beside its predecessor.
            spec["podReplacementPolicy"] = json!("Failed");
        }
        if retries.is_none() {
            self.pod["restartPolicy"] = json!("OnFailure");
        } else {
            // Each attempt has its own pod, so the last one's logs stay.
            self.pod["restartPolicy"] = json!("Never");
            let disrupted = json!([{"type": "DisruptionTarget", "status": "True"}]);
            spec["podFailurePolicy"] =
                json!({"rules": [{"action": "Ignore", "onPodConditions": disrupted}]});
        }
        spec
    }

    fn deployment(&mut self, replicas: u32, update: &UpdateConfig) -> Value {
        let update = self.possible_update(update);
        // A rolling update starts the new pod while the old one is still shutting down.
        let has_volume = volumes::named_volumes(self.service).next().is_some();
        let all_at_once = match update.parallelism {
            Some(step) => step == 0 || step >= replicas,
            None => replicas <= 1 || (has_volume && update == UpdateConfig::default()),
        };
        let strategy = if all_at_once && update.order != Some(UpdateOrder::StartFirst) {
            json!({"type": "Recreate"})
        } else {
            rolling_update(&update)
        };
        json!({"replicas": count(replicas), "strategy": strategy})
    }

    fn daemon_set(&mut self, update: &UpdateConfig) -> Value {
        json!({"updateStrategy": rolling_update(&self.possible_update(update))})
    }

    /// Falls back to stop-first where a new pod could not start beside the old one.
    fn possible_update(&mut self, update: &UpdateConfig) -> UpdateConfig {
        if update.order != Some(UpdateOrder::StartFirst) {
            return *update;
        }
        let (needs, remedy) = if self.has_host_port() {
            (
                "its port on the node",
                "publish the port without a host address and without mode host",
            )
        } else if self.keeps_anonymous_volume() {
            ("its anonymous volume", "mount a tmpfs or a named volume at that path")
        } else {
            return *update;
        };
        let message = format!("the old container stops first, because the new one needs {needs}");
        self.warn(self.at("deploy.update_config.order"), message, remedy);
        UpdateConfig { order: Some(UpdateOrder::StopFirst), ..*update }
    }
}

#[cfg(test)]
#[path = "workload_test.rs"]
mod tests;
