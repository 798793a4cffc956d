//! End-to-end tests of StatefulSets, DaemonSets, Jobs and CronJobs on real containers.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context, Result, ensure};
use quorate_testkit::TestCluster;
use quorate_testkit::cluster::{is_serving, name, node_of};
use quorate_testkit::image::{WEB_IMAGE, WEB_IMAGE_2, build_web_image};
use serde_json::json;

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_daemon_set_runs_on_every_node_and_rolls,
        a_job_runs_to_completion_and_a_cron_job_makes_one,
        a_stateful_set_keeps_its_identities_across_the_death_of_a_node,
        a_drain_respects_the_disruption_budget,
        a_quota_is_kept_when_objects_change,
        a_schedule_fires_and_figures_scale,
        pods_move_to_a_node_that_returned,
    ]
}

async fn a_daemon_set_runs_on_every_node_and_rolls(cluster: &TestCluster) -> Result<()> {
    build_web_image(WEB_IMAGE_2).await?;
    cluster.apply(&manifests::workload("DaemonSet", "log", json!({}), json!({}))).await?;
    let pods = cluster.wait_pods_ready("app=log", 2).await?;
    let nodes: BTreeSet<_> = pods.iter().map(node_of).collect();
    ensure!(nodes.len() == 2, "{nodes:?}");
    let image = format!("web={WEB_IMAGE_2}");
    cluster.ok(&["set", "image", "daemonset/log", &image]).await?;
    let said = cluster.ok(&["rollout", "status", "ds/log"]).await?;
    ensure!(said.contains("successfully rolled out"), "{said}");
    let history = cluster.ok(&["rollout", "history", "ds/log"]).await?;
    let revisions: Vec<&str> =
        history.lines().skip(2).filter_map(|line| line.split_whitespace().next()).collect();
    ensure!(revisions == ["1", "2"], "{history}");
    cluster.ok(&["rollout", "undo", "ds/log"]).await?;
    cluster.ok(&["rollout", "status", "ds/log"]).await?;
    let back = cluster.pods("app=log").await?;
    let images = back.iter().filter_map(|p| p.spec.as_ref()?.containers[0].image.as_deref());
    ensure!(images.collect::<BTreeSet<_>>() == BTreeSet::from([WEB_IMAGE]));
    cluster.ok(&["delete", "ds", "log"]).await.map(drop)
}

async fn a_job_runs_to_completion_and_a_cron_job_makes_one(cluster: &TestCluster) -> Result<()> {
    let job = format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: sum}}\nspec:\n  completions: 3\n  \
         parallelism: 2\n  completionMode: Indexed\n  template:\n    spec:\n      restartPolicy: \
         Never\n      containers:\n      - name: main\n        image: '{WEB_IMAGE}'\n        \
         command: [/bin/sh, -c, 'echo index $JOB_COMPLETION_INDEX']\n"
    );
    cluster.apply(&job).await?;
    cluster.wait_field("job/sum", ".status.succeeded", "3").await?;
    cluster.wait_field("job/sum", ".status.completedIndexes", "0-2").await?;
    let pods = cluster.pods("job-name=sum").await?;
    ensure!(pods.len() == 3, "{pods:#?}");
    let last = pods.iter().find(|pod| name(pod).starts_with("sum-2-")).context("no index 2")?;
    let log = cluster.ok(&["logs", name(last)]).await?;
    ensure!(log.trim() == "index 2", "{log}");
    cluster.ok(&["delete", "job", "sum"]).await?;
    cluster.wait_pods_ready("job-name=sum", 0).await?;
    // The schedule itself is tested without waiting for it.
    let schedule =
        ["create", "cronjob", "nightly", "--image", WEB_IMAGE, "--schedule", "0 3 * * *"];
    let command = ["--", "/bin/true"];
    cluster.ok(&[&schedule[..], &command[..]].concat()).await?;
    cluster.ok(&["create", "job", "now", "--from=cronjob/nightly"]).await?;
    cluster.wait_field("job/now", ".status.succeeded", "1").await?;
    cluster.ok(&["delete", "cronjob", "nightly"]).await?;
    cluster
        .wait("its jobs go with it", async || {
            let jobs = cluster.ok(&["get", "jobs", "-o", "name"]).await?;
            ensure!(jobs.trim().is_empty(), "{jobs}");
            Ok(())
        })
        .await
}

