//! Admission of TokenRequests, for `serviceaccounts/token` and `Nodes.CreateToken`.

use quorate_objects::kinds;
use quorate_registry::{ObjectKey, Registry, Warnings, WriteOptions};
use serde_json::{Value, json};

use super::{Auth, IssuedToken, TokenError, TokenRequest, User};

/// Runs admission on an authorized TokenRequest and issues the token.
///
/// Agents bypass admission: they get tokens only for pods that were already admitted, and a
/// webhook's own pods need their tokens to start.
pub async fn issue_token(
    registry: &Registry,
    auth: &Auth,
    user: &User,
    mut wanted: TokenRequest,
    warnings: &Warnings,
) -> Result<IssuedToken, TokenError> {
    if !user.is_agent() {
        let key = ObjectKey::new(&kinds::SERVICE_ACCOUNT, &wanted.namespace, &wanted.account);
        let (user, warnings) = (Some(user.admission_info()), warnings.clone());
        let options = WriteOptions { user, warnings, ..WriteOptions::default() };
        let mut object = object_of(&wanted);
        Box::pin(registry.admit_token(&key, &mut object, &options)).await?;
        let audiences = object["spec"]["audiences"].as_array().into_iter().flatten();
        wanted.audiences = audiences.filter_map(Value::as_str).map(str::to_owned).collect();
        wanted.seconds = object["spec"]["expirationSeconds"].as_i64();
    }
    auth.issue(user, &wanted).await
}

/// The TokenRequest that admission plugins see, with the default lifetime.
fn object_of(wanted: &TokenRequest) -> Value {
    let mut spec = json!({"audiences": wanted.audiences, "expirationSeconds": wanted.lifetime()});
    for (kind, bound) in [("Pod", &wanted.pod), ("Secret", &wanted.secret)] {
        if let Some((name, uid)) = bound {
            spec["boundObjectRef"] =
                json!({"apiVersion": "v1", "kind": kind, "name": name, "uid": uid});
        }
    }
    json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "metadata": {"namespace": wanted.namespace, "name": wanted.account}, "spec": spec,
    })
}
