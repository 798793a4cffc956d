use super::*;
use crate::translate::testing::*;

#[test]
fn swarm_constraints_become_node_affinity() {
    let app = web("deploy: {replicas: 2, placement: {max_replicas_per_node: 1, \
         preferences: [{spread: node.labels.zone}], constraints: [node.hostname != n1, \
         node.labels.disk==ssd, node.platform.arch==x86_64, node.role==manager]}}");
    let affinity = &app.pod("web")["affinity"];
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let expected = json!([{"matchExpressions": [
        {"key": HOSTNAME_LABEL, "operator": "NotIn", "values": ["n1"]},
        {"key": "disk", "operator": "In", "values": ["ssd"]},
        {"key": ARCH_LABEL, "operator": "In", "values": ["amd64"]},
        {"key": CONTROL_PLANE_LABEL, "operator": "Exists"},
    ]}]);
    assert_eq!(affinity["nodeAffinity"][required]["nodeSelectorTerms"], expected);
    assert_eq!(affinity["podAntiAffinity"][required][0]["topologyKey"], HOSTNAME_LABEL);
    assert_eq!(app.pod("web")["topologySpreadConstraints"][0]["topologyKey"], "zone");
    assert_eq!(app.warnings, []);
    assert_refused("deploy: {placement: {constraints: [node.id==1]}}", "no attribute node.id");
}

#[test]
fn a_platform_selects_nodes() {
    assert_eq!(web("platform: linux/arm64/v8").pod("web")["nodeSelector"][ARCH_LABEL], "arm64");
    assert_refused("platform: wasi/wasm", "only Linux containers");
}

#[test]
fn a_limit_reserves_nothing() {
    let app = web("cpus: 1.5, mem_limit: 1g, mem_reservation: 100m");
    let expected = json!({
        "limits": {"cpu": "1500m", "memory": "1Gi"},
        "requests": {"cpu": "0", "memory": "100Mi"},
    });
    assert_eq!(app.container("web")["resources"], expected);
}

#[test]
fn a_worker_is_a_node_that_is_not_on_a_masters_machine() {
    let keys = |constraint| format!("deploy: {{placement: {{constraints: [{constraint}]}}}}");
    for (constraint, operator) in [
        ("node.role==worker", "DoesNotExist"),
        ("node.role!=manager", "DoesNotExist"),
        ("node.role!=worker", "Exists"),
    ] {
        let app = web(&keys(constraint));
        let required = &app.pod("web")["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
        let expected = json!([{"key": CONTROL_PLANE_LABEL, "operator": operator}]);
        assert_eq!(required["nodeSelectorTerms"][0]["matchExpressions"], expected);
    }
    assert_refused(&keys("node.role==master"), "use manager or worker");
}
