//! Bearer tokens: issues and verifies service account tokens (JWTs signed by the cluster), and
//! verifies join tokens (Kubernetes bootstrap tokens).

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use jsonwebtoken::{Algorithm, EncodingKey, Header, Validation};
use k8s_openapi::api::core::v1::{Pod, Secret};
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use quorate_objects::bootstrap_token::{self, BootstrapToken};
use quorate_objects::kinds;
use quorate_objects::service_account::{
    KEY_FIELD, KEY_NAMESPACE, KEY_SECRET, PREVIOUS_KEY_FIELD, TOKEN_TTL_SECONDS, key_secret,
};
use quorate_pki::token_key;
use quorate_registry::{DEFAULT_SERVICE_ACCOUNT, Object, Registry, RegistryError, WriteOptions};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};

use super::issuer::PublicKey;
use super::{SERVICE_ACCOUNT_PREFIX, User};

/// The default token audience.
pub(crate) const AUDIENCE: &str = "https://kubernetes.default.svc";
pub(super) const ISSUER: &str = AUDIENCE;
/// The default token lifetime.
const DEFAULT_SECONDS: i64 = 3600;
/// Kubernetes' bounds on the requested lifetime; the maximum is 136 years.
const MIN_SECONDS: i64 = 600;
const MAX_SECONDS: i64 = 1 << 32;
/// The real lifetime of a pod's automatic token, for programs that read it only once.
const EXTENDED_SECONDS: i64 = 365 * 24 * 3600;
/// How long that extension outlasts the grace period of a deleted pod.
const DELETION_LEEWAY: i64 = 60;
/// Tolerated clock skew between masters, in seconds.
const LEEWAY: i64 = 5;
/// Size of the cache of verified tokens: the number of workloads expected to use the API at once.
const MAX_CACHED_TOKENS: usize = 4096;

/// A failure to issue or verify a token.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The token is invalid. The reason is for the log only.
    #[error("the token is not valid: {0}")]
    Invalid(String),
    /// A field of the TokenRequest is invalid.
    #[error("{field}: Invalid value: {value}: {message}")]
    Request { field: &'static str, value: String, message: String },
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error("service account signing key error: {0}")]
    Key(String),
}

/// A token's JWT claims. Times are Unix seconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Claims {
    aud: Vec<String>,
    exp: i64,
    iat: i64,
    nbf: i64,
    iss: String,
    /// A random ID. Tokens of releases before 0.3 have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    jti: Option<String>,
    sub: String,
    #[serde(rename = "kubernetes.io")]
    bound: Bound,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Bound {
    namespace: String,
    serviceaccount: Reference,
    #[serde(skip_serializing_if = "Option::is_none")]
    pod: Option<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<Reference>,
    /// The pod's node, for whoever receives the token. The token does not depend on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<Reference>,
    /// The requested expiry of an extended token.
    #[serde(skip_serializing_if = "Option::is_none")]
    warnafter: Option<i64>,
}

/// An object that a token is bound to. The token is valid only while the object exists.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Reference {
    name: String,
    uid: String,
}

impl Reference {
    /// References `object`. Fails if `uid` is not empty and does not match.
    fn to(object: &Object, uid: &str) -> Result<Self, RegistryError> {
        if !uid.is_empty() && object.uid() != uid {
            return Err(RegistryError::Conflict {
                resource: object.kind.resource(),
                name: object.name().to_owned(),
                message: format!(
                    "the UID in the bound object reference ({uid}) does not match the UID in \
                     record ({})",
                    object.uid()
                ),
            });
        }
        Ok(Self { name: object.name().to_owned(), uid: object.uid().to_owned() })
    }
}

/// A request for a service account token.
#[derive(Clone, Debug, Default)]
pub struct TokenRequest {
    pub namespace: String,
    pub account: String,
    pub audiences: Vec<String>,
    pub seconds: Option<i64>,
    /// Name and UID of the pod to bind the token to. An empty UID matches any pod of that name.
    pub pod: Option<(String, String)>,
    /// Name and UID of the Secret to bind the token to, as for `pod`.
    pub secret: Option<(String, String)>,
}

