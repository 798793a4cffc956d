use super::*;
use crate::translate::testing::*;

#[test]
fn the_kind_follows_mode_and_restart_policy() {
    use WorkloadKind::{DaemonSet, Deployment, Job};
    for (keys, kind, must_complete, warns) in [
        ("restart: unless-stopped", Deployment, false, false),
        ("restart: on-failure", Job, false, false),
        ("restart: on-failure, expose: [80]", Deployment, false, true),
        ("restart: on-failure, scale: 2", Deployment, false, true),
        ("deploy: {restart_policy: {condition: on-failure}}", Deployment, false, true),
        ("restart: 'no', ports: ['80']", Deployment, false, true),
        ("restart: 'no'", Job, false, false),
        ("deploy: {mode: global}", DaemonSet, false, false),
        ("deploy: {mode: replicated-job}", Job, true, false),
        ("deploy: {mode: replicated-job}, restart: always", Job, true, true),
    ] {
        let app = web(keys);
        let workload = app.workload("web");
        let found = (workload.kind, workload.must_complete, !app.warnings.is_empty());
        assert_eq!(found, (kind, must_complete, warns), "{keys}");
    }
    assert_refused("deploy: {mode: global-job}", "use replicated-job");
}

#[test]
fn an_awaited_service_is_a_job_that_retries_as_stated() {
    let job = |restart: &str| {
        let app = application(&format!(
            "services:
  init: {{image: i, restart: '{restart}'}}
  web: {{image: i, depends_on: {{init: {{condition: service_completed_successfully}}}}}}"
        ));
        assert!(app.workload("init").must_complete);
        app.find("Job", "init").clone()
    };
    let [once, thrice, always] = ["no", "on-failure:3", "on-failure"].map(job);
    assert_eq!(once["spec"]["backoffLimit"], 0);
    assert_eq!(thrice["spec"]["backoffLimit"], 3);
    assert_eq!(always["spec"]["template"]["spec"]["restartPolicy"], "OnFailure");
    let hash = |job: &Value| job["metadata"]["annotations"][SPEC_HASH_ANNOTATION].clone();
    assert_ne!(hash(&once), hash(&thrice));
}

#[test]
fn the_strategy_follows_order_and_parallelism() {
    let strategy = |keys: &str| {
        let app = application(&format!("{}volumes: {{v: {{}}}}", web_file(keys)));
        app.workload("web").object["spec"]["strategy"].clone()
    };
    for keys in [
        "",
        "scale: 2, volumes: ['v:/d']",
        "deploy: {replicas: 3, update_config: {parallelism: 0}}",
        "ports: ['127.0.0.1:80:80'], deploy: {update_config: {order: start-first}}",
    ] {
        assert_eq!(strategy(keys), json!({"type": "Recreate"}), "{keys}");
    }
    for (deploy, surge, unavailable) in [
        ("replicas: 3", json!(0), 1),
        ("replicas: 3, update_config: {parallelism: 2}", json!(0), 2),
        ("update_config: {order: start-first}", json!(1), 0),
        ("update_config: {order: start-first, parallelism: 0}", json!("100%"), 0),
    ] {
        let found = strategy(&format!("deploy: {{{deploy}}}"));
        let limits = json!({"maxSurge": surge, "maxUnavailable": unavailable});
        assert_eq!(found["rollingUpdate"], limits);
    }
}

#[test]
fn a_global_service_with_a_named_volume_is_warned_of() {
    let file = web_file("volumes: ['v:/d'], deploy: {mode: global}");
    application(&format!("{file}volumes: {{v: {{}}}}")).assert_warns("is on one node");
}

#[test]
fn dependencies_are_recorded_without_replacing_pods() {
    for kind in ["init: true", "deploy: {mode: global}", "deploy: {mode: replicated-job}"] {
        let object = |needs: &str| {
            let web = web_file(&format!("{kind}, depends_on: [{needs}]"));
            let app = application(&format!("{web}  my_db: {{image: a}}\n  cache: {{image: a}}"));
            app.workload("web").object.clone()
        };
        let (alone, dependent) = (object(""), object("my_db, cache"));
        let annotation = |object: &Value, key: &str| object["metadata"]["annotations"][key].clone();
        assert_eq!(annotation(&dependent, DEPENDS_ON_ANNOTATION), "cache,my_db");
        assert_eq!(annotation(&alone, DEPENDS_ON_ANNOTATION), Value::Null);
        assert_eq!(alone["spec"], dependent["spec"]);
        let hash = |object: &Value| annotation(object, SPEC_HASH_ANNOTATION);
        assert_eq!(hash(&alone), hash(&dependent));
    }
}

#[test]
fn failure_action_rollback_annotates_the_deployment() {
    let check = "healthcheck: {test: x, interval: 2s, timeout: 1s}";
    let app = web(&format!(
        "{check}, deploy: {{update_config: {{failure_action: rollback, monitor: 20s}}}}"
    ));
    let object = &app.workload("web").object;
    assert_eq!(object["metadata"]["annotations"][rollback::ANNOTATION], "true");
    assert_eq!(object["spec"]["minReadySeconds"], 20);
    assert_eq!(object["spec"]["progressDeadlineSeconds"], 20 + 9 + 10);
    assert_eq!(app.template("web"), web(check).template("web"));
    assert!(app.warnings.is_empty(), "{:?}", app.warnings);
    let global = web("deploy: {mode: global, update_config: {failure_action: rollback}}");
    global.assert_warns("not rolled back");
}
