//! The objects of a one-off pod, derived from its service's pod template.

use quorate_cli::error::Result;
use quorate_cli::json::name;
use quorate_cli::terminal::StreamOptions;
use quorate_client::Object;
use quorate_compose::translate::{Application, Workload, claim_spec};
use quorate_objects::compose::SERVICE_LABEL;
use quorate_objects::pod::HOLD_OUTPUT;
use serde_json::{Value, json};

use crate::deployed::{Deployed, ONE_OFF_LABEL, random_suffix};

/// The label by which a one-off pod's own NetworkPolicies select it.
const RUN_LABEL: &str = "compose.quorate.dev/run";
const POLICY: &str = "NetworkPolicy";

pub struct OneOff {
    pod: Value,
    /// Copies of the policies that confine the service, which select by the service label.
    policies: Vec<Value>,
}

impl OneOff {
    /// `streams` is none if nothing attaches to it.
    pub fn new(
        application: &Application,
        workload: &Workload,
        given_name: Option<&str>,
        streams: Option<StreamOptions>,
    ) -> Self {
        let id = random_suffix();
        let mut pod = workload.object["spec"]["template"].clone();
        (pod["apiVersion"], pod["kind"]) = (json!("v1"), json!("Pod"));
        let metadata = &mut pod["metadata"];
        let generated = format!("{}-run-{id}", workload.name);
        metadata["name"] = json!(given_name.unwrap_or(&generated));
        metadata["namespace"] = json!(application.namespace);
        remove(&mut metadata["labels"], &[SERVICE_LABEL]);
        metadata["labels"][ONE_OFF_LABEL] = json!(workload.name);
        metadata["labels"][RUN_LABEL] = json!(id);
        if streams.is_some() {
            metadata["annotations"][HOLD_OUTPUT] = json!("true");
        }

        let spec = &mut pod["spec"];
        spec["restartPolicy"] = json!("Never");
        // It is not a replica, so it may run beside any.
        remove(spec, &["topologySpreadConstraints"]);
        if let Some(affinity) = spec.get_mut("affinity") {
            remove(affinity, &["podAntiAffinity"]);
        }
        use_own_anonymous_volumes(spec, application);
        let container = &mut spec["containers"][0];
        remove(container, &["ports", "readinessProbe", "startupProbe", "livenessProbe"]);
        let StreamOptions { stdin, tty } =
            streams.unwrap_or(StreamOptions { stdin: false, tty: false });
        for (field, wanted) in [("stdin", stdin), ("stdinOnce", stdin), ("tty", tty)] {
            container[field] = json!(wanted);
        }

        // The others admit clients of the service's ports.
        let confines = |one: &&Value| one["kind"] == POLICY && one["spec"]["ingress"].is_null();
        let copy = |policy: &Value| {
            let mut copy = policy.clone();
            copy["metadata"]["name"] = json!(format!("{}-{id}", name(policy)));
            copy["spec"]["podSelector"] =
                json!({"matchLabels": {ONE_OFF_LABEL: workload.name, RUN_LABEL: id}});
            copy
        };
        Self { pod, policies: workload.supporting.iter().filter(confines).map(copy).collect() }
    }

    /// Creates the policies before the pod, and has them deleted with it. `up` and `down` delete one
    /// that is left without an owner.
    pub async fn create(&self, deployed: &Deployed) -> Result<Object> {
        for policy in &self.policies {
            deployed.create(policy).await?;
        }
        let pod = deployed.create(&self.pod).await?;
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid});
        let patch = json!({"metadata": {"ownerReferences": [owner]}});
        for policy in &self.policies {
            if let Err(error) = deployed.patch(POLICY, name(policy), &patch).await {
                deployed.delete(&pod).await?;
                return Err(error);
            }
        }
        Ok(pod)
    }
}

fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

/// As in Docker, the pod's anonymous volumes are new, and are deleted with it.
fn use_own_anonymous_volumes(spec: &mut Value, application: &Application) {
    for volume in spec.get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten() {
        let mut anonymous = application.data.iter().flat_map(|group| &group.anonymous);
        if anonymous.any(|one| volume["persistentVolumeClaim"]["claimName"] == *one.claim) {
            remove(volume, &["persistentVolumeClaim"]);
            volume["ephemeral"] = json!({"volumeClaimTemplate": {"spec": claim_spec()}});
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_cli::json::list;

    use super::*;
    use crate::testing::project;

    fn one_off(yaml: &str) -> OneOff {
        let application = project(yaml).1;
        OneOff::new(&application, &application.workloads[0], None, None)
    }

    #[test]
    fn it_has_the_data_but_not_the_traffic_of_its_service() {
        let OneOff { pod, policies } = one_off(
            "services:
  web:
    image: a
    ports: ['127.0.0.1:80:80', '81:81']
    volumes: ['data:/data', /cache]
    networks: [front]
    healthcheck: {test: [CMD, ok]}
volumes: {data: {}}
networks: {front: {}}",
        );
        let labels = &pod["metadata"]["labels"];
        assert!(labels[SERVICE_LABEL].is_null() && policies.is_empty(), "{labels}");
        assert_eq!(labels["network.compose.quorate.dev/app_front"], "true");
        let container = &pod["spec"]["containers"][0];
        assert!(container["ports"].is_null() && container["readinessProbe"].is_null());
        let volumes = list(&pod, "/spec/volumes");
        let claims =
            volumes.iter().filter_map(|v| v["persistentVolumeClaim"]["claimName"].as_str());
        assert_eq!(Vec::from_iter(claims), ["app-data"]);
        assert!(volumes.iter().any(|volume| volume["ephemeral"].is_object()));
    }

    #[test]
    fn an_internal_network_confines_it() {
        let OneOff { pod, policies } =
            one_off("services: {web: {image: a}}\nnetworks: {default: {internal: true}}");
        let [policy] = &policies[..] else { panic!("{policies:?}") };
        assert_eq!(policy["spec"]["policyTypes"], json!(["Egress"]));
        let selector = policy["spec"]["podSelector"]["matchLabels"].as_object().unwrap();
        assert!(selector.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value));
    }
}
