use super::*;

fn parse(method: Method, path: &str) -> Target {
    let uri: Uri = path.parse().unwrap();
    Target::parse(&method, &uri, &Query::of(&uri)).unwrap().unwrap()
}

fn resource(method: Method, path: &str) -> (&'static str, [String; 6]) {
    let Target::Resource(r) = parse(method, path) else { panic!("{path}") };
    (r.verb, [r.group, r.version, r.namespace, r.resource, r.name, r.subresource])
}

#[test]
fn parses_resource_and_discovery_paths() {
    let owned = |parts: [&str; 6]| parts.map(str::to_owned);
    for (method, path, verb, parts) in [
        (Method::GET, "/api/v1/nodes", "list", ["", "v1", "", "nodes", "", ""]),
        (Method::GET, "/api/v1/pods?watch=1", "watch", ["", "v1", "", "pods", "", ""]),
        (Method::GET, "/api/v1/namespaces", "list", ["", "v1", "", "namespaces", "", ""]),
        (Method::GET, "/api/v1/namespaces/a", "get", ["", "v1", "", "namespaces", "a", ""]),
        (
            Method::PUT,
            "/api/v1/namespaces/a/finalize",
            "update",
            ["", "v1", "", "namespaces", "a", "finalize"],
        ),
        (Method::POST, "/api/v1/namespaces/a/pods", "create", ["", "v1", "a", "pods", "", ""]),
        (
            Method::GET,
            "/api/v1/namespaces/a/pods/b/log?follow=true",
            "get",
            ["", "v1", "a", "pods", "b", "log"],
        ),
        (
            Method::GET,
            "/api/v1/namespaces/a/services/b:80/proxy/x/exec?watch=me",
            "get",
            ["", "v1", "a", "services", "b:80", "proxy"],
        ),
        (
            Method::PATCH,
            "/apis/apps/v1/namespaces/a/deployments/b/scale",
            "patch",
            ["apps", "v1", "a", "deployments", "b", "scale"],
        ),
        (
            Method::DELETE,
            "/apis/apps/v1/namespaces/a/deployments",
            "deletecollection",
            ["apps", "v1", "a", "deployments", "", ""],
        ),
        (
            Method::GET,
            "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode",
            "get",
            ["rbac.authorization.k8s.io", "v1", "", "clusterroles", "system:node", ""],
        ),
    ] {
        assert_eq!(resource(method, path), (verb, owned(parts)), "{path}");
    }
    assert_eq!(parse(Method::GET, "/api"), Target::CoreVersions);
    assert_eq!(parse(Method::GET, "/apis/"), Target::Groups);
    assert_eq!(parse(Method::GET, "/apis/apps"), Target::Group("apps".into()));
    assert_eq!(parse(Method::GET, "/apis/apps/v1"), Target::Resources("apps".into(), "v1".into()));
}

fn asked(method: Method, path: &str) -> Attributes {
    let uri: Uri = path.parse().unwrap();
    let query = Query::of(&uri);
    let Target::Resource(request) = parse(method, path) else { panic!("{path}") };
    request.attributes(&query)
}

#[test]
fn namespace_object_is_authorized_as_namespaced() {
    for (method, path, namespace) in [
        (Method::GET, "/api/v1/namespaces/a", "a"),
        (Method::PUT, "/api/v1/namespaces/a/finalize", "a"),
        (Method::GET, "/api/v1/namespaces", ""),
        (Method::GET, "/api/v1/namespaces?fieldSelector=metadata.name%3Da", ""),
        (Method::GET, "/api/v1/namespaces/a/pods/b", "a"),
        (Method::GET, "/api/v1/nodes/a", ""),
    ] {
        assert_eq!(asked(method, path).namespace, namespace, "{path}");
    }
}

#[test]
fn pod_connections_are_authorized_as_create() {
    let pod = "/api/v1/namespaces/a/pods/b";
    for part in ["exec?command=ls", "attach", "portforward"] {
        for method in [Method::GET, Method::POST] {
            assert_eq!(asked(method, &format!("{pod}/{part}")).verb, "create", "{part}");
        }
    }
    assert_eq!(asked(Method::GET, &format!("{pod}/log")).verb, "get");
}

#[test]
fn detects_pod_connections_in_encoded_paths() {
    let asked = |method: Method, path: &str| {
        let path = format!("/api/v1/namespaces/a/pods/{path}");
        connects(&method, &path.parse().unwrap())
    };
    for path in ["b/exec?command=ls", "b/e%78ec", "b/attach/", "b/portforward"] {
        assert!(asked(Method::GET, path) && asked(Method::POST, path), "{path}");
    }
    for path in ["b", "b/log", "exec", "b%2Fexec"] {
        assert!(!asked(Method::GET, path), "{path}");
    }
}

#[test]
fn ignores_non_api_paths() {
    let uri: Uri = "/apiserver".parse().unwrap();
    assert!(Target::parse(&Method::GET, &uri, &Query::of(&uri)).unwrap().is_none());
}

#[test]
fn classifies_streaming_and_public_paths() {
    for (path, stream) in [
        ("/api/v1/pods?watch=true", true),
        ("/api/v1/pods?watch=false", false),
        ("/api/v1/namespaces/a/pods/b/log?follow=true", true),
        ("/api/v1/namespaces/a/pods/b/log", false),
        ("/api/v1/namespaces/a/pods/b/exec?command=ls", true),
        ("/api/v1/namespaces/a/pods/b/proxy/c", true),
        ("/apis/apps/v1/namespaces/a/deployments/proxy", false),
        ("/api/v1/namespaces/a/pods/exec", false),
        ("/api/v1/namespaces/a/pods/exec/exec", true),
        ("/api/v1/namespaces/attach", false),
        ("/api/v1/namespaces/a/configmaps/log?follow=true", false),
    ] {
        assert_eq!(is_stream(&Method::GET, &path.parse().unwrap()), stream, "{path}");
    }
    assert!(!is_stream(&Method::POST, &"/api/v1/namespaces?watch=true".parse().unwrap()));
    assert!(is_public("/readyz/leader") && is_public("/version"));
    assert!(!is_public("/api/v1") && !is_public("/versions") && !is_public("/openapi/v3"));
}

#[test]
fn watch_prefix_equals_watch_parameter() {
    for base in ["/api/v1", "/apis/example.com/v1"] {
        for path in ["pods", "nodes/a", "namespaces/a", "namespaces/a/pods", "namespaces/a/pods/b"]
        {
            for prefix in ["watch", "w%61tch"] {
                let prefixed = format!("{base}/{prefix}/{path}?watch=false");
                let usual = format!("{base}/{path}?watch=true");
                assert_eq!(parse(Method::GET, &prefixed), parse(Method::GET, &usual));
                assert!(is_stream(&Method::GET, &prefixed.parse().unwrap()), "{prefixed}");
            }
        }
    }
    assert_eq!(asked(Method::GET, "/api/v1/namespaces/watch/pods/watch").verb, "get");
}

#[test]
fn watch_prefix_only_watches() {
    for (method, path, code) in [
        (Method::DELETE, "pods", 405),
        (Method::GET, "pods/b/proxy", 404),
        (Method::POST, "pods/b/exec", 404),
    ] {
        let uri: Uri = format!("/api/v1/watch/namespaces/a/{path}").parse().unwrap();
        let error = Target::parse(&method, &uri, &Query::of(&uri)).unwrap_err();
        assert_eq!(error.code.as_u16(), code, "{path}");
    }
}
