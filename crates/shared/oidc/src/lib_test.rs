use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::*;

const URL: &str = "https://sso.example";
const NOW: i64 = 1_000_000;

fn jwt() -> Jwt {
    let mapping = |claim: &str| json!({"claim": claim, "prefix": "sso:"});
    let mappings = json!({"username": mapping("email"), "groups": mapping("groups")});
    let jwt = json!({"issuer": {"url": URL, "audiences": ["quorate"]}, "claimMappings": mappings});
    serde_json::from_value(jwt).unwrap()
}

fn rule(claim: &str, value: &str) -> ClaimRule {
    ClaimRule { claim: claim.into(), required_value: value.into() }
}

fn pair(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn public_key() -> Value {
    let x = URL_SAFE_NO_PAD.encode(pair(1).public_key());
    json!({"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": x})
}

fn key_set(keys: &[Value]) -> Result<Vec<Key>, String> {
    parse_key_set(json!({"keys": keys}).to_string().as_bytes())
}

fn claims(changes: Value) -> Value {
    let mut claims = json!({"iss": URL, "aud": "quorate", "exp": NOW + 60, "email": "a@b"});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    claims
}

fn sign(seed: u8, header: Value, changes: Value) -> String {
    let message = [header, claims(changes)].map(|it| URL_SAFE_NO_PAD.encode(it.to_string()));
    let message = message.join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(pair(seed).sign(message.as_bytes())))
}

fn check(jwt: &Jwt, changes: Value) -> Result<Identity, Refusal> {
    let token = sign(1, json!({"alg": "EdDSA", "kid": "a"}), changes);
    verify(jwt, &key_set(&[public_key()]).unwrap(), &token, NOW)
}

#[test]
fn every_name_gets_the_prefix() {
    let found = check(&jwt(), json!({"email": "system:admin", "groups": ["system:masters"]}));
    let (name, groups) = ("sso:system:admin".to_owned(), vec!["sso:system:masters".to_owned()]);
    assert_eq!(found, Ok(Identity { name, groups, valid_until: NOW + 65 }));
    let found = check(&jwt(), json!({"groups": "one", "aud": ["other", "quorate"]}));
    assert_eq!(found.unwrap().groups, ["sso:one"]);
    for prefix in ["", "sys", "system:", "system:node:", "quorate:", "a:b:"] {
        let mut jwt = jwt();
        jwt.claim_mappings.username.prefix = prefix.into();
        assert!(check(&jwt, json!({})).is_err(), "{prefix}");
        assert_eq!(fields(vec![jwt]), ["jwt[0].claimMappings.username.prefix"]);
    }
}

#[test]
fn wrong_claims_are_refused() {
    let cases = [
        ("iss", json!("https://sso.example/")),
        ("aud", json!(["other"])),
        ("aud", Value::Null),
        ("exp", Value::Null),
        ("nbf", json!("soon")),
        ("email", json!("")),
        ("email", json!("a\nb")),
        ("email", json!(["a@b"])),
        ("email_verified", json!(false)),
        ("groups", json!([1])),
    ];
    for (claim, value) in cases {
        assert_eq!(check(&jwt(), json!({claim: value})), Err(Refusal::Claim(claim.into())));
    }
    assert_eq!(check(&jwt(), json!({"exp": NOW - 6})), Err(Refusal::Expired));
    assert_eq!(check(&jwt(), json!({"nbf": NOW + 61})), Err(Refusal::Premature));
    assert!(check(&jwt(), json!({"exp": 1e30, "nbf": NOW + 60})).is_ok());
}

#[test]
fn wrong_signatures_are_refused() {
    let keys = key_set(&[public_key()]).unwrap();
    let refusal = |token: &str| verify(&jwt(), &keys, token, NOW).err();
    let signed = |seed, alg: &str, kid| sign(seed, json!({"alg": alg, "kid": kid}), json!({}));
    let message = |alg| signed(1, alg, Some("a")).rsplit_once('.').unwrap().0.to_owned();
    let unsigned = |alg| format!("{}.", message(alg));
    let secret = hmac::Key::new(hmac::HMAC_SHA256, pair(1).public_key().as_ref());
    let tag = hmac::sign(&secret, message("HS256").as_bytes());
    let symmetric = unsigned("HS256") + &URL_SAFE_NO_PAD.encode(tag);
    let (other_key, other_algorithm) =
        (signed(2, "EdDSA", Some("a")), signed(1, "RS256", Some("a")));
    for token in [symmetric, unsigned("none"), unsigned("EdDSA"), other_key, other_algorithm] {
        assert_eq!(refusal(&token), Some(Refusal::Signature), "{token}");
    }
    assert_eq!(refusal(&signed(2, "EdDSA", Some("b"))), Some(Refusal::UnknownKey));
    assert_eq!(refusal(&signed(1, "EdDSA", None)), None);
}

fn fields(jwt: Vec<Jwt>) -> Vec<String> {
    Authentication { jwt }.problems().into_iter().map(|problem| problem.field).collect()
}

#[test]
fn a_ci_issuer_needs_a_rule_for_the_owner() {
    let job = |owner: u32| json!({"project_path": "a/b", "namespace_id": owner, "ref": "main"});
    let problems = |mut jwt: Jwt| {
        jwt.issuer.url = "https://gitlab.com".into();
        fields(vec![jwt])
    };
    let mut jwt = Jwt { claim_validation_rules: vec![rule("ref", "main")], ..jwt() };
    assert_eq!(problems(jwt.clone()), ["jwt[0].claimValidationRules"]);
    assert_eq!(check(&jwt, job(7)), Err(Refusal::AnyOwner));
    jwt.claim_validation_rules.push(rule("namespace_id", "7"));
    assert!(problems(jwt.clone()).is_empty());
    assert!(check(&jwt, job(7)).is_ok());
    assert_eq!(check(&jwt, job(8)), Err(Refusal::Claim("namespace_id".into())));
}

#[test]
fn invalid_settings_name_their_fields() {
    let shared = ["issuer.url", "claimMappings.username.prefix", "claimMappings.groups.prefix"];
    assert_eq!(fields(vec![jwt(), jwt()]), shared.map(|field| format!("jwt[1].{field}")));
    for url in ["http://a", "https://u@a", "https://a?b", "https://a#b", "https://a:x", ""] {
        let mut jwt = jwt();
        jwt.issuer.url = url.into();
        assert_eq!(fields(vec![jwt]), ["jwt[0].issuer.url"], "{url}");
    }
    assert_eq!(fields(vec![Jwt::default()]).len(), 4);
    assert_eq!(fields(vec![jwt(); 9]), ["jwt"]);
}

#[test]
fn unusable_keys_are_left_out() {
    let mut encryption = public_key();
    encryption["use"] = "enc".into();
    let unusable = [encryption, json!({"kty": "oct", "k": "AA", "alg": "HS256"}), json!({"n": 1})];
    assert!(key_set(&unusable).is_err());
    assert_eq!(key_set(&[&unusable[..], &[public_key()]].concat()).unwrap().len(), 1);
    assert!(key_set(&vec![public_key(); 33]).is_err());
}
