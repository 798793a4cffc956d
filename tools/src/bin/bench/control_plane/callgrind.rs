//! The masters' instructions per pod, from the first pod's creation until all run.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, anyhow};
use quorate_tools::callgrind::{Counter, WARM_UP_TIMEOUT};

use super::interface::{ControlPlane as _, Stage};
use super::quorate::Quorate;
use super::{Args, Record, load};

/// Leaves the profiles in `dir`.
pub async fn measure(
    binary: &Path,
    dir: &Path,
    args: &Args,
    record: &mut Record<'_>,
) -> Result<()> {
    let (cluster, mut counter) = Counter::start(binary).await?;
    let (mut plane, pods) = (Quorate::new(cluster)?, args.pods.get());
    let profile = async {
        plane.add_nodes(args.nodes.get()).await?;
        counter.instrument().await?;
        load::warm_up(&plane, WARM_UP_TIMEOUT).await?;
        let work = async {
            let start = Instant::now();
            load::create_pods(&plane, pods, args.clients.get()).await?;
            load::wait_for_pods(&plane, Stage::Running, start).await
        };
        for (role, count) in counter.count(plane.leader().await?, dir, work).await? {
            let name = format!("instructions per running pod, {role}");
            record(&name, "million", count / pods as f64);
        }
        load::verify(&plane, pods).await
    };
    match Box::pin(profile).await {
        Ok(()) => Ok(()),
        Err(error) => Err(anyhow!("{error:#}\n{}", plane.logs().await)),
    }
}
