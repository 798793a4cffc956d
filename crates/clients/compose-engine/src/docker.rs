//! Queries to this machine's Docker, through the `docker` command.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use quorate_cli::commands::image::variants;
use quorate_cli::json::{list, text};
use serde_json::Value;
use tokio::process::Command;
use tokio::time::timeout;

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// An image's label with the digest of its source, and a workload's annotation about that image.
pub const SOURCE_KEY: &str = "compose.quorate.dev/image-source";
/// For how long an image counts as just built or pulled.
pub const RECENT: SignedDuration = SignedDuration::from_hours(1);

/// An image in this machine's Docker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalImage {
    pub id: String,
    /// Its digests in the repository that its name refers to; see [`Self::has_unproven_digest`].
    pub digests: Vec<String>,
    /// Where the containerd store says that it was pulled from or pushed to. Docker reports this
    /// since 29.2, and only if it knows anything about the image's origin.
    pub repositories: Option<Vec<String>>,
    /// The paths of its `VOLUME`s.
    pub volumes: BTreeSet<String>,
    /// All of its names.
    pub tags: Vec<String>,
    pub architecture: String,
    /// The architectures of its variants; set by [`Self::with_variants`].
    pub variants: Vec<String>,
    /// The digest of its source, if Quorate built it.
    pub source: Option<String>,
    /// Whether Docker Compose built it.
    pub is_from_compose: bool,
    pub created: Timestamp,
    /// When it was last built, tagged or fetched here. A fully cached build counts.
    pub arrived: Timestamp,
    /// When it was pulled or loaded; set by [`Fetches::date`].
    pub fetched: Option<Timestamp>,
}

impl LocalImage {
    /// `None` also if there is no Docker.
    pub async fn inspect(name: &str) -> Option<Self> {
        let json = docker(&["image", "inspect", "--format", "{{json .}}", "--", name]).await?;
        Self::parse(name, &json)
    }

    fn parse(name: &str, json: &str) -> Option<Self> {
        let image: Value = serde_json::from_str(json).ok()?;
        let pulls = list(&image, "/Identity/Pull").iter().map(|one| text(one, "/Repository"));
        let references = list(&image, "/RepoDigests").iter().filter_map(Value::as_str);
        let paths = image["Config"]["Volumes"].as_object().into_iter().flatten();
        let tags = list(&image, "/RepoTags").iter().filter_map(Value::as_str);
        let label = |key: &str| image["Config"]["Labels"][key].as_str().filter(|v| !v.is_empty());
        let time = |pointer: &str| text(&image, pointer).parse::<Timestamp>().unwrap_or_default();
        Some(Self {
            id: image["Id"].as_str()?.to_owned(),
            digests: references.filter_map(|one| digest_in(name, one)).map(str::to_owned).collect(),
            repositories: image["Identity"].is_object().then(|| pulls.map(str::to_owned).collect()),
            volumes: paths.map(|(path, _)| path.trim_end_matches('/').to_owned()).collect(),
            tags: tags.map(str::to_owned).collect(),
            architecture: text(&image, "/Architecture").to_owned(),
            source: label(SOURCE_KEY).map(str::to_owned),
            is_from_compose: label("com.docker.compose.project").is_some(),
            created: time("/Created"),
            arrived: time("/Created").max(time("/Metadata/LastTagTime")),
            ..Self::default()
        })
    }

    /// Like [`Self::inspect`], and also looks for its builds for other architectures.
    pub async fn with_variants(name: &str) -> Option<Self> {
        let image = Self::inspect(name).await?;
        let variants = Box::pin(variants::architectures(name, &image.id)).await.unwrap_or_default();
        Some(Self { variants, ..image })
    }

    /// The classic store has digests only for images that are in a registry. The containerd store
    /// reports the ID of every image as its digest.
    pub fn has_unproven_digest(&self) -> bool {
        self.digests.contains(&self.id)
    }

    /// Its own architecture, and those of its variants.
    pub fn architectures(&self) -> Vec<String> {
        std::iter::once(&self.architecture).chain(&self.variants).cloned().collect()
    }
}

/// Recent pulls and loads, which only Docker's events show: lines of a time and a name or ID.
pub struct Fetches(String);

impl Fetches {
    pub async fn read() -> Self {
        // By the daemon's clock, because it would wait for a time in its future.
        let Some(now) = docker(&["info", "--format", "{{.SystemTime}}"]).await else {
            return Self(String::new());
        };
        let (since, until) = (format!("--since={}s", RECENT.as_secs()), format!("--until={now}"));
        let format = "--format={{.TimeNano}} {{.Actor.ID}}";
        let query =
            ["events", &since, &until, "--filter=event=pull", "--filter=event=load", format];
        Self(docker(&query).await.unwrap_or_default())
    }

