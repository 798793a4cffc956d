//! PersistentVolumeClaim controller: binds each PVC to a matching PV or provisions one, and keeps a
//! deleted PVC until no pod uses it.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use quorate_objects::storage::{self, BIND_COMPLETED, CLAIM_PROTECTION, SELECTED_NODE};
use quorate_objects::{csi, kinds, node, pod, volume_access};
use quorate_registry::{EventType, Object, ObjectEvent};

use super::release;
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// The label of hollow nodes, which only simulate containers.
pub(super) const HOLLOW: &str = "quorate.dev/hollow";

/// Annotation of a PV whose file system has not been expanded yet: its earlier size.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

/// Binds PVCs and provisions their PVs.
pub struct PvcBinder {
    pub context: Arc<Context>,
}

/// Why a PVC cannot be bound yet, reported as an Event.
struct Pending {
    event_type: EventType,
    reason: &'static str,
    message: String,
}

impl Pending {
    fn normal(reason: &'static str, message: impl Into<String>) -> Self {
        Self { event_type: EventType::Normal, reason, message: message.into() }
    }

    fn warning(reason: &'static str, message: impl Into<String>) -> Self {
        Self { event_type: EventType::Warning, reason, message: message.into() }
    }
}

impl PvcBinder {
    /// The keys of all unbound PVCs.
    fn pending(&self) -> Vec<Key> {
        let is_open = |object: &&Arc<Object>| {
            let claim = object.typed::<PersistentVolumeClaim>();
            claim.is_ok_and(|it| {
                it.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Bound")
            })
        };
        let all = self.context.registry().cache().list(&kinds::PERSISTENT_VOLUME_CLAIM, None);
        all.iter().filter(is_open).map(|object| key_of(object)).collect()
    }

    /// Removes the protection finalizer of a terminating PVC once no pod uses it.
    async fn remove_finalizers(
        &self,
        claim: &PersistentVolumeClaim,
    ) -> Result<(), ControllerError> {
        let name = claim.metadata.name.as_deref().unwrap_or_default();
        let uses = |object: &Arc<Pod>| {
            let there = pod::node_name(object).is_some() && !pod::is_terminal(object);
            there && storage::claims_of(object).any(|(_, used)| used == name)
        };
        let pods = self.context.list::<Pod>(claim.metadata.namespace.as_deref());
        if pods.iter().any(uses) {
            return Ok(());
        }
        let mut freed = claim.clone();
        if release(&mut freed.metadata, CLAIM_PROTECTION) {
            self.context.update(&freed).await?;
        }
        Ok(())
    }

    /// Binds a PVC that has a `volumeName`.
    async fn bind_to(
        &self,
        claim: &PersistentVolumeClaim,
        name: &str,
    ) -> Result<Option<Pending>, ControllerError> {
        let annotations = claim.metadata.annotations.as_ref();
        let was_bound = annotations.is_some_and(|all| all.contains_key(BIND_COMPLETED));
        let Some(volume) = self.context.get::<PersistentVolume>("", name) else {
            if was_bound {
                self.set_phase(claim, "Lost", None).await?;
                let text = "Bound claim has lost its PersistentVolume. Data on it is lost!";
                return Ok(Some(Pending::warning("ClaimLost", text)));
            }
            let text = format!("volume \"{name}\" not found");
            return Ok(Some(Pending::warning("FailedBinding", text)));
        };
        if !storage::is_free_for(&volume, claim) {
            // A volume populator hands its PV to another PVC, and waits for this phase.
            if was_bound {
                self.set_phase(claim, "Lost", None).await?;
                let text = format!("volume \"{name}\" is now bound to a different claim");
                // A staging PVC is meant to lose its PV.
                let operation = volume_access::operation_of(claim.metadata.labels.as_ref());
                return Ok(operation.is_none().then(|| Pending::warning("ClaimMisbound", text)));
            }
            let text = format!("volume \"{name}\" already bound to a different claim.");
            return Ok(Some(Pending::warning("FailedBinding", text)));
        }
        if !storage::is_bound_to(&volume, claim) && !storage::suits(&volume, claim) {
            let text = format!(
                "Cannot bind to requested volume \"{name}\": its class, access modes, mode, \
                 labels or size do not match the PVC"
            );
            return Ok(Some(Pending::warning("VolumeMismatch", text)));
        }
        self.bind(claim, &volume).await?;
        Ok(None)
    }

