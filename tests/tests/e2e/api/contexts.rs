//! End-to-end test of contexts, in a state directory of its own.

use anyhow::{Context as _, Result};
use quorate_testkit::process::{has, run};
use quorate_testkit::{Options, TestCluster};

#[tokio::test(flavor = "multi_thread")]
async fn context_selects_the_cluster() -> Result<()> {
    let cluster =
        TestCluster::start(Options { masters: 1, nodes: 0, ..Options::default() }).await?;
    let home = tempfile::tempdir()?;
    let state = [("XDG_STATE_HOME", home.path().as_os_str())];
    let binary = cluster.binary().to_str().context("not UTF-8")?;
    let dir = cluster.dir().to_str().context("not UTF-8")?;
    let quorate = async |variables: &[&str], args: &[&str]| {
        let line = [&["-u", "QUORATE_CLUSTER"][..], variables, &[binary][..], args].concat();
        run("env", &line, &state, None).await
    };
    let (get, variable) = (["get", "namespaces"], ["QUORATE_CLUSTER=/nonexistent"]);
    quorate(&[], &["context", "import", "prod", dir]).await?.ok()?;
    quorate(&[], &["context", "use", "prod"]).await?.ok()?;
    has(&quorate(&[], &["down"]).await?.stderr, &["nothing to stop"])?;
    quorate(&[], &["down", "--context", "prod"]).await?.fails_with(&["remove --context"])?;
    let shutdown = ["shutdown", "--cancel", "--context", "prod"];
    quorate(&[], &shutdown).await?.fails_with(&["remove --context"])?;
    let import = ["context", "import", "other", "/nonexistent"];
    quorate(&[], &import).await?.fails_with(&["user add --output-dir"])?;
    let alice = home.path().join("alice").display().to_string();
    quorate(&[], &["user", "add", "alice", "--role", "view", "--output-dir", &alice])
        .await?
        .ok()?;
    let import = ["context", "import", "prod", &alice];
    quorate(&[], &import).await?.fails_with(&["choose another name for alice"])?;
    quorate(&[], &["context", "import", "prod", dir]).await?.ok()?;
    has(&quorate(&[], &get).await?.ok()?, &["kube-system"])?;

    quorate(&variable, &get).await?.fails_with(&["QUORATE_CLUSTER is /nonexistent"])?;
    quorate(&variable, &["get", "namespaces", "--context", "prod"]).await?.ok()?;
    let both = ["get", "namespaces", "--context", "prod", "--cluster", dir];
    quorate(&[], &both).await?.fails_with(&["use one"])?;

    // As after `quorate up`: there is a cluster to fall back to.
    std::fs::write(home.path().join("quorate/current"), dir)?;
    quorate(&[], &["context", "rm", "prod"]).await?.fails_with(&["--force"])?;
    quorate(&[], &["context", "rm", "prod", "--force"]).await?.ok()?;
    quorate(&[], &get).await?.fails_with(&["\"prod\" does not exist"])?;
    quorate(&[], &["context", "use", "default"]).await?.ok()?;
    has(&quorate(&[], &get).await?.ok()?, &["kube-system"])
}
