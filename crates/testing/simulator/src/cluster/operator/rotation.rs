//! Rotation of the encryption key and of the CA. The masters do the work; the operator updates only
//! its own certificate, and the files with which it installs further machines.

use anyhow::{Context as _, Result, ensure};
use quorate_client::WriteOptions;
use quorate_objects::Typed as _;
use quorate_objects::own::operation::{CLUSTER_NAMESPACE, Operation, Phase, Work};
use quorate_pki::{CertificateAuthority, Tls};

use super::repeat;
use crate::cluster::{Cluster, KEY_FILE, programs};
use crate::world::trace;

/// Runs an operation, and another one whenever a fault has undone it.
async fn run(cluster: &Cluster, work: Work) -> Result<()> {
    let (client, what) = (cluster.client(0)?, format!("{work:?} succeeds"));
    let mut operation = Operation::new(CLUSTER_NAMESPACE, work);
    let succeeded = async || {
        let name = operation.metadata.name.get_or_insert_with(|| rand::random::<u64>().to_string());
        let status = match client.get_as::<Operation>(CLUSTER_NAMESPACE, name).await {
            Err(error) if error.is_not_found() => {
                client.create(&operation.to_value()?, &WriteOptions::default()).await?;
                operation.status.clone()
            }
            found => found?.status,
        };
        operation.metadata.name.take_if(|_| status.phase == Phase::Failed);
        ensure!(status.phase == Phase::Succeeded, "{status:?}");
        Ok(())
    };
    Box::pin(repeat(&what, succeeded)).await?;
    trace::event("operator", &what);
    Ok(())
}

pub(super) async fn rotate_key(cluster: &Cluster) -> Result<()> {
    // An upgraded cluster starts without encryption.
    run(cluster, Work::EnableEncryption).await?;
    run(cluster, Work::RotateEncryptionKey).await?;
    let pki = cluster.masters().first().context("no master")?.directory().join(programs::PKI);
    cluster.keys.replace(std::fs::read_to_string(pki.join(KEY_FILE))?);
    Ok(())
}

pub(super) async fn rotate_ca(cluster: &Cluster) -> Result<()> {
    let client = cluster.client(0)?;
    run(cluster, Work::RotateCA).await?;
    let next =
        repeat("the next CA is exported", async || Ok(client.export_next_ca().await?)).await?;
    let (key, request) = quorate_pki::request()?;
    let issued =
        repeat("admin.crt is reissued", async || Ok(client.reissue(request.clone()).await?))
            .await?;
    cluster.set_admin(&Tls { ca: issued.bundle, cert: issued.certificate, key })?;
    run(cluster, Work::FinishCARotation { force: None }).await?;
    let status = repeat("a master reports its CAs", async || Ok(client.ca_status().await?)).await?;
    let ca = status.trust.unwrap_or_default().bundle;
    ensure!(ca.trim() == next.certificate.trim(), "the old CA is still trusted");
    cluster.set_admin(&Tls { ca, ..Tls::clone(&cluster.admin.current()) })?;
    cluster.authority.replace(CertificateAuthority::from_pem(next.certificate, &next.key)?);
    Ok(())
}
