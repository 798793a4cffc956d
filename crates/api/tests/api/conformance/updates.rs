//! Tests of updates to the fields of single kinds, and to the `status`, `scale` and `finalize`
//! subresources.

use axum::http::{Method, StatusCode};
use quorate_objects::{Kind, kinds};
use serde_json::{Value, json};

use self::Verb::{Get, Merge, Put, RefusedPut, Strategic};
use super::{
    Api, MERGE, STRATEGIC, assert_contains, assert_modified, check_each, collection, overlay,
};

const MAIN: &str = "";
const STATUS: &str = "/status";
const SCALE: &str = "/scale";
const FINALIZE: &str = "/finalize";
const TIME: &str = "2025-01-01T00:00:00Z";

#[derive(Clone, Copy)]
enum Verb {
    Get,
    Put,
    RefusedPut,
    Merge,
    Strategic,
}

/// A request, its subresource, and the fields that it reads or writes.
type Step = (Verb, &'static str, Value);
type Case = (&'static Kind, Vec<Step>);

async fn check_cases(cases: Vec<Case>) {
    let api = Api::start().await;
    let cases = cases.into_iter().map(|(kind, steps)| (kind.kind, check_steps(&api, kind, steps)));
    check_each(cases).await;
}

/// Takes a new object through `steps`, and deletes it. Each write must show in its response, in a
/// later read and in a watch.
async fn check_steps(api: &Api, kind: &Kind, steps: Vec<Step>) {
    api.add_namespace(kind.plural).await;
    let all = collection(kind, kind.plural);
    let created = api.post(&all, &api.sample(kind, kind.plural, "a")).await;
    let (main, mut watch) = (format!("{all}/a"), api.watch(&all).await);
    for (verb, subresource, fields) in steps {
        let path = format!("{main}{subresource}");
        let before = api.get(if subresource == FINALIZE { &main } else { &path }).await;
        let served = if subresource == SCALE { "Scale" } else { kind.kind };
        let uid = &created["metadata"]["uid"];
        assert_contains(&before, &json!({"kind": served, "metadata": {"uid": uid}}));
        let mut changed = before.clone();
        overlay(&mut changed, &fields);
        if subresource == SCALE {
            changed["metadata"]["resourceVersion"] = "".into();
        }
        let response = match verb {
            Get => {
                assert_contains(&before, &fields);
                continue;
            }
            RefusedPut => {
                let (code, status) = api.http.call(Method::PUT, &path, &changed).await;
                assert_eq!(code, StatusCode::UNPROCESSABLE_ENTITY, "{fields}: {status}");
                continue;
            }
            Put => api.put(&path, &changed).await,
            Merge => api.patch(&path, MERGE, &fields).await,
            Strategic => api.patch(&path, STRATEGIC, &fields).await,
        };
        assert_contains(&response, &fields);
        let after = api.get(&main).await;
        assert_contains(&after, &fields);
        assert_modified(&mut watch, &fields).await;
        if subresource == STATUS {
            assert_eq!(after["spec"], before["spec"]);
        }
    }
    api.delete(&main).await;
}

#[tokio::test]
async fn kinds_accept_changes_to_their_fields() {
    let conditions = |list: Value| json!({"webhooks": [{"matchConditions": list}]});
    let webhook = vec![
        (
            Get,
            MAIN,
            conditions(json!([{"name": "named", "expression": "has(object.metadata.name)"}])),
        ),
        (
            Put,
            MAIN,
            conditions(json!([
                {"name": "first", "expression": "object.metadata.name == 'a'"},
                {"name": "second", "expression": "object.metadata.namespace != 'b'"},
            ])),
        ),
    ];
    let containers = json!([{"name": "main", "image": "web:2"}]);
    let template = json!({"spec": {"containers": containers}});
    let workload = vec![
        (Put, MAIN, json!({"spec": {"replicas": 2}})),
        (Strategic, MAIN, json!({"spec": {"replicas": 3, "template": template}})),
    ];
    let series = json!({"count": 100, "lastObservedTime": "2025-01-01T00:00:00.123456Z"});
    let event = vec![
        (Strategic, MAIN, json!({"message": "Patched"})),
        (Put, MAIN, json!({"series": series})),
        (Get, MAIN, json!({"message": "Patched"})),
    ];
    let finalizers = vec![
        (Put, FINALIZE, json!({"spec": {"finalizers": ["kubernetes", "example.com/keep"]}})),
        (Put, FINALIZE, json!({"spec": {"finalizers": ["kubernetes"]}})),
    ];
    let spec = |first: Value, second: Value| {
        vec![(Put, MAIN, json!({"spec": first})), (Strategic, MAIN, json!({"spec": second}))]
    };
    let hard = |pods: &str| json!({"hard": {"pods": pods}});
    let limits = |cpu: &str| json!({"limits": [{"type": "Container", "min": {"cpu": cpu}}]});
    let available = |pods: u32| json!({"minAvailable": pods});
    let put = |fields: Value| vec![(Put, MAIN, fields)];
    check_cases(vec![
        (&kinds::MUTATING_WEBHOOK_CONFIGURATION, webhook.clone()),
        (&kinds::VALIDATING_WEBHOOK_CONFIGURATION, webhook),
        (&kinds::REPLICA_SET, workload.clone()),
        (&kinds::STATEFUL_SET, workload),
        (&kinds::EVENT, event),
        (&kinds::NAMESPACE, finalizers),
        (&kinds::RESOURCE_QUOTA, spec(hard("20"), hard("30"))),
        (&kinds::LIMIT_RANGE, spec(limits("150m"), limits("50m"))),
        (&kinds::POD_DISRUPTION_BUDGET, spec(available(2), available(3))),
        (&kinds::CONTROLLER_REVISION, put(json!({"revision": 2}))),
        (&kinds::SERVICE_ACCOUNT, put(json!({"automountServiceAccountToken": true}))),
    ])
    .await;
}

#[tokio::test]
async fn immutable_data_cannot_change() {
    let steps = vec![
        (Put, MAIN, json!({"data": {"key": "YQ=="}})),
        (Put, MAIN, json!({"immutable": true})),
        (RefusedPut, MAIN, json!({"data": {"key": "Yg=="}})),
        (RefusedPut, MAIN, json!({"immutable": false})),
        (Put, MAIN, json!({"metadata": {"labels": {"team": "a"}}})),
    ];
    check_cases(vec![(&kinds::CONFIG_MAP, steps.clone()), (&kinds::SECRET, steps)]).await;
}

#[tokio::test]
async fn scale_is_read_updated_and_patched() {
    let steps = vec![
        (Get, SCALE, json!({"spec": {"replicas": 1}})),
        (Put, SCALE, json!({"spec": {"replicas": 2}})),
        (Strategic, SCALE, json!({"spec": {"replicas": 4}})),
    ];
    let scalable = kinds::builtin().iter().filter(|kind| kind.scale().is_some());
    check_cases(scalable.map(|kind| (*kind, steps.clone())).collect()).await;
}

#[tokio::test]
async fn status_is_read_updated_and_patched() {
    // A write to the status of these kinds leaves their annotations alone.
    let closed =
        ["FlowSchema", "PriorityLevelConfiguration", "ServiceCIDR", "ValidatingAdmissionPolicy"];
    let condition = |name: &str| {
        json!({"conditions": [{
            "type": name, "status": "True", "reason": "Test", "message": "Set by a test",
            "lastTransitionTime": TIME,
        }]})
    };
    let status = |verb: Verb, fields: Value| (verb, STATUS, json!({"status": fields}));
    let annotated = |fields: Value| {
        (Merge, STATUS, json!({"metadata": {"annotations": {"patched": "true"}}, "status": fields}))
    };
    let conditions = |kind: &'static Kind, mut steps: Vec<Step>| {
        let patched = condition("Patched");
        steps.push(status(Put, condition("Updated")));
        steps.push(if closed.contains(&kind.kind) {
            status(Merge, patched)
        } else {
            annotated(patched)
        });
        (kind, steps)
    };
    let phase = |name: &str| status(Get, json!({"phase": name}));
    let reason = |text: &str| json!({"reason": text, "message": text});
    let attached = |verb: Verb, value: bool| status(verb, json!({"attached": value}));
    let balancer = vec![
        (Merge, MAIN, json!({"spec": {"type": "LoadBalancer"}})),
        annotated(json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.1"}]}})),
        (Strategic, MAIN, json!({"metadata": {"labels": {"team": "a"}}})),
    ];
    let budget = vec![
        status(Put, json!({"disruptedPods": {"a": TIME}})),
        status(Merge, json!({"disruptedPods": null})),
    ];
    let schedule = vec![
        status(Put, json!({"lastScheduleTime": TIME})),
        annotated(json!({"lastScheduleTime": "2025-01-02T00:00:00Z"})),
    ];
    let volume =
        vec![phase("Pending"), annotated(reason("Patched")), status(Put, reason("Updated"))];
    let attachment = vec![attached(Get, false), attached(Merge, true), attached(Put, false)];
    check_cases(vec![
        conditions(&kinds::DAEMON_SET, vec![]),
        conditions(&kinds::DEPLOYMENT, vec![]),
        conditions(&kinds::FLOW_SCHEMA, vec![]),
        conditions(&kinds::JOB, vec![annotated(json!({"startTime": TIME}))]),
        conditions(&kinds::NAMESPACE, vec![phase("Active")]),
        conditions(&kinds::PERSISTENT_VOLUME_CLAIM, vec![phase("Pending")]),
        conditions(&kinds::POD, vec![annotated(reason("Patched"))]),
        conditions(&kinds::POD_DISRUPTION_BUDGET, budget),
        conditions(&kinds::PRIORITY_LEVEL_CONFIGURATION, vec![]),
        conditions(&kinds::REPLICA_SET, vec![]),
        conditions(&kinds::SERVICE, balancer),
        conditions(&kinds::SERVICE_CIDR, vec![]),
        conditions(&kinds::STATEFUL_SET, vec![]),
        conditions(&kinds::VALIDATING_ADMISSION_POLICY, vec![]),
        (&kinds::CRON_JOB, schedule),
        (&kinds::PERSISTENT_VOLUME, volume),
        (&kinds::VOLUME_ATTACHMENT, attachment),
    ])
    .await;
}
