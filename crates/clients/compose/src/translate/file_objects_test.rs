use super::*;
use crate::MemoryFiles;
use crate::translate::testing::*;

const FILE: &str = "services:
  web:
    image: i
    secrets: [db_password]
    configs: [{source: conf, target: /etc/app.conf, mode: 0755}, old]
  other: {image: i}
secrets: {db_password: {file: password}}
configs: {conf: {content: text}, old: {external: true, name: Old_Conf}}";

#[test]
fn configs_and_secrets_are_mounted_as_single_files() {
    let app = with_files(FILE, MemoryFiles::default().with("/app/password", "one"));
    assert_eq!(app.of_kind("Secret")[0]["data"], json!({"db_password": "b25l"}));
    assert_eq!(app.of_kind("ConfigMap")[0]["data"], json!({"conf": "text"}));
    let mounts = app.container("web")["volumeMounts"].as_array().unwrap().iter();
    let found: Vec<_> = mounts.map(|mount| json!([mount["mountPath"], mount["subPath"]])).collect();
    let expected = json!([
        ["/etc/app.conf", "conf"],
        ["/old", "Old_Conf"],
        ["/run/secrets/db_password", "db_password"]
    ]);
    assert_eq!(json!(found), expected);
    assert_eq!(app.pod("web")["volumes"][0]["configMap"]["items"][0]["mode"], 0o555);
    let external = &app.external[0];
    assert_eq!((external.name.as_str(), external.key.as_deref()), ("old-conf", Some("Old_Conf")));
}

#[test]
fn a_changed_file_replaces_only_the_pods_that_mount_it() {
    let [old, same, new] = ["one", "one", "two"]
        .map(|password| with_files(FILE, MemoryFiles::default().with("/app/password", password)));
    assert!(old.objects().eq(same.objects()));
    assert_ne!(old.template("web"), new.template("web"));
    assert_eq!(old.template("other"), new.template("other"));
}

#[test]
fn a_missing_file_is_an_error_at_its_definition() {
    let found = errors(FILE);
    assert!(found.contains(":7: secrets.db_password.file: cannot read /app/password"), "{found}");
}

#[test]
fn text_that_grows_in_json_is_sent_as_base64() {
    assert_eq!(as_text(b"a\nb\n"), Some("a\nb\n"));
    assert_eq!(as_text(&[0; 100]), None);
}

#[test]
fn uid_and_gid_become_an_annotation() {
    let mounts = "configs: [{source: c, uid: '70'}, {source: c, target: /b, uid: 1, gid: 2}]";
    let file = web_file(mounts) + "configs: {c: {content: text}}";
    let annotations = application(&file).template("web")["metadata"]["annotations"].clone();
    assert_eq!(annotations[VOLUME_OWNERS], "volume-0=70:0,volume-1=1:2");
}