async fn a_stateful_set_keeps_its_identities_across_the_death_of_a_node(
    cluster: &TestCluster,
) -> Result<()> {
    let spec = json!({"serviceName": "db", "replicas": 2});
    // Without this they would stay on a silent node for minutes.
    let brief = json!({"tolerations": [manifests::unreachable_for(0)]});
    cluster.apply(&manifests::workload("StatefulSet", "db", spec, brief)).await?;
    let pods = cluster.wait_pods_ready("app=db", 2).await?;
    let names: BTreeSet<_> = pods.iter().map(name).collect();
    ensure!(names == BTreeSet::from(["db-0", "db-1"]), "{names:?}");
    let lost = pods.iter().find(|pod| node_of(pod) == "n2").context("nothing on n2")?;
    let (lost, before) = (name(lost).to_owned(), lost.metadata.uid.clone());
    cluster.kill_node("n2").await?;
    let find = async || {
        let pods = cluster.pods("app=db").await?;
        let pod = pods.into_iter().find(|pod| name(pod) == lost);
        pod.with_context(|| format!("no pod {lost}"))
    };
    cluster
        .wait("it is being deleted", async || {
            let pod = find().await?;
            ensure!(pod.metadata.deletion_timestamp.is_some(), "{pod:?}");
            ensure!(pod.metadata.uid == before, "there are two of one identity");
            Ok(())
        })
        .await?;
    // The node returns, and only then the name is free.
    cluster.heal().await?;
    cluster
        .wait("a new pod has the name", async || {
            let pod = find().await?;
            ensure!(pod.metadata.uid != before && is_serving(&pod), "{pod:?}");
            Ok(())
        })
        .await?;
    cluster.ok(&["delete", "sts", "db"]).await.map(drop)
}

async fn a_drain_respects_the_disruption_budget(cluster: &TestCluster) -> Result<()> {
    cluster.apply(&manifests::deployment("api", 3, json!({}))).await?;
    cluster.wait_pods_ready("app=api", 3).await?;
    let budget = "apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: api}\nspec: \
                  {minAvailable: 2, selector: {matchLabels: {app: api}}}\n";
    cluster.apply(budget).await?;
    cluster.wait_field("pdb/api", ".status.disruptionsAllowed", "1").await?;
    let said = cluster.ok(&["drain", "n2", "--timeout", "60s"]).await?;
    ensure!(said.contains("node/n2 drained"), "{said}");
    let pods = cluster.wait_pods_ready("app=api", 3).await?;
    ensure!(pods.iter().all(|pod| node_of(pod) == "n1"), "{pods:#?}");
    cluster.ok(&["uncordon", "n2"]).await?;
    cluster.ok(&["delete", "deployment", "api"]).await?;
    cluster.ok(&["delete", "pdb", "api"]).await.map(drop)
}

async fn a_quota_is_kept_when_objects_change(cluster: &TestCluster) -> Result<()> {
    let objects = "apiVersion: v1\nkind: Namespace\nmetadata: {name: few}\n---\napiVersion: \
                   v1\nkind: ResourceQuota\nmetadata: {name: few, namespace: few}\nspec: {hard: \
                   {services.nodeports: '1', pods: '1'}}\n---\napiVersion: v1\nkind: \
                   Service\nmetadata: {name: web, namespace: few}\nspec: {ports: [{name: a, port: \
                   1}, {name: b, port: 2}]}\n";
    cluster.apply(objects).await?;
    let changed = "apiVersion: v1\nkind: Service\nmetadata: {name: web, namespace: few}\nspec: \
                   {type: NodePort, ports: [{name: a, port: 1}, {name: b, port: 2}]}\n";
    let said = cluster.quorate_with(&["apply", "-f", "-"], Some(changed)).await?;
    let wanted = "exceeded quota: few, requested: services.nodeports=2, used: \
                  services.nodeports=0, limited: services.nodeports=1";
    said.fails_with(&["forbidden", wanted])?;
    cluster.ok(&["delete", "namespace", "few"]).await.map(drop)
}

