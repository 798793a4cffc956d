//! Rotation of the CA, with the calls of `quorate ca rotate` and `quorate ca finish`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_client::Client;
use quorate_client::v1::{self, CaPhase};
use quorate_pki::{CertificateAuthority, Tls};

use super::repeat;
use crate::cluster::{Cluster, node_name};
use crate::world::trace;

/// How long `quorate ca finish` lets connections move before the old CA is dropped.
const RECONNECT_TIME: Duration = Duration::from_secs(3);

pub(super) async fn rotate(cluster: &Cluster) -> Result<()> {
    let any = cluster.client(0)?;
    let masters = cluster.masters();
    let masters: Vec<_> = masters.iter().map(|it| cluster.client_of(it)).collect::<Result<_>>()?;
    let authority = CertificateAuthority::new()?;
    let next = v1::NextCa { certificate: authority.certificate().to_owned(), key: authority.key() };
    for master in &masters {
        repeat("the next CA is installed", async || {
            Ok(master.install_next_ca(next.clone()).await?)
        })
        .await?;
    }
    let enter = async |phase| enter(phase, &next.certificate, &any, &masters).await;

    let ca = enter(CaPhase::Trusting).await?;
    cluster.set_admin(&Tls { ca, ..Tls::clone(&cluster.admin.current()) })?;

    enter(CaPhase::Issuing).await?;
    let (key, request) = quorate_pki::request()?;
    let issued =
        repeat("admin.crt is reissued", async || Ok(any.reissue(request.clone()).await?)).await?;
    cluster.set_admin(&Tls { ca: issued.bundle, cert: issued.certificate, key })?;
    for node in &cluster.nodes {
        let what = format!("{} connects with a new certificate", node.name);
        repeat(&what, async || is_renewed(&node_name(node), &masters).await).await?;
    }

    enter(CaPhase::Serving).await?;
    tokio::time::sleep(RECONNECT_TIME).await;
    enter(CaPhase::Retiring).await?;
    let ca = enter(CaPhase::Stable).await?;
    ensure!(ca.trim() == next.certificate.trim(), "the old CA is still trusted");
    cluster.set_admin(&Tls { ca, ..Tls::clone(&cluster.admin.current()) })?;
    cluster.authority.replace(authority);
    Ok(())
}

/// Starts a phase, waits until each master has completed it, and returns the CAs that they trust.
async fn enter(phase: CaPhase, next: &str, any: &Client, masters: &[Client]) -> Result<String> {
    let what = format!("the CA rotation is in phase {phase:?}");
    repeat(&what, async || Ok(any.advance_ca_rotation(phase, next).await?)).await?;
    let mut trust = None;
    for master in masters {
        let completed = async || {
            let status = master.ca_status().await?;
            ensure!(status.phase() == phase, "a master is in phase {:?}", status.phase());
            ensure!(status.pending.is_empty(), "{}", status.pending.join("; "));
            Ok(status.trust)
        };
        trust = repeat(&what, completed).await?;
    }
    trace::event("operator", &what);
    Ok(trust.context("no master has reported its CAs")?.bundle)
}

async fn is_renewed(node: &str, masters: &[Client]) -> Result<()> {
    let mut renewed = Vec::new();
    for master in masters {
        renewed.extend(master.ca_status().await.into_iter().flat_map(|it| it.renewed_nodes));
    }
    ensure!(renewed.iter().any(|name| name == node), "only {renewed:?} do");
    Ok(())
}
