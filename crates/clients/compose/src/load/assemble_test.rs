use std::path::Path;

use quorate_objects::own::release::WaitFor;

use super::testing::{Fixture, environment};
use crate::model::{MountSource, Service};

fn merged(base: &str, over: &str) -> Service {
    Fixture::web(base)
        .file("compose.override.yaml", format!("services: {{web: {{{over}}}}}"))
        .service()
}

fn bind_source(service: &Service) -> &Path {
    match &service.volumes[0].source {
        MountSource::Bind { path, .. } => path,
        other => panic!("{other:?}"),
    }
}

#[test]
fn mappings_merge_whatever_their_form() {
    let web = merged("environment: [A=1, B=1, C=1]", "environment: {B: 2, C: null, D: 2}");
    assert_eq!(environment(&web), "A=1 B=2 D=2");
    let build = merged("build: src", "build: {target: dev}").build.unwrap();
    assert_eq!((build.context.as_str(), build.target.as_deref()), ("/work/app/src", Some("dev")));
}

#[test]
fn lists_are_appended_and_commands_replaced() {
    let web = merged(
        "command: [a, b], dns: 1.1.1.1, ports: ['80:80'], volumes: ['./a:/data']",
        "command: [c], dns: [8.8.8.8], ports: ['80:80', '81:81'], volumes: ['./b:/data/']",
    );
    assert_eq!(web.command.as_ref().unwrap(), &["c"]);
    assert_eq!(web.dns, ["1.1.1.1", "8.8.8.8"]);
    assert_eq!(web.ports.iter().map(|port| port.target).collect::<Vec<_>>(), [80, 81]);
    assert_eq!((web.volumes.len(), bind_source(&web)), (1, Path::new("/work/app/b")));
    assert_eq!(web.at("command").to_string(), "compose.override.yaml:1: services.web.command");
}

#[test]
fn reset_removes_and_override_replaces() {
    let web = merged(
        "user: a, dns: [1.1.1.1], ports: [80], environment: [A=1, B=1]",
        "user: !reset x, dns: !override [8.8.8.8], ports: !reset [], environment: {A: !reset null}",
    );
    assert_eq!(environment(&web), "B=1");
    assert_eq!((web.user, web.ports.len(), web.dns), (None, 0, vec!["8.8.8.8".to_owned()]));
    Fixture::web("user: !secret x").fails_with("unknown tag \"!secret\"");
}

#[test]
fn anchors_and_extensions_are_allowed() {
    let fixture = Fixture::new(
        "x-base: &base {image: shared, user: a}\nservices: {web: {<<: *base, user: b, x-note: 1}}",
    );
    let web = fixture.service();
    assert_eq!((web.image.as_deref(), web.user.as_deref()), (Some("shared"), Some("b")));
}

#[test]
fn extends_follows_a_chain_into_another_directory() {
    let web = Fixture::new(
        "services:
          web: {extends: middle, environment: [A=web], ports: !reset []}
          middle: {extends: {file: lib/base.yml, service: base}, environment: [A=mid, B=mid]}",
    )
    .file(
        "lib/base.yml",
        "services: {base: {extends: root, ports: [80]}, root: {image: root,
        env_file: base.env, volumes: ['./data:/data']}}",
    )
    .file("lib/base.env", "C=base")
    .service();
    assert_eq!(environment(&web), "A=web B=mid C=base");
    assert_eq!(bind_source(&web), Path::new("/work/app/lib/data"));
    assert_eq!(web.at("image").to_string(), "lib/base.yml:1: services.root.image");
    assert!(web.ports.is_empty());
}

#[test]
fn extends_reports_cycles_and_what_is_missing() {
    Fixture::web("extends: web").fails_with("extend each other: web -> web");
    Fixture::web("extends: {file: a.yml, service: a}")
        .file("a.yml", "services: {a: {extends: {file: compose.yaml, service: web}}}")
        .fails_with("a.yml:1: services.a.extends: the services extend each other: web -> a -> web");
    Fixture::web("extends: base").fails_with("compose.yaml has no service \"base\"");
    Fixture::web("extends: {file: a.yml, service: a}").fails_with("a.yml does not exist");
    Fixture::web("extends: {file: a.yml}").fails_with("`service` is missing");
}

#[test]
fn an_included_project_has_its_own_directory_and_variables() {
    let project = Fixture::new(
        "include: [db/compose.yaml]
services:
  web: {image: web, depends_on: {db: {condition: service_healthy}}}
  db: {user: local}",
    )
    .file(".env", "A=outer")
    .file("db/.env", "A=inner\nB=inner")
    .file(
        "db/compose.yaml",
        "name: other\nservices: {db: {image: db, environment: [A, B], volumes: ['./x:/x']}}",
    )
    .project();
    let db = &project.services["db"];
    assert_eq!(environment(db), "A=outer B=inner");
    assert_eq!(bind_source(db), Path::new("/work/app/db/x"));
    assert_eq!((project.name.as_str(), db.user.as_deref()), ("app", Some("local")));
    assert_eq!(project.services["web"].depends_on["db"].condition, WaitFor::Healthy);
}

#[test]
fn include_reports_cycles_and_remote_files() {
    Fixture::new("include: [a.yml]")
        .file("a.yml", "include: [{path: compose.yaml}]")
        .fails_with("include each other: compose.yaml -> a.yml -> compose.yaml");
    Fixture::new("include: ['oci://example.test/app']").fails_with("remote files");
}

#[test]
fn expansion_is_limited() {
    let doubling = format!("A=xxxxxxxx\n{}", "A=$A$A\n".repeat(60));
    Fixture::web("").file(".env", doubling).fails_with("expands to more than 64 MiB");

    let ranges = format!("ports: [{}]", "1-1000,".repeat(20_000));
    Fixture::web(&ranges).fails_with("expands to more than 64 MiB");

    let mut includes = Fixture::new("include: [0.yml]");
    for level in 0..12 {
        let next = format!("{}.yml,", level + 1).repeat(10);
        includes = includes.file(&format!("{level}.yml"), format!("include: [{next}]"));
    }
    includes.file("12.yml", "").fails_with("expands to more than 64 MiB");

    let chain: Vec<_> = (0..40).map(|n| format!("s{n}: {{extends: s{}}}", n + 1)).collect();
    let errors = Fixture::new(&format!("services: {{{}, s40: {{}}}}", chain.join(","))).errors();
    assert!(errors.to_string().contains("more than 32 services extend each other"), "{errors}");
}