    /// Finds or provisions a PV for a PVC without a `volumeName`.
    async fn find_or_make(
        &self,
        claim: &PersistentVolumeClaim,
    ) -> Result<Option<Pending>, ControllerError> {
        let Some(name) = storage::class_of(claim) else { return self.classify(claim).await };
        let class = self.context.get::<StorageClass>("", name);
        let waits = class.as_ref().is_some_and(|class| storage::waits_for_pod(class));
        let node = claim.metadata.annotations.as_ref().and_then(|all| all.get(SELECTED_NODE));
        if waits && node.is_none_or(String::is_empty) {
            let text = "waiting for first consumer to be created before binding";
            let wrong =
                class.as_ref().and_then(|class| storage::unprovisionable_reason(claim, class));
            return Ok(Some(match wrong {
                Some(why) => Pending::warning("ProvisioningFailed", why),
                None => Pending::normal("WaitForFirstConsumer", text),
            }));
        }
        let is_staging = volume_access::operation_of(claim.metadata.labels.as_ref()).is_some();
        let node = node.filter(|_| waits || is_staging);
        let node = match node.map(|name| (name, self.context.get::<Node>("", name))) {
            // The selected node was deleted before provisioning, so let the scheduler choose again.
            Some((name, None)) => return self.choose_again(claim, name).await,
            Some((_, node)) => node,
            None => None,
        };
        // An unreserved PV lacks the data that the provisioner would copy.
        let copies = storage::has_data_source(claim)
            && class.as_ref().is_some_and(|class| storage::is_external(class));
        // A staging PVC is overwritten and may be deleted, and an existing PV may have data.
        let is_scratch = is_staging
            && class.as_ref().is_none_or(|class| class.provisioner != storage::NO_PROVISIONER);
        let free = self.free_volume(claim, node.as_deref());
        let needs_new = copies || is_scratch;
        if let Some(volume) = free.filter(|one| !needs_new || storage::claim_ref(one).is_some()) {
            self.bind(claim, &volume).await?;
            return Ok(None);
        }
        let Some(class) = class else {
            let text = if name.is_empty() {
                "no persistent volumes available for this claim and no storage class is set".into()
            } else {
                format!("storageclass.storage.k8s.io \"{name}\" not found")
            };
            let reason = if name.is_empty() { "FailedBinding" } else { "ProvisioningFailed" };
            return Ok(Some(Pending::warning(reason, text)));
        };
        self.provision(claim, &class, node).await
    }

    /// Assigns the default StorageClass to a PVC that has none. Without a default class, tries to
    /// bind an existing PV.
    async fn classify(
        &self,
        claim: &PersistentVolumeClaim,
    ) -> Result<Option<Pending>, ControllerError> {
        let classes = self.context.list::<StorageClass>(None);
        let Some(name) = storage::default_class(classes.iter().map(AsRef::as_ref)) else {
            let text = "no persistent volumes available for this claim and no storage class is set";
            return Ok(match self.free_volume(claim, None) {
                Some(volume) => {
                    self.bind(claim, &volume).await?;
                    None
                }
                None => Some(Pending::warning("FailedBinding", text)),
            });
        };
        let mut changed = claim.clone();
        changed.spec.get_or_insert_default().storage_class_name = Some(name.to_owned());
        self.context.update(&changed).await?;
        Ok(None)
    }

    async fn choose_again(
        &self,
        claim: &PersistentVolumeClaim,
        node: &str,
    ) -> Result<Option<Pending>, ControllerError> {
        let mut changed = claim.clone();
        if let Some(annotations) = &mut changed.metadata.annotations {
            annotations.remove(SELECTED_NODE);
        }
        self.context.update(&changed).await?;
        let text = format!("node \"{node}\" no longer exists; the next pod will select another");
        Ok(Some(Pending::warning("ProvisioningFailed", text)))
    }

    /// The PV already reserved for the PVC, or else the smallest available PV that matches.
    fn free_volume(
        &self,
        claim: &PersistentVolumeClaim,
        node: Option<&Node>,
    ) -> Option<Arc<PersistentVolume>> {
        let all = self.context.list::<PersistentVolume>(None);
        let reaches = |volume: &PersistentVolume| {
            node.is_none_or(|node| {
                let labels = node.metadata.labels.clone().unwrap_or_default();
                storage::reaches(volume, node.metadata.name.as_deref().unwrap_or_default(), &labels)
            })
        };
        let usable = |volume: &&Arc<PersistentVolume>| {
            volume.metadata.deletion_timestamp.is_none()
                && storage::is_free_for(volume, claim)
                && (storage::is_bound_to(volume, claim)
                    || (storage::suits(volume, claim) && reaches(volume)))
        };
        let best = all.iter().filter(usable).min_by_key(|volume| {
            let meant = storage::claim_ref(volume).is_some();
            (!meant, storage::capacity(volume), volume.metadata.name.clone())
        });
        best.cloned()
    }

