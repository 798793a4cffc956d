//! The test driver's provisioner, attacher and resizer. They make the same API writes as upstream's
//! sidecars, and call the backend where those call a driver's Controller service.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use quorate_client::{Client, DeleteOptions, ListOptions, PatchOptions, PatchType, WriteOptions};
use quorate_objects::Typed;
use serde_json::{Value, json};

use super::backend::Backend;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Sidecars {
    pub driver: String,
    pub client: Client,
    pub backend: Arc<Backend>,
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

impl Sidecars {
    pub(super) async fn run(self) {
        loop {
            if let Err(error) = Box::pin(self.reconcile()).await {
                eprintln!("sidecars of {}: {error:#}", self.driver);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn reconcile(&self) -> Result<()> {
        let volumes = self.list::<PersistentVolume>().await?;
        for claim in self.list::<PersistentVolumeClaim>().await? {
            let annotations = &claim["metadata"]["annotations"];
            if annotations["volume.kubernetes.io/storage-provisioner"] != self.driver {
                continue;
            }
            let name = format!("pvc-{}", text(&claim, "/metadata/uid"));
            match volumes.iter().find(|volume| volume["metadata"]["name"] == name) {
                Some(volume) => self.resize(&claim, volume).await?,
                None if annotations["volume.kubernetes.io/selected-node"].is_string() => {
                    self.provision(&claim, &name).await?;
                }
                None => {}
            }
        }
        let attachments = self.list::<VolumeAttachment>().await?;
        for attachment in attachments.iter().filter(|it| it["spec"]["attacher"] == self.driver) {
            self.attach_or_detach(attachment).await?;
        }
        for volume in volumes.iter().filter(|it| it["spec"]["csi"]["driver"] == self.driver) {
            let name = text(volume, "/metadata/name");
            let is_attached =
                attachments.iter().any(|it| it["spec"]["source"]["persistentVolumeName"] == name);
            if volume["status"]["phase"] == "Released" && !is_attached {
                self.backend.run(|state| state.delete(name))?;
                let options = DeleteOptions::default();
                self.client.delete(PersistentVolume::kind(), "", name, &options).await?;
            }
        }
        Ok(())
    }

    async fn provision(&self, claim: &Value, name: &str) -> Result<()> {
        let (metadata, spec) = (&claim["metadata"], &claim["spec"]);
        let size = text(spec, "/resources/requests/storage");
        let mebibytes: u64 = size.strip_suffix("Mi").context("the size is not in Mi")?.parse()?;
        let block = spec["volumeMode"] == "Block";
        self.backend.run(|state| state.create(name, mebibytes << 20, block))?;
        let secret = |name: &str| json!({"namespace": "kube-system", "name": name});
        let zone =
            json!({"key": format!("{}/zone", self.driver), "operator": "In", "values": ["a"]});
        let source = json!({
            "driver": self.driver, "volumeHandle": name, "fsType": (!block).then_some("tmpfs"),
            "volumeAttributes": {"tier": "fast"}, "nodeStageSecretRef": secret("stage"),
            "nodePublishSecretRef": secret("publish"), "nodeExpandSecretRef": secret("expand"),
        });
        let owner = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "name": metadata["name"],
            "namespace": metadata["namespace"], "uid": metadata["uid"],
        });
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": self.driver}},
            "spec": {
                "capacity": {"storage": size}, "accessModes": spec["accessModes"],
                "volumeMode": spec["volumeMode"], "storageClassName": spec["storageClassName"],
                "persistentVolumeReclaimPolicy": "Delete", "claimRef": owner, "csi": source,
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [zone]}]}},
            },
        });
        self.client.create(&volume, &WriteOptions::default()).await?;
        Ok(())
    }

    async fn resize(&self, claim: &Value, volume: &Value) -> Result<()> {
        let size = text(claim, "/spec/resources/requests/storage");
        if size == text(volume, "/spec/capacity/storage") {
            return Ok(());
        }
        let started = json!({"status": {
            "allocatedResources": {"storage": size},
            "allocatedResourceStatuses": {"storage": "ControllerResizeInProgress"},
            "conditions": [{"type": "Resizing", "status": "True"}],
        }});
        self.patch::<PersistentVolumeClaim>(claim, "status", started).await?;
        let grown = json!({"spec": {"capacity": {"storage": size}}});
        self.patch::<PersistentVolume>(volume, "", grown).await?;
        let pending = json!({"status": {
            "allocatedResourceStatuses": {"storage": "NodeResizePending"},
            "conditions": [{"type": "FileSystemResizePending", "status": "True"}],
        }});
        self.patch::<PersistentVolumeClaim>(claim, "status", pending).await
    }

    async fn attach_or_detach(&self, attachment: &Value) -> Result<()> {
        let id = text(attachment, "/spec/source/persistentVolumeName");
        let node = text(attachment, "/spec/nodeName");
        if attachment["metadata"]["deletionTimestamp"].is_string() {
            self.backend.run(|state| state.detach(id, node))?;
            let released = json!({"metadata": {"finalizers": null}});
            return self.patch::<VolumeAttachment>(attachment, "", released).await;
        }
        if attachment["status"]["attached"] == true {
            return Ok(());
        }
        let held = json!({"metadata": {"finalizers": ["external-attacher/test"]}});
        self.patch::<VolumeAttachment>(attachment, "", held).await?;
        self.backend.run(|state| state.attach(id, node))?;
        let status = json!({"status": {"attached": true, "attachmentMetadata": {"node": node}}});
        self.patch::<VolumeAttachment>(attachment, "status", status).await
    }

    async fn list<T: Typed>(&self) -> Result<Vec<Value>> {
        let objects: Vec<T> = self.client.list_as(&ListOptions::default()).await?;
        objects.iter().map(|object| Ok(serde_json::to_value(object)?)).collect()
    }

    async fn patch<T: Typed>(&self, object: &Value, subresource: &str, patch: Value) -> Result<()> {
        let (namespace, name) =
            (text(object, "/metadata/namespace"), text(object, "/metadata/name"));
        let options =
            PatchOptions { subresource: subresource.to_owned(), ..PatchOptions::default() };
        self.client.patch(T::kind(), namespace, name, PatchType::Merge, &patch, &options).await?;
        Ok(())
    }
}