impl TokenRequest {
    /// The requested or default token lifetime, in seconds.
    pub fn lifetime(&self) -> i64 {
        self.seconds.unwrap_or(DEFAULT_SECONDS)
    }
}

#[derive(Clone, Debug)]
pub struct IssuedToken {
    pub token: String,
    /// The requested expiry, also of an extended token, so that its holder renews it as usual.
    pub expires: Timestamp,
    pub audiences: Vec<String>,
    pub seconds: i64,
}

/// SHA-256 of a token.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Digest([u8; 32]);

impl Digest {
    fn of(token: &str) -> Self {
        let mut bytes = [0; 32];
        let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
        // A SHA-256 digest fills all 32 bytes.
        bytes.iter_mut().zip(digest.as_ref()).for_each(|(to, from)| *to = *from);
        Self(bytes)
    }
}

struct Keys {
    /// Revision of the Secret that the keys were parsed from.
    revision: u64,
    /// Cached claims of the tokens verified with these keys.
    known: Mutex<HashMap<Digest, Arc<Claims>>>,
    signing: EncodingKey,
    verifying: PublicKey,
    /// The previous key, still accepted during a rotation.
    previous: Option<PublicKey>,
}

pub(crate) struct Tokens {
    registry: Registry,
    keys: Mutex<Option<Arc<Keys>>>,
}

/// Returns a function that issues a long-lived token, given the Secret that will hold it and a
/// service account name. The token is valid until either object is deleted.
pub fn secret_token(
    registry: Registry,
) -> impl Fn(Arc<Object>, String) -> BoxFuture<'static, Result<String, RegistryError>> + Send + Sync
{
    let tokens = Arc::new(Tokens::new(registry));
    move |secret, account| {
        let tokens = Arc::clone(&tokens);
        Box::pin(async move {
            let wanted = TokenRequest {
                namespace: secret.namespace().to_owned(),
                account,
                seconds: Some(MAX_SECONDS),
                secret: Some((secret.name().to_owned(), secret.uid().to_owned())),
                ..TokenRequest::default()
            };
            match tokens.issue(&wanted, None).await {
                Ok(issued) => Ok(issued.token),
                Err(TokenError::Registry(error)) => Err(error),
                Err(other) => Err(RegistryError::Internal(other.to_string())),
            }
        })
    }
}

/// The groups of every service account in a namespace.
pub(crate) fn account_groups(namespace: &str) -> [String; 2] {
    ["system:serviceaccounts".into(), format!("system:serviceaccounts:{namespace}")]
}

impl Tokens {
    pub fn new(registry: Registry) -> Self {
        Self { registry, keys: Mutex::new(None) }
    }

    /// Authenticates a token for the default audience.
    pub fn authenticate(&self, token: &str) -> Result<User, TokenError> {
        self.check(token, &[AUDIENCE.to_owned()]).map(|(user, _)| user)
    }

