//! One service: hands each of its keys to the code that honours or reports it.

use std::collections::BTreeMap;

use quorate_objects::compose::{PROJECT_LABEL, SERVICE_LABEL, SERVICE_NAME_ANNOTATION};
use quorate_objects::own::release::{Dependency, WaitFor};
use serde_json::{Value, json};

use super::context::{Context, push};
use super::workload::{self, Lifetime};
use super::{Workload, names};
use crate::model::{self, Service};
use crate::{Diagnostic, Location, Severity};

/// Annotation of a pod template: hashes of the dependencies whose update restarts it.
const DEPENDENCIES_ANNOTATION: &str = "compose.quorate.dev/restart-with";

/// The objects of a service while they are assembled. Its methods are in the sibling modules.
pub(super) struct Builder<'a, 'c> {
    pub context: &'c mut Context<'a>,
    pub service: &'a Service,
    /// See [`Workload::name`].
    pub name: String,
    /// The pod's metadata.
    pub metadata: Value,
    /// The pod's spec, without the container.
    pub pod: Value,
    pub container: Value,
    /// See [`Workload::supporting`].
    pub supporting: Vec<Value>,
    /// Where a template asks for the replica's slot.
    pub slot_use: Option<Location>,
}

pub(super) fn translate<'a>(context: &mut Context<'a>, service: &'a Service) -> Workload {
    #[rustfmt::skip]
    let Service {
        name, origin, profiles: _applied_by_the_loader,
        image, build, pull_policy, platform,
        entrypoint, command, environment, working_dir, user, group_add, stdin_open, tty, init,
        labels, annotations,
        depends_on, healthcheck, restart, stop_signal, stop_grace_period, post_start, pre_stop,
        deploy,
        container_name, hostname, domainname, networks, network_mode, links, ports, expose, route,
        extra_hosts, dns, dns_search, dns_opt,
        volumes, volumes_from: _copied_into_volumes, configs, secrets, read_only, shm_size,
        privileged, cap_add, cap_drop, security_opt, sysctls, pid, ipc, devices, gpus,
    } = service;
    let mut b = Builder::new(context, service);
    b.context.add_labels(&mut b.metadata, labels, origin, "labels");
    b.annotations(annotations);
    let build = b.image(image.as_deref(), build.as_ref(), *pull_policy);
    b.platform(platform.as_deref());

    b.command(entrypoint.as_deref(), command.as_deref());
    b.environment(environment);
    b.session(working_dir.as_deref(), *stdin_open, *tty);
    b.lifecycle(post_start, pre_stop, stop_signal.as_deref(), *stop_grace_period);
    let unhealthy_after = b.healthcheck(healthcheck.as_ref());
    let dependencies = b.dependencies(depends_on);

    let reach = b.networks(networks, network_mode.as_ref());
    b.ports(ports, expose, reach);
    b.ingress(route.as_ref(), reach);
    b.hostname(hostname.as_deref(), domainname.as_deref());
    b.name_service(container_name.as_deref(), links, deploy.endpoint_mode);
    b.extra_hosts(extra_hosts);
    b.resolver(dns, dns_search, dns_opt);

    let mut populated = b.volumes(volumes);
    b.shared_memory(*shm_size);
    b.configs_and_secrets(configs, secrets);
    populated.extend(b.image_volumes());
    b.populate(populated);

    b.user(user.as_deref(), group_add);
    b.privileges(*privileged, *read_only, cap_add, cap_drop);
    b.security_options(security_opt);
    b.namespaces(pid.as_ref(), ipc.as_ref(), *init);
    b.sysctls(sysctls);
    b.devices(devices, gpus, &deploy.devices);

    let Lifetime { kind, must_complete, unhealthy_after, object } =
        workload::finish(&mut b, deploy, *restart, unhealthy_after);
    Workload {
        service: name.clone(),
        name: b.name,
        kind,
        must_complete,
        object,
        supporting: b.supporting,
        has_healthcheck: unhealthy_after.is_some(),
        unhealthy_after,
        dependencies,
        build,
    }
}

impl<'a, 'c> Builder<'a, 'c> {
    fn new(context: &'c mut Context<'a>, service: &'a Service) -> Self {
        let name = names::service_label(&service.name);
        let mut builder = Self {
            context,
            service,
            metadata: json!({"annotations": {SERVICE_NAME_ANNOTATION: service.name}}),
            // Neither exists in Docker, and a variable such as REDIS_PORT would confuse programs.
            pod: json!({"automountServiceAccountToken": false, "enableServiceLinks": false}),
            container: json!({"name": name}),
            supporting: Vec::new(),
            slot_use: None,
            name,
        };
        builder.metadata["labels"] = builder.selector();
        builder
    }

