//! Users: a client certificate, a binding to one ClusterRole, and a record that lists them.

use std::sync::Arc;
use std::time::Duration;

use quorate_objects::{Kind, kinds, names};
use quorate_pki::{
    CertificateAuthority, CredentialId, Presented, Profile, USER_LIFETIME, fingerprint,
};
use quorate_proto::v1;
use quorate_registry::{Consistency, DeleteOptions, Issuance, Object, WriteOptions};
use quorate_store::Term;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::nodes::sign;
use super::records::{Change, MAX_ATTEMPTS, Records, UNFENCED, USERS, contended, issuance};
use super::trust::fingerprints;
use super::{Credentials, failed, now};
use crate::{AdminError, Result};

/// Label of the bindings that belong to users.
const USER_LABEL: &str = "quorate.dev/user";
const RBAC: &str = "rbac.authorization.k8s.io";
/// X.509's limit on a common name.
const MAX_NAME_LENGTH: usize = 64;
const MAX_TTL: Duration = Duration::from_secs(3650 * 24 * 3600);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UserRecord {
    /// Empty if all its certificates come from CertificateSigningRequests.
    pub role: String,
    namespace: String,
    /// Fingerprint of the CA of the newest certificate.
    issuer: String,
    /// When that was issued, in Unix seconds.
    pub issued: i64,
    /// When the last certificate of that CA expires.
    pub expires: i64,
}

impl UserRecord {
    pub fn all(records: &Records) -> impl Iterator<Item = (&str, Self)> {
        let users = records.under(USERS);
        users.filter_map(|(name, kv)| Some((name, serde_json::from_slice(&kv.value).ok()?)))
    }

    fn describe(self, name: &str, trust: &v1::Trust) -> v1::UserCredential {
        let state = if self.expires <= now() {
            "expired"
        } else if !fingerprints(&trust.bundle).contains(&self.issuer) {
            "untrusted"
        } else if !trust.signer.is_empty() && self.issuer != trust.signer {
            "reissue"
        } else {
            "valid"
        };
        let Self { role, namespace, expires, .. } = self;
        v1::UserCredential { name: name.to_owned(), role, namespace, expires, state: state.into() }
    }
}

pub(super) fn check_name(name: &str) -> Result<()> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._@+-".contains(c);
    let rule = if name.starts_with("system:") || name == Profile::admin().common_name {
        "is reserved for the cluster's own certificates; choose another"
    } else if name.is_empty() || name.len() > MAX_NAME_LENGTH || !name.chars().all(allowed) {
        "must consist of 1 to 64 letters, digits and the characters ._@+-"
    } else {
        return Ok(());
    };
    Err(AdminError::Invalid(format!("name: {name:?} {rule}")))
}

fn binding_name(user: &str) -> String {
    format!("quorate:user:{user}")
}

fn binding_kind(namespace: &str) -> &'static Kind {
    if namespace.is_empty() { &kinds::CLUSTER_ROLE_BINDING } else { &kinds::ROLE_BINDING }
}

impl Credentials {
    /// Issues a certificate to a user, and makes the role its only one. The user's earlier
    /// certificates stay valid.
    ///
    /// # Errors
    /// `Invalid` for the name, lifetime or request; `NotFound` for the role or namespace.
    pub async fn add_user(&self, request: &v1::AddUserRequest) -> Result<v1::AddUserResponse> {
        let v1::AddUserRequest { name, role, namespace, ttl_seconds, signing_request } = request;
        check_name(name)?;
        let ttl = if *ttl_seconds == 0 { USER_LIFETIME } else { Duration::from_secs(*ttl_seconds) };
        if ttl > MAX_TTL {
            return Err(AdminError::Invalid("ttl: must be at most 3650 days".to_owned()));
        }
        let authority = self.signing_authority().await?;
        self.require_trust().await?;
        self.check_role(role, namespace).await?;
        let profile = Profile::user(name).valid_for(Some(ttl));
        let issue = |profile: &Profile| sign(&authority, profile, signing_request);
        let grant = Some((role.as_str(), namespace.as_str()));
        let (certificate, previous) =
            self.issue_user(&authority, &profile, grant, UNFENCED, issue).await?;
        self.bind(name, role, namespace).await?;
        let trust = self.publish();
        let previous = previous.map(|previous| previous.describe(name, &trust));
        Ok(v1::AddUserResponse { certificate, bundle: trust.bundle, previous })
    }

