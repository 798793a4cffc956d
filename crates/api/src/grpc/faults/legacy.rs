//! Records as Leases in `kube-system`: of faults before cluster version 4, and of Stops.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use prost::Message as _;
use quorate_proto::v1;
use quorate_registry::Object;

pub const NAMESPACE: &str = "kube-system";
pub const PREFIX: &str = "quorate-fault.";
/// Holds the `ActiveFault`, in base64.
const STATE: &str = "quorate.dev/fault";
/// When the fault counts as over even without a report from its machine, in Unix milliseconds.
pub const EXPIRES: &str = "quorate.dev/fault-expires";

fn annotation<'a>(lease: &'a Object, key: &str) -> Option<&'a str> {
    Some(lease.meta.annotations.as_ref()?.get(key)?.as_str())
}

pub fn expiry(lease: &Object) -> i64 {
    annotation(lease, EXPIRES).and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The fault and its expiry; `None` if the Lease is damaged.
pub fn read(lease: &Object) -> Option<(v1::ActiveFault, i64)> {
    let bytes = STANDARD.decode(annotation(lease, STATE)?).ok()?;
    let state = v1::ActiveFault::decode(bytes.as_slice()).ok()?;
    state.fault.is_some().then(|| (state, expiry(lease)))
}

pub fn lease(name: &str, holder: &str, annotations: BTreeMap<String, String>) -> Lease {
    Lease {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(NAMESPACE.to_owned()),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        },
        spec: Some(LeaseSpec { holder_identity: Some(holder.to_owned()), ..LeaseSpec::default() }),
    }
}

pub fn annotations(state: &v1::ActiveFault, expires_ms: i64) -> BTreeMap<String, String> {
    let state = STANDARD.encode(state.encode_to_vec());
    [(STATE.to_owned(), state), (EXPIRES.to_owned(), expires_ms.to_string())].into()
}
