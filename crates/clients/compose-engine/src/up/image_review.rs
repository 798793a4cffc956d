//! The review of each image against its source and the deployed image, before tags are resolved.
//! It builds what `image_choice.rs` finds outdated, and records the result on the workloads.

use std::collections::BTreeMap;

use quorate_cli::error::{CliError, Result};
use quorate_client::Object;
use quorate_compose::Project;
use quorate_compose::translate::{ImagePin, Workload};
use quorate_objects::time;
use serde_json::json;

use super::image_choice::{Candidates, Choice, DeployedImage, Outdated, Record};
use super::image_origin::{self, Origin};
use super::image_source::Policy;
use crate::build::{self, BuildPolicy};
use crate::deployed::{image_of, is_workload};
use crate::docker::{Fetches, LocalImage, SOURCE_KEY};
use crate::platform;
use crate::source::{Recipe, Source};

/// How an image's name is to be resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// By its pull policy.
    Open,
    /// The same, as if this machine did not have it.
    IgnoreLocal,
    /// This machine's image replaces the deployed one, though nodes may get it from its registry.
    Local,
    /// This command has built it.
    Built,
    Pinned(ImagePin),
}

/// The result for one image name.
#[derive(Clone, Debug)]
pub struct Review {
    pub verdict: Verdict,
    pub origin: Origin,
    record: Record,
    deployed: Option<DeployedImage>,
}

/// Annotates the workloads, not their pods. A record stays the same while its image and source do.
pub fn record(
    workloads: &mut [Workload],
    reviews: &BTreeMap<String, Review>,
    pins: &BTreeMap<String, ImagePin>,
) {
    for workload in workloads {
        let found = reviews.get(&workload.service).zip(pins.get(&workload.service));
        let Some((Review { record: new, deployed, .. }, pin)) = found else { continue };
        let same = deployed.as_ref().filter(|one| one.pin == *pin);
        let stored = same.and_then(|one| one.record.as_ref());
        let kept = stored.filter(|one| new.source.is_none() || one.source == new.source);
        workload.object["metadata"]["annotations"][SOURCE_KEY] =
            json!(kept.unwrap_or(new).encode(pin));
    }
}

pub struct Reviewer<'a> {
    pub project: &'a Project,
    /// Those of all services, because one may use the image that another builds.
    pub recipes: Vec<Recipe>,
    /// The project's stored objects.
    pub existing: &'a [Object],
    pub nodes: &'a [Object],
    /// `--pull`.
    pub pull: Option<Policy>,
    pub build_policy: BuildPolicy,
    /// For `run`, which takes the deployed image where `up` would build or look for a newer one.
    pub prefers_deployed: bool,
    pub shares_docker: bool,
    pub dry_run: bool,
}

/// One image name under review.
struct Subject<'a> {
    name: &'a str,
    service: &'a str,
    candidates: Candidates<'a>,
    /// The deployed image, if the nodes can fetch it.
    kept: Option<Verdict>,
}

