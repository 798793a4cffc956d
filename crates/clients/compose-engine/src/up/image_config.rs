//! Finds the `HEALTHCHECK` of the services' images, and whether they are servers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use quorate_cli::json::text;
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::model::HealthTest;
use quorate_compose::translate::{
    IMAGE_CONFIG_ANNOTATION, IMAGE_ID_ANNOTATION, ImageConfig, Workload,
};
use quorate_objects::compose_probe::DESCRIBE_IMAGE;
use serde_json::{Value, json};

use super::probe::{CONCURRENT_PROBES, Prober, probe_pod};
use super::query::Query;
use crate::deployed::{PULL_POLICY, annotation, is_workload, service_of};
use crate::docker::docker;

pub struct ConfigSearch<'a> {
    pub prober: &'a Prober<'a>,
    pub project: &'a Project,
    /// The project's stored objects.
    pub existing: &'a [Object],
    /// The services of `--force-recreate`.
    pub recreated: &'a [String],
}

impl ConfigSearch<'_> {
    /// By service, for workloads whose images are pinned and whose file leaves something to them.
    pub async fn run(&self, workloads: &[&Workload]) -> BTreeMap<String, ImageConfig> {
        let open = workloads.iter().filter(|one| !one.must_complete && !one.has_healthcheck);
        let searches: Vec<_> = open.map(|one| Box::pin(self.search(one))).collect();
        stream::iter(searches).buffered(CONCURRENT_PROBES).collect().await
    }

    async fn search(&self, workload: &Workload) -> (String, ImageConfig) {
        let stored = self.existing.iter().find(|one| is_workload(one) && one.name == workload.name);
        let mut config = carried_over(&workload.object, stored.map(|one| &one.value));
        config.deferred &= !self.recreated.contains(&workload.service);
        if !config.is_known()
            && let Some(found) = Box::pin(self.inspect(workload)).await
        {
            config.learn(&found);
        }
        (workload.service.clone(), config)
    }

    async fn inspect(&self, workload: &Workload) -> Option<Value> {
        let (prober, image) = (self.prober, exact_image(&workload.object));
        // A tag may name another image here.
        let command = ["image", "inspect", "--format", "{{json .Config}}", "--", image];
        if image.contains("sha256:")
            && let Some(printed) = docker(&command).await
            && let Ok(found) = serde_json::from_str::<Value>(&printed)
            // Docker's containerd store describes only images of its own platform.
            && found["Env"].is_array()
        {
            return Some(found);
        }
        let (deployed, timeout) = (prober.deployed, prober.timeout?);
        if !prober.may_probe(workload) {
            return None;
        }
        let mut pod = probe_pod(workload, &deployed.project, text(&workload.object, PULL_POLICY));
        pod["metadata"]["annotations"][DESCRIBE_IMAGE] = json!("true");
        prober.prefer_own_node(workload, &mut pod["spec"]);
        let query = Query { deployed, timeout, scheduling_timeout: Duration::ZERO };
        let problem = match query.ask(&pod, Vec::new()).await {
            Ok((_, found)) => return Some(found),
            Err(problem) => problem,
        };
        let service = self.project.services.get(&workload.service)?;
        if service.healthcheck.as_ref().is_none_or(|check| check.test != HealthTest::Disabled) {
            eprintln!(
                "warning: if the image of {} has a HEALTHCHECK, it is not run until `quorate \
                 compose up` can inspect the image: {problem}",
                service.name
            );
        }
        None
    }
}

fn exact_image(workload: &Value) -> &str {
    let template = &workload["spec"]["template"];
    annotation(template, IMAGE_ID_ANNOTATION).unwrap_or(text(template, "/spec/containers/0/image"))
}

/// What a stored workload says about the wanted one's image.
fn carried_over(wanted: &Value, stored: Option<&Value>) -> ImageConfig {
    let mut config = ImageConfig::of(exact_image(wanted));
    let Some(stored) = stored.filter(|one| exact_image(one) == config.image) else { return config };
    if let Some(record) = annotation(stored, IMAGE_CONFIG_ANNOTATION) {
        // `rollout undo` changes the image, but not the record.
        let recorded = ImageConfig::decode(record).filter(|one| one.image == config.image);
        return recorded.unwrap_or(config);
    }
    config.deferred = stored.pointer("/spec/template/spec/containers/0/readinessProbe").is_none();
    config
}

/// The services that are Deployments, and are not being restarted after a successful exit.
pub fn long_running(existing: &[Object], pods: &[Object]) -> BTreeSet<String> {
    let repeats = |pod: &&Object| {
        let status = &pod.value["status"]["containerStatuses"][0];
        if status["state"]["waiting"]["reason"] == "CrashLoopBackOff" {
            return status["lastState"]["terminated"]["exitCode"] == 0;
        }
        // A pod that was evicted or deleted may have exited with 0 too.
        status["state"]["terminated"]["exitCode"] == 0
            && pod.value["status"]["phase"] == "Running"
            && pod.value["metadata"]["deletionTimestamp"].is_null()
    };
    let ending: BTreeSet<&str> = pods.iter().filter(repeats).filter_map(service_of).collect();
    let deployments = existing.iter().filter(|one| one.kind == "Deployment");
    deployments.map(|one| one.name.clone()).filter(|name| !ending.contains(name.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{deployed, of_web, project};

    fn workload(keys: &str) -> Value {
        project(&format!("services: {{web: {{{keys}}}}}")).1.workloads[0].object.clone()
    }

    #[test]
    fn a_service_that_runs_without_it_gets_the_check_with_its_next_image() {
        let (mut old, new) = (workload("image: a"), workload("image: b"));
        assert!(!carried_over(&old, None).deferred);
        let with_own = workload("image: a, healthcheck: {test: x}");
        assert!(!carried_over(&old, Some(&with_own)).deferred);
        let mut config = carried_over(&old, Some(&old));
        assert!(config.deferred && !config.is_known());
        config.learn(&json!({"Healthcheck": {"Test": ["CMD", "x"]}}));
        old["metadata"]["annotations"][IMAGE_CONFIG_ANNOTATION] = json!(config.encode());
        assert_eq!(carried_over(&old, Some(&old)), config);
        assert_eq!(carried_over(&new, Some(&old)), ImageConfig::of("b"));
    }

    #[test]
    fn a_deployment_is_long_running_unless_it_keeps_succeeding() {
        let existing = deployed("services: {web: {image: a}}");
        for code in [0, 1] {
            let status = json!({"status": {"containerStatuses": [{
                "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                "lastState": {"terminated": {"exitCode": code}},
            }]}});
            let pods = [of_web("Pod", "p", None, status)];
            assert_eq!(long_running(&existing, &pods).contains("web"), code != 0);
        }
        for (phase, code, lasts) in
            [("Running", 0, false), ("Running", 1, true), ("Failed", 0, true)]
        {
            let container = json!({"state": {"terminated": {"exitCode": code}}});
            let status = json!({"status": {"phase": phase, "containerStatuses": [container]}});
            let pods = [of_web("Pod", "p", None, status)];
            assert_eq!(long_running(&existing, &pods).contains("web"), lasts);
        }
    }
}
