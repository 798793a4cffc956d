use super::*;

#[test]
fn it_is_loaded_by_folder_and_by_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(ClusterFile::FILE_NAME);
    // What somebody writes who has started the masters himself.
    std::fs::write(&path, r#"{"masters": [{"name": "m1", "url": "https://m1:7001"}]}"#).unwrap();
    let master =
        MasterEntry { name: "m1".into(), url: "https://m1:7001".into(), ..MasterEntry::default() };
    let file = ClusterFile {
        masters: vec![master],
        folder: folder.path().to_owned(),
        path: path.clone(),
        ..ClusterFile::default()
    };
    assert_eq!(ClusterFile::load(&path).unwrap(), file);
    assert_eq!(ClusterFile::load(folder.path()).unwrap(), file);
}

#[test]
fn a_file_that_is_none_is_named() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join(ClusterFile::FILE_NAME), "{").unwrap();
    let error = ClusterFile::load(folder.path()).unwrap_err().to_string();
    assert!(error.contains("cluster.json is not a cluster file"), "{error}");
    let error = ClusterFile::load(&folder.path().join("none")).unwrap_err().to_string();
    assert!(error.contains("none"), "{error}");
}

#[test]
fn certificates_are_asked_for_only_with_https() {
    let mut file = ClusterFile::default();
    file.masters.push(MasterEntry { url: "http://127.0.0.1:1".into(), ..MasterEntry::default() });
    assert!(file.tls().unwrap().is_none());
    file.masters[0].url = "https://127.0.0.1:1".into();
    file.folder = "/nonexistent".into();
    assert!(file.tls().unwrap_err().to_string().contains("ca.crt"));
    // All masters that it has named have been removed.
    let url = file.masters.remove(0).url;
    file.endpoint = Some(EndpointEntry { pid: None, url, fallback: true });
    assert!(file.tls().is_err());
}

/// `up` and the other commands once had two rules, and did not find each other's clusters.
#[test]
fn the_state_folder_is_absolute() {
    let folder = |state: Option<&str>, home: Option<&str>| {
        state_home(state.map(OsString::from), home.map(OsString::from))
    };
    assert_eq!(folder(Some("/state"), Some("/home/u")), Path::new("/state/quorate"));
    for state in [None, Some(""), Some("relative")] {
        assert_eq!(folder(state, Some("/home/u")), Path::new("/home/u/.local/state/quorate"));
        assert_eq!(folder(state, None), Path::new("/var/lib/quorate"));
    }
}

#[test]
fn the_machines_cluster_is_the_last_fallback() {
    let [state, machine, local] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let link = state.path().join("current");
    let found = || ClusterFile::current_or(&link, machine.path()).map(|file| file.folder);
    assert!(matches!(found(), Err(ClusterFileError::NoCurrent(_))));
    for dir in [&machine, &local] {
        std::fs::write(dir.path().join(ClusterFile::FILE_NAME), r#"{"masters": []}"#).unwrap();
    }
    assert_eq!(found().unwrap(), machine.path());
    std::fs::write(&link, local.path().to_str().unwrap()).unwrap();
    assert_eq!(found().unwrap(), local.path());
}
