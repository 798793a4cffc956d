use quorate_objects::own::release::WaitFor;

use super::*;
use crate::MemoryFiles;
use crate::translate::testing::*;
use crate::translate::{Application, TranslateOptions, WorkloadKind};

const DEPENDENT: &str = "  next: {image: i, depends_on: {web: {condition: service_healthy}}}";

fn checked() -> ImageConfig {
    let check = json!({"Test": ["CMD-SHELL", "ok"], "Interval": 9_000_000_000_u64, "Retries": 7});
    let mut config = ImageConfig::of("app");
    config.learn(&json!({"Healthcheck": check, "Shell": ["bash", "-c"]}));
    config
}

fn with_image(file: &str, config: ImageConfig) -> Application {
    let image_configs = Some([("web".to_owned(), config)].into());
    let options = TranslateOptions { image_configs, ..Default::default() };
    try_with(file, MemoryFiles::default(), &options).unwrap()
}

#[test]
fn an_images_healthcheck_counts_with_the_files_settings() {
    let app = with_image(&(web_file("healthcheck: {retries: 2}") + DEPENDENT), checked());
    let expected = json!({
        "exec": {"command": ["bash", "-c", "ok"]},
        "periodSeconds": 9, "timeoutSeconds": 30, "failureThreshold": 2,
    });
    assert_eq!(app.container("web")["readinessProbe"], expected);
    assert_eq!(app.container("web")["startupProbe"]["periodSeconds"], 2);
    assert_eq!(app.workload("next").dependencies[0].wait_for, WaitFor::Healthy);
    assert_eq!(app.warnings, []);
    let disabled = with_image(&web_file("healthcheck: {disable: true}"), checked());
    assert!(!disabled.workload("web").has_healthcheck);
}

#[test]
fn a_deferred_check_leaves_the_pods_alone() {
    let app = with_image(&(web_file("") + DEPENDENT), ImageConfig { deferred: true, ..checked() });
    assert_eq!(app.template("web"), web("").template("web"));
    assert_eq!(app.workload("next").dependencies[0].wait_for, WaitFor::Started);
    app.assert_warns("--force-recreate web");
}

#[test]
fn a_servers_image_runs_a_one_off_only_with_another_command() {
    let mut database = ImageConfig::of("app");
    database.learn(&json!({"ExposedPorts": {"5432/tcp": {}}}));
    for config in [database, checked()] {
        let server = with_image(&web_file("restart: on-failure"), config.clone());
        assert_eq!(server.workload("web").kind, WorkloadKind::Deployment);
        let task = with_image(&web_file("restart: on-failure, command: migrate"), config);
        assert_eq!(task.workload("web").kind, WorkloadKind::Job);
        assert!(!task.workload("web").has_healthcheck);
    }
}

#[test]
fn a_running_deployment_does_not_become_a_job() {
    let options = TranslateOptions { long_running: ["web".into()].into(), ..Default::default() };
    let app = try_with(&web_file("restart: on-failure"), MemoryFiles::default(), &options).unwrap();
    assert_eq!(app.workload("web").object, web("").workload("web").object);
}