    /// Provisions a PV, or asks the class's external provisioner to. `node` is the node selected for
    /// the PVC's first pod.
    async fn provision(
        &self,
        claim: &PersistentVolumeClaim,
        class: &StorageClass,
        node: Option<Arc<Node>>,
    ) -> Result<Option<Pending>, ControllerError> {
        if class.provisioner == storage::NO_PROVISIONER {
            let text = "no persistent volumes available for this claim; its StorageClass has no \
                        provisioner, so create a PersistentVolume manually";
            return Ok(Some(Pending::warning("FailedBinding", text)));
        }
        if storage::is_external(class) {
            let mut changed = claim.clone();
            let annotations = changed.metadata.annotations.get_or_insert_default();
            for key in storage::STORAGE_PROVISIONER {
                annotations.insert(key.to_owned(), class.provisioner.clone());
            }
            if changed.metadata.annotations != claim.metadata.annotations {
                self.context.update(&changed).await?;
            }
            let text = format!(
                "Waiting for a volume to be created either by the external provisioner '{}' or \
                 manually by the system administrator.",
                class.provisioner
            );
            return Ok(Some(Pending::normal("ExternalProvisioning", text)));
        }
        if let Some(why) = storage::unprovisionable_reason(claim, class) {
            return Ok(Some(Pending::warning("ProvisioningFailed", why)));
        }
        let Some(node) = node.or_else(|| self.emptiest_node()) else {
            let text = "no ready, schedulable and untainted node is available for the volume";
            return Ok(Some(Pending::warning("ProvisioningFailed", text)));
        };
        let node = node.metadata.name.as_deref().unwrap_or_default();
        // Only a class stored by an earlier release can have invalid parameters.
        for (key, why) in storage::parameter_errors(class) {
            let text = format!("StorageClass parameter {key:?} is ignored: {why}");
            self.context.event(claim, EventType::Warning, "ParameterIgnored", &text);
        }
        let spec = claim.spec.as_ref();
        let attributes = spec.and_then(|spec| spec.volume_attributes_class_name.as_deref());
        if let Some(name) = attributes.filter(|name| !name.is_empty()) {
            let text = format!("VolumeAttributesClass {name:?} is ignored: it needs a CSI driver");
            self.context.event(claim, EventType::Warning, "ParameterIgnored", &text);
        }
        let volume = storage::provision(claim, class, node);
        let name = volume.metadata.name.clone().unwrap_or_default();
        let made = match self.context.create(&volume).await {
            Ok(made) => made.typed::<PersistentVolume>()?,
            // A previous leader created the PV.
            Err(ControllerError::AlreadyExists(_)) => {
                let known = self.context.get::<PersistentVolume>("", &name);
                let known = known.filter(|volume| volume.metadata.deletion_timestamp.is_none());
                known
                    .ok_or_else(|| ControllerError::Conflict(format!("PV {name} is not usable")))?
            }
            Err(error) => return Err(error),
        };
        let text = format!("Successfully provisioned volume {name}");
        self.context.event(claim, EventType::Normal, "ProvisioningSucceeded", &text);
        self.bind(claim, &made).await?;
        Ok(None)
    }

    /// The schedulable node with the fewest volumes, for `Immediate` binding.
    fn emptiest_node(&self) -> Option<Arc<Node>> {
        let volumes = self.context.list::<PersistentVolume>(None);
        let count = |node: &Node| {
            let name = node.metadata.name.as_deref().unwrap_or_default();
            let here = |volume: &&Arc<PersistentVolume>| {
                storage::docker_volume(volume).is_some_and(|volume| volume.node == name)
            };
            volumes.iter().filter(here).count()
        };
        let open = |node: &Arc<Node>| {
            let spec = node.spec.clone().unwrap_or_default();
            let ready = node::is_ready(node);
            let tainted = |effect: &str| effect == "NoSchedule" || effect == "NoExecute";
            let tainted = spec.taints.iter().flatten().any(|taint| tainted(&taint.effect));
            let hollow = node.metadata.labels.iter().flatten().any(|(key, _)| key == HOLLOW);
            ready && spec.unschedulable != Some(true) && !tainted && !hollow
        };
        let nodes = self.context.list::<Node>(None);
        let open = nodes.into_iter().filter(open);
        open.min_by_key(|node| (count(node), node.metadata.name.clone()))
    }

