//! The client's side of a volume operation ([`quorate_objects::volume_access`]): its Lease, holder
//! pods, staging PVCs and holds. The leader removes all of them once the Lease is gone or stale.

use std::sync::OnceLock;
use std::time::Duration;

use quorate_client::{Client, DeleteOptions, Object, PatchOptions, PatchType, WriteOptions};
use quorate_objects::k8s_openapi::api::coordination::v1::Lease;
use quorate_objects::k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use quorate_objects::k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, OwnerReference};
use quorate_objects::volume_access::{
    self, ACCEPTED, HOLD, HOST_TOOLS, Holder, LEASE_PREFIX, LEASE_SECONDS, RSYNC, SWAP, Swap,
};
use quorate_objects::{Kind, kinds, pod, storage, time};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::error::{CliError, Result};
use crate::json::text;

pub const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RENEW_INTERVAL: Duration = Duration::from_secs(LEASE_SECONDS / 6);
/// How long the leader may take to accept the Lease.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a step of the leader or an agent may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// How often a write is tried that others may conflict with.
const MAX_ATTEMPTS: usize = 5;
/// Leaves room for a suffix in a name.
const MAX_NAME_PREFIX: usize = 200;

/// An operation on PVCs of one namespace.
pub struct Operation {
    pub client: Client,
    pub namespace: String,
    name: String,
    /// A reference to the Lease, once it exists.
    owner: OnceLock<OwnerReference>,
}

fn random_name(prefix: &str) -> String {
    prefix.chars().chain(uuid::Uuid::new_v4().simple().to_string().chars().take(8)).collect()
}

impl Operation {
    /// Chooses its name. Nothing is written yet.
    pub fn new(client: &Client, namespace: &str) -> Self {
        let (client, namespace) = (client.clone(), namespace.to_owned());
        Self { client, namespace, name: random_name(LEASE_PREFIX), owner: OnceLock::new() }
    }

