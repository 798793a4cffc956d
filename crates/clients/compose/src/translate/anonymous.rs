//! Anonymous volumes, including those that an image declares with `VOLUME`.

use std::path::Path;

use serde_json::json;

use super::service::{Builder, VolumeMount};
use super::volumes::{CLAIM_KIND, claim_spec};
use super::{AnonymousVolume, MOUNT_ANNOTATION, names};
use crate::Location;
use crate::model::Mode;

impl Builder<'_, '_> {
    /// Whether one pod at a time runs the service, so that its successor can take over its volumes.
    fn is_single(&self) -> bool {
        let deploy = &self.service.deploy;
        deploy.mode != Mode::Global && deploy.replicas.unwrap_or(1) <= 1
    }

    fn warn_of_replicas(&mut self, target: &str, at: &Location) {
        self.warn_of_data(
            at,
            format!("each replica has its own volume at {target}, which is deleted with its pod"),
            "to keep the data through updates, run one replica or mount a named volume there",
        );
    }

    /// Adds an anonymous volume to the pod, and returns its name there.
    pub fn anonymous_volume(&mut self, target: &str, at: &Location) -> String {
        if !self.is_single() {
            self.warn_of_replicas(target, at);
            // Unlike an emptyDir, this is a Docker volume, and so can be filled from the image.
            let template = json!({"volumeClaimTemplate": {"spec": claim_spec()}});
            return self.add_volume("ephemeral", template);
        }
        let context = &mut *self.context;
        let inherited = context.options.inherited_claims.get(&(self.name.clone(), target.into()));
        let name = inherited.cloned().unwrap_or_else(|| {
            let (project, service) = (&context.project.name, &self.name);
            let hash = names::hash(&format!("{project}:{service}:{target}"));
            names::dns_label(&format!("{project}-{service}-anonymous-{hash}"))
        });
        if let Some(group) = context.sharing.group_of(&self.service.name) {
            group.anonymous.push(AnonymousVolume {
                service: self.service.name.clone(),
                target: target.to_owned(),
                claim: name.clone(),
            });
        }
        if inherited.is_none() {
            let mut claim = self.context.object(CLAIM_KIND, &name, at);
            claim["metadata"]["labels"] = self.selector();
            claim["metadata"]["annotations"][MOUNT_ANNOTATION] = json!(target);
            claim["spec"] = claim_spec();
            // Replicas that `quorate scale` adds must not write to the same files.
            claim["spec"]["accessModes"] = json!(["ReadWriteOncePod"]);
            self.supporting.push(claim);
        }
        self.claim_volume(&name)
    }

    /// Mounts a volume at each `VOLUME` of the image that has no mount, and returns their names.
    pub fn image_volumes(&mut self) -> Vec<String> {
        let options = self.context.options;
        let Some(image) = options.image_volumes.get(&self.service.name) else { return Vec::new() };
        let at = self.at("image");
        let mut volumes = Vec::new();
        for target in &image.paths {
            let mut mounts = self.container["volumeMounts"].as_array().into_iter().flatten();
            if mounts.any(|m| m["mountPath"].as_str().map(Path::new) == Some(Path::new(target))) {
                continue;
            }
            if self.is_single() {
                let volume = self.anonymous_volume(target, at);
                self.mount(VolumeMount { volume: &volume, target, ..VolumeMount::default() }, at);
                volumes.push(volume);
            } else {
                // The agent gives each pod a volume.
                self.warn_of_replicas(target, at);
            }
        }
        volumes
    }

    /// Whether the pod has an anonymous volume that its successor takes over.
    pub fn keeps_anonymous_volume(&mut self) -> bool {
        let name = &self.service.name;
        let group = self.context.sharing.group_of(name);
        group.is_some_and(|group| group.anonymous.iter().any(|volume| volume.service == *name))
    }
}
