//! Decides where a service's image comes from: a registry, this machine's Docker, or the cluster.
//! No I/O.

use clap::ValueEnum;
use quorate_cli::json::text;
use quorate_client::Object;
use quorate_compose::model::PullPolicy;
use quorate_compose::translate::{IMAGE_ID_ANNOTATION, IMAGE_NAME_ANNOTATION, ImagePin};
use quorate_release::stopped::PULLED_ANNOTATION;

use crate::deployed::annotation;
use crate::docker::{LocalImage, split_name};

/// When the registry is asked what a tag names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Policy {
    /// Ask, and fail if the registry does not answer
    #[value(name = "always")]
    Required,
    /// `pull_policy: always`: ask, also if this machine has an image of its own.
    #[value(skip)]
    Always,
    /// Ask, unless this machine has an image of its own.
    #[value(skip)]
    Newer,
    /// Ask only for a service that has no digest yet
    Missing,
    /// Do not ask
    Never,
}

impl Policy {
    pub fn of_file(policy: PullPolicy) -> Self {
        match policy {
            PullPolicy::Always => Self::Always,
            PullPolicy::Missing | PullPolicy::Build => Self::Missing,
            PullPolicy::Never => Self::Never,
        }
    }
}

/// What is known about one service's image.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    pub name: &'a str,
    pub policy: Policy,
    /// Whether the service has a `build` section.
    pub buildable: bool,
    /// False for a generated name, which in a registry would be a stranger's, and after `--build`.
    pub pullable: bool,
    /// Whether all nodes use this machine's Docker.
    pub shares_docker: bool,
    pub local: Option<&'a LocalImage>,
    /// What the tag names among the namespace's pushed images.
    pub pushed: Option<&'a str>,
    /// Whether a stored workload has this image name, pinned or not.
    pub is_running: bool,
    /// The pin of the stored workload.
    pub deployed: Option<&'a ImagePin>,
}

/// Where the image comes from, if not from a registry.
#[derive(Debug, PartialEq, Eq)]
pub enum Source<'a> {
    /// The nodes can use this machine's image where it is.
    InPlace(&'a LocalImage, ImagePin),
    /// This machine's image has to be pushed.
    Push(&'a LocalImage),
    /// The cluster has it under this pin.
    Cluster(ImagePin),
    /// Only a node can have it.
    Node,
}

impl<'a> Facts<'a> {
    /// Whether this machine's image was made here rather than pulled. The review has removed the
    /// digests that are in no registry.
    fn is_own(&self) -> bool {
        self.local.is_some_and(|local| {
            local.digests.is_empty() || self.buildable && (!self.pullable || self.shares_docker)
        })
    }

    /// Lets this machine's image replace the deployed and the pushed one, even if it was pulled.
    pub fn preferring_local(self) -> Self {
        if self.pushed.is_some() {
            return Self { buildable: true, pullable: false, ..self };
        }
        let policy = if self.policy == Policy::Missing { Policy::Newer } else { self.policy };
        Self { policy, deployed: None, is_running: false, ..self }
    }

    fn pinned(&self) -> Option<&'a ImagePin> {
        self.deployed.filter(|pin| !matches!(pin, ImagePin::Recorded(_)))
    }

    /// A pushed image hides the registry's from the nodes, so they cannot be asked about that.
    pub fn asks_registry(&self) -> bool {
        let is_present = self.pinned().is_some() || self.shares_docker && self.local.is_some();
        let wanted = match self.policy {
            Policy::Required | Policy::Always => true,
            Policy::Newer => !self.is_own(),
            Policy::Missing => !self.is_own() && !is_present,
            Policy::Never => false,
        };
        wanted && self.pullable && self.pushed.is_none()
    }

    /// The source if the registry is not asked, or does not answer.
    pub fn fallback(&self) -> Source<'a> {
        match (self.local, self.pushed, self.pinned()) {
            (Some(local), Some(_), _) if self.is_own() => Source::Push(local),
            (Some(local), None, _) if self.shares_docker => {
                Source::InPlace(local, self.pin_in_place(local))
            }
            (Some(local), None, _) if self.is_own() => Source::Push(local),
            (_, Some(pushed), _) => Source::Cluster(ImagePin::Digest(pushed.to_owned())),
            // A copy that this machine once pulled may be older than what runs.
            (_, None, Some(pin)) => Source::Cluster(pin.clone()),
            (Some(local), None, None) if !self.is_running => Source::Push(local),
            (_, None, None) => Source::Node,
        }
    }

    fn pin_in_place(&self, local: &LocalImage) -> ImagePin {
        let digests = local.digests.iter().filter(|_| !self.is_own());
        let pins = digests.map(|digest| ImagePin::Digest(format!("{}@{digest}", self.name)));
        let best = pins.min_by_key(|pin| Some(pin) != self.deployed);
        best.unwrap_or_else(|| ImagePin::Id(local.id.clone()))
    }
}

/// The pin that a stored workload has for the image `name`, or that `compose pull` has left for it.
pub fn deployed_pin(workload: &Object, name: &str) -> Option<ImagePin> {
    let template = &workload.value["spec"]["template"];
    let image = text(template, "/spec/containers/0/image");
    let has_tag = |reference: &&str| {
        reference.split_once('@').is_some_and(|(tag, _)| split_name(tag) == split_name(name))
    };
    let pulled = annotation(&workload.value, PULLED_ANNOTATION);
    if let Some(reference) = pulled.into_iter().chain([image]).find(has_tag) {
        return Some(ImagePin::Digest(reference.to_owned()));
    }
    if image.starts_with("sha256:") && annotation(template, IMAGE_NAME_ANNOTATION) == Some(name) {
        return Some(ImagePin::Id(image.to_owned()));
    }
    let id = annotation(template, IMAGE_ID_ANNOTATION).filter(|_| image == name)?;
    Some(ImagePin::Recorded(id.to_owned()))
}

#[cfg(test)]
#[path = "image_source_test.rs"]
mod tests;
