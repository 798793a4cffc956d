//! Authorization of admission policy parameters. A policy can quote its parameter objects in
//! messages, so the user who selects them must be allowed to read them.

use quorate_objects::{Kind, kinds};
use quorate_registry::RegistryError;
use serde_json::Value;

use super::{Attributes, Auth, User};

static POLICY: &Kind = &kinds::VALIDATING_ADMISSION_POLICY;
static BINDING: &Kind = &kinds::VALIDATING_ADMISSION_POLICY_BINDING;

pub(super) fn applies_to(kind: &Kind) -> bool {
    kind == POLICY || kind == BINDING
}

/// Checks that the writer of a policy or binding may read its parameter objects. Skipped if the
/// parameters are unchanged.
pub(super) fn check(auth: &Auth, user: &User, new: &Value) -> Result<(), RegistryError> {
    let stored_spec = |kind: &'static Kind, name: &Value| {
        let stored = auth.registry.cache().get(kind, "", text(name));
        stored.map_or(Value::Null, |object| object.value()["spec"].clone())
    };
    let (kind, field) =
        if new["kind"] == POLICY.kind { (POLICY, "paramKind") } else { (BINDING, "paramRef") };
    let (name, spec) = (&new["metadata"]["name"], &new["spec"]);
    let old = stored_spec(kind, name);
    if spec[field].is_null()
        || (spec[field] == old[field] && spec["policyName"] == old["policyName"])
    {
        return Ok(());
    }
    let policy =
        if kind == POLICY { spec.clone() } else { stored_spec(POLICY, &spec["policyName"]) };
    let param_kind = &policy["paramKind"];
    // An unknown kind could later resolve to any resource, so require wildcard access.
    let (group, resource) =
        Kind::by_gvk(text(&param_kind["apiVersion"]), text(&param_kind["kind"]))
            .map_or(("*", "*"), |params| (params.group, params.plural));
    let wanted = Attributes {
        verb: "get".into(),
        group: group.into(),
        resource: resource.into(),
        namespace: text(&spec["paramRef"]["namespace"]).into(),
        name: text(&spec["paramRef"]["name"]).into(),
        ..Attributes::default()
    };
    auth.require(user, &wanted).map_err(|refusal| {
        RegistryError::Forbidden(format!(
            "{} {name} is forbidden: spec.{field} requires permission to read the parameter \
             objects: {refusal}",
            kind.resource()
        ))
    })
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
