use super::*;

#[tokio::test]
async fn bad_registrations_name_their_field() {
    let root = tempfile::tempdir().unwrap();
    let plugins = Arc::new(DevicePlugins::new(root.path()));
    let service = Service { plugins, stop: CancellationToken::new() };
    let add = |version: &str, endpoint: &str, resource: &str| {
        let (version, endpoint) = (version.to_owned(), endpoint.to_owned());
        service.add(RegisterRequest { version, endpoint, resource_name: resource.to_owned() })
    };
    for (version, endpoint, resource, field) in [
        ("v1alpha", "a.sock", "a.com/b", "version"),
        (VERSION, "../a.sock", "a.com/b", "endpoint"),
        (VERSION, socket::NAME, "a.com/b", "endpoint"),
        (VERSION, "a.sock", "cpu", "resource_name"),
        (VERSION, "a.sock", "kubernetes.io/b", "resource_name"),
        (VERSION, "a.sock", "a.com/b c", "resource_name"),
    ] {
        let error = add(version, endpoint, resource).unwrap_err();
        assert!(error.starts_with(field), "{error}");
    }
    for number in 0..MAX_RESOURCES {
        add(VERSION, "a.sock", &format!("a.com/r{number}")).unwrap();
    }
    assert!(add(VERSION, "a.sock", "a.com/more").unwrap_err().contains("at most"));
    add(VERSION, "b.sock", "a.com/r0").unwrap();
}
