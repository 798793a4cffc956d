//! Finds the image that each service's tag names now, and makes it available to the nodes.
//! `image_source.rs` decides where to look.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use futures::{StreamExt as _, stream};
use quorate_cli::commands::image::{self, Push};
use quorate_cli::error::{CliError, Result};
use quorate_cli::json::text;
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::translate::{ImagePin, Workload};
use quorate_release::health::main_status;
use tokio::sync::Mutex;

use super::image_review::{Review, Verdict};
use super::image_source::{Facts, Policy, Source, deployed_pin};
use super::probe::{CONCURRENT_PROBES, Prober, Report};
use crate::build::BuildPolicy;
use crate::deployed::{IMAGE, PULL_POLICY, image_of, is_workload, service_of};
use crate::docker::LocalImage;
use crate::error::ProbeError;

const COPY_REMEDY: &str = "copy it to nodes on other machines with `docker save IMAGE | ssh NODE \
                           docker load`, or use a registry and a new tag";

/// The flags of `up` and `run` that concern images.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct ImageFlags {
    /// Build and use images even if their source is unchanged
    #[arg(long)]
    build: bool,
    /// Build no image, even if it is missing or older than its source
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// When to ask the registry what a tag names; overrides pull_policy [default: `up` asks, but
    /// goes on without an answer; `run` uses the deployed image]
    #[arg(long, value_enum, value_name = "POLICY")]
    pub pull: Option<Policy>,
    /// Push local images to the cluster even if its nodes use this machine's Docker
    #[arg(long)]
    pub push: bool,
}

impl ImageFlags {
    pub fn build_policy(self) -> BuildPolicy {
        match (self.build, self.no_build) {
            (_, true) => BuildPolicy::Never,
            (true, _) => BuildPolicy::Always,
            _ => BuildPolicy::IfOutdated,
        }
    }
}

/// A service's image.
#[derive(Clone, Debug, Default)]
pub struct Resolved {
    /// None leaves the name to the nodes.
    pub pin: Option<ImagePin>,
    /// Its `VOLUME`s, or why they are unknown; none if it was not looked at.
    pub volumes: Option<Result<BTreeSet<String>, ProbeError>>,
}

impl Resolved {
    fn local(image: &LocalImage, pin: ImagePin) -> Self {
        Self { pin: Some(pin), volumes: Some(Ok(image.volumes.clone())) }
    }
}

/// The work that services with one image name share, so that they get the same image.
#[derive(Default)]
struct Shared {
    /// By `imagePullPolicy`.
    probes: BTreeMap<&'static str, Result<Report, ProbeError>>,
    pushed: Option<ImagePin>,
}

pub struct Resolver<'a> {
    pub prober: &'a Prober<'a>,
    pub project: &'a Project,
    /// The project's stored objects.
    pub existing: &'a [Object],
    /// `--pull`.
    pub pull: Option<Policy>,
    pub default_policy: Policy,
    /// By service.
    pub reviews: &'a BTreeMap<String, Review>,
    pub shares_docker: bool,
    /// Held during a push, which has a progress bar.
    pub pushing: Mutex<()>,
}

