use super::*;
use crate::MemoryFiles;
use crate::translate::Application;
use crate::translate::testing::*;

fn mounting(mount: &str, files: MemoryFiles) -> Application {
    with_files(&web_file(&format!("volumes: ['{mount}']")), files)
}

#[test]
fn a_read_only_directory_is_copied_with_modes_nesting_and_binary_files() {
    let files = MemoryFiles::default()
        .with("/app/site/a b/index.html", "inner")
        .with("/app/site/index.html", "outer")
        .with("/app/site/logo", [0xff, 0])
        .with_mode("/app/site/run.sh", "", 0o755);
    let app = mounting("./site:/srv:ro", files);
    assert_eq!(app.warnings, []);
    let map = app.of_kind("ConfigMap")[0];
    let source = &app.pod("web")["volumes"][0]["configMap"];
    assert_eq!(source["name"], map["metadata"]["name"]);
    let found = source["items"].as_array().unwrap().iter().map(|item| {
        let key = item["key"].as_str().unwrap();
        json!([item["path"], item["mode"], map["data"][key], map["binaryData"][key]])
    });
    let expected = [
        json!(["content/a b/index.html", 0o644, "inner", null]),
        json!(["content/index.html", 0o644, "outer", null]),
        json!(["content/logo", 0o644, null, "/wA="]),
        json!(["content/run.sh", 0o755, "", null]),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    assert_eq!(app.container("web")["volumeMounts"][0]["subPath"], COPY);
}

#[test]
fn a_private_file_travels_in_a_secret() {
    let app = mounting("./key:/key:ro", MemoryFiles::default().with_mode("/app/key", "k", 0o600));
    assert!(app.of_kind("ConfigMap").is_empty());
    let items = json!([{"key": COPY, "path": COPY, "mode": 0o600}]);
    assert_eq!(app.pod("web")["volumes"][0]["secret"]["items"], items);
}

#[test]
fn everything_else_is_the_nodes_path_with_a_warning() {
    let half = vec![b'x'; usize::try_from(MAX_BYTES / 2 + 1).unwrap()];
    let mut files = MemoryFiles::default()
        .with("/app/small", "")
        .with("/etc/localtime", "")
        .with("/app/large/a", half.clone())
        .with("/app/large/b", half);
    for index in 0..=MAX_ENTRIES {
        files = files.with(format!("/app/many/{index}"), "");
    }
    for (mount, path, warning) in [
        ("./small:/x", "/app/small", "it is writable"),
        ("./large:/x:ro", "/app/large", "larger than 950 kB"),
        ("./many:/x:ro", "/app/many", "more than 256 files"),
        ("./none:/x:ro", "/app/none", "does not exist here; unless the nodes have it, create it"),
        ("/etc/localtime:/x:ro", "/etc/localtime", "make sure that the nodes have it"),
        ("/:/x:ro,rslave", "/", "make sure that the nodes have it"),
    ] {
        let app = mounting(mount, files.clone());
        let source = &app.pod("web")["volumes"][0]["hostPath"];
        assert_eq!(source["path"], path);
        // Without a type, a node that lacks the file would create a directory.
        assert_eq!(source["type"] == "File", ["/app/small", "/etc/localtime"].contains(&path));
        app.assert_warns(warning);
        assert_eq!(app.warnings[0].to_string().contains("with :ro"), !mount.contains(":ro"));
    }
}

#[test]
fn the_docker_socket_is_mounted_with_a_warning() {
    let app = web("volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']");
    assert_eq!(app.pod("web")["volumes"][0]["hostPath"]["path"], "/var/run/docker.sock");
    app.assert_warns("no Swarm API");
}