    /// Creates the Lease, and waits until the leader watches over it.
    pub async fn begin(&self) -> Result<()> {
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": self.name, "namespace": self.namespace},
            "spec": {"holderIdentity": "quorate volume move", "leaseDurationSeconds": LEASE_SECONDS},
        });
        let lease: Lease = self.client.create(&lease, &WriteOptions::default()).await?.typed()?;
        let owner = pod::controller_reference(&lease);
        // Without `controller`, nothing takes the holder pods for replicas that would be replaced.
        self.owner.get_or_init(|| OwnerReference {
            controller: None,
            block_owner_deletion: None,
            ..owner
        });
        let deadline = Instant::now() + ACCEPT_TIMEOUT;
        while Instant::now() < deadline {
            let lease = self.client.get(&kinds::LEASE, &self.namespace, &self.name).await?;
            if lease.value["metadata"]["annotations"][ACCEPTED].is_string() {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(CliError::local("the leader did not accept the move; upgrade all masters first"))
    }

    /// Renews the Lease. Returns only when that is gone.
    pub async fn keep_alive(&self) -> CliError {
        loop {
            sleep(RENEW_INTERVAL).await;
            let renewal = json!({"spec": {"renewTime": MicroTime(time::timestamp())}});
            let renewed = self.patch(&kinds::LEASE, &self.name, &renewal, 0).await;
            if renewed.is_err_and(|error| error.is_not_found()) {
                return CliError::local(format!(
                    "the leader has ended the move: its Lease was deleted, or not renewed for \
                     {LEASE_SECONDS} s"
                ));
            }
        }
    }

    /// Creates an empty PVC like `claim` on `node`, and returns it once it is bound.
    pub async fn stage(
        &self,
        claim: &PersistentVolumeClaim,
        node: &str,
    ) -> Result<PersistentVolumeClaim> {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let prefix: String = name.chars().take(MAX_NAME_PREFIX).collect();
        let name = random_name(&format!("{}-move-", prefix.trim_end_matches('.')));
        let mut staging = volume_access::staging_claim(claim, &name, &self.name, Some(node));
        staging.metadata.owner_references = Some(self.owner.get().cloned().into_iter().collect());
        self.client.create(&serde_json::to_value(&staging)?, &WriteOptions::default()).await?;
        let deadline = Instant::now() + STEP_TIMEOUT;
        while Instant::now() < deadline {
            let staging = self.client.get_as(&self.namespace, &name).await?;
            if storage::volume_of(&staging).is_some() {
                return Ok(staging);
            }
            sleep(POLL_INTERVAL).await;
        }
        Err(CliError::local(format!(
            "no volume was provisioned for the PVC {name}; see its Events"
        )))
    }

    /// Starts a holder pod with rsync, and returns its name once it runs.
    pub async fn start_holder(&self, claim: &str, node: &str, read_only: bool) -> Result<String> {
        let name = random_name("volume-move-");
        let mut holder = volume_access::holder_pod(&Holder {
            namespace: &self.namespace,
            name: &name,
            claim,
            operation: &self.name,
            node: Some(node),
            read_only,
        });
        holder.metadata.annotations = Some([(HOST_TOOLS.to_owned(), RSYNC.to_owned())].into());
        holder.metadata.owner_references = Some(self.owner.get().cloned().into_iter().collect());
        let failed = |why: &str| {
            CliError::local(format!("failed to mount the PVC {claim} on node {node}: {why}"))
        };
        let holder = serde_json::to_value(&holder)?;
        let created = self.client.create(&holder, &WriteOptions::default()).await;
        created.map_err(|error| {
            if error.message.contains("violates PodSecurity") {
                return failed(&format!(
                    "rsync must run as root to keep the files' owners; label the namespace {} with \
                     pod-security.kubernetes.io/enforce=baseline for the move",
                    self.namespace
                ));
            }
            failed(&error.message)
        })?;
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let holder = self.client.get(&kinds::POD, &self.namespace, &name).await?;
            let state = &holder.value["status"]["containerStatuses"][0]["state"];
            if state["running"].is_object() {
                return Ok(name);
            }
            let is_stuck = !matches!(text(state, "/waiting/reason"), "" | "ContainerCreating");
            if is_stuck || pod::is_terminal(&holder.typed()?) || Instant::now() >= deadline {
                let messages = [
                    &state["waiting"]["message"],
                    &state["terminated"]["message"],
                    &holder.value["status"]["message"],
                ];
                let message = messages.into_iter().find_map(Value::as_str);
                return Err(failed(message.unwrap_or("its holder pod did not start")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Deletes a holder pod, and waits until its processes have ended.
    pub async fn remove_holder(&self, name: &str) -> Result<()> {
        let options = DeleteOptions::default();
        match self.client.delete(&kinds::POD, &self.namespace, name, &options).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => self.wait_until_gone(&kinds::POD, name).await,
        }
    }

    /// Keeps new pods off a PVC that still has the PV `volume`.
    pub async fn hold(&self, name: &str, volume: &str) -> Result<()> {
        let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
        let hold = json!({"metadata": {"annotations": {HOLD: self.name}}});
        for _ in 0..MAX_ATTEMPTS {
            let object = self.client.get(kind, &self.namespace, name).await?;
            let claim = object.typed()?;
            let is_free = volume_access::hold_of(&claim).is_none_or(|hold| hold == self.name);
            if !is_free || storage::volume_of(&claim) != Some(volume) {
                break;
            }
            match self.patch(kind, name, &hold, object.revision).await {
                Err(error) if error.is("Conflict") => {}
                result => return result,
            }
        }
        Err(CliError::local(format!("another command is moving or restoring the PVC {name}")))
    }

    /// Evicts or deletes a pod.
    pub async fn stop(&self, object: &Pod, evict: bool, dry_run: bool) -> Result<()> {
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let uid = object.metadata.uid.clone().unwrap_or_default();
        // Without a grace period, the pod would be gone before its containers have stopped.
        let own = object.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
        let grace_seconds = (own == Some(0)).then_some(1);
        let options =
            DeleteOptions { uid, grace_seconds, evict, dry_run, ..DeleteOptions::default() };
        match self.client.delete(&kinds::POD, &self.namespace, name, &options).await {
            Err(error) if error.reason == "TooManyRequests" => Err(CliError::local(format!(
                "cannot stop pod {name}: {}; `quorate volume move --disable-eviction` ignores \
                 PodDisruptionBudgets",
                error.message.trim_end_matches('.')
            ))),
            Err(error) if !error.is_not_found() && !error.is_conflict() => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Hands the rest to the leader, in one write.
    pub async fn commit(&self, swaps: &[Swap]) -> Result<()> {
        let commit = json!({"metadata": {"annotations": {SWAP: serde_json::to_string(swaps)?}}});
        self.patch(&kinds::LEASE, &self.name, &commit, 0).await
    }

    /// Abandons the operation unless it is committed. Returns whether the leader has work left.
    pub async fn end(&self) -> Result<bool> {
        for _ in 0..MAX_ATTEMPTS {
            let Some(lease) = self.find(&kinds::LEASE, &self.name).await? else { return Ok(false) };
            if lease.value["metadata"]["annotations"][SWAP].is_string() {
                return Ok(true);
            }
            // The precondition protects a commit that is still in flight.
            let options = DeleteOptions { revision: lease.revision, ..DeleteOptions::default() };
            match self.client.delete(&kinds::LEASE, &self.namespace, &self.name, &options).await {
                Err(error) if error.is_conflict() => {}
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => return Ok(false),
            }
        }
        Err(CliError::local(format!("the Lease {} keeps changing", self.name)))
    }

    /// Waits until the leader has finished a committed operation.
    pub async fn finished(&self) -> Result<()> {
        self.wait_until_gone(&kinds::LEASE, &self.name).await.map_err(|error| {
            let error = error.message();
            CliError::local(format!("{error}; the leader goes on, see the PVC's Events"))
        })
    }

    async fn wait_until_gone(&self, kind: &Kind, name: &str) -> Result<()> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        while self.find(kind, name).await?.is_some() {
            if Instant::now() >= deadline {
                return Err(CliError::local(format!("timed out waiting for {} {name}", kind.kind)));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn find(&self, kind: &Kind, name: &str) -> Result<Option<Object>> {
        match self.client.get(kind, &self.namespace, name).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// A `revision` of 0 is no precondition.
    async fn patch(&self, kind: &Kind, name: &str, patch: &Value, revision: u64) -> Result<()> {
        let options = PatchOptions { revision, ..PatchOptions::default() };
        self.client.patch(kind, &self.namespace, name, PatchType::Merge, patch, &options).await?;
        Ok(())
    }
}
