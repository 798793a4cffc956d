//! The checks of what lies between Ingresses and their pods. Every master runs them, so their
//! findings outlast a failover.

mod ports;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use quorate_objects::Typed;
use quorate_registry::{Cache, Registry};
use tokio::time::sleep;

use self::ports::Ports;
pub use self::ports::{Backend, PortCheck};
use self::watches::Controllers;
pub use self::watches::{Watch, Watches};
use crate::rounds::Monitor;

const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub async fn run(
    monitor: Arc<Monitor>,
    registry: Registry,
    watches: Arc<Watches>,
    check: impl PortCheck,
) {
    let (mut ports, mut controllers) = (Ports::default(), Controllers::default());
    loop {
        sleep(INTERVAL).await;
        let report = monitor.latest();
        let masters = report.is_current.then_some(report.verdict.masters.len());
        let mut findings = Box::pin(controllers.check(&registry, &watches, masters)).await;
        findings.extend(Box::pin(ports.check(&registry, &check)).await);
        monitor.set_own_findings("ingress", findings);
    }
}

/// The monitor's rounds report an object that cannot be decoded.
fn get<T: Typed>(cache: &Cache, namespace: &str, name: &str) -> Option<Arc<T>> {
    cache.get(T::kind(), namespace, name)?.typed().ok()
}

#[cfg(test)]
#[path = "ingress_test.rs"]
mod tests;
