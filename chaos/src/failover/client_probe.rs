//! Client probe for the failover benchmark: writers that set no timeouts of their own, so the client
//! library or the local API load balancer has to notice that a master has failed.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::ConfigMap;
use parking_lot::Mutex;
use quorate_client::{Client, ClientOptions, PatchOptions, PatchType};
use quorate_objects::Typed;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::WAIT_TIMEOUT;
use crate::history::{Clock, Nanos};
use crate::objects::ensure_created;
use crate::target::Target;

/// Interval between the writes of one writer.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
/// Names of the series.
const LIBRARY: &str = "client library write";
const LOAD_BALANCER: &str = "load balancer write";

/// When each acknowledged write was sent, and when it was acknowledged.
type Acknowledged = Arc<Mutex<Vec<(Nanos, Nanos)>>>;

/// For each of the two paths, one writer per master. They stop when this is dropped.
#[derive(Debug, Default)]
pub(super) struct ClientProbe {
    library: Vec<Acknowledged>,
    load_balancer: Vec<Acknowledged>,
    tasks: JoinSet<()>,
}

impl ClientProbe {
    /// Returns once all writers are connected. Start a new one for each failover: the writers of the
    /// previous one have moved to the masters that survived.
    pub(super) async fn start(target: &Target, clock: Clock) -> Result<Self> {
        let mut file = target.cluster().file()?;
        let endpoint = file.endpoint.clone().context("the cluster has no API load balancer")?;
        let mut probe = Self::default();
        for _ in 0..file.masters.len() {
            file.masters.rotate_left(1);
            let direct = Client::from_cluster_file(&file, ClientOptions::default())?;
            let writer = probe.spawn(direct, clock).await?;
            probe.library.push(writer);
            // It passes consecutive connections to different masters.
            let balanced = Client::new(vec![endpoint.url.clone()], ClientOptions::default())?;
            let writer = probe.spawn(balanced, clock).await?;
            probe.load_balancer.push(writer);
        }
        Ok(probe)
    }

    async fn spawn(&mut self, client: Client, clock: Clock) -> Result<Acknowledged> {
        let name = format!("failover-{}", self.tasks.len());
        let metadata = json!({"name": name, "namespace": "default"});
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": ""}});
        ensure_created(&client, "a writer's ConfigMap", WAIT_TIMEOUT, &map).await?;
        let acknowledged = Acknowledged::default();
        // Task "client writer": failed writes are what is measured.
        self.tasks.spawn(write(client, name, clock, Arc::clone(&acknowledged)));
        Ok(acknowledged)
    }

    /// For each path, the time until its slowest writer had a write acknowledged that it sent after
    /// `moment`; `None` until all have.
    pub(super) fn seen(&self, moment: Nanos) -> Option<[(&'static str, Nanos); 2]> {
        let slowest = |writers: &[Acknowledged]| {
            writers.iter().try_fold(0, |slowest: Nanos, writer| {
                let writes = writer.lock();
                let (_, ended) = writes.iter().find(|(sent, _)| *sent >= moment)?;
                Some(slowest.max(ended - moment))
            })
        };
        Some([(LIBRARY, slowest(&self.library)?), (LOAD_BALANCER, slowest(&self.load_balancer)?)])
    }
}

/// Uses JSON patches, which the library never repeats once they are sent.
async fn write(client: Client, name: String, clock: Clock, acknowledged: Acknowledged) {
    let (kind, options) = (<ConfigMap as Typed>::kind(), PatchOptions::default());
    loop {
        let sent = clock.now();
        let patch = json!([{"op": "replace", "path": "/data/value", "value": sent.to_string()}]);
        if client.patch(kind, "default", &name, PatchType::Json, &patch, &options).await.is_ok() {
            acknowledged.lock().push((sent, clock.now()));
        }
        sleep(WRITE_INTERVAL).await;
    }
}
