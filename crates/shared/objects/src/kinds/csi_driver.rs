//! CSIDriver kind: defaults, validation and table columns.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::storage::v1::CSIDriver;

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet};

const MAX_NAME_BYTES: usize = 63;
const DEFAULT_FS_GROUP_POLICY: &str = "ReadWriteOnceWithFSType";

kind!(CSIDriver {
    singular: "csidriver",
    on_restore: RollBack,
    columns: [
        "NAME",
        "ATTACHREQUIRED",
        "PODINFOONMOUNT",
        "STORAGECAPACITY",
        "TOKENREQUESTS",
        "REQUIRESREPUBLISH",
        "MODES",
        "AGE"
    ],
});

impl Typed for CSIDriver {
    fn set_defaults(&mut self) {
        let spec = &mut self.spec;
        spec.attach_required.get_or_insert(true);
        spec.pod_info_on_mount.get_or_insert(false);
        spec.storage_capacity.get_or_insert(false);
        spec.requires_republish.get_or_insert(false);
        spec.se_linux_mount.get_or_insert(false);
        spec.fs_group_policy.get_or_insert_with(|| DEFAULT_FS_GROUP_POLICY.to_owned());
        if spec.volume_lifecycle_modes.as_ref().is_none_or(Vec::is_empty) {
            spec.volume_lifecycle_modes = Some(vec!["Persistent".to_owned()]);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        let policies = ["File", "None", DEFAULT_FS_GROUP_POLICY];
        errors.one_of("spec.fsGroupPolicy", spec.fs_group_policy.as_deref(), &policies);
        for mode in spec.volume_lifecycle_modes.iter().flatten() {
            errors.one_of(
                "spec.volumeLifecycleModes",
                Some(mode.as_str()),
                &["Persistent", "Ephemeral"],
            );
        }
        if let Some(period) = spec.node_allocatable_update_period_seconds.filter(|it| *it < 10) {
            errors.invalid(
                "spec.nodeAllocatableUpdatePeriodSeconds",
                period,
                "must be at least 10",
            );
        }
        let mut audiences = BTreeSet::new();
        for (index, request) in spec.token_requests.iter().flatten().enumerate() {
            let at = |field: &str| format!("spec.tokenRequests[{index}].{field}");
            if !audiences.insert(&request.audience) {
                errors.duplicate(at("audience"), &request.audience);
            }
            if let Some(seconds) = request.expiration_seconds
                && !(600..=(1_i64 << 32)).contains(&seconds)
            {
                errors.invalid(at("expirationSeconds"), seconds, "must be between 600 and 2^32");
            }
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let (new, old) = (&self.spec, &old.spec);
        if new.attach_required != old.attach_required {
            errors.invalid("spec.attachRequired", new.attach_required, "field is immutable");
        }
        errors.immutable(
            "spec.volumeLifecycleModes",
            &new.volume_lifecycle_modes,
            &old.volume_lifecycle_modes,
        );
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = &self.spec;
        let requests = spec.token_requests.iter().flatten();
        let audiences: Vec<&str> = requests.map(|request| request.audience.as_str()).collect();
        vec![
            spec.attach_required.unwrap_or(true).to_string(),
            spec.pod_info_on_mount.unwrap_or(false).to_string(),
            spec.storage_capacity.unwrap_or(false).to_string(),
            if audiences.is_empty() { "<unset>".to_owned() } else { audiences.join(",") },
            spec.requires_republish.unwrap_or(false).to_string(),
            spec.volume_lifecycle_modes.as_deref().unwrap_or_default().join(","),
        ]
    }
}

fn validate_ratcheted(driver: &CSIDriver, errors: &mut Errors) {
    let spec = &driver.spec;
    if spec.service_account_token_in_secrets.is_some()
        && spec.token_requests.as_ref().is_none_or(Vec::is_empty)
    {
        errors.forbidden("spec.serviceAccountTokenInSecrets", "may only be set with tokenRequests");
    }
}

/// Checks a field that names a CSI driver. Unlike an object's name, it may have capitals.
pub(super) fn validate_driver_name(name: &str, path: &str, errors: &mut Errors) {
    errors.max_bytes(path, name.len(), MAX_NAME_BYTES);
    errors.required_name(path, name, |name| names::dns1123_subdomain(&name.to_ascii_lowercase()));
}
