use super::*;

fn parse(method: Method, path: &str) -> Target {
    let uri: Uri = path.parse().unwrap();
    Target::parse(&method, &uri, &Query::of(&uri)).unwrap().unwrap()
}

#[test]
fn parses_resource_and_discovery_paths() {
    let check = |method: &str, path: &str, verb: &str, group: &str, parts: [&str; 4]| {
        let Target::Resource(r) = parse(method.parse().unwrap(), path) else { panic!("{path}") };
        assert_eq!((r.verb, r.group.as_str(), r.version.as_str()), (verb, group, "v1"), "{path}");
        assert_eq!([r.namespace, r.resource, r.name, r.subresource], parts, "{path}");
    };
    let proxied = "namespaces/a/services/b:80/proxy/x/exec?watch=me";
    for (method, path, verb, parts) in [
        ("GET", "nodes", "list", ["", "nodes", "", ""]),
        ("GET", "pods?watch=1", "watch", ["", "pods", "", ""]),
        ("GET", "namespaces", "list", ["", "namespaces", "", ""]),
        ("GET", "namespaces/a", "get", ["", "namespaces", "a", ""]),
        ("PUT", "namespaces/a/finalize", "update", ["", "namespaces", "a", "finalize"]),
        ("POST", "namespaces/a/pods", "create", ["a", "pods", "", ""]),
        ("GET", "namespaces/a/pods/b/log?follow=true", "get", ["a", "pods", "b", "log"]),
        ("GET", proxied, "get", ["a", "services", "b:80", "proxy"]),
    ] {
        check(method, &format!("/api/v1/{path}"), verb, "", parts);
    }
    let all = "/apis/apps/v1/namespaces/a/deployments";
    check("PATCH", &format!("{all}/b/scale"), "patch", "apps", ["a", "deployments", "b", "scale"]);
    check("DELETE", all, "deletecollection", "apps", ["a", "deployments", "", ""]);
    let role = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode";
    check("GET", role, "get", "rbac.authorization.k8s.io", ["", "clusterroles", "system:node", ""]);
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
