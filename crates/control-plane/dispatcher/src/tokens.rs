//! Handler of `Nodes.CreateToken`: issues a service account token bound to a pod.

use quorate_objects::kinds;
use quorate_proto::v1;
use quorate_registry::{Consistency, Warnings};
use quorate_serve::auth::call::require;
use quorate_serve::auth::issue_token;
use quorate_serve::auth::{Attributes, TokenError, TokenRequest, User, account_of};
use quorate_serve::error::{bad_request, registry_status, status};
use tonic::{Code, Status};

use crate::Shared;

pub(crate) async fn create(
    shared: &Shared,
    caller: Option<&User>,
    r: v1::CreateTokenRequest,
) -> Result<v1::CreateTokenResponse, Status> {
    let user =
        caller.ok_or_else(|| status(Code::Unauthenticated, "Unauthorized", "Unauthorized"))?;
    let account = authorize(shared, user, &r).await?;
    let wanted = TokenRequest {
        namespace: r.namespace,
        account,
        audiences: r.audiences,
        seconds: (r.expiration_seconds != 0).then_some(r.expiration_seconds),
        pod: Some((r.pod, r.pod_uid)),
        secret: None,
    };
    let warnings = Warnings::default();
    let issued = issue_token(&shared.registry, &shared.auth, user, wanted, &warnings).await;
    let issued = issued.map_err(|error| match error {
        TokenError::Registry(error) => registry_status(error),
        TokenError::Request { .. } => bad_request(error.to_string()),
        TokenError::Invalid(_) | TokenError::Key(_) => {
            status(Code::Internal, "InternalError", error.to_string())
        }
    })?;
    Ok(v1::CreateTokenResponse { token: issued.token, expires: issued.expires.as_second() })
}

/// Returns the pod's service account, if the user may have a token for it. A refusal is the same
/// whether or not the pod exists, and does not name its account.
async fn authorize(
    shared: &Shared,
    user: &User,
    r: &v1::CreateTokenRequest,
) -> Result<String, Status> {
    // The caller's cache may be ahead of this master's: agents ask as soon as they have a pod.
    let read = shared.registry.get(&kinds::POD, &r.namespace, &r.pod, Consistency::Linearizable);
    let pod = match read.await {
        Err(error) if !error.is_not_found() => return Err(registry_status(error)),
        found => found,
    };
    if user.is_agent() {
        let Some(pod) = pod.ok().filter(|pod| pod.field("spec.nodeName") == user.node()) else {
            let text =
                format!("pod {:?} does not exist or is scheduled on a different node", r.pod);
            return Err(status(Code::PermissionDenied, "Forbidden", text));
        };
        return account_of(&pod).map_err(registry_status);
    }
    let account = pod.and_then(|pod| account_of(&pod));
    let mut wanted = Attributes {
        verb: "create".into(),
        resource: "serviceaccounts".into(),
        subresource: "token".into(),
        namespace: r.namespace.clone(),
        name: account.as_ref().cloned().unwrap_or_default(),
        ..Attributes::default()
    };
    if !shared.auth.authorize(user, &wanted).allowed {
        wanted.name.clear();
    }
    require(&shared.auth, Some(user), &wanted)?;
    account.map_err(registry_status)
}
