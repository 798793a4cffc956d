//! StatefulSet kind: defaults, validation and table columns.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetUpdateStrategy};

use super::cells;
use crate::error::Errors;
use crate::kind::{ScalePaths, Typed, kind};
use crate::semantic;
use crate::validation::pod_spec::{self, Owner};
use crate::validation::{ratchet, replicas};

kind!(StatefulSet {
    singular: "statefulset",
    short_names: &["sts"],
    categories: &["all"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "READY", "AGE"],
    wide: ["CONTAINERS", "IMAGES"],
});

impl Typed for StatefulSet {
    const SCALE: Option<ScalePaths> = Some(ScalePaths::APPS);

    fn set_defaults(&mut self) {
        // Typed clients read the required counters without checking for a status.
        self.status.get_or_insert_default().available_replicas.get_or_insert(0);
        let spec = &mut self.spec;
        spec.replicas.get_or_insert(1);
        spec.revision_history_limit.get_or_insert(10);
        pod_spec::default_text(&mut spec.pod_management_policy, "OrderedReady");
        let strategy = spec.update_strategy.get_or_insert_default();
        if strategy.type_.as_deref().unwrap_or_default().is_empty() {
            strategy.type_ = Some("RollingUpdate".to_owned());
            strategy.rolling_update.get_or_insert_default();
        }
        if strategy.type_.as_deref() == Some("RollingUpdate")
            && let Some(rolling) = &mut strategy.rolling_update
        {
            rolling.partition.get_or_insert(0);
        }
        let retention = spec.persistent_volume_claim_retention_policy.get_or_insert_default();
        pod_spec::default_text(&mut retention.when_deleted, "Retain");
        pod_spec::default_text(&mut retention.when_scaled, "Retain");
        pod_spec::default_template(&mut spec.template);
        for claim in spec.volume_claim_templates.iter_mut().flatten() {
            claim.set_defaults();
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        errors.non_negative("spec.replicas", spec.replicas.map(i64::from));
        errors.non_negative("spec.minReadySeconds", spec.min_ready_seconds.map(i64::from));
        errors
            .non_negative("spec.revisionHistoryLimit", spec.revision_history_limit.map(i64::from));
        errors.one_of(
            "spec.podManagementPolicy",
            spec.pod_management_policy.as_deref(),
            &["OrderedReady", "Parallel"],
        );
        let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start);
        errors.non_negative("spec.ordinals.start", start.map(i64::from));
        validate_strategy(spec.update_strategy.as_ref(), errors);
        let retention = spec.persistent_volume_claim_retention_policy.clone().unwrap_or_default();
        for (field, policy) in
            [("whenDeleted", retention.when_deleted), ("whenScaled", retention.when_scaled)]
        {
            let path = format!("spec.persistentVolumeClaimRetentionPolicy.{field}");
            errors.one_of(path, policy.as_deref(), &["Retain", "Delete"]);
        }
        let claims = spec.volume_claim_templates.as_deref().unwrap_or_default();
        let mut names = std::collections::BTreeSet::new();
        for (index, claim) in claims.iter().enumerate() {
            let path = format!("spec.volumeClaimTemplates[{index}]");
            let name = claim.metadata.name.as_deref().unwrap_or_default();
            pod_spec::label_name(name, format!("{path}.metadata.name"), errors);
            if !name.is_empty() && !names.insert(name.to_owned()) {
                errors.duplicate(format!("{path}.metadata.name"), name);
            }
            super::persistent_volume_claim::validate_spec(claim, &format!("{path}.spec"), errors);
        }
        // Their volumes come with the pod, so the template's containers may mount them.
        pod_spec::validate_template_with(&spec.selector, &spec.template, &names, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let mut allowed = old.spec.clone();
        // The stored claim templates may lack newer defaults.
        allowed.volume_claim_templates.iter_mut().flatten().for_each(Typed::set_defaults);
        let new = self.spec.clone();
        allowed.replicas = new.replicas;
        allowed.template = new.template.clone();
        allowed.update_strategy = new.update_strategy.clone();
        allowed.min_ready_seconds = new.min_ready_seconds;
        allowed.ordinals = new.ordinals.clone();
        allowed.revision_history_limit = new.revision_history_limit;
        let retention = new.persistent_volume_claim_retention_policy.clone();
        allowed.persistent_volume_claim_retention_policy = retention;
        if !semantic::same(&new, &allowed) {
            errors.forbidden(
                "spec",
                "updates to statefulset spec for fields other than 'replicas', 'ordinals', \
                 'template', 'updateStrategy', 'revisionHistoryLimit', \
                 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden",
            );
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_host_names, errors);
        Owner::StatefulSet.validate_template(self, old, |o| Some(&o.spec.template), errors);
        replicas::validate(self, old, "spec.replicas", |o| o.spec.replicas, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let ready = self.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0);
        let (containers, images) = cells::containers(self.spec.template.spec.as_ref());
        vec![format!("{ready}/{}", self.spec.replicas.unwrap_or(1)), containers, images]
    }
}

fn validate_strategy(strategy: Option<&StatefulSetUpdateStrategy>, errors: &mut Errors) {
    let Some(strategy) = strategy else { return };
    let kind = strategy.type_.as_deref();
    errors.one_of("spec.updateStrategy.type", kind, &["OnDelete", "RollingUpdate"]);
    let Some(rolling) = &strategy.rolling_update else { return };
    let path = "spec.updateStrategy.rollingUpdate";
    if kind == Some("OnDelete") {
        errors.forbidden(path, "only allowed for updateStrategy 'RollingUpdate'");
    }
    errors.non_negative(format!("{path}.partition"), rolling.partition.map(i64::from));
    let path = format!("{path}.maxUnavailable");
    if pod_spec::validate_amount(rolling.max_unavailable.as_ref(), &path, errors) == Some(0) {
        errors.invalid(path, 0, "cannot be 0");
    }
}

/// The name and the service name become the host name and subdomain of the pods.
fn validate_host_names(object: &StatefulSet, errors: &mut Errors) {
    for (path, name) in
        [("metadata.name", &object.metadata.name), ("spec.serviceName", &object.spec.service_name)]
    {
        if let Some(name) = name.as_deref().filter(|name| !name.is_empty()) {
            pod_spec::label_name(name, path, errors);
        }
    }
}
