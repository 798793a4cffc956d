//! Data path benchmark: throughput and connection rate between pods, through a ClusterIP and
//! directly.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use quorate_tools::report::{Report, Row, Target};

use super::comparison::Comparison;
use super::testbed::{GREETER, Ports, SINK, Testbed};
use super::traffic;

/// Length of one path's turn in a round.
const SAMPLE_TIME: Duration = Duration::from_millis(200);
const MIN_RATIO: f64 = 0.9;

struct Load {
    name: &'static str,
    unit: &'static str,
    decimals: usize,
    ports: Ports,
    run: fn(SocketAddr, Duration) -> Result<f64>,
}

const LOADS: [Load; 2] = [
    Load { name: "Throughput", unit: "Gbit/s", decimals: 1, ports: SINK, run: traffic::throughput },
    Load {
        name: "New connections",
        unit: "per second",
        decimals: 0,
        ports: GREETER,
        run: traffic::connection_rate,
    },
];

/// Adds a row for each load, on one node and across nodes.
pub async fn measure(testbed: &Testbed, rounds: usize, report: &mut Report) -> Result<()> {
    let client = testbed.client.namespace;
    for Load { name, unit, decimals, ports, run } in LOADS {
        for (placement, server) in [("same node", testbed.local), ("across nodes", testbed.remote)]
        {
            let service_name = format!("path-{}-{}", server.id, ports.service);
            let service =
                testbed.create_service(&service_name, server.address(ports.service)).await?;
            let direct = server.address(ports.direct);
            // This also warms up both paths.
            for address in [direct, service] {
                let works = async || client.run(move || run(address, SAMPLE_TIME)).await;
                testbed.cluster.wait(&format!("{address} answers"), works).await?;
            }
            let services = vec![service; rounds];
            let sample = move |address: SocketAddr| run(address, SAMPLE_TIME);
            let samples = client.run(move || Comparison::run(direct, &services, sample)).await?;
            report.rows.push(Row {
                measure: format!("{name}, ClusterIP relative to direct, {placement}"),
                value: samples.ratio(),
                unit: "x",
                detail: samples.describe(unit, decimals),
                target: Target::AtLeast(MIN_RATIO),
                samples: samples.to_json(),
            });
        }
    }
    Ok(())
}