impl Resolver<'_> {
    /// The images by service.
    pub async fn run(&self, workloads: &[&Workload]) -> Result<BTreeMap<String, Resolved>> {
        let mut by_name: BTreeMap<&str, Vec<&Workload>> = BTreeMap::new();
        for &workload in workloads {
            by_name.entry(image_of(workload)).or_default().push(workload);
        }
        let searches = by_name.iter().map(|(name, users)| Box::pin(self.search(name, users)));
        // All of them finish, so that each deletes its probe.
        let results: Vec<_> = stream::iter(searches).buffered(CONCURRENT_PROBES).collect().await;
        Ok(results.into_iter().collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    /// Resolves one image name for the services that use it.
    async fn search(&self, name: &str, users: &[&Workload]) -> Result<Vec<(String, Resolved)>> {
        let (cluster, mut local) = (self.prober.deployed, LocalImage::inspect(name).await);
        let is_fixed = name.contains('@');
        let pushed = if is_fixed {
            None
        } else {
            Box::pin(image::find(&cluster.client, &cluster.namespace, name)).await?
        };
        let review = users.iter().find_map(|one| self.reviews.get(&one.service));
        if let Some((review, local)) = review.zip(local.as_mut()) {
            review.origin.apply(local, pushed.is_some());
        }
        // A service without `build` may use the image that another one builds.
        let mut built = self.project.services.values().filter(|one| one.build.is_some());
        let buildable = users.iter().any(|one| one.build.is_some())
            || built.any(|one| one.image.as_deref() == Some(name));
        let (mut shared, mut found) = (Shared::default(), Vec::new());
        for &workload in users {
            let verdict = self.reviews.get(&workload.service).map(|review| &review.verdict);
            if let Some(Verdict::Pinned(pin)) = verdict {
                let resolved = Resolved { pin: Some(pin.clone()), volumes: None };
                found.push((workload.service.clone(), resolved));
                continue;
            }
            let service = self.project.services.get(&workload.service);
            let stored = self.existing.iter().find(|o| is_workload(o) && o.name == workload.name);
            let deployed = stored.and_then(|stored| deployed_pin(stored, name));
            let of_file = service.and_then(|one| one.pull_policy).map(Policy::of_file);
            let facts = Facts {
                name,
                policy: self.pull.or(of_file).unwrap_or(self.default_policy),
                buildable,
                pullable: service.is_some_and(|one| one.image.is_some()),
                shares_docker: self.shares_docker,
                local: local.as_ref(),
                pushed: pushed.as_deref(),
                is_running: stored.is_some_and(|stored| text(&stored.value, IMAGE) == name),
                deployed: deployed.as_ref(),
            };
            let facts = match verdict {
                Some(Verdict::IgnoreLocal) => Facts { local: None, ..facts },
                Some(Verdict::Built) => Facts { buildable: true, pullable: false, ..facts },
                Some(Verdict::Local) if !is_fixed => facts.preferring_local(),
                _ => facts,
            };
            let resolved = if is_fixed {
                unresolved(&facts)
            } else {
                Box::pin(self.resolve(workload, &facts, &mut shared)).await?
            };
            found.push((workload.service.clone(), resolved));
        }
        Ok(found)
    }

    async fn resolve(
        &self,
        workload: &Workload,
        facts: &Facts<'_>,
        shared: &mut Shared,
    ) -> Result<Resolved> {
        let (name, service) = (facts.name, &workload.service);
        let is_required = facts.policy == Policy::Required && !facts.buildable;
        if is_required && facts.pushed.is_some() {
            return Err(CliError::local(hidden_by_pushed(name, &self.prober.deployed.namespace)));
        }
        let wants_registry = matches!(facts.policy, Policy::Required | Policy::Always);
        if wants_registry && facts.pullable && facts.pushed.is_some() {
            eprintln!("warning: {}", hidden_by_pushed(name, &self.prober.deployed.namespace));
        }
        if !facts.asks_registry() || !self.prober.may_probe(workload) {
            return self.fall_back(workload, facts, shared).await;
        }
        let policy = if facts.policy == Policy::Missing { "IfNotPresent" } else { "Always" };
        let problem = match self.probe(workload, policy, shared).await {
            Ok(report) => return Ok(self.of_registry(workload, facts, report)),
            Err(problem) => problem,
        };
        if is_required {
            return Err(CliError::local(format!("failed to pull {name} for {service}: {problem}")));
        }
        let resolved = self.fall_back(workload, facts, shared).await?;
        let instead = match facts.fallback() {
            Source::Cluster(_) => "keeps its image",
            Source::InPlace(..) => "uses this machine's image",
            Source::Push(_) => {
                "uses this machine's image, which hides the registry's until `quorate image rm`"
            }
            Source::Node if matches!(resolved.volumes, Some(Ok(_))) => "uses the nodes' image",
            // The service's own pod will report it.
            Source::Node => return Ok(Resolved { volumes: Some(Err(problem)), ..resolved }),
        };
        eprintln!("warning: {service} {instead}, because {name} cannot be pulled: {problem}");
        Ok(resolved)
    }

    async fn fall_back(
        &self,
        workload: &Workload,
        facts: &Facts<'_>,
        shared: &mut Shared,
    ) -> Result<Resolved> {
        Ok(match facts.fallback() {
            Source::InPlace(local, pin) => Resolved::local(local, pin),
            Source::Push(local) => {
                let pin = match shared.pushed.take() {
                    Some(pin) => pin,
                    None => Box::pin(self.push(workload, facts, local)).await?,
                };
                Resolved::local(local, shared.pushed.insert(pin).clone())
            }
            Source::Cluster(pin) => Resolved { pin: Some(pin), volumes: None },
            Source::Node if self.prober.may_probe(workload) => {
                match self.probe(workload, "Never", shared).await {
                    Ok(report) => self.of_node(workload, facts, report),
                    Err(problem) => {
                        Resolved { pin: facts.deployed.cloned(), volumes: Some(Err(problem)) }
                    }
                }
            }
            Source::Node => Resolved { pin: facts.deployed.cloned(), volumes: None },
        })
    }

    async fn probe(
        &self,
        workload: &Workload,
        policy: &'static str,
        shared: &mut Shared,
    ) -> Result<Report, ProbeError> {
        if let Some(known) = shared.probes.get(policy) {
            return known.clone();
        }
        let result = Box::pin(self.prober.run(workload, policy)).await;
        shared.probes.insert(policy, result.clone());
        result
    }

    fn of_registry(&self, workload: &Workload, facts: &Facts<'_>, report: Report) -> Resolved {
        let Some(reference) = report.reference(facts.name) else {
            return self.of_node(workload, facts, report);
        };
        if matches!(facts.deployed, Some(ImagePin::Digest(old)) if *old != reference) {
            eprintln!("{} has a newer image: {reference}", workload.service);
        }
        Resolved { pin: Some(ImagePin::Digest(reference)), volumes: Some(Ok(report.volumes)) }
    }

    /// An image that was loaded into the nodes' Docker. They may have different ones, so one that a
    /// replica runs already is no reason to replace the pods.
    fn of_node(&self, workload: &Workload, facts: &Facts<'_>, report: Report) -> Resolved {
        let pods = self.prober.state.pods.iter();
        let mut own = pods.filter(|pod| service_of(pod) == Some(&workload.name));
        let pin = if own.any(|pod| text(main_status(&pod.value), "/imageID") == report.image_id) {
            facts.deployed.cloned()
        } else {
            Some(ImagePin::Recorded(report.image_id))
        };
        Resolved { pin, volumes: Some(Ok(report.volumes)) }
    }

    async fn push(
        &self,
        workload: &Workload,
        facts: &Facts<'_>,
        local: &LocalImage,
    ) -> Result<ImagePin> {
        let (name, cluster) = (facts.name, self.prober.deployed);
        let recorded = ImagePin::Recorded(local.id.clone());
        // A dry run.
        if self.prober.timeout.is_none() {
            let same = facts.pushed.filter(|reference| reference.ends_with(&local.id));
            return Ok(same.map_or(recorded, |reference| ImagePin::Digest(reference.to_owned())));
        }
        let _one_at_a_time = self.pushing.lock().await;
        let problem = match Box::pin(image::push(&cluster.client, &cluster.namespace, name)).await {
            Ok(Push::Done { reference, .. }) => return Ok(ImagePin::Digest(reference)),
            Ok(Push::Unsupported(why)) => why,
            // A role need not allow it, if the nodes get the image in another way.
            Err(error) if error.is("Forbidden") => {
                let pull = text(&workload.object, PULL_POLICY);
                // If the node has no such image, the service's own pod will report that.
                if facts.deployed != Some(&recorded)
                    && self.prober.may_probe(workload)
                    && let Ok(report) = Box::pin(self.prober.run(workload, pull)).await
                    && !is_same_image(&report.image_id, &local.id, &local.digests)
                {
                    return Err(CliError::local(format!(
                        "{name} is not pushed, and a node would run another image of that name: \
                         {}\n  Get a role with `create` on images.quorate.dev, or {COPY_REMEDY}.",
                        error.message()
                    )));
                }
                error.message()
            }
            Err(error) => return Err(error),
        };
        eprintln!("warning: {name} is not pushed: {problem}\n  Until then, {COPY_REMEDY}.");
        Ok(recorded)
    }
}

/// Whether a container's `imageID` names the image with this ID and these digests.
fn is_same_image(reported: &str, id: &str, digests: &[String]) -> bool {
    reported.ends_with(id) || digests.iter().any(|digest| reported.ends_with(digest.as_str()))
}

/// For a name with a digest: only a build changes the pods.
fn unresolved(facts: &Facts<'_>) -> Resolved {
    let built = facts.local.filter(|_| facts.buildable);
    let pin = match (built, facts.deployed) {
        (Some(local), Some(ImagePin::Digest(pin) | ImagePin::Id(pin)))
            if pin.ends_with(&local.id) =>
        {
            facts.deployed.cloned()
        }
        (Some(local), _) => Some(ImagePin::Recorded(local.id.clone())),
        (None, deployed) => deployed.cloned(),
    };
    Resolved { pin, volumes: facts.local.map(|local| Ok(local.volumes.clone())) }
}

/// Why the registry cannot be asked about a name that has been pushed.
fn hidden_by_pushed(name: &str, namespace: &str) -> String {
    format!(
        "{name} is not pulled, because the cluster has a pushed image of that name. If a registry \
         has it too, switch with `quorate image rm --force -n {namespace} {name}` and `up`; if \
         none has, that leaves the service without an image"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_may_have_loaded_or_pulled_an_unpushed_image() {
        let is_same = |reported| is_same_image(reported, "sha256:a", &["sha256:b".to_owned()]);
        assert!(is_same("sha256:a") && is_same("shop@sha256:b"));
        assert!(!is_same("shop@sha256:c") && !is_same(""));
    }
}
