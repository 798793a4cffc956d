//! End-to-end tests of pod traffic between machines; each has its own network namespace and Docker daemon.

use std::sync::Arc;

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, ensure};
use quorate_objects::pod;
use quorate_testkit::TestCluster;
use quorate_testkit::image::WEB_IMAGE;

pub(super) fn cases() -> Vec<Case> {
    cases![pods_and_services_reach_each_other_across_machines]
}

/// Bytes of a file that takes many packets of the largest size.
const FILE: usize = 4 << 20;

/// Says who calls, and has a file.
const SERVER: &str = "mkdir -p /srv/cgi-bin && printf '#!/bin/sh\\necho\\necho $REMOTE_ADDR\\n' \
                      >/srv/cgi-bin/who && chmod +x /srv/cgi-bin/who && dd if=/dev/zero of=/srv/file \
                      bs=1M count=4 && exec busybox httpd -f -p 8080 -h /srv";

fn pod_on(node: &str, name: &str, script: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{app: {name}}}}}\nspec:\n  \
         nodeSelector: {{kubernetes.io/hostname: {node}}}\n  terminationGracePeriodSeconds: 0\n  \
         containers:\n  - name: main\n    image: '{WEB_IMAGE}'\n    command: [/bin/sh, -c, \
         {script:?}]\n"
    )
}

async fn address(cluster: &TestCluster, name: &str) -> Result<String> {
    let pods = cluster.wait_pods_ready(&format!("app={name}"), 1).await?;
    let address = pods.first().and_then(|found| pod::pod_ip(found).map(str::to_owned));
    address.with_context(|| format!("{name} has no address"))
}

async fn pods_and_services_reach_each_other_across_machines(
    cluster: Arc<TestCluster>,
) -> Result<()> {
    cluster.build_web_image(WEB_IMAGE).await?;
    let service = "apiVersion: v1\nkind: Service\nmetadata: {name: server}\nspec: {selector: {app: \
                   server}, ports: [{port: 80, targetPort: 8080}]}\n";
    let manifest =
        [service, &pod_on("n1", "server", SERVER), &pod_on("n2", "client", "exec sleep 1000000")];
    cluster.apply(&manifest.concat()).await?;
    let (server, client) = (address(&cluster, "server").await?, address(&cluster, "client").await?);
    let fetch = async |url: &str| {
        // Not `wget -T`: with it, Debian's static busybox ends in a segmentation fault.
        let args =
            ["exec", "client", "--", "busybox", "timeout", "5", "wget", "-q", "-O", "-", url];
        cluster.quorate(&args).await?.ok()
    };
    let caller = format!("http://{server}:8080/cgi-bin/who");
    cluster
        .wait("a pod reaches one on another machine, which sees its address", async || {
            let seen = fetch(&caller).await?;
            // As httpd writes it: `[::ffff:ADDRESS]`.
            ensure!(seen.contains(&format!(":{client}]")), "{seen:?} instead of {client}");
            Ok(())
        })
        .await?;
    let file = fetch(&format!("http://{server}:8080/file")).await?;
    ensure!(file.len() == FILE, "{} bytes", file.len());
    cluster
        .wait("a service leads to another machine", async || {
            let file = fetch("http://server/file").await?;
            ensure!(file.len() == FILE, "{} bytes", file.len());
            Ok(())
        })
        .await?;

    // The kernel passes packets on, whoever else is there: the other node's agent is not needed.
    cluster.kill("n1").await?;
    let seen = fetch(&caller).await?;
    ensure!(seen.contains(&client), "{seen:?} without an agent");
    cluster.heal().await
}
