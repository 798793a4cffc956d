//! Verification of an ID token, and the mapping of its claims to a user.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Validation;
use serde_json::Value;

use crate::keys::Key;
use crate::settings::{Jwt, OWNER_REMEDY, PrefixedClaim, is_prefix};

const MAX_TOKEN_BYTES: usize = 16 << 10;
const MAX_NAME_BYTES: usize = 512;
/// How many signature checks one token may cost, if its key ID is missing or ambiguous.
const MAX_ATTEMPTS: usize = 4;
/// How far a master's clock may be ahead of the provider's, and behind it, in seconds.
const EXPIRY_LEEWAY: i64 = 5;
const START_LEEWAY: i64 = 60;
/// Claims of the jobs of GitHub and GitLab, which tell their tokens at any URL.
const CI_CLAIMS: [&str; 2] = ["repository_owner", "project_path"];

/// Whom a valid token names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub name: String,
    pub groups: Vec<String>,
    /// The last Unix second in which the token is accepted.
    pub valid_until: i64,
}

/// Why a token is not accepted. It is shown to the caller, so it quotes no required value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the ID token is malformed, or has no valid signature")]
    Signature,
    #[error(
        "the ID token's signing key is unknown; get a new token, as with `quorate login`, or see \
         in `quorate status` if the provider is down"
    )]
    UnknownKey,
    #[error("the ID token has expired; get a new one, as with `quorate login`")]
    Expired,
    #[error("the ID token is not valid yet; check the clocks of the masters and the provider")]
    Premature,
    #[error("the ID token's claim {0:?} is missing, or has a value that is not accepted")]
    Claim(String),
    #[error("the ID token is a CI job's, and its issuer accepts any owner's; {}", OWNER_REMEDY)]
    AnyOwner,
}

/// The claims of a JWT, which nothing has verified.
#[must_use]
pub fn unverified_claims(token: &str) -> Option<Value> {
    let payload = token.split('.').nth(1).filter(|_| token.len() <= MAX_TOKEN_BYTES)?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

/// Verifies a token at the Unix second `now`.
///
/// # Errors
/// Only a token with a valid signature learns what is wrong with its claims.
pub fn verify(jwt: &Jwt, keys: &[Key], token: &str, now: i64) -> Result<Identity, Refusal> {
    let claims = signed_claims(keys, token)?;
    let wrong = |claim: &str| Refusal::Claim(claim.to_owned());
    if claims["iss"] != jwt.issuer.url.as_str() {
        return Err(wrong("iss"));
    }
    if !jwt.issuer.audiences.iter().any(|audience| has(&claims["aud"], audience)) {
        return Err(wrong("aud"));
    }
    // Times may have fractions. The conversion saturates.
    let time = |claim: &str| claims[claim].as_f64().map(|it| it as i64).ok_or_else(|| wrong(claim));
    let valid_until = time("exp")?.saturating_add(EXPIRY_LEEWAY);
    if valid_until < now {
        return Err(Refusal::Expired);
    }
    if !claims["nbf"].is_null() && time("nbf")? > now + START_LEEWAY {
        return Err(Refusal::Premature);
    }
    if CI_CLAIMS.iter().any(|claim| !claims[*claim].is_null()) && !jwt.restricts_owner() {
        return Err(Refusal::AnyOwner);
    }
    let (rules, username) = (&jwt.claim_validation_rules, &jwt.claim_mappings.username);
    if let Some(rule) = rules.iter().find(|it| !has(&claims[&it.claim], &it.required_value)) {
        return Err(wrong(&rule.claim));
    }
    // As in Kubernetes, a provider that does not say counts as having verified it.
    let uses_email = username.claim == "email" || rules.iter().any(|rule| rule.claim == "email");
    let verified = &claims["email_verified"];
    if uses_email && !verified.is_null() && !has(verified, "true") {
        return Err(wrong("email_verified"));
    }
    let name = prefixed(username, &claims[&username.claim])?;
    let mut groups = Vec::new();
    if let Some(mapping) = &jwt.claim_mappings.groups {
        for group in items(&claims[&mapping.claim]) {
            groups.push(prefixed(mapping, group)?);
        }
    }
    Ok(Identity { name, groups, valid_until })
}

/// Keys come from the issuer alone: a key or a URL in the token's header is not looked at.
fn signed_claims(keys: &[Key], token: &str) -> Result<Value, Refusal> {
    crate::install_crypto();
    let header = jsonwebtoken::decode_header(token).map_err(|_| Refusal::Signature)?;
    // The library would read the system's clock, and accept a token without an audience.
    let mut validation = Validation::new(header.alg);
    validation.required_spec_claims.clear();
    validation.validate_exp = false;
    validation.validate_aud = false;
    let named = || keys.iter().filter(|key| header.kid.is_none() || key.kid == header.kid);
    let mut fitting = named().filter_map(|key| key.for_algorithm(header.alg)).take(MAX_ATTEMPTS);
    match fitting.find_map(|key| jsonwebtoken::decode::<Value>(token, &key, &validation).ok()) {
        Some(data) => Ok(data.claims),
        None if header.kid.is_some() && named().next().is_some() => Err(Refusal::Signature),
        None => Err(Refusal::UnknownKey),
    }
}

/// A claim's values: none, one, or those of a list.
fn items(claim: &Value) -> &[Value] {
    match claim {
        Value::Null => &[],
        Value::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

fn has(claim: &Value, wanted: &str) -> bool {
    items(claim).iter().any(|item| match item {
        Value::String(text) => text == wanted,
        Value::Bool(_) | Value::Number(_) => wanted.parse::<Value>().is_ok_and(|it| it == *item),
        _ => false,
    })
}

/// The prefix is checked again, because stored settings may have bypassed validation.
fn prefixed(mapping: &PrefixedClaim, value: &Value) -> Result<String, Refusal> {
    let is_name = |text: &&str| {
        (1..=MAX_NAME_BYTES).contains(&text.len()) && !text.chars().any(char::is_control)
    };
    match value.as_str().filter(is_name) {
        Some(name) if is_prefix(&mapping.prefix) => Ok(format!("{}{name}", mapping.prefix)),
        _ => Err(Refusal::Claim(mapping.claim.clone())),
    }
}