    /// Gives `profile` a new credential ID, has `issue` sign it with `authority`, and records the
    /// user, so that it is listed and can be revoked. `grant` is the role and its namespace; `None`
    /// keeps the recorded ones. Returns the certificate and the previous record.
    pub(super) async fn issue_user(
        &self,
        authority: &CertificateAuthority,
        profile: &Profile,
        grant: Option<(&str, &str)>,
        fence: Term,
        issue: impl Fn(&Profile) -> Result<String>,
    ) -> Result<(String, Option<UserRecord>)> {
        let (name, ttl) = (&profile.common_name, profile.lifetime.unwrap_or(USER_LIFETIME));
        let issuer = fingerprint(authority.certificate()).unwrap_or_default();
        let (key, user_key) = (Issuance::key(name), format!("{USERS}{name}"));
        for _ in 0..MAX_ATTEMPTS {
            let (before, revision) = issuance(self.read(&key).await?.as_ref());
            let previous = self.read_user(name).await?;
            let id = CredentialId::after(before.latest_ms()).map_err(failed)?;
            let after = Issuance { issued_ms: id.created_ms(), ..before };
            let certificate = issue(&profile.clone().valid_for(Some(ttl)).with_id(id))?;
            let earlier = previous.as_ref().filter(|previous| previous.issuer == issuer);
            let expires = now().saturating_add_unsigned(ttl.as_secs());
            let recorded = previous.as_ref().map(|it| (it.role.as_str(), it.namespace.as_str()));
            let (role, namespace) = grant.or(recorded).unwrap_or_default();
            let record = UserRecord {
                role: role.to_owned(),
                namespace: namespace.to_owned(),
                issuer: issuer.clone(),
                issued: now(),
                expires: earlier.map_or(expires, |earlier| earlier.expires.max(expires)),
            };
            let change = Change::default()
                .if_unchanged(key.clone(), revision)
                .put(key.clone(), after.encode())
                .put(user_key.clone(), serde_json::to_vec(&record).map_err(failed)?);
            if self.commit(change, fence).await? {
                return Ok((certificate, previous));
            }
        }
        Err(contended())
    }

    /// The users, in order of name.
    ///
    /// # Errors
    /// Without a quorum.
    pub async fn list_users(&self) -> Result<Vec<v1::UserCredential>> {
        self.read_trust().await?;
        let records = self.list(USERS).await?;
        let trust = self.publish();
        Ok(UserRecord::all(&records).map(|(name, user)| user.describe(name, &trust)).collect())
    }

    /// Revokes all certificates of a user, and deletes its binding. The user's record goes last, so
    /// an interrupted call can be repeated.
    ///
    /// # Errors
    /// `NotFound`.
    pub async fn revoke_user(&self, name: &str) -> Result<()> {
        check_name(name)?;
        self.registry.sync_cache(Consistency::Linearizable).await?;
        let bindings = self.bindings(name);
        if self.read_user(name).await?.is_none() && bindings.is_empty() {
            return Err(AdminError::NotFound(format!(
                "user {name:?} not found; see `quorate user list`"
            )));
        }
        let key = Issuance::key(name);
        for _ in 0..MAX_ATTEMPTS {
            let (before, revision) = issuance(self.read(&key).await?.as_ref());
            let change = Change::default().if_unchanged(key.clone(), revision);
            if self.commit(change.put(key.clone(), before.revoke_all().encode()), UNFENCED).await? {
                self.delete_bindings(&bindings).await?;
                let forget = Change::default().delete(format!("{USERS}{name}"));
                return self.commit(forget, UNFENCED).await.map(drop);
            }
        }
        Err(contended())
    }

