//! Service scale benchmark: connection latency with few and with many Services, and the delay of
//! one endpoint change among many.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_client::ListOptions;
use quorate_objects::kinds;
use quorate_tools::report::{Report, Row, Target};
use serde_json::json;

use super::comparison::Comparison;
use super::testbed::{GREETER, Testbed};
use super::traffic::{self, IO_TIMEOUT};

const FEW_SERVICES: usize = 10;
const CONCURRENT_CREATES: usize = 16;
/// Timeout for a node to program all Services.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(300);
/// Length of one path's turn in a round.
const SAMPLE_TIME: Duration = Duration::from_millis(100);
/// Pause before an endpoint change, so that it does not queue behind the previous one.
const CHANGE_INTERVAL: Duration = Duration::from_millis(300);
const MAX_LATENCY_RATIO: f64 = 1.2;
const MAX_CHANGE_MILLIS: f64 = 100.0;

/// Adds the rows for a cluster with `many` Services.
pub async fn measure(
    testbed: &Testbed,
    many: usize,
    rounds: usize,
    report: &mut Report,
) -> Result<()> {
    let mut services = Services { testbed, addresses: Vec::new() };
    services.grow_to(FEW_SERVICES).await?;
    let before = services.latency(rounds).await?;
    services.grow_to(many).await?;
    let after = services.latency(rounds).await?;
    report.rows.push(Row {
        measure: format!("Connection latency, {many} Services relative to {FEW_SERVICES}"),
        value: after.ratio() / before.ratio(),
        unit: "x",
        detail: format!(
            "{}; with {FEW_SERVICES}: {}",
            after.describe("µs", 1),
            before.describe("µs", 1)
        ),
        target: Target::AtMost(MAX_LATENCY_RATIO),
        samples: json!({"few": before.to_json(), "many": after.to_json()}),
    });
    let delays = services.change_endpoints(rounds).await?;
    let measure = format!("Endpoint change takes effect, {many} Services");
    report.rows.push(Row::of_delays(measure, delays, " ms", MAX_CHANGE_MILLIS));
    Ok(())
}

/// The Services of this benchmark. They start with the local server as their endpoint.
struct Services<'a> {
    testbed: &'a Testbed,
    /// In the order of their names; not empty after `grow_to`.
    addresses: Vec<SocketAddr>,
}

fn name(index: usize) -> String {
    format!("scale-{index}")
}

impl Services<'_> {
    /// Creates Services until the cluster has `total`, and waits until both nodes serve them all.
    async fn grow_to(&mut self, total: usize) -> Result<()> {
        let testbed = self.testbed;
        let present = testbed.api.list(&kinds::SERVICE, &ListOptions::default()).await?.items.len();
        ensure!(
            present < total,
            "the cluster already has {present} Services, expected under {total}"
        );
        let endpoint = testbed.local.address(GREETER.service);
        let first = self.addresses.len();
        let created: Vec<SocketAddr> = stream::iter(first..first + total - present)
            .map(|index| async move { testbed.create_service(&name(index), endpoint).await })
            .buffered(CONCURRENT_CREATES)
            .try_collect()
            .await?;
        self.addresses.extend(created);
        for pod in [testbed.client, testbed.remote] {
            let all_answer = async || {
                let addresses = self.addresses.clone();
                // Newest first, so that a node that is behind is noticed at once.
                let greet_all = move || {
                    let mut newest_first = addresses.into_iter().rev();
                    newest_first
                        .try_for_each(|address| traffic::greet(address, IO_TIMEOUT).map(drop))
                };
                pod.namespace.run(greet_all).await
            };
            testbed
                .cluster
                .wait_within("every Service answers", PROGRAM_TIMEOUT, all_answer)
                .await?;
        }
        Ok(())
    }

    /// Each round uses another Service, evenly spread, in case a rule's position matters.
    async fn latency(&self, rounds: usize) -> Result<Comparison> {
        let spread = (0..rounds).map(|round| self.addresses[round * self.addresses.len() / rounds]);
        let services: Vec<SocketAddr> = spread.collect();
        let direct = self.testbed.local.address(GREETER.direct);
        let sample = |address: SocketAddr| traffic::latency(address, SAMPLE_TIME);
        self.testbed.client.namespace.run(move || Comparison::run(direct, &services, sample)).await
    }

    /// Moves one Service back and forth between the servers. Returns the milliseconds from each
    /// acknowledged write to the new endpoint's first answer.
    async fn change_endpoints(&self, changes: usize) -> Result<Vec<f64>> {
        let Testbed { client, local, remote, .. } = *self.testbed;
        let index = self.addresses.len() / 2;
        let address = self.addresses[index];
        let mut delays = Vec::new();
        for server in [remote, local].into_iter().cycle().take(changes) {
            tokio::time::sleep(CHANGE_INTERVAL).await;
            self.testbed.set_endpoint(&name(index), server.address(GREETER.service)).await?;
            let written = Instant::now();
            let answered =
                client.namespace.run(move || traffic::poll(address, Some(server.id), 1)).await?;
            delays.push(answered.duration_since(written).as_secs_f64() * 1e3);
        }
        Ok(delays)
    }
}
