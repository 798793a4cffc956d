//! Smoke tests: a cluster starts, reports its status, and serves objects through the CLI.

use std::process::Stdio;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use quorate_testkit::{TestCluster, http};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, BufReader};

pub(super) fn cases() -> Vec<Case> {
    cases![
        status_and_nodes,
        create_get_delete,
        apply_changes_only_what_the_file_says,
        labels_select,
        watch_sees_changes,
        every_master_answers_for_itself,
        the_web_page_works_while_a_master_dies,
    ]
}

fn map(name: &str, value: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, labels: {{set: basic}}}}\n\
         data: {{key: \"{value}\"}}\n"
    )
}

async fn status_and_nodes(cluster: &TestCluster) -> Result<()> {
    // Asked again when they differ: an election may come between two looks.
    cluster
        .wait("the status says who leads", async || {
            let leader = cluster.leader().await?;
            let status = cluster.ok(&["status"]).await?;
            ensure!(status.contains(&format!("\nLeader:    {leader} (term ")), "{status}");
            let json = cluster.json(&["status"]).await?;
            ensure!(json["leader"] == leader, "{leader}: {json}");
            Ok(())
        })
        .await?;
    let table = cluster.ok(&["get", "nodes", "-o", "wide"]).await?;
    for node in ["n1", "n2"] {
        let line = table.lines().find(|line| line.starts_with(node)).unwrap_or_default();
        ensure!(line.contains("Ready") && !line.contains("NotReady"), "{node}:\n{table}");
    }
    Ok(())
}

async fn create_get_delete(cluster: &TestCluster) -> Result<()> {
    let created =
        cluster.quorate_with(&["create", "-f", "-"], Some(&map("one", "1"))).await?.ok()?;
    ensure!(created.contains("configmap/one created"), "{created}");
    let again = cluster.quorate_with(&["create", "-f", "-"], Some(&map("one", "2"))).await?;
    again.fails_with(&["already exists"])?;
    let object = cluster.json(&["get", "configmap", "one"]).await?;
    ensure!(object["data"]["key"] == "1", "{object}");
    let table = cluster.ok(&["get", "configmaps"]).await?;
    ensure!(table.starts_with("NAME") && table.contains("\none "), "{table}");
    cluster.ok(&["wait", "cm/one", "--for=create", "--timeout=0"]).await?;
    cluster.ok(&["delete", "configmap", "one"]).await?;
    cluster.quorate(&["get", "configmap", "one"]).await?.fails_with(&["not found"])?;
    cluster.quorate(&["delete", "configmap", "one"]).await?.fails_with(&["not found"]).map(drop)
}

async fn apply_changes_only_what_the_file_says(cluster: &TestCluster) -> Result<()> {
    let both = format!("{}---\n{}", map("two", "a"), map("three", "b"));
    cluster.apply(&both).await?;
    let before = cluster.json(&["get", "cm", "three"]).await?;
    cluster.ok(&["label", "cm", "two", "kept=yes"]).await?;
    let changed = format!("{}---\n{}", map("two", "c"), map("three", "b"));
    let printed = cluster.apply(&changed).await?;
    ensure!(printed.contains("configured") && printed.contains("unchanged"), "{printed}");
    let two = cluster.json(&["get", "cm", "two"]).await?;
    ensure!(two["data"]["key"] == "c", "{two}");
    ensure!(two["metadata"]["labels"]["kept"] == "yes", "another writer's label is gone: {two}");
    let version = |object: &Value| object["metadata"]["resourceVersion"].clone();
    let three = cluster.json(&["get", "cm", "three"]).await?;
    ensure!(version(&three) == version(&before), "an unchanged object was written: {three}");
    Ok(())
}

async fn labels_select(cluster: &TestCluster) -> Result<()> {
    cluster.apply(&map("four", "d")).await?;
    cluster.ok(&["label", "cm", "four", "tier=back"]).await?;
    let list = cluster.json(&["get", "cm", "-l", "tier=back"]).await?;
    let names: Vec<_> = list["items"].as_array().into_iter().flatten().collect();
    ensure!(names.len() == 1 && names[0]["metadata"]["name"] == "four", "{list}");
    let all = cluster.json(&["get", "cm", "-A", "-l", "set=basic,tier notin (back)"]).await?;
    ensure!(all["items"].as_array().is_some_and(|items| !items.is_empty()), "{all}");
    ensure!(!all.to_string().contains("\"four\""), "{all}");
    let first = ["get", "cm", "-l", "tier=none", "-o", "jsonpath={.items[0].metadata.name}"];
    cluster.quorate(&first).await?.fails_with(&["array index out of bounds"]).map(drop)
}

async fn watch_sees_changes(cluster: &TestCluster) -> Result<()> {
    use quorate_client::WatchOptions;
    use quorate_objects::kinds::CONFIG_MAP;

    let client = cluster.client()?;
    let list = client.list(&CONFIG_MAP, &Default::default()).await?;
    let options = WatchOptions { revision: list.revision, ..WatchOptions::default() };
    let mut watch = client.watch(&CONFIG_MAP, options);
    cluster.apply(&map("five", "e")).await?;
    let event = tokio::time::timeout(quorate_testkit::cluster::WAIT_TIMEOUT, async {
        loop {
            let event = watch.next().await?;
            if format!("{event:?}").contains("\"five\"") {
                return anyhow::Ok(event);
            }
        }
    });
    event.await??;
    Ok(())
}

async fn every_master_answers_for_itself(cluster: &TestCluster) -> Result<()> {
    for master in cluster.file()?.masters {
        let status = cluster.status_of(&master.name).await?;
        ensure!(status.name == master.name && status.members.len() == 3, "{status:?}");
        ensure!(status.cluster_id == cluster.file()?.cluster_id, "{status:?}");
    }
    Ok(())
}

/// Through `quorate proxy`, as a browser has no certificate.
async fn the_web_page_works_while_a_master_dies(cluster: &TestCluster) -> Result<()> {
    const LIMIT: Duration = Duration::from_secs(10);
    let mut proxy = cluster.spawn(&["proxy", "--port", "0"], Stdio::null())?;
    let mut said = BufReader::new(proxy.stdout.take().context("stdout")?).lines();
    let first = said.next_line().await?.context("it says nothing")?;
    let address = first.rsplit(' ').next().context("no address")?.parse()?;
    let page = http::get(address, "/ui/", LIMIT).await?;
    ensure!(page.contains("app.js"), "{page}");
    let leader = cluster.leader().await?;
    cluster.kill(&leader).await?;
    cluster
        .wait("the page shows who is dead, and who leads", async || {
            let status: Value =
                serde_json::from_str(&http::get(address, "/ui/status", LIMIT).await?)?;
            let members = status["members"].as_array().context("members")?;
            let dead: Vec<_> = members.iter().filter(|one| one["answers"] == false).collect();
            let known = status["leader"].as_str().is_some_and(|now| now != leader);
            ensure!(known && dead.len() == 1 && dead[0]["name"] == leader.as_str(), "{status}");
            Ok(())
        })
        .await?;
    let nodes = http::get(address, "/api/v1/nodes", LIMIT).await?;
    ensure!(nodes.contains("n1"), "{nodes}");
    cluster.heal().await
}