    /// Moves the client certificate that a caller has connected with to the signing CA, without
    /// extending it. The CLI needs that to outlive the rotation that it drives.
    ///
    /// # Errors
    /// `Forbidden` for a master's or a revoked certificate; `Invalid` for a bad request.
    pub async fn reissue(&self, caller: &Presented, request: &str) -> Result<v1::RenewResponse> {
        let info = &caller.info;
        if !info.hosts.is_empty() {
            let text = "a serving certificate is reissued only by the master that uses it";
            return Err(AdminError::Forbidden(text.to_owned()));
        }
        let authority = self.signing_authority().await?;
        self.require_unrevoked(info).await?;
        let left = Duration::from_secs(u64::try_from(info.not_after - now()).unwrap_or_default());
        let ttl = left.min(USER_LIFETIME);
        let certificate = sign(&authority, &Profile::renewing(info).valid_for(Some(ttl)), request)?;
        let key = format!("{USERS}{}", info.subject.common_name);
        if let Some(stored) = self.read(&key).await? {
            let record = UserRecord {
                issuer: fingerprint(authority.certificate()).unwrap_or_default(),
                expires: now().saturating_add_unsigned(ttl.as_secs()),
                ..serde_json::from_slice::<UserRecord>(&stored.value).map_err(failed)?
            };
            let value = serde_json::to_vec(&record).map_err(failed)?;
            let change = Change::default().if_unchanged(key.clone(), stored.mod_revision);
            self.commit(change.put(key, value), UNFENCED).await?;
        }
        Ok(v1::RenewResponse { certificate, bundle: self.publish().bundle })
    }

    async fn read_user(&self, name: &str) -> Result<Option<UserRecord>> {
        let stored = self.read(&format!("{USERS}{name}")).await?;
        stored.map(|kv| serde_json::from_slice(&kv.value).map_err(failed)).transpose()
    }

    async fn check_role(&self, role: &str, namespace: &str) -> Result<()> {
        self.registry.sync_cache(Consistency::Linearizable).await?;
        let cache = self.registry.cache();
        if cache.get(&kinds::CLUSTER_ROLE, "", role).is_none() {
            return Err(AdminError::NotFound(format!(
                "role: ClusterRole {role:?} not found; use view, edit, admin, cluster-admin or \
                 another from `quorate get clusterroles`"
            )));
        }
        if !namespace.is_empty() && cache.get(&kinds::NAMESPACE, "", namespace).is_none() {
            return Err(AdminError::NotFound(format!(
                "namespace {namespace:?} not found; create it first"
            )));
        }
        Ok(())
    }

    /// The bindings that [`Self::bind`] has created for a user.
    fn bindings(&self, user: &str) -> Vec<Arc<Object>> {
        let (cache, name) = (self.registry.cache(), binding_name(user));
        let mut found = cache.list(&kinds::CLUSTER_ROLE_BINDING, None);
        found.extend(cache.list(&kinds::ROLE_BINDING, None));
        found.retain(|binding| binding.name() == name && binding.labels().contains_key(USER_LABEL));
        found
    }

    async fn delete_bindings(&self, bindings: &[Arc<Object>]) -> Result<()> {
        // Taking access away must not depend on a webhook.
        let options = DeleteOptions { skip_plugins: true, ..DeleteOptions::default() };
        for binding in bindings {
            self.delete_object(binding, &options).await?;
        }
        Ok(())
    }

    /// Replaces the user's binding, unless it is the wanted one: a renewal interrupts nothing.
    async fn bind(&self, user: &str, role: &str, namespace: &str) -> Result<()> {
        let (wanted, others): (Vec<_>, Vec<_>) =
            self.bindings(user).into_iter().partition(|binding| {
                binding.namespace() == namespace && binding.value()["roleRef"]["name"] == role
            });
        self.delete_bindings(&others).await?;
        if !wanted.is_empty() {
            return Ok(());
        }
        // An email address is not a valid label value.
        let label = if names::label_value(user).is_ok() { user } else { "" };
        let mut binding = json!({
            "apiVersion": format!("{RBAC}/v1"), "kind": binding_kind(namespace).kind,
            "metadata": {"name": binding_name(user), "labels": {USER_LABEL: label}},
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": role},
            "subjects": [{"apiGroup": RBAC, "kind": "User", "name": user}],
        });
        if !namespace.is_empty() {
            binding["metadata"]["namespace"] = namespace.into();
        }
        Box::pin(self.registry.create(binding, &WriteOptions::default())).await?;
        Ok(())
    }
}

#[cfg(test)]
#[path = "users_test.rs"]
mod tests;
