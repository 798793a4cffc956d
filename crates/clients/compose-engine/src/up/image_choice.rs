//! The choice between this machine's image, the deployed one and a new build. No I/O.
//!
//! Digests of the source decide wherever they exist. Times matter only for images that another tool
//! has made, and between two builds of one source.

use jiff::Timestamp;
use quorate_client::Object;
use quorate_compose::translate::ImagePin;
use quorate_release::stopped::PULLED_ANNOTATION;
use serde_json::{Value, json};

use super::image_source::deployed_pin;
use crate::deployed::annotation;
use crate::docker::{LocalImage, RECENT, SOURCE_KEY};
use crate::source::Source;

/// What `up` notes on a workload about its image.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The digest of the source that it was deployed for.
    pub source: Option<String>,
    /// Its ID in the Docker that it came from.
    pub id: Option<String>,
    /// Empty if unknown.
    pub architectures: Vec<String>,
    /// When it was chosen, by that workstation's clock.
    pub since: Timestamp,
}

fn reference(pin: &ImagePin) -> &str {
    let (ImagePin::Digest(text) | ImagePin::Id(text) | ImagePin::Recorded(text)) = pin;
    text
}

impl Record {
    pub fn encode(&self, pin: &ImagePin) -> String {
        let record = json!({
            "image": reference(pin),
            "source": self.source,
            "id": self.id,
            "architectures": self.architectures,
            "since": self.since.to_string(),
        });
        record.to_string()
    }

    /// None also if it is about another image, as after `rollout undo` or `set image`.
    fn decode(text: &str, pin: &ImagePin) -> Option<Self> {
        let record: Value = serde_json::from_str(text).ok()?;
        let field = |key: &str| record[key].as_str().map(str::to_owned);
        let since = field("since")?.parse().ok()?;
        (record["image"] == reference(pin)).then(|| Self {
            source: field("source"),
            id: field("id"),
            architectures: serde_json::from_value(record["architectures"].clone())
                .unwrap_or_default(),
            since,
        })
    }
}

/// The image of a stored workload.
#[derive(Clone, Debug)]
pub struct DeployedImage {
    pub pin: ImagePin,
    pub record: Option<Record>,
    /// Whether `compose pull` has left it for the next `up`.
    pub is_pulled: bool,
}

impl DeployedImage {
    pub fn of(workload: &Object, name: &str) -> Option<Self> {
        let (pin, value) = (deployed_pin(workload, name)?, &workload.value);
        let record = annotation(value, SOURCE_KEY).and_then(|text| Record::decode(text, &pin));
        let is_pulled = annotation(value, PULLED_ANNOTATION) == Some(reference(&pin));
        Some(Self { pin, record, is_pulled })
    }

    pub fn is(&self, local: &LocalImage) -> bool {
        let mut names = local.digests.iter().chain([&local.id]);
        names.any(|name| reference(&self.pin).ends_with(name.as_str()))
            || self.record.as_ref().is_some_and(|one| one.id.as_ref() == Some(&local.id))
    }

    pub fn is_from(&self, source: &Source) -> bool {
        self.record.as_ref().is_some_and(|one| one.source.as_ref() == Some(&source.digest))
    }
}

/// Why this machine's image does not stand for the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Outdated {
    #[error("this machine does not have the image")]
    Missing,
    #[error("this machine's image is older than its source, or has other build settings")]
    Changed,
    #[error("this machine's image is not for all of the nodes' architectures")]
    Architecture,
    #[error("Docker Compose built this machine's image, possibly with other settings")]
    DockerCompose,
    #[error("the source of this machine's image is unknown")]
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Local,
    Deployed,
    Build(Outdated),
}

/// The images that one name may stand for.
#[derive(Clone, Copy)]
pub struct Candidates<'a> {
    pub local: Option<&'a LocalImage>,
    pub deployed: Option<&'a DeployedImage>,
    /// Whether the nodes can fetch the deployed image by its pin.
    pub can_keep: bool,
    /// Those of the nodes that may run it; empty if unknown.
    pub architectures: &'a [String],
    pub now: Timestamp,
}

impl Candidates<'_> {
    fn record(&self) -> Option<&Record> {
        self.deployed?.record.as_ref()
    }

    fn is_recent(&self, time: Timestamp) -> bool {
        self.now.duration_since(time).abs() < RECENT
    }

    /// A record from the future is the work of a wrong clock, and must not block newer images.
    fn is_after_deploy(&self, time: Timestamp) -> bool {
        match self.record().filter(|record| record.since <= self.now) {
            Some(record) => time > record.since,
            None => self.is_recent(time),
        }
    }

    fn fits(&self, built: &[String]) -> bool {
        built.is_empty() || self.architectures.iter().all(|one| built.contains(one))
    }

    pub fn local_is_deployed(&self) -> bool {
        self.local.zip(self.deployed).is_some_and(|(local, deployed)| deployed.is(local))
    }

    /// Whether this machine has got another image since the deploy.
    pub fn local_is_newer(&self) -> bool {
        !self.local_is_deployed() && self.local.is_some_and(|one| self.is_after_deploy(one.arrived))
    }

    pub fn choose(&self, source: &Source) -> Choice {
        let kept = self.deployed.filter(|_| self.can_keep);
        if kept.is_some_and(|one| one.is_pulled) {
            return Choice::Deployed;
        }
        let is_current = kept.is_some_and(|one| one.is_from(source))
            && self.record().is_none_or(|record| self.fits(&record.architectures));
        // Builds are not reproducible, so each workstation has its own image of one source.
        let is_duplicate = |local: &LocalImage| {
            local.source.as_ref() == Some(&source.digest)
                && !self.local_is_deployed()
                && !self.is_after_deploy(local.created)
        };
        match self.check(source) {
            Ok(()) if is_current && self.local.is_some_and(is_duplicate) => Choice::Deployed,
            Ok(()) => Choice::Local,
            Err(_) if is_current => Choice::Deployed,
            Err(why) => Choice::Build(why),
        }
    }

    /// Checks that this machine's image stands for the source.
    pub fn check(&self, source: &Source) -> Result<(), Outdated> {
        let local = self.local.ok_or(Outdated::Missing)?;
        if !self.fits(&local.architectures()) {
            return Err(Outdated::Architecture);
        }
        let same = self.deployed.filter(|one| one.is(local));
        if local.source.as_ref() == Some(&source.digest)
            || same.is_some_and(|one| one.is_from(source))
        {
            return Ok(());
        }
        let is_new = |time| self.is_recent(time) && self.is_after_deploy(time);
        let is_fetched = local.fetched.is_some_and(is_new);
        // An agent on this machine fetches the deployed image too.
        let is_requested = is_fetched && same.is_none();
        if local.arrived < source.changed || local.source.is_some() && !is_requested {
            return Err(Outdated::Changed);
        }
        // Release 0.3 left no record, and an upgrade must not restart what it deployed.
        if is_fetched || same.is_some_and(|one| one.record.is_none()) {
            return Ok(());
        }
        if local.is_from_compose {
            return Err(Outdated::DockerCompose);
        }
        if is_new(local.arrived) { Ok(()) } else { Err(Outdated::Unknown) }
    }
}

#[cfg(test)]
#[path = "image_choice_test.rs"]
mod tests;