    /// The labels that select the service's pods.
    pub fn selector(&self) -> Value {
        let project = names::project_label(&self.context.project.name);
        json!({PROJECT_LABEL: project, SERVICE_LABEL: self.name})
    }

    /// A new object of the service, whose name is the service's with a suffix.
    pub fn object(&mut self, kind: &'static str, suffix: &str) -> Value {
        let name = format!("{}{suffix}", self.name);
        let mut object = self.context.object(kind, &name, &self.service.origin.location);
        object["metadata"]["labels"] = self.selector();
        object
    }

    /// The location of one of the service's keys.
    pub fn at(&self, key: &str) -> &'a Location {
        self.service.at(key)
    }

    pub fn warn(&mut self, at: &Location, message: impl Into<String>, remedy: impl Into<String>) {
        self.context.diagnostics.warning(at, message, remedy);
    }

    pub fn warn_of_data(&mut self, at: &Location, message: String, remedy: &str) {
        let warning = Diagnostic::warning(at, message, remedy);
        self.context.diagnostics.push(Diagnostic { severity: Severity::DataWarning, ..warning });
    }

    pub fn refuse(&mut self, at: &Location, message: impl Into<String>, remedy: impl Into<String>) {
        self.context.diagnostics.error(at, message, remedy);
    }

    /// Adds a volume to the pod and returns its name. A PVC is added only once.
    pub fn add_volume(&mut self, kind: &str, source: Value) -> String {
        let volumes = self.pod["volumes"].as_array().map_or(&[][..], Vec::as_slice);
        let same =
            volumes.iter().find(|volume| kind == "persistentVolumeClaim" && volume[kind] == source);
        if let Some(name) = same.and_then(|volume| volume["name"].as_str()) {
            return name.to_owned();
        }
        let name = format!("volume-{}", volumes.len());
        push(&mut self.pod["volumes"], json!({"name": name, kind: source}));
        name
    }

    /// Adds a mount to the container.
    pub fn mount(&mut self, mount: VolumeMount<'_>, at: &Location) {
        let VolumeMount { volume, target, read_only, sub_path, propagation } = mount;
        if self.is_mounted(target) {
            self.refuse(at, format!("{target} is mounted twice"), "remove one of the mounts");
        }
        let mut mount = json!({"name": volume, "mountPath": target});
        if read_only {
            mount["readOnly"] = json!(true);
        }
        for (field, value) in [("subPath", sub_path), ("mountPropagation", propagation)] {
            if let Some(value) = value {
                mount[field] = json!(value);
            }
        }
        push(&mut self.container["volumeMounts"], mount);
    }

    pub fn is_mounted(&self, target: &str) -> bool {
        let mut mounts = self.container["volumeMounts"].as_array().into_iter().flatten();
        mounts.any(|mount| mount["mountPath"] == target)
    }

    fn annotations(&mut self, annotations: &BTreeMap<String, String>) {
        for (key, value) in annotations {
            let at = self.at(&format!("annotations.{key}"));
            if self.context.check_key(key, at) {
                self.metadata["annotations"][key] = json!(value);
            }
        }
    }

    fn dependencies(&mut self, all: &BTreeMap<String, model::Dependency>) -> Vec<Dependency> {
        let (mut dependencies, mut hashes) = (Vec::new(), Vec::new());
        for (name, model::Dependency { condition, required, restart, location }) in all {
            if !self.context.project.services.contains_key(name) {
                continue;
            }
            let awaits_inspection = self.context.options.image_configs.is_some()
                && self.context.image_config(name).is_none();
            let mut wait_for = *condition;
            if wait_for == WaitFor::Healthy
                && !awaits_inspection
                && !self.context.checked.contains(name)
            {
                let message = format!(
                    "{name} has no healthcheck.test and runs no HEALTHCHECK of its image, so it \
                     counts as healthy once it has started"
                );
                self.warn(location, message, format!("add healthcheck.test to {name}"));
                wait_for = WaitFor::Started;
            }
            if *restart {
                hashes.extend(self.context.template_hashes.get(name).cloned());
            }
            dependencies.push(Dependency { service: name.clone(), wait_for, required: *required });
        }
        if !hashes.is_empty() {
            self.metadata["annotations"][DEPENDENCIES_ANNOTATION] = json!(hashes.join(","));
        }
        dependencies
    }
}

/// An entry of the container's `volumeMounts`.
#[derive(Clone, Copy, Default)]
pub(super) struct VolumeMount<'m> {
    pub volume: &'m str,
    pub target: &'m str,
    pub read_only: bool,
    pub sub_path: Option<&'m str>,
    pub propagation: Option<&'m str>,
}