    /// Adds when the image was fetched, under any of its names.
    pub fn date(&self, image: LocalImage) -> LocalImage {
        let is_it = |name: &str| {
            name == image.id || image.tags.iter().any(|tag| split_name(tag) == split_name(name))
        };
        let events = self.0.lines().filter_map(|line| line.split_once(' '));
        let fetched = events
            .filter(|(_, name)| is_it(name))
            .filter_map(|(time, _)| Timestamp::from_nanosecond(time.parse().ok()?).ok())
            .max()
            // Otherwise a build has taken over the name.
            .filter(|time| *time >= image.created);
        LocalImage { fetched, arrived: image.arrived.max(fetched.unwrap_or_default()), ..image }
    }
}

/// An image's name as its repository and tag, in Docker's abbreviated form.
pub fn split_name(name: &str) -> (&str, &str) {
    let name = name.trim_start_matches("index.docker.io/").trim_start_matches("docker.io/");
    let name = name.strip_prefix("library/").filter(|rest| !rest.contains('/')).unwrap_or(name);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).unwrap_or((name, "latest"))
}

/// The digest of `reference`, if it has one and is in the repository of `name`.
pub fn digest_in<'a>(name: &str, reference: &'a str) -> Option<&'a str> {
    let (other, digest) = reference.split_once('@')?;
    (split_name(other).0 == split_name(name).0).then_some(digest)
}

/// Whether the repository of `name` is among the containerd store's, which have no ports.
pub fn is_among(name: &str, repositories: &[String]) -> bool {
    let wanted = split_name(name).0;
    let without_port = wanted.split_once('/').and_then(|(registry, path)| {
        registry.rsplit_once(':').map(|(host, _)| format!("{host}/{path}"))
    });
    let mut found = repositories.iter().map(|one| split_name(one).0);
    found.any(|one| one == wanted || without_port.as_deref() == Some(one))
}

/// The nodes of a cluster that run their pods in this Docker. Each has a network there.
pub async fn nodes_of(cluster_id: &str) -> BTreeSet<String> {
    let filter = format!("label=quorate.dev/cluster={cluster_id}");
    let format = r#"{{.Label "quorate.dev/node"}}"#;
    let names = docker(&["network", "ls", "--filter", &filter, "--format", format]).await;
    names.unwrap_or_default().lines().map(str::to_owned).collect()
}

/// The output of a `docker` command; none if it fails without any, or there is no Docker.
pub async fn docker(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("docker");
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(QUERY_TIMEOUT, command.output()).await.ok()?.ok()?;
    let printed = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    (output.status.success() || !printed.is_empty()).then_some(printed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_dates_the_image_that_it_fetched() {
        let at = |time| Timestamp::from_nanosecond(time).unwrap();
        let fetches = Fetches("5 docker.io/library/app:1\n9 other:1".to_owned());
        let image = LocalImage { tags: vec!["app:1".to_owned()], ..LocalImage::default() };
        assert_eq!(fetches.date(image.clone()).arrived, at(5));
        assert_eq!(fetches.date(LocalImage { created: at(6), ..image }).fetched, None);
    }

    #[test]
    fn reads_what_each_store_says_about_an_origin() {
        let parse = |digest: &str, identity: &str| {
            let json = format!(r#"{{"Id": "a", "RepoDigests": ["app@{digest}"]{identity}}}"#);
            let image = LocalImage::parse("app:1", &json).unwrap();
            (image.has_unproven_digest(), image.repositories)
        };
        assert_eq!(parse("b", ""), (false, None));
        assert_eq!(parse("a", ""), (true, None));
        assert_eq!(parse("a", r#", "Identity": {"Build": [{}]}"#), (true, Some(Vec::new())));
        let pulled = parse("a", r#", "Identity": {"Pull": [{"Repository": "h/app"}]}"#);
        assert_eq!(pulled, (true, Some(vec!["h/app".to_owned()])));
    }

    #[test]
    fn a_renamed_image_is_not_from_its_repository() {
        let repositories = ["docker.io/library/nginx", "127.0.0.1/a/b"].map(str::to_owned);
        assert!(is_among("nginx:1", &repositories));
        assert!(is_among("127.0.0.1:5000/a/b:1", &repositories));
        assert!(!is_among("mine:1", &repositories) && !is_among("a/b", &repositories));
    }

    #[test]
    fn a_digest_counts_only_in_its_repository() {
        assert_eq!(digest_in("docker.io/library/nginx:1", "nginx@sha256:1"), Some("sha256:1"));
        assert_eq!(digest_in("host:5000/app", "host:5000/app@sha256:1"), Some("sha256:1"));
        assert_eq!(digest_in("mine:1", "nginx@sha256:1"), None);
        assert_eq!(digest_in("nginx", "sha256:1"), None);
        assert_eq!(split_name("host:5000/app"), split_name("host:5000/app:latest"));
    }
}
