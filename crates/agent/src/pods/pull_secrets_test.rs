use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use serde_json::json;

use super::*;
use crate::pods::fake::{lookup, parse};

/// Runs `find` for a pod that lists these Secrets and one that does not exist.
fn search(image: &str, secrets: &[(&str, Value)]) -> PullSecrets {
    let names: Vec<String> = (0..=secrets.len()).map(|number| number.to_string()).collect();
    let set = secrets.iter().zip(&names).map(|((key, content), name)| {
        let data = BTreeMap::from([(*key, ByteString(content.to_string().into_bytes()))]);
        let metadata = json!({"name": name, "namespace": "d"});
        json!({"kind": "Secret", "metadata": metadata, "data": data})
    });
    let lookup = lookup(&set.collect::<Vec<_>>());
    let names: Vec<Value> = names.iter().rev().map(|name| json!({"name": name})).collect();
    let pod = json!({"metadata": {"name": "p", "namespace": "d"},
        "spec": {"containers": [], "imagePullSecrets": names}});
    find(&parse(pod), image, &lookup)
}

fn users(image: &str, secrets: &[(&str, Value)]) -> Vec<String> {
    let found = search(image, secrets).credentials;
    found.iter().map(|one| format!("{}:{} {}", one.username, one.password, one.registry)).collect()
}

fn config(place: &str) -> (&'static str, Value) {
    (".dockerconfigjson", json!({"auths": {place: {"username": "u", "password": "p"}}}))
}

#[test]
fn entries_match_by_registry_and_path() {
    for (image, place, fits) in [
        ("ubuntu", "https://index.docker.io/v1/", true),
        ("ubuntu:24.04", "docker.io", true),
        ("docker.io/team/app@sha256:00", "registry-1.docker.io", true),
        ("team/app", "docker.io/team", true),
        ("teams/app", "docker.io/team", false),
        ("ubuntu", "host", false),
        ("ubuntu", "Index.Docker.io", true),
        ("team.azurecr.io/app", "Team.azurecr.io", true),
        ("host:5000/app:1", "host:5000", true),
        ("host:5000/app", "http://host:5000/v2/", true),
        ("host:5000/app", "host", false),
        ("host.org/app", "host.org:5000", false),
        ("localhost/app", "docker.io", false),
        ("host.org/team/app:1@sha256:00", "host.org/team/app", true),
        ("host.org/other/app", "host.org/team", false),
        ("a.host.org/app", "*.host.org", true),
        ("host.org/app", "*.host.org", false),
    ] {
        assert_eq!(users(image, &[config(place)]).len(), usize::from(fits), "{image} {place}");
    }
    assert_eq!(users("ubuntu", &[config("index.docker.io")]), ["u:p docker.io"]);
    assert_eq!(users("host:5000/a", &[config("host:5000")]), ["u:p host:5000"]);
    assert!(users("ubuntu", &[]).is_empty(), "a missing Secret holds nothing up");
}

#[test]
fn parses_all_formats_most_specific_first() {
    let auth = ByteString(b"a:b:c".to_vec());
    let both = json!({"auths": {
        "host.org": {"auth": auth, "username": "other"},
        "host.org/team": {"username": "team", "password": "t"},
        "host.org/no": {}, "host.org/wrong": 5,
    }});
    let older = json!({"host.org": {"username": "older", "password": "o", "email": null}});
    let secrets = [(".dockerconfigjson", both), (".dockercfg", older), ("unknown", json!({}))];
    let found = users("host.org/team/app", &secrets);
    assert_eq!(found, ["team:t host.org", "older:o host.org", "a:b:c host.org"]);
}

#[test]
fn reports_skipped_secrets_and_entries() {
    let entries = json!({"Auths": {"host.org": {"auth": "!"}, "other.org": {"auth": "!"}}});
    let found = search("host.org/app", &[(".dockerconfigjson", entries), ("unknown", json!({}))]);
    assert!(found.credentials.is_empty());
    assert_eq!(found.problems.len(), 3);
    let expected = ["does not exist", "no valid .dockerconfigjson", "invalid entry for host.org"];
    for (problem, expected) in found.problems.iter().zip(expected) {
        assert!(problem.contains(expected), "{problem}");
    }
}
