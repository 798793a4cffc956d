use super::*;
use crate::translate::testing::*;

#[test]
fn a_healthcheck_decides_readiness_and_never_kills() {
    let app = web(
        "healthcheck: {test: [CMD, ok], interval: 10s, timeout: 500ms, retries: 4, start_period: 1m}",
    );
    let container = app.container("web");
    let expected = json!({
        "exec": {"command": ["ok"]}, "periodSeconds": 10, "timeoutSeconds": 1, "failureThreshold": 4,
    });
    assert_eq!(container["readinessProbe"], expected);
    assert_eq!(container["startupProbe"]["periodSeconds"], 5);
    assert_eq!(container["startupProbe"]["failureThreshold"], i32::MAX);
    assert_eq!(container.get("livenessProbe"), None);
    assert_eq!(app.workload("web").unhealthy_after, Some(Duration::from_secs(102)));
}

#[test]
fn without_a_test_there_is_no_probe() {
    let disabled = web("healthcheck: {disable: true}");
    assert!(!disabled.workload("web").has_healthcheck && disabled.warnings.is_empty());
    let inherited = web("healthcheck: {interval: 1s}");
    assert!(!inherited.workload("web").has_healthcheck);
    inherited.assert_warns("HEALTHCHECK is not run");
}
