use std::path::Path;

use super::testing::{Fixture, environment};
use super::{omitted_override, project_name};

const WEB: &str = "services: {web: {image: '${IMAGE:-web}'}}";

#[test]
fn finds_the_file_and_its_override_in_a_parent_directory() {
    let fixture = Fixture::empty()
        .file("docker-compose.yml", WEB)
        .file("docker-compose.override.yml", "services: {web: {user: app}}")
        .file(".env", "IMAGE=from-env")
        .options(|options| options.working_directory = "/work/app/src/deep".into());
    assert_eq!(fixture.project().directory, Path::new("/work/app"));
    assert_eq!(fixture.service().user.unwrap(), "app");
    assert_eq!(fixture.service().image.unwrap(), "from-env");
}

#[test]
fn named_files_exclude_the_override_file() {
    let fixture = Fixture::new(WEB)
        .file("compose.override.yaml", "services: {web: {user: app}}")
        .options(|options| options.files = vec!["compose.yaml".into()]);
    assert_eq!(fixture.service().user, None);
}

#[test]
fn warns_of_a_default_file_that_another_hides() {
    Fixture::new(WEB).file("docker-compose.yml", "").warns_with("docker-compose.yml: not read");
}

#[test]
fn the_env_file_can_choose_files_profiles_and_name() {
    let project = Fixture::empty()
        .file(".env", "COMPOSE_FILE=a.yml:b.yml\nCOMPOSE_PROFILES=x, y\nCOMPOSE_PROJECT_NAME=shop")
        .file("a.yml", WEB)
        .file("b.yml", "services: {web: {profiles: [y], hostname: $COMPOSE_PROJECT_NAME}}")
        .project();
    assert_eq!(project.services["web"].hostname.as_deref(), Some("shop"));
}

#[test]
fn the_process_wins_over_env_files_and_later_files_over_earlier_ones() {
    let fixture = Fixture::web("environment: [A, B, C, D]")
        .file(".env", "D=default")
        .file("one", "A=1\nB=1\nC=1")
        .file("two", "A=2\nB=2$B")
        .variable("A", "process")
        .options(|options| options.env_files = vec!["one".into(), "two".into()]);
    assert_eq!(environment(&fixture.service()), "A=process B=21 C=1");
}

#[test]
fn the_default_env_file_is_optional_but_a_named_one_is_not() {
    assert_eq!(Fixture::new(WEB).file(".env/bin/python", "").service().image.unwrap(), "web");
    let disabled = Fixture::new(WEB).variable("COMPOSE_DISABLE_ENV_FILE", "1");
    assert_eq!(disabled.file(".env", "IMAGE=x").service().image.unwrap(), "web");
    Fixture::new(WEB)
        .variable("COMPOSE_ENV_FILES", "prod.env")
        .fails_with("COMPOSE_ENV_FILES: prod.env does not exist");
}

#[test]
fn reads_standard_input() {
    Fixture::empty()
        .options(|options| options.files = vec!["-".into()])
        .options(|options| options.stdin = Some(b"services:\n  web: {}".into()))
        .fails_with("<stdin>:2: services.web: the service has no image");
}

#[test]
fn the_name_comes_from_the_flag_the_variable_the_file_or_the_directory() {
    assert_eq!(Fixture::new(WEB).project().name, "app");
    let fixture = Fixture::new(&format!("name: _My.${{N:-Shop}}\n{WEB}"));
    assert_eq!(fixture.project().name, "myshop");
    let fixture = fixture.variable("COMPOSE_PROJECT_NAME", "variable");
    assert_eq!(fixture.project().name, "variable");
    let fixture = fixture.options(|options| options.project_name = Some("flag".into()));
    assert_eq!(fixture.project().name, "flag");
    fixture
        .options(|options| options.project_name = Some("My Shop".into()))
        .fails_with("--project-name: \"My Shop\" is not a valid project name");
}

#[test]
fn the_name_needs_neither_valid_services_nor_a_file() {
    let broken = Fixture::new("name: shop\nservices: {web: {image: '${X:?}'}}");
    assert_eq!(project_name(&broken.options, &broken.files).unwrap(), "shop");
    let none = Fixture::empty().file(".env", "COMPOSE_PROJECT_NAME=shop");
    assert_eq!(project_name(&none.options, &none.files).unwrap(), "shop");
}

#[test]
fn says_why_a_file_is_unusable() {
    Fixture::empty().fails_with("no Compose file in /work/app");
    Fixture::new("# nothing\n").fails_with("compose.yaml: the file is empty");
    Fixture::new("- a").fails_with("write a mapping with a `services` key");
    Fixture::new("services:\n  a: b: c").fails_with("compose.yaml:2: ");
    Fixture::new(&"#".repeat(5 << 20)).fails_with("larger than 4 MiB");
}

#[test]
fn an_override_file_that_is_not_named_is_noticed() {
    let files = Fixture::new(WEB).file("compose.override.yaml", WEB).files;
    let omitted = |named: &[&str]| {
        let named: Vec<_> = named.iter().map(|name| Path::new("/work").join(name)).collect();
        omitted_override(&named, &files)
    };
    assert_eq!(omitted(&["app/compose.yaml"]), Some("/work/app/compose.override.yaml".into()));
    assert_eq!(omitted(&["app/compose.yaml", "app/compose.override.yaml"]), None);
    assert_eq!(omitted(&["app/production.yaml"]), None);
    assert_eq!(omitted(&["other/compose.yaml"]), None);
}
