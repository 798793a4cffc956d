//! Pod Security Standards: levels and versions, the checks that each consists of, and the helpers
//! that the checks share. Messages match those of Kubernetes.
//!
//! Kubernetes relaxes some checks for Windows pods and for pods in user namespaces. Quorate does
//! not, because its agents would run such a pod as an ordinary Linux pod.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::Value;

use super::{baseline, restricted};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Level {
    #[default]
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let all = [Self::Privileged, Self::Baseline, Self::Restricted];
        all.into_iter().find(|level| level.as_str() == text)
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        }
    }
}

/// A level as one version of Kubernetes defines it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Standard {
    pub level: Level,
    /// The `x` of `v1.x`; `None` is `latest`.
    pub minor: Option<u32>,
}

impl Standard {
    pub(super) fn allows_everything(self) -> bool {
        self.level == Level::Privileged
    }

    /// Whether the version is `v1.<minor>` or later.
    pub(super) fn since(self, minor: u32) -> bool {
        self.minor.is_none_or(|own| own >= minor)
    }

    /// The pod's violations, in the order in which Kubernetes reports them. A restricted check
    /// replaces the baseline check of the same fields.
    pub(super) fn check(self, pod: &PodView<'_>) -> Vec<Violation> {
        if self.allows_everything() {
            return Vec::new();
        }
        let strict = |minor: u32| self.level == Level::Restricted && self.since(minor);
        let when = |applies: bool, check: fn(&PodView<'_>) -> Option<Violation>| {
            if applies { check(pod) } else { None }
        };
        let results = [
            baseline::app_armor(pod),
            when(!strict(22), baseline::capabilities),
            baseline::devices(pod),
            baseline::kept_volumes(pod),
            baseline::host_namespaces(pod),
            when(!strict(0), baseline::host_path_volumes),
            baseline::host_ports(pod),
            when(self.since(34), baseline::probe_hosts),
            baseline::privileged(pod),
            baseline::proc_mount(pod),
            baseline::se_linux(pod, self),
            when(!strict(19), baseline::seccomp),
            baseline::sysctls(pod, self),
            baseline::host_process(pod),
            when(strict(8), restricted::privilege_escalation),
            when(strict(22), restricted::capabilities),
            when(strict(0), restricted::volumes),
            when(strict(0), restricted::run_as_non_root),
            when(strict(23), restricted::run_as_user),
            when(strict(19), restricted::seccomp),
        ];
        results.into_iter().flatten().collect()
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.minor {
            Some(minor) => write!(f, "{}:v1.{minor}", self.level.as_str()),
            None => write!(f, "{}:latest", self.level.as_str()),
        }
    }
}

/// A failed check.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Violation {
    pub reason: &'static str,
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.reason, self.detail)
    }
}

/// A pod or a pod template, as JSON.
pub(super) struct PodView<'a> {
    pub annotations: &'a Value,
    pub spec: &'a Value,
    /// Init, regular and ephemeral containers.
    containers: Vec<&'a Value>,
}

impl<'a> PodView<'a> {
    pub(super) fn new(pod: &'a Value) -> Self {
        let spec = &pod["spec"];
        let lists = ["initContainers", "containers", "ephemeralContainers"];
        let containers = lists.into_iter().flat_map(|list| items(&spec[list])).collect();
        Self { annotations: &pod["metadata"]["annotations"], spec, containers }
    }

    /// The name and image of each container.
    pub(super) fn images(&self) -> Vec<(String, String)> {
        let pair = |one: &&Value| (text(&one["name"]).to_owned(), text(&one["image"]).to_owned());
        self.containers.iter().map(pair).collect()
    }

    /// The names of the containers that satisfy `matches`, which is called for every container.
    pub(super) fn containers(&self, mut matches: impl FnMut(&'a Value) -> bool) -> Vec<&'a str> {
        let mut names = Vec::new();
        for &container in &self.containers {
            if matches(container) {
                names.push(text(&container["name"]));
            }
        }
        names
    }

    /// Describes the pod and containers whose security context satisfies `matches`, such as `pod
    /// and container "a"`. `matches` is called for every context.
    pub(super) fn setters(&self, mut matches: impl FnMut(&'a Value) -> bool) -> Option<String> {
        let spec: &'a Value = self.spec;
        let pod = matches(&spec["securityContext"]);
        let names = self.containers(|container| matches(&container["securityContext"]));
        match (pod, named("container", &names)) {
            (true, Some(containers)) => Some(format!("pod and {containers}")),
            (true, None) => Some("pod".to_owned()),
            (false, containers) => containers,
        }
    }
}

/// The elements of an array, or an empty slice for any other value.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The string value, or `""` for any other type.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Adds `values` to `found`, and returns whether there were any.
pub(super) fn record<T: Ord>(found: &mut BTreeSet<T>, values: impl IntoIterator<Item = T>) -> bool {
    let mut values = values.into_iter().peekable();
    let any = values.peek().is_some();
    found.extend(values);
    any
}

/// Formats values as `"a", "b"`.
pub(super) fn quoted<T: fmt::Display>(values: impl IntoIterator<Item = T>) -> String {
    values.into_iter().map(|value| format!("\"{value}\"")).collect::<Vec<_>>().join(", ")
}

/// Formats names as `container "a"` or `containers "a", "b"`; `None` if there are none.
pub(super) fn named(noun: &str, names: &[&str]) -> Option<String> {
    (!names.is_empty()).then(|| format!("{} {}", plural(noun, names.len()), quoted(names)))
}

pub(super) fn plural(noun: &str, count: usize) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

pub(super) fn uses(subjects: usize) -> &'static str {
    if subjects == 1 { "uses" } else { "use" }
}