async fn a_schedule_fires_and_figures_scale(cluster: &TestCluster) -> Result<()> {
    let schedule = ["create", "cronjob", "tick", "--image", WEB_IMAGE, "--schedule", "* * * * *"];
    cluster.ok(&[&schedule[..], &["--", "/bin/true"]].concat()).await?;
    let mut busy = shell("main", "while true; do true; done");
    busy["resources"] = json!({"requests": {"cpu": "20m"}, "limits": {"cpu": "100m"}});
    cluster.apply(&manifests::deployment("busy", 1, json!({"containers": [busy]}))).await?;
    let autoscaler = "apiVersion: autoscaling/v2\nkind: HorizontalPodAutoscaler\nmetadata: {name: busy}\n\
        spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: busy}, minReplicas: 1, \
        maxReplicas: 3, metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, \
        averageUtilization: 50}}}]}\n";
    cluster.apply(autoscaler).await?;
    let patience = Duration::from_secs(120);
    cluster
        .wait_within("it is scaled by what its pods use", patience, async || {
            let told = cluster.json(&["get", "hpa/busy"]).await?;
            ensure!(told["status"]["desiredReplicas"] == 3, "{:#}", told["status"]);
            Ok(())
        })
        .await?;
    cluster.wait_pods_ready("app=busy", 3).await?;
    cluster
        .wait_within("the schedule has fired, and the job has run", patience, async || {
            let jobs = cluster.json(&["get", "jobs"]).await?;
            let items = jobs["items"].as_array().context("no items")?;
            let of_tick = |job: &&serde_json::Value| {
                job["metadata"]["ownerReferences"][0]["name"] == "tick"
                    && job["status"]["succeeded"] == 1
            };
            items.iter().find(of_tick).context("no job has run")?;
            Ok(())
        })
        .await?;
    let all = ["delete", "cronjob/tick", "hpa/busy", "deployment/busy"];
    cluster.ok(&all).await.map(drop)
}

async fn pods_move_to_a_node_that_returned(cluster: &TestCluster) -> Result<()> {
    cluster.apply(&manifests::deployment("even", 4, json!({}))).await?;
    cluster.wait_pods_ready("app=even", 4).await?;
    let budget = "apiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: {name: even}\nspec: \
                  {minAvailable: 3, selector: {matchLabels: {app: even}}}\n";
    cluster.apply(budget).await?;
    cluster.kill_node("n2").await?;
    cluster
        .wait("all run on the node that is left", async || {
            let pods = cluster.pods("app=even").await?;
            let there = pods.iter().filter(|pod| is_serving(pod) && node_of(pod) == "n1").count();
            ensure!(there == 4, "{there}");
            Ok(())
        })
        .await?;
    cluster.heal().await?;
    // The node has to be ready for half a minute first.
    let patience = Duration::from_secs(180);
    let mut fewest = 4;
    cluster
        .wait_within("two have moved", patience, async || {
            let pods = cluster.pods("app=even").await?;
            let serving: Vec<_> = pods.iter().filter(|pod| is_serving(pod)).collect();
            fewest = fewest.min(serving.len());
            let there = serving.iter().filter(|pod| node_of(pod) == "n2").count();
            ensure!(there == 2 && serving.len() == 4, "{there} of {} on n2", serving.len());
            Ok(())
        })
        .await?;
    ensure!(fewest >= 3, "more than one has moved at a time: {fewest} were left");
    let events = cluster.json(&["get", "events"]).await?;
    let items = events["items"].as_array().context("no items")?;
    ensure!(items.iter().any(|event| event["reason"] == "Rebalanced"), "nobody says so");
    cluster.ok(&["delete", "deployment/even", "pdb/even"]).await.map(drop)
}
