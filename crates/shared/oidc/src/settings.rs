//! The issuers in the ClusterConfig, named as in Kubernetes' AuthenticationConfiguration.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::discovery::https_url;

const MAX_ISSUERS: usize = 8;
/// Of audiences, and of rules.
const MAX_ITEMS: usize = 16;
const MAX_CA_BYTES: usize = 32 << 10;
const SERVICE_ACCOUNT_ISSUER: &str = "https://kubernetes.default.svc";

/// Issuers from which anybody gets a token for any audience.
const PUBLIC_ISSUERS: [&str; 5] = [
    "https://token.actions.githubusercontent.com",
    "https://gitlab.com",
    "https://agent.buildkite.com",
    "https://app.terraform.io",
    "https://accounts.google.com",
];
/// The claims that name an owner there. A branch or an environment is anybody's to choose.
const OWNER_CLAIMS: [&str; 16] = [
    "sub",
    "repository",
    "repository_id",
    "repository_owner",
    "repository_owner_id",
    "enterprise_id",
    "project_path",
    "project_id",
    "namespace_path",
    "namespace_id",
    "groups_direct",
    "organization_slug",
    "organization_id",
    "terraform_organization_id",
    "hd",
    "email",
];
pub(crate) const OWNER_REMEDY: &str = "add a rule for a claim that names the owner, such as \
     repository_owner_id (GitHub), namespace_id (GitLab), hd (Google) or sub";

/// The credentials that masters accept besides the cluster's own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Authentication {
    /// The OpenID Connect issuers whose ID tokens are accepted.
    pub jwt: Vec<Jwt>,
}

/// An issuer, which of its tokens are accepted, and as whom.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Jwt {
    pub issuer: Issuer,
    /// A token must pass all of them. An issuer that is open to the public needs one for the owner.
    pub claim_validation_rules: Vec<ClaimRule>,
    pub claim_mappings: ClaimMappings,
}

/// An OpenID Connect provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Issuer {
    /// An https:// URL, exactly as in the claim `iss`.
    pub url: String,
    /// The claim `aud` must have one of these: usually the client ID.
    pub audiences: Vec<String>,
    /// The CA certificates of its server, in PEM format. By default, those of the masters' hosts.
    pub certificate_authority: Option<String>,
}

/// A claim that a token must have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ClaimRule {
    pub claim: String,
    /// Its exact value, or that of an item if it is a list.
    pub required_value: String,
}

/// The claims that name the user and the groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClaimMappings {
    pub username: PrefixedClaim,
    pub groups: Option<PrefixedClaim>,
}

/// A claim, and what is put before its values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PrefixedClaim {
    pub claim: String,
    /// A word and a colon, such as `sso:`, which no other issuer has.
    pub prefix: String,
}

/// An invalid setting.
#[derive(Debug, PartialEq, Eq)]
pub struct Problem {
    /// Its path, from `jwt`.
    pub field: String,
    pub value: String,
    pub rule: String,
}

impl Authentication {
    #[must_use]
    pub fn problems(&self) -> Vec<Problem> {
        if self.jwt.len() > MAX_ISSUERS {
            let rule = format!("must have at most {MAX_ISSUERS} items");
            return vec![Problem { field: "jwt".into(), value: self.jwt.len().to_string(), rule }];
        }
        let mut problems = Vec::new();
        for (index, jwt) in self.jwt.iter().enumerate() {
            jwt.check(&self.jwt[..index], &mut |field, value, rule| {
                let field = format!("jwt[{index}].{field}");
                problems.push(Problem { field, value: value.to_owned(), rule: rule.to_owned() });
            });
        }
        problems
    }
}

impl Jwt {
    pub(crate) fn restricts_owner(&self) -> bool {
        self.claim_validation_rules.iter().any(|rule| OWNER_CLAIMS.contains(&rule.claim.as_str()))
    }

    fn mappings(&self) -> impl Iterator<Item = (&'static str, &PrefixedClaim)> {
        let ClaimMappings { username, groups } = &self.claim_mappings;
        [("username", username)].into_iter().chain(groups.iter().map(|groups| ("groups", groups)))
    }

    /// `report` takes the field, its value and the rule.
    fn check(&self, earlier: &[Self], report: &mut dyn FnMut(&str, &str, &str)) {
        let Issuer { url, audiences, certificate_authority } = &self.issuer;
        if https_url(url).is_none_or(|uri| uri.query().is_some()) {
            report("issuer.url", url, "must be https://HOST[:PORT][/PATH]");
        } else if url == SERVICE_ACCOUNT_ISSUER || earlier.iter().any(|it| it.issuer.url == *url) {
            report("issuer.url", url, "is an issuer of this cluster already");
        }
        if !(1..=MAX_ITEMS).contains(&audiences.len()) || audiences.iter().any(String::is_empty) {
            let rule = format!("must have 1 to {MAX_ITEMS} names, such as the client ID");
            report("issuer.audiences", "", &rule);
        }
        let is_pem = |it: &str| it.len() <= MAX_CA_BYTES && it.contains("-----BEGIN CERTIFICATE");
        if let Some(text) = certificate_authority.as_deref().filter(|text| !is_pem(text)) {
            let rule = "must be at most 32 KiB of certificates as PEM text, not a path or base64";
            let start: String = text.lines().take(1).flat_map(str::chars).take(64).collect();
            report("issuer.certificateAuthority", &start, rule);
        }
        let rules = &self.claim_validation_rules;
        let is_incomplete = |it: &ClaimRule| it.claim.is_empty() || it.required_value.is_empty();
        if rules.len() > MAX_ITEMS || rules.iter().any(is_incomplete) {
            let rule = format!(
                "must be at most {MAX_ITEMS} rules, each with claim and requiredValue; expressions \
                 are not supported"
            );
            report("claimValidationRules", "", &rule);
        }
        if PUBLIC_ISSUERS.contains(&url.trim_end_matches('/')) && !self.restricts_owner() {
            let rule = format!("anybody can get a token from {url}; {OWNER_REMEDY}");
            report("claimValidationRules", "", &rule);
        }
        for (name, PrefixedClaim { claim, prefix }) in self.mappings() {
            if claim.is_empty() {
                let rule = "must name a claim; expressions are not supported";
                report(&format!("claimMappings.{name}.claim"), claim, rule);
            }
            let field = format!("claimMappings.{name}.prefix");
            if !is_prefix(prefix) {
                let rule = "must be up to 32 lowercase letters, digits and -, and then a colon, \
                            such as \"sso:\"; \"system:\" and \"quorate:\" are reserved";
                report(&field, prefix, rule);
            } else if earlier.iter().flat_map(Self::mappings).any(|(_, it)| it.prefix == *prefix) {
                report(&field, prefix, "is that of another issuer; choose another");
            }
        }
    }
}

/// The users of certificates have no colon, except under `system:`, and their group is
/// `quorate:users`. And with one colon, no prefix is the beginning of another.
pub(crate) fn is_prefix(text: &str) -> bool {
    text.strip_suffix(':').is_some_and(|word| {
        !matches!(word, "system" | "quorate")
            && (1..=32).contains(&word.len())
            && word.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    })
}
