//! Signer of CertificateSigningRequests for `kubernetes.io/kube-apiserver-client`, on the leader.
//!
//! Invariant: it issues only user certificates that `quorate user revoke` covers, and takes nothing
//! from a request but the key, the user's name and its group.

use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequest, CertificateSigningRequestCondition, CertificateSigningRequestSpec,
};
use quorate_objects::signing_request::{APPROVED, CLIENT_SIGNER, FAILED, has, is_finished};
use quorate_objects::{Kind, Selector, Typed as _, kinds};
use quorate_pki::{FRONT_PROXY, KeyUsages, Profile, SigningRequest, USER_LIFETIME};
use quorate_registry::{Consistency, EventRecord, EventType, Object, WriteOptions};
use quorate_store::Term;
use tokio::time::sleep;

use super::users::check_name;
use super::{Credentials, failed};
use crate::{AdminError, Result};

static KIND: &Kind = &kinds::CERTIFICATE_SIGNING_REQUEST;
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Pause between two passes, so that a burst of changes is handled at once.
const COALESCE: Duration = Duration::from_millis(50);
const CLIENT_AUTH: &str = "client auth";
const DIGITAL_SIGNATURE: &str = "digital signature";
const KEY_ENCIPHERMENT: &str = "key encipherment";

impl Credentials {
    /// Signs approved requests whenever this master is the leader. Never returns.
    pub(super) async fn run_signer(&self) {
        let mut leadership = self.store.leadership();
        loop {
            let ready = leadership.borrow_and_update().ready;
            let work = async {
                let Some(term) = ready else { return std::future::pending::<()>().await };
                while let Err(error) = self.sign_and_wait(term).await {
                    tracing::debug!(%error, "failed to watch certificate signing requests; retrying");
                    sleep(RETRY_INTERVAL).await;
                }
            };
            tokio::select! {
                Ok(()) = leadership.changed() => {}
                () = work => {}
            }
            sleep(COALESCE).await;
        }
    }

    /// One pass over all requests. Returns when the next one is due.
    async fn sign_and_wait(&self, term: Term) -> Result<()> {
        self.registry.wait_synced(RETRY_INTERVAL).await?;
        let cache = self.registry.cache();
        let mut changes =
            self.registry.watch(Some(KIND), None, Selector::everything(), cache.revision())?;
        let mut must_retry = false;
        for object in cache.list(KIND, None) {
            if awaits_signer(&object)
                && let Err(error) = Box::pin(self.answer(object.name(), term)).await
            {
                tracing::warn!(request = object.name(), %error, "failed to sign certificate request");
                let (kind, reason, text) =
                    (EventType::Warning, "SigningDelayed", error.to_string());
                let event = EventRecord::about(&object, kind, reason, text, "signer", Some(term));
                self.registry.events().record(event);
                must_retry = true;
            }
        }
        if must_retry {
            sleep(RETRY_INTERVAL).await;
        } else {
            changes.next().await?;
        }
        Ok(())
    }

    /// Writes the certificate, or the `Failed` condition, to a request's status.
    async fn answer(&self, name: &str, term: Term) -> Result<()> {
        // The cache may not show the previous answer yet.
        let object = match self.registry.get(KIND, "", name, Consistency::Linearizable).await {
            Ok(object) if awaits_signer(&object) => object,
            Err(error) if !error.is_not_found() => return Err(error.into()),
            _ => return Ok(()),
        };
        let mut request =
            CertificateSigningRequest::clone(&*object.typed::<CertificateSigningRequest>()?);
        let issued = self.issue_client(&request.spec, term).await;
        let status = request.status.get_or_insert_default();
        match issued {
            Ok(certificate) => status.certificate = Some(ByteString(certificate.into_bytes())),
            Err(AdminError::Invalid(message)) => {
                status.conditions.get_or_insert_default().push(
                    CertificateSigningRequestCondition {
                        type_: FAILED.to_owned(),
                        status: "True".to_owned(),
                        reason: Some("SignerValidationFailure".to_owned()),
                        message: Some(message),
                        ..CertificateSigningRequestCondition::default()
                    },
                );
            }
            Err(error) => return Err(error),
        }
        let (value, options) = (request.to_value().map_err(failed)?, WriteOptions::fenced(term));
        match Box::pin(self.registry.update_status(value, &options)).await {
            // The change that caused the conflict starts another pass.
            Err(error) if !error.is_conflict() && !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Fails with `Invalid` if the request can never be signed.
    async fn issue_client(
        &self,
        spec: &CertificateSigningRequestSpec,
        term: Term,
    ) -> Result<String> {
        let request = SigningRequest::parse(&spec.request.0).map_err(AdminError::Invalid)?;
        let usages = key_usages(spec.usages.as_deref().unwrap_or_default())?;
        let seconds = spec.expiration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        let ttl = seconds.map_or(USER_LIFETIME, Duration::from_secs).min(USER_LIFETIME);
        let profile = profile_for(&request)?.valid_for(Some(ttl));
        let authority = self.signing_authority().await?;
        self.require_trust().await?;
        let issue = |profile: &Profile| {
            let signed = authority.sign_with_usages(profile, &request, usages);
            signed.map_err(|error| {
                AdminError::Invalid(format!("{error}; use an RSA, P-256, P-384 or Ed25519 key"))
            })
        };
        Ok(self.issue_user(&authority, &profile, None, term, issue).await?.0)
    }
}

fn awaits_signer(object: &Object) -> bool {
    object.field("spec.signerName") == Some(CLIENT_SIGNER)
        && object
            .typed::<CertificateSigningRequest>()
            .is_ok_and(|request| has(&request, APPROVED) && !is_finished(&request))
}

/// The user that a request names, unless it is one of the cluster's own identities.
fn profile_for(request: &SigningRequest) -> Result<Profile> {
    let (name, groups) = (&request.subject.common_name, &request.subject.organisations);
    check_name(name)?;
    let problem = if name == FRONT_PROXY {
        format!("the name {name:?} is reserved for the cluster's own certificates")
    } else if let Some(group) = groups.iter().find(|group| group.starts_with("system:")) {
        format!("the group {group:?} is reserved for the cluster's own identities")
    } else if groups.len() > 1 {
        "the subject may have at most one group (O); bind further roles to the user".to_owned()
    } else if request.alternative_names.is_some() {
        "a client certificate cannot have subject alternative names; remove them".to_owned()
    } else {
        let organisation = groups.first().cloned().unwrap_or_default();
        return Ok(Profile { organisation, ..Profile::user(name) });
    };
    Err(AdminError::Invalid(problem))
}

fn key_usages(usages: &[String]) -> Result<KeyUsages> {
    let wants = |usage: &str| usages.iter().any(|one| one == usage);
    let allowed = [CLIENT_AUTH, DIGITAL_SIGNATURE, KEY_ENCIPHERMENT];
    if !wants(CLIENT_AUTH) || usages.iter().any(|usage| !allowed.contains(&usage.as_str())) {
        return Err(AdminError::Invalid(format!(
            "spec.usages must include {CLIENT_AUTH:?}, and may only add {DIGITAL_SIGNATURE:?} and \
             {KEY_ENCIPHERMENT:?}"
        )));
    }
    Ok(KeyUsages {
        digital_signature: wants(DIGITAL_SIGNATURE),
        key_encipherment: wants(KEY_ENCIPHERMENT),
    })
}

#[cfg(test)]
#[path = "signer_test.rs"]
mod tests;