    /// Binds the PV and the PVC: writes the PV's `claimRef` first, then the PVC's `volumeName`.
    async fn bind(
        &self,
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
    ) -> Result<(), ControllerError> {
        let volume = if storage::is_bound_to(volume, claim) {
            volume.clone()
        } else {
            let mut bound = volume.clone();
            bound.spec.get_or_insert_default().claim_ref = Some(storage::reference_to(claim));
            let written = self.context.update(&bound).await?;
            PersistentVolume::clone(&*written.typed::<PersistentVolume>()?)
        };
        let name = volume.metadata.name.clone().unwrap_or_default();
        let annotations = claim.metadata.annotations.as_ref();
        let completed = annotations.is_some_and(|all| all.contains_key(BIND_COMPLETED));
        let mut bound = claim.clone();
        if storage::volume_of(claim) != Some(&name) || !completed {
            bound.spec.get_or_insert_default().volume_name = Some(name);
            let annotations = bound.metadata.annotations.get_or_insert_default();
            annotations.insert(BIND_COMPLETED.to_owned(), "yes".to_owned());
            let written = self.context.update(&bound).await?;
            bound = PersistentVolumeClaim::clone(&*written.typed::<PersistentVolumeClaim>()?);
        }
        self.set_phase(&bound, "Bound", Some(&volume)).await
    }

    async fn set_phase(
        &self,
        claim: &PersistentVolumeClaim,
        phase: &str,
        volume: Option<&PersistentVolume>,
    ) -> Result<(), ControllerError> {
        let mut updated = claim.clone();
        let status = updated.status.get_or_insert_default();
        let entering = status.phase.as_deref() != Some(phase);
        status.phase = Some(phase.to_owned());
        if let Some(volume) = volume
            && let Some(spec) = &volume.spec
        {
            status.access_modes.clone_from(&spec.access_modes);
            // Once a CSI volume is bound, the resizer and the node report the outcome of changes.
            if entering || csi::source(volume).is_none() {
                status.capacity.clone_from(&spec.capacity);
                let class = &spec.volume_attributes_class_name;
                status.current_volume_attributes_class_name.clone_from(class);
                let annotations = volume.metadata.annotations.as_ref();
                if let Some(size) = annotations.and_then(|all| all.get(PRE_RESIZE_CAPACITY))
                    && quorate_objects::quantity::Quantity::parse(size).is_ok()
                {
                    let capacity = status.capacity.get_or_insert_default();
                    capacity.insert("storage".to_owned(), Quantity(size.clone()));
                }
            }
        }
        if updated.status != claim.status {
            self.context.update_status(&updated).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Controller for PvcBinder {
    fn name(&self) -> &'static str {
        "persistentvolumeclaim"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::PERSISTENT_VOLUME_CLAIM {
            return vec![key_of(object)];
        }
        if *object.kind == kinds::PERSISTENT_VOLUME {
            let claim = |object: &Object| {
                let volume = object.typed::<PersistentVolume>().ok()?;
                let reference = storage::claim_ref(&volume)?;
                let text = |text: &Option<String>| text.clone().unwrap_or_default();
                Some(key(&text(&reference.namespace), &text(&reference.name)))
            };
            // An available PV may satisfy any pending PVC.
            let mut keys = claim(object).map_or_else(|| self.pending(), |key| vec![key]);
            keys.extend(event.previous.as_deref().and_then(claim));
            return keys;
        }
        if *object.kind == kinds::STORAGE_CLASS {
            return self.pending();
        }
        if *object.kind == kinds::POD {
            let gone = event.kind == quorate_registry::EventKind::Deleted;
            let over = gone || matches!(object.field("status.phase"), Some("Succeeded" | "Failed"));
            // Most pods have no PVCs, so check the raw text before decoding.
            let claims = over && (object.mentions("claimName") || object.mentions("ephemeral"));
            let pod = claims.then(|| object.typed::<Pod>().ok()).flatten();
            return pod.map_or_else(Vec::new, |pod| {
                let claims = storage::claims_of(&pod);
                claims.map(|(_, claim)| key(object.namespace(), &claim)).collect()
            });
        }
        Vec::new()
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::PERSISTENT_VOLUME_CLAIM)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let claim = self.context.find::<PersistentVolumeClaim>(key);
        let Some(claim) = claim else { return Ok(Requeue::Done) };
        if claim.metadata.deletion_timestamp.is_some() {
            self.remove_finalizers(&claim).await?;
            return Ok(Requeue::Done);
        }
        let pending = match storage::volume_of(&claim) {
            Some(name) => self.bind_to(&claim, name).await?,
            None => self.find_or_make(&claim).await?,
        };
        if let Some(Pending { event_type, reason, message }) = pending {
            self.context.event(&*claim, event_type, reason, &message);
        }
        Ok(Requeue::Done)
    }
}

fn key(namespace: &str, name: &str) -> Key {
    Key::new(&kinds::PERSISTENT_VOLUME_CLAIM, namespace, name)
}
