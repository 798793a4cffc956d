//! Indexed Jobs from creation to their final status, with the full controller manager.

use quorate_objects::kinds;
use serde_json::{Value, json};

use super::plan::index_of;
use crate::fake::{Cluster, image, job};

/// The reason of the condition, if it is true.
fn reason<'a>(status: &'a Value, condition: &str) -> Option<&'a str> {
    let all = status["conditions"].as_array()?;
    all.iter().find(|one| one["type"] == condition && one["status"] == "True")?["reason"].as_str()
}

/// Runs the Job `sum` with one index for each of `codes`, with which its pods exit. Returns the
/// final status and all pods.
async fn run(mut spec: Value, codes: &[i32]) -> (Value, Vec<Value>) {
    let cluster = Cluster::new(1).await;
    let leader = cluster.lead();
    spec["completionMode"] = json!("Indexed");
    spec["completions"] = json!(codes.len());
    spec["parallelism"] = json!(2);
    cluster.create(job("sum", "runs", &spec)).await;
    let status = |c: &Cluster| c.get(&kinds::JOB, "sum").unwrap()["status"].clone();
    let ended = |c: &Cluster| {
        let status = status(c);
        reason(&status, "Complete").or(reason(&status, "Failed")).is_some()
    };
    let next = |c: &Cluster| c.active().into_iter().find(|pod| image(pod) == "runs");
    loop {
        cluster.until("a new pod, or the end", |c| next(c).is_some() || ended(c)).await;
        let Some(pod) = next(&cluster) else { break };
        // The fake agent ends a pod that has such an image.
        let code = codes[usize::try_from(index_of(&pod).unwrap()).unwrap()];
        let exit = |value: &mut Value| {
            value["spec"]["containers"][0]["image"] = json!(format!("exits:{code}"));
        };
        cluster.change(&kinds::POD, pod.metadata.name.as_deref().unwrap(), exit).await;
    }
    leader.stop().await.unwrap();
    (status(&cluster), cluster.list(&kinds::POD))
}

fn counts(status: &Value) -> Value {
    json!(["completedIndexes", "succeeded", "failedIndexes", "failed"].map(|name| &status[name]))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_have_index_and_hostname() {
    let (status, pods) = run(json!({}), &[0; 4]).await;
    assert_eq!(reason(&status, "Complete"), Some("CompletionsReached"));
    assert_eq!(pods.len(), 4);
    for index in ["0", "1", "2", "3"] {
        let key = quorate_objects::job::COMPLETION_INDEX;
        let pod = pods.iter().find(|pod| pod["metadata"]["annotations"][key] == index).unwrap();
        assert_eq!(pod["spec"]["hostname"], format!("sum-{index}"));
        assert_eq!(pod["status"]["phase"], "Succeeded");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_indexes_do_not_stop_others() {
    let (status, _) = run(json!({"backoffLimitPerIndex": 1}), &[0, 1, 0, 1]).await;
    assert_eq!(reason(&status, "Failed"), Some("FailedIndexes"));
    assert_eq!(counts(&status), json!(["0,2", 2, "1,3", 4]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fail_index_rule_prevents_retries() {
    let rule = json!({"action": "FailIndex", "onExitCodes": {"operator": "In", "values": [42]}});
    let spec = json!({"backoffLimitPerIndex": 1, "podFailurePolicy": {"rules": [rule]}});
    let (status, _) = run(spec, &[42, 0]).await;
    assert_eq!(reason(&status, "Failed"), Some("FailedIndexes"));
    assert_eq!(counts(&status), json!(["1", 1, "0", 1]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn success_policy_takes_precedence_over_completions() {
    let spec = json!({"successPolicy": {"rules": [{"succeededCount": 2}]}});
    let (status, _) = run(spec, &[0, 0]).await;
    for condition in ["SuccessCriteriaMet", "Complete"] {
        assert_eq!(reason(&status, condition), Some("SuccessPolicy"), "{status}");
    }
    for counter in ["active", "ready", "terminating", "failed"] {
        assert_eq!(status[counter], 0, "{status}");
    }
}