impl Reviewer<'_> {
    /// The reviews by service.
    pub async fn run(&self, workloads: &[&Workload]) -> Result<BTreeMap<String, Review>> {
        let (mut reviews, fetches) = (BTreeMap::new(), Fetches::read().await);
        for workload in workloads {
            if reviews.contains_key(&workload.service) {
                continue;
            }
            let mut users = workloads.to_vec();
            users.retain(|one| image_of(one) == image_of(workload));
            let review = Box::pin(self.review(workload, &users, &fetches)).await?;
            reviews.extend(users.iter().map(|one| (one.service.clone(), review.clone())));
        }
        Ok(reviews)
    }

    async fn review(
        &self,
        first: &Workload,
        users: &[&Workload],
        fetches: &Fetches,
    ) -> Result<Review> {
        let name = image_of(first);
        let recipe = self.recipes.iter().find(|one| one.builds(name));
        let mut builds = users.iter().filter_map(|one| one.build.as_ref());
        let is_forced = builds.any(|build| self.build_policy.rebuilds(build));
        let follows_registry = !is_forced && users.iter().any(|one| self.always_pulls(one));
        let source = match recipe {
            Some(recipe) if !follows_registry => self.source(recipe, is_forced).await?,
            _ => None,
        };
        let source = source.as_ref();
        let mut local = LocalImage::with_variants(name).await.map(|image| fetches.date(image));
        let deployed = self.deployed(name, users, source);
        if let Some(local) = &mut local {
            Box::pin(image_origin::verify(name, local, deployed.as_ref(), recipe.is_some())).await;
        }
        let can_keep = match deployed.as_ref().map(|one| &one.pin) {
            Some(ImagePin::Digest(_)) => true,
            Some(ImagePin::Id(id)) => self.shares_docker && LocalImage::inspect(id).await.is_some(),
            _ => false,
        };
        let architectures = self.architectures(recipe, users, deployed.as_ref());
        let candidates = Candidates {
            local: local.as_ref(),
            deployed: deployed.as_ref(),
            can_keep,
            architectures: &architectures,
            now: time::timestamp(),
        };
        let kept = deployed.as_ref().filter(|_| can_keep && !follows_registry);
        let kept = kept.map(|one| Verdict::Pinned(one.pin.clone()));
        let subject = Subject { name, service: &first.service, candidates, kept };
        let (mut verdict, is_current) = match source {
            _ if is_forced => (self.announce_build(&subject, None), true),
            Some(source) => self.with_source(&subject, source),
            None => (self.without_source(&subject, users), false),
        };
        let stays = is_current && candidates.local_is_deployed();
        let is_newer = candidates.local_is_newer();
        if let Some(recipe) = recipe.filter(|_| verdict == Verdict::Built) {
            if !self.dry_run {
                Box::pin(build::image(recipe, source, &architectures)).await?;
                local = LocalImage::with_variants(name).await.map(image_origin::built);
            } else if source.is_none_or(|source| candidates.check(source).is_err()) {
                verdict = Verdict::Pinned(ImagePin::Recorded("not built yet".to_owned()));
            }
            if follows_registry {
                verdict = Verdict::Open;
            }
        }
        let own = local.as_ref().filter(|one| one.digests.is_empty()).map(|one| one.id.clone());
        // A pushed image's digest is not its ID in the containerd store, so only the record tells.
        let pushed = own.clone().filter(|_| verdict == Verdict::Open && !follows_registry);
        let used = local.filter(|_| stays || matches!(verdict, Verdict::Local | Verdict::Built));
        let mut built = used.as_ref().map(LocalImage::architectures).unwrap_or_default();
        // A push leaves out the variants that no node needs.
        if built.iter().any(|one| architectures.contains(one)) {
            built.retain(|one| architectures.contains(one));
        }
        let record = Record {
            source: source.filter(|_| is_current).map(|one| one.digest.clone()),
            id: used.as_ref().map(|one| one.id.clone()).or(pushed),
            architectures: built,
            since: time::timestamp(),
        };
        Ok(Review { verdict, origin: Origin { own, is_newer }, record, deployed })
    }

    /// The verdict, and whether its image stands for the source.
    fn with_source(&self, subject: &Subject<'_>, source: &Source) -> (Verdict, bool) {
        let Subject { name, service, candidates, kept } = subject;
        let may_build = self.build_policy != BuildPolicy::Never;
        let problem = candidates.check(source).err();
        // `up --no-build` asks for this machine's image, whatever its source.
        let insists = !may_build && !self.prefers_deployed && candidates.local_is_newer();
        let why = match (candidates.choose(source), kept) {
            (Choice::Local, _) => {
                let label = candidates.local.and_then(|local| local.source.as_ref());
                if label.is_some_and(|label| *label != source.digest) {
                    eprintln!(
                        "warning: {name} was built from older or newer source than that here; \
                         --build replaces it"
                    );
                }
                return (self.take_local(subject), true);
            }
            (Choice::Deployed, Some(kept)) if !insists || problem.is_none() => {
                if candidates.deployed.is_some_and(|one| one.is_pulled) {
                    eprintln!("{service} uses the {name} that `quorate compose pull` found");
                } else if !self.prefers_deployed {
                    eprintln!("{service} keeps its image: the source is unchanged");
                }
                return (kept.clone(), true);
            }
            (Choice::Build(why), _) => why,
            (Choice::Deployed, _) => problem.unwrap_or(Outdated::Unknown),
        };
        match kept {
            Some(kept) if self.prefers_deployed => {
                eprintln!(
                    "warning: {service} uses the deployed {name}, which may differ from the source \
                     here; --build builds that"
                );
                (kept.clone(), false)
            }
            _ if may_build => (self.announce_build(subject, Some(why)), true),
            _ => {
                if why != Outdated::Missing {
                    eprintln!("warning: --no-build: {name} is not rebuilt, although {why}");
                }
                (Verdict::Open, false)
            }
        }
    }

    fn without_source(&self, subject: &Subject<'_>, users: &[&Workload]) -> Verdict {
        let Subject { name, service, candidates, kept } = subject;
        let is_newer = candidates.local_is_newer();
        if let Some(kept) = kept.as_ref().filter(|_| self.prefers_deployed) {
            return if is_newer { self.take_local(subject) } else { kept.clone() };
        }
        let Some(local) = candidates.local else {
            let builds = self.build_policy != BuildPolicy::Never
                && users.iter().any(|one| one.build.is_some());
            return if builds { self.announce_build(subject, None) } else { Verdict::Open };
        };
        // A pulled copy replaces nothing, and a Docker that the nodes share is nobody's cache.
        let is_pulled = !local.digests.is_empty() && users.iter().all(|one| one.build.is_none());
        if is_pulled || !candidates.can_keep {
            return Verdict::Open;
        }
        if candidates.local_is_deployed() {
            return if local.digests.is_empty() { self.take_local(subject) } else { Verdict::Open };
        }
        if is_newer || self.shares_docker {
            if local.digests.is_empty() {
                announce_local(subject, local);
            }
            return Verdict::Open;
        }
        eprintln!(
            "warning: {service} does not use this machine's {name}, which may be older than the \
             deployed one; to deploy it, build it again or run `quorate image push`"
        );
        Verdict::IgnoreLocal
    }

    fn take_local(&self, subject: &Subject<'_>) -> Verdict {
        let Some(local) = subject.candidates.local else { return Verdict::Open };
        if !subject.candidates.local_is_deployed() {
            announce_local(subject, local);
            return Verdict::Local;
        }
        // `up` pushes an image that is in no registry again, in case the cluster has lost it.
        let pushes = local.digests.is_empty() && !self.prefers_deployed && !self.dry_run;
        subject.kept.clone().filter(|_| !pushes).unwrap_or(Verdict::Open)
    }

    fn announce_build(&self, subject: &Subject<'_>, why: Option<Outdated>) -> Verdict {
        let verb = if self.dry_run { "Would build" } else { "Building" };
        let why = why.map(|why| format!(": {why}")).unwrap_or_default();
        eprintln!("{verb} {} for {}{why}", subject.name, subject.service);
        Verdict::Built
    }

    fn always_pulls(&self, workload: &Workload) -> bool {
        self.project.services.get(&workload.service).is_some_and(|service| {
            let policy = self.pull.or(service.pull_policy.map(Policy::of_file));
            service.image.is_some() && matches!(policy, Some(Policy::Required | Policy::Always))
        })
    }

    /// An unreadable source is an error only if it would decide about a build.
    async fn source(&self, recipe: &Recipe, is_forced: bool) -> Result<Option<Source>> {
        if is_forced || self.prefers_deployed || self.build_policy == BuildPolicy::Never {
            return Ok(build::source_or_warn(recipe, &self.recipes).await);
        }
        let service = &recipe.service;
        let source = recipe.source(&self.recipes).await.map_err(|problem| {
            CliError::local(format!(
                "failed to read the source of {service}: {problem}; correct that or .dockerignore, \
                 or add --build or --no-build"
            ))
        })?;
        if source.is_none() {
            eprintln!(
                "warning: the Dockerfile of {service} is missing, so its image may be outdated"
            );
        }
        Ok(source)
    }

    /// The most relevant image that is deployed under this name, also by another service.
    fn deployed(
        &self,
        name: &str,
        users: &[&Workload],
        source: Option<&Source>,
    ) -> Option<DeployedImage> {
        let workloads = self.existing.iter().filter(|object| is_workload(object));
        let images = workloads.filter_map(|one| Some((one, DeployedImage::of(one, name)?)));
        let best = images.max_by_key(|(stored, image)| {
            (
                self.prefers_deployed && users.iter().any(|one| one.name == stored.name),
                image.is_pulled,
                source.is_some_and(|source| image.is_from(source)),
                image.record.as_ref().map(|record| record.since),
            )
        });
        best.map(|(_, image)| image)
    }

    /// For a user who may not list Nodes, the deployed image tells.
    fn architectures(
        &self,
        recipe: Option<&Recipe>,
        users: &[&Workload],
        deployed: Option<&DeployedImage>,
    ) -> Vec<String> {
        let stated = recipe.map(Recipe::platforms).unwrap_or_default();
        let found = platform::targets(&stated, &platform::of_nodes(self.nodes, users));
        match deployed.and_then(|one| one.record.as_ref()) {
            Some(record) if found.is_empty() => record.architectures.clone(),
            _ => found,
        }
    }
}

fn announce_local(subject: &Subject<'_>, local: &LocalImage) {
    let Subject { name, service, candidates, .. } = subject;
    let (id, age) = (&local.id, time::age(local.created, candidates.now));
    eprintln!("{service} uses this machine's {name} ({id:.19}, built {age} ago)");
}
