use std::os::unix::fs::MetadataExt as _;

use quorate_node_fs::make_private;
use serde_json::{Value, json};

use super::*;
use crate::pods::fake::{lookup, parse};
use crate::pods::tokens::TokenError;

fn files(list: &[(&str, &str)]) -> Files {
    list.iter()
        .map(|(name, text)| ((*name).to_owned(), (text.as_bytes().to_vec(), 0o644, None)))
        .collect()
}

fn put(place: &Path, list: &[(&str, &str)]) {
    write_files(place, &files(list), None, None).unwrap();
}

#[test]
fn update_swaps_files_and_removes_old_version() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().join("v");
    put(&place, &[("a", "1"), ("sub/b", "2")]);
    assert_eq!(fs::read_to_string(place.join("a")).unwrap(), "1");
    assert_eq!(fs::read_to_string(place.join("sub/b")).unwrap(), "2");
    let version = fs::read_link(place.join("..data")).unwrap();
    put(&place, &[("a", "1"), ("sub/b", "2")]);
    assert_eq!(fs::read_link(place.join("..data")).unwrap(), version, "nothing changed");
    put(&place, &[("a", "3")]);
    assert_eq!(fs::read_to_string(place.join("a")).unwrap(), "3");
    assert!(!place.join("sub").exists());
    assert!(!place.join(version).exists());
}

#[test]
fn truncated_files_are_rewritten() {
    let folder = tempfile::tempdir().unwrap();
    let place = folder.path().join("v");
    put(&place, &[("a", "1")]);
    fs::write(place.join("a"), "").unwrap();
    put(&place, &[("a", "1")]);
    assert_eq!(fs::read_to_string(place.join("a")).unwrap(), "1");
}

#[test]
fn planted_data_symlink_deletes_nothing_outside() {
    let folder = tempfile::tempdir().unwrap();
    let (place, other) = (folder.path().join("v"), folder.path().join("other"));
    fs::create_dir_all(&place).unwrap();
    fs::create_dir(&other).unwrap();
    fs::write(other.join("file"), "x").unwrap();
    symlink(&other, place.join("..x")).unwrap();
    for planted in [other.to_str().unwrap(), "../other", "..", "..x/", "..x/../other"] {
        put(&place, &[("a", "1")]);
        fs::remove_file(place.join("..data")).unwrap();
        symlink(planted, place.join("..data")).unwrap();
        put(&place, &[("a", "2")]);
        assert_eq!(fs::read_to_string(place.join("a")).unwrap(), "2", "{planted}");
        assert!(other.join("file").exists(), "{planted}");
    }
}

#[test]
fn rejects_file_paths_outside_volume() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["../x", "/x", "a/../../x"] {
        let written = write_files(&folder.path().join("v"), &files(&[(name, "")]), None, None);
        assert!(written.is_err(), "{name}");
    }
}

#[test]
fn memory_directory_is_private() {
    let folder = tempfile::tempdir().unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o777;
    let (fresh, older) = (folder.path().join("fresh"), folder.path().join("older"));
    fs::create_dir(&older).unwrap();
    fs::set_permissions(&older, fs::Permissions::from_mode(0o755)).unwrap();
    for path in [&fresh, &older, &fresh] {
        make_private(path).unwrap();
        assert_eq!(mode(path), 0o700);
    }
    let link = folder.path().join("link");
    symlink(&older, &link).unwrap();
    assert!(make_private(&link).is_err());
    // Use a directory owned by another user, whether or not the test runs as root.
    let mut other = Path::new("/proc");
    if nix::unistd::geteuid().is_root() {
        std::os::unix::fs::chown(&older, Some(12_345), None).unwrap();
        other = &older;
    }
    assert!(make_private(other).unwrap_err().to_string().contains("owned by the agent"));
}

