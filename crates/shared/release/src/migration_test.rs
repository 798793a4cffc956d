use quorate_compose::translate::{TranslateOptions, translate};
use quorate_compose::{MemoryFiles, Options, load};

use super::*;

const FILE: &str = "
services:
  db:
    image: redis:7
    command: [serve]
    environment: {PASSWORD: first}
    healthcheck: {test: [CMD, ping, first]}
    mem_limit: 1g
    secrets: [key]
    configs: [tuning]
    volumes: ['data:/data', './private.conf:/private.conf:ro']
secrets: {key: {file: ./key}, other: {file: ./key}}
configs: {tuning: {content: small}}
volumes: {data: {}, spare: {}}
";

fn workload(yaml: &str, key: &str, private: &str) -> Value {
    let disk = MemoryFiles::default()
        .with("/app/compose.yaml", yaml)
        .with("/app/key", key)
        .with_mode("/app/private.conf", private, 0o600);
    let options = Options { working_directory: "/app".into(), ..Options::default() };
    let project = load(&options, &disk).unwrap();
    let salts = [("db".to_owned(), "salt".to_owned())].into();
    let options = TranslateOptions { salts, ..TranslateOptions::default() };
    translate(&project, &options, &disk).unwrap().workloads.remove(0).object
}

#[test]
fn only_the_image_command_configs_and_mounts_count() {
    let old = workload(FILE, "a", "a");
    for (from, to, expected) in [
        ("first", "second", false),
        ("{PASSWORD: first}", "{}", false),
        ("[key]", "[other, key]", false),
        ("1g", "2g", false),
        ("redis:7", "redis:8", true),
        ("[serve]", "[serve, --upgrade]", true),
        ("mem_limit: 1g", "user: '7'", true),
        ("mem_limit: 1g", "deploy: {mode: global}", true),
        ("small", "large", true),
        ("data:/data", "spare:/data", true),
        ("data:/data", "data:/other", true),
    ] {
        let new = workload(&FILE.replace(from, to), "a", "a");
        assert_ne!(old, new, "{to}");
        assert_eq!(may_migrate(&old, &new), expected, "{to}");
    }
    assert!(!may_migrate(&old, &workload(FILE, "b", "a")));
    assert!(may_migrate(&old, &workload(FILE, "a", "b")));
}

#[test]
fn a_rebuilt_image_counts_and_defaults_do_not() {
    let old = workload(FILE, "a", "a");
    let mut new = old.clone();
    kind_of(&old).unwrap().default(&mut new).unwrap();
    assert!(new != old && !may_migrate(&old, &new));
    new["spec"]["template"]["metadata"]["annotations"][IMAGE_ID_ANNOTATION] = json!("sha256:b");
    assert!(may_migrate(&old, &new));
}