    /// Authenticates a token for any of `audiences`. Returns the user and the matching audiences.
    pub fn check(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<(User, Vec<String>), TokenError> {
        if !token.contains("..") && token.matches('.').count() == 1 {
            return self.bootstrap(token).map(|user| (user, Vec::new()));
        }
        let claims = self.verified(token)?;
        let now = quorate_objects::time::timestamp().as_second();
        if claims.exp + LEEWAY < now || claims.nbf - LEEWAY > now {
            return Err(invalid("it has expired, or is not valid yet"));
        }
        let fitting = claims.aud.iter().filter(|aud| audiences.contains(aud));
        let fitting: Vec<String> = fitting.cloned().collect();
        if fitting.is_empty() {
            return Err(invalid("audience does not match"));
        }
        Ok((self.bound_user(&claims, now)?, fitting))
    }

    /// Verifies a token's signature and returns its claims. Expiry and bound objects are not
    /// checked here, so the result can be cached: a client sends the same token with every request.
    fn verified(&self, token: &str) -> Result<Arc<Claims>, TokenError> {
        let keys = self
            .stored_keys()?
            .ok_or_else(|| invalid("no signing key exists, so no token has been issued"))?;
        let digest = Digest::of(token);
        if let Some(claims) = keys.known.lock().get(&digest) {
            return Ok(Arc::clone(claims));
        }
        let mut validation = Validation::new(Algorithm::ES256);
        validation.set_issuer(&[ISSUER]);
        validation.validate_exp = false;
        validation.validate_aud = false;
        let decode =
            |key: &PublicKey| jsonwebtoken::decode::<Claims>(token, &key.decoding, &validation);
        let data = decode(&keys.verifying)
            .or_else(|error| keys.previous.as_ref().map_or(Err(error), decode))
            .map_err(|error| invalid(error.to_string()))?;
        let claims = Arc::new(data.claims);
        let mut known = keys.known.lock();
        if known.len() >= MAX_CACHED_TOKENS {
            known.clear();
        }
        known.insert(digest, Arc::clone(&claims));
        Ok(claims)
    }

    /// Returns the token's user if its service account and bound objects still exist with the same
    /// UIDs.
    fn bound_user(&self, claims: &Claims, now: i64) -> Result<User, TokenError> {
        let Bound { namespace, serviceaccount: account, pod, secret, node, warnafter } =
            &claims.bound;
        let same = |kind, reference: &Reference| {
            let found = self.registry.cache().get(kind, namespace, &reference.name);
            found.filter(|object| object.uid() == reference.uid)
        };
        if same(&kinds::SERVICE_ACCOUNT, account).is_none() {
            return Err(invalid("its service account no longer exists"));
        }
        if let Some(pod) = pod {
            let pod = same(&kinds::POD, pod).ok_or_else(|| invalid("its pod no longer exists"))?;
            // A deleted pod can remain for good: on a lost node, or with a finalizer.
            let deleted = pod.meta.deletion_timestamp.as_ref();
            if deleted.is_some_and(|at| at.0.as_second() + DELETION_LEEWAY < now)
                && warnafter.is_some_and(|at| at + LEEWAY < now)
            {
                return Err(invalid("it has expired, and its pod is deleted"));
            }
        }
        if secret.as_ref().is_some_and(|secret| same(&kinds::SECRET, secret).is_none()) {
            return Err(invalid("its Secret no longer exists"));
        }
        let mut user = User {
            name: format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{}", account.name),
            uid: account.uid.clone(),
            ..User::default()
        };
        let mut extra = Vec::new();
        if let Some(id) = &claims.jti {
            extra.push(("credential-id", format!("JTI={id}")));
        }
        if let Some(pod) = pod {
            extra.extend([("pod-name", pod.name.clone()), ("pod-uid", pod.uid.clone())]);
        }
        if let Some(node) = node {
            extra.extend([("node-name", node.name.clone()), ("node-uid", node.uid.clone())]);
        }
        for (key, value) in extra.into_iter().filter(|(_, value)| !value.is_empty()) {
            user.extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value]);
        }
        Ok(user.with_groups(account_groups(namespace)))
    }

    /// Verifies a join token, `ID.SECRET`, against the Secret `bootstrap-token-ID` in kube-system.
    fn bootstrap(&self, token: &str) -> Result<User, TokenError> {
        let unknown = || invalid("no such token");
        let (id, secret) = token.split_once('.').ok_or_else(unknown)?;
        let (name, kind) = (BootstrapToken::name_of(id), &kinds::SECRET);
        let object = self.registry.cache().get(kind, bootstrap_token::NAMESPACE, &name);
        let stored = object.ok_or_else(unknown)?.typed::<Secret>()?;
        let counts = |known: &BootstrapToken| {
            known.id == id
                && known.authenticates
                && !secret.is_empty()
                && same_secret(&known.secret, secret)
                && !known.is_expired(quorate_objects::time::timestamp())
        };
        let known = BootstrapToken::of(&stored).filter(counts).ok_or_else(unknown)?;
        let groups = [bootstrap_token::GROUP.to_owned()].into_iter().chain(known.groups);
        let user = User { name: format!("system:bootstrap:{id}"), ..User::default() };
        Ok(user.with_groups(groups))
    }

    /// Issues a token. If `node` is set, the token must be bound to a pod on that node.
    pub(super) async fn issue(
        &self,
        wanted: &TokenRequest,
        node: Option<&str>,
    ) -> Result<IssuedToken, TokenError> {
        let seconds = wanted.lifetime();
        let wrong = |message: &str| TokenError::Request {
            field: "spec.expirationSeconds",
            value: seconds.to_string(),
            message: message.into(),
        };
        if seconds < MIN_SECONDS {
            return Err(wrong("may not specify a duration less than 10 minutes"));
        }
        if seconds > MAX_SECONDS {
            return Err(wrong("may not specify a duration larger than 2^32 seconds"));
        }
        let account =
            self.existing(&kinds::SERVICE_ACCOUNT, &wanted.namespace, &wanted.account).await?;
        let (pod, node) = self.pod(wanted, node).await?.unzip();
        let secret = match &wanted.secret {
            None => None,
            Some((name, uid)) => {
                let secret = self.existing(&kinds::SECRET, &wanted.namespace, name).await?;
                Some(Reference::to(&secret, uid)?)
            }
        };
        let audiences = match wanted.audiences.as_slice() {
            [] => vec![AUDIENCE.to_owned()],
            some => some.to_vec(),
        };
        let now = quorate_objects::time::timestamp().as_second();
        // Other audiences may verify a token offline, and would not notice that its pod is gone.
        let is_extended = pod.is_some() && seconds == TOKEN_TTL_SECONDS && audiences == [AUDIENCE];
        let claims = Claims {
            aud: audiences.clone(),
            exp: now + if is_extended { EXTENDED_SECONDS } else { seconds },
            iat: now,
            nbf: now,
            iss: ISSUER.into(),
            jti: Some(random_id()?),
            sub: format!("{SERVICE_ACCOUNT_PREFIX}{}:{}", wanted.namespace, wanted.account),
            bound: Bound {
                namespace: wanted.namespace.clone(),
                serviceaccount: Reference {
                    name: wanted.account.clone(),
                    uid: account.uid().to_owned(),
                },
                pod,
                secret,
                node: node.flatten(),
                warnafter: is_extended.then_some(now + seconds),
            },
        };
        let keys = self.ensured_keys().await?;
        let mut header = Header::new(Algorithm::ES256);
        header.kid = Some(keys.verifying.id.clone());
        let token = jsonwebtoken::encode(&header, &claims, &keys.signing)
            .map_err(|error| TokenError::Key(error.to_string()))?;
        let expires = Timestamp::from_second(now + seconds)
            .map_err(|error| TokenError::Key(error.to_string()))?;
        Ok(IssuedToken { token, expires, audiences, seconds })
    }

    /// The keys that verify tokens: the current one, and during a rotation the previous one.
    pub(super) async fn public_keys(&self) -> Result<Vec<PublicKey>, TokenError> {
        let keys = self.ensured_keys().await?;
        Ok([&keys.verifying].into_iter().chain(&keys.previous).cloned().collect())
    }

    /// Looks up and validates the pod that the token will be bound to. Also returns its node.
    async fn pod(
        &self,
        wanted: &TokenRequest,
        node: Option<&str>,
    ) -> Result<Option<(Reference, Option<Reference>)>, TokenError> {
        let Some((name, uid)) = &wanted.pod else {
            return match node {
                Some(_) => Err(forbidden(wanted, "node requested token not bound to a pod")),
                None => Ok(None),
            };
        };
        let pod = self.existing(&kinds::POD, &wanted.namespace, name).await;
        // A node must not learn which pods exist elsewhere.
        let is_foreign = |node| match &pod {
            Ok(pod) => pod.field("spec.nodeName") != Some(node),
            Err(error) => error.is_not_found(),
        };
        if node.is_some_and(is_foreign) {
            let text = "node requested token bound to a pod that does not exist or is scheduled on \
                        a different node";
            return Err(forbidden(wanted, text));
        }
        let pod = pod?;
        let reference = Reference::to(&pod, uid)?;
        let own = account_of(&pod)?;
        if own != wanted.account {
            return Err(TokenError::Registry(RegistryError::BadRequest(format!(
                "cannot bind token for serviceaccount {:?} to pod running with different \
                 serviceaccount name {own:?}",
                wanted.account
            ))));
        }
        let node = pod.field("spec.nodeName").filter(|name| !name.is_empty()).map(|name| {
            let node = self.registry.cache().get(&kinds::NODE, "", name);
            let uid = node.map(|node| node.uid().to_owned()).unwrap_or_default();
            Reference { name: name.to_owned(), uid }
        });
        Ok(Some((reference, node)))
    }

    async fn existing(
        &self,
        kind: &'static quorate_objects::Kind,
        namespace: &str,
        name: &str,
    ) -> Result<Arc<Object>, RegistryError> {
        self.registry.get(kind, namespace, name, quorate_registry::Consistency::Linearizable).await
    }

    fn stored_keys(&self) -> Result<Option<Arc<Keys>>, TokenError> {
        let cache = self.registry.cache();
        let stored = cache.get(&kinds::SECRET, KEY_NAMESPACE, KEY_SECRET);
        stored.map(|object| self.parse(&object)).transpose()
    }

    /// Parses the keys in the Secret. The result is cached per revision.
    fn parse(&self, object: &Object) -> Result<Arc<Keys>, TokenError> {
        let mut known = self.keys.lock();
        if let Some(keys) = known.as_ref().filter(|keys| keys.revision == object.revision) {
            return Ok(Arc::clone(keys));
        }
        let secret = object.typed::<Secret>()?;
        let field = |name: &str| secret.data.as_ref().and_then(|data| data.get(name));
        let der = field(KEY_FIELD)
            .ok_or_else(|| TokenError::Key(format!("the Secret has no {KEY_FIELD}")))?;
        let keys = Arc::new(Keys {
            revision: object.revision,
            known: Mutex::default(),
            signing: EncodingKey::from_ec_der(&der.0),
            verifying: PublicKey::of(&der.0)?,
            previous: field(PREVIOUS_KEY_FIELD).map(|der| PublicKey::of(&der.0)).transpose()?,
        });
        *known = Some(Arc::clone(&keys));
        Ok(keys)
    }

    /// Returns the signing keys, creating them if needed. If two masters race to create them, the
    /// first write wins.
    async fn ensured_keys(&self) -> Result<Arc<Keys>, TokenError> {
        if let Some(keys) = self.stored_keys()? {
            return Ok(keys);
        }
        let secret = key_secret(token_key().map_err(|error| TokenError::Key(error.into()))?);
        // The signing key is never sent to a webhook.
        let options = WriteOptions { skip_plugins: true, ..WriteOptions::default() };
        match self.registry.create_typed(&secret, &options).await {
            Ok(object) => self.parse(&object),
            Err(RegistryError::AlreadyExists { .. }) => {
                let object = self.existing(&kinds::SECRET, KEY_NAMESPACE, KEY_SECRET).await?;
                self.parse(&object)
            }
            Err(error) => Err(error.into()),
        }
    }
}

fn random_id() -> Result<String, TokenError> {
    let mut bytes = [0; 16];
    SystemRandom::new().fill(&mut bytes).map_err(|error| TokenError::Key(error.to_string()))?;
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

/// The name of the service account that a pod runs with.
pub fn account_of(pod: &Object) -> Result<String, RegistryError> {
    let pod = pod.typed::<Pod>()?;
    let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone());
    Ok(account.unwrap_or_else(|| DEFAULT_SERVICE_ACCOUNT.to_owned()))
}

fn forbidden(wanted: &TokenRequest, text: &str) -> TokenError {
    let text = format!("serviceaccounts {:?} is forbidden: {text}", wanted.account);
    TokenError::Registry(RegistryError::Forbidden(text))
}

fn invalid(reason: impl Into<String>) -> TokenError {
    TokenError::Invalid(reason.into())
}

/// Constant-time comparison: timing does not reveal where the secrets differ.
fn same_secret(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    one.len() == other.len()
        && one.iter().zip(other).fold(0, |differ, (a, b)| differ | (a ^ b)) == 0
}

#[cfg(test)]
#[path = "token_test.rs"]
mod tests;