#[test]
fn projected_volume_merges_all_sources() {
    let lookup = lookup(&[]);
    let object: Pod = parse(json!({
        "metadata": {"name": "p", "namespace": "default", "labels": {"app": "x"}}}));
    let volume =
        |list: Value| parse::<Volume>(json!({"name": "v", "projected": {"sources": list}}));
    let node = NodeValues::default();
    let good = volume(json!([
        {"downwardAPI": {"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]}},
        {"configMap": {"name": "none", "optional": true}},
        {"downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
    ]));
    let tokens = [(("v".to_owned(), "t".to_owned()), Ok("secret".to_owned()))].into();
    let budget = Budget::volume_files();
    let sources = Sources { pod: &object, lookup: &lookup, node: &node, tokens: &tokens, budget };
    let files = super::files(&good, &sources).unwrap().unwrap();
    assert_eq!(files["name"].0, b"p");
    assert_eq!(files["labels"].0, b"app=\"x\"");
    let missing = volume(json!([{"secret": {"name": "none"}}]));
    let error = super::files(&missing, &sources).unwrap_err().to_string();
    assert!(error.contains("none"), "{error}");
    let token = |path: &str| volume(json!([{"serviceAccountToken": {"path": path}}]));
    assert_eq!(super::files(&token("t"), &sources).unwrap().unwrap()["t"].0, b"secret");
    let error = super::files(&token("other"), &sources).unwrap_err().to_string();
    assert!(error.contains("token is not available"), "{error}");
}

#[test]
fn failed_volume_does_not_block_refresh() {
    let folder = tempfile::tempdir().unwrap();
    let lookup = lookup(&[]);
    let pod: Pod = parse(json!({
        "metadata": {"name": "p", "namespace": "default", "uid": "u"},
        "spec": {"containers": [], "volumes": [
            {"name": "config", "configMap": {"name": "none"}},
            {"name": "early", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}},
            {"name": "access", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}},
        ]},
    }));
    let node = NodeValues::default();
    let file = |volume: &str| (volume.to_owned(), "t".to_owned());
    let place = paths::create_pod_memory(folder.path(), "u").unwrap().join("volumes/access/t");
    for token in ["first", "renewed"] {
        let tokens =
            [(file("early"), Err(TokenError::Timeout)), (file("access"), Ok(token.to_owned()))]
                .into();
        let errors = refresh(folder.path(), &pod, &lookup, &node, &tokens);
        assert_eq!(errors.len(), 2, "{errors:?}");
        assert!(errors[0].contains("configmap \"none\" not found"), "{errors:?}");
        assert!(errors[1].contains("token request timed out"), "{errors:?}");
        assert_eq!(fs::read_to_string(&place).unwrap(), token);
        // Unlike a refresh, a container start fails on the first broken volume.
        let error = prepare(folder.path(), &pod, &lookup, &node, &tokens).unwrap_err().to_string();
        assert_eq!(error, errors[0]);
    }
    assert!(!paths::on_disk(folder.path(), "u", "access").exists());
    release(folder.path(), &pod).unwrap();
    assert!(!place.exists());
    remove_all(folder.path()).unwrap();
    assert_eq!(quorate_node_fs::memory_dir(folder.path()), None);
}

#[test]
fn one_key_can_map_to_two_paths() {
    let items: Vec<KeyToPath> =
        parse(json!([{"key": "k", "path": "a"}, {"key": "k", "path": "b"}]));
    let key = "k".to_owned();
    let data = BTreeMap::from([(&key, b"1".as_slice())]);
    let sources = Sources {
        pod: &Pod::default(),
        lookup: &lookup(&[]),
        node: &NodeValues::default(),
        tokens: &Default::default(),
        budget: Budget::volume_files(),
    };
    let selected = sources.select(&data, Some(&items), 0o644, None).unwrap();
    assert_eq!(selected, files(&[("a", "1"), ("b", "1")]));
}

#[test]
fn host_path_types_are_checked() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    let _listener = std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
    host_path(&at("file"), "FileOrCreate").unwrap();
    let paths = [at("."), at("file"), at("socket"), "/dev/null".into(), at("missing")];
    let kinds = ["Directory", "File", "Socket", "CharDevice", "BlockDevice"];
    for (row, path) in paths.iter().enumerate() {
        for (column, kind) in kinds.iter().enumerate() {
            assert_eq!(host_path(path, kind).is_ok(), row == column && row < 4, "{path:?} {kind}");
        }
    }
}

#[test]
fn volume_files_share_one_pod_budget() {
    let item =
        |n| json!({"path": format!("f{n}"), "fieldRef": {"fieldPath": "metadata.annotations"}});
    let items: Vec<_> = (0..100).map(item).collect();
    let volume = |name| json!({"name": name, "downwardAPI": {"items": items}});
    let pod: Pod = parse(json!({
        "metadata": {"uid": "u", "annotations": {"a": "x".repeat(200_000)}},
        "spec": {"containers": [], "volumes": [volume("fits"), volume("over")]},
    }));
    let lookup = lookup(&[]);
    let folder = tempfile::tempdir().unwrap();
    let errors = refresh(folder.path(), &pod, &lookup, &NodeValues::default(), &Default::default());
    assert!(errors.len() == 1 && errors[0].starts_with("volume \"over\""), "{errors:?}");
    assert!(errors[0].contains("32 MiB"), "{errors:?}");
}

#[test]
fn full_disk_refuses_files_but_no_restart() {
    let folder = tempfile::tempdir().unwrap();
    let lookup = lookup(&[]);
    let disks = vec![(folder.path().to_owned(), Footprint::of_bytes(u64::MAX))];
    let disk = quorate_resources::reservation::Reservations::new(disks).into();
    let node = NodeValues { disk, ..NodeValues::default() };
    let [small, large] = [1, 300].map(|count| {
        let item =
            |n: u32| json!({"path": n.to_string(), "fieldRef": {"fieldPath": "metadata.uid"}});
        let items: Vec<_> = (0..count).map(item).collect();
        let spec =
            json!({"containers": [], "volumes": [{"name": "v", "downwardAPI": {"items": items}}]});
        parse::<Pod>(json!({"metadata": {"uid": "u"}, "spec": spec}))
    });
    let tokens = service_account::TokenFiles::default();
    let start = |pod: &Pod| prepare(folder.path(), pod, &lookup, &node, &tokens);
    assert!(start(&large).unwrap_err().is_no_space());
    start(&small).unwrap();
    start(&large).unwrap();
    assert!(refresh(folder.path(), &large, &lookup, &node, &tokens)[0].contains("disk space"));
}
