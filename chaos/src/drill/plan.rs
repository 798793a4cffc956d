//! The plan file of a drill.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::Read as _;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_compose::translate::{namespace_name, service_label};
use quorate_objects::compose::{PROJECT_LABEL, SERVICE_LABEL};
use quorate_objects::fault::{FaultKind, MAX_DURATION, Scope};
use quorate_objects::quantity::Quantity;
use quorate_objects::{Selector, duration, names};
use serde::{Deserialize, Deserializer};

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_PROBES: usize = 20;
const MAX_STEPS: usize = 100;
/// Limit on a probe's requests in flight, which is its timeout divided by its interval.
const MAX_IN_FLIGHT: u32 = 200;

/// A value that the plan writes as text, such as `5s` or `10%`.
trait FromText: Sized {
    fn from_text(text: &str) -> Result<Self, String>;
}

/// Fails inside the visitor, so that the error has the field's path and line.
fn text<'de, D: Deserializer<'de>, T: FromText>(from: D) -> Result<T, D::Error> {
    struct Visitor<T>(std::marker::PhantomData<T>);
    impl<T: FromText> serde::de::Visitor<'_> for Visitor<T> {
        type Value = T;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a single value")
        }
        fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<T, E> {
            T::from_text(text).map_err(E::custom)
        }
    }
    from.deserialize_str(Visitor(std::marker::PhantomData))
}

impl<T: FromText> FromText for Option<T> {
    fn from_text(text: &str) -> Result<Self, String> {
        T::from_text(text).map(Some)
    }
}

impl FromText for Duration {
    fn from_text(text: &str) -> Result<Self, String> {
        let time = duration::parse(text)?;
        let is_valid = !time.is_zero() && time <= MAX_DURATION;
        is_valid.then_some(time).ok_or_else(|| "must be more than 0 and at most 10m".to_owned())
    }
}

impl FromText for FaultKind {
    fn from_text(text: &str) -> Result<Self, String> {
        text.parse()
    }
}

impl FromText for Quantity {
    fn from_text(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Percent(pub u32);

impl FromText for Percent {
    fn from_text(text: &str) -> Result<Self, String> {
        let number = text.trim_end_matches('%').parse().ok().filter(|it| (1..=100).contains(it));
        number.map(Self).ok_or_else(|| "expected a whole number between 1 and 100".to_owned())
    }
}

/// A number of pods or requests.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Amount {
    Count(u32),
    Percent(f64),
}

impl FromText for Amount {
    fn from_text(text: &str) -> Result<Self, String> {
        let amount = match text.strip_suffix('%') {
            _ if text == "all" => Some(Self::Percent(100.0)),
            Some(number) => number
                .trim()
                .parse()
                .ok()
                .filter(|it| (0.0..=100.0).contains(it))
                .map(Self::Percent),
            None => text.parse().ok().map(Self::Count),
        };
        amount.ok_or_else(|| {
            "expected a whole number, or a percentage between 0% and 100%".to_owned()
        })
    }
}

impl Amount {
    pub fn of(self, total: usize) -> f64 {
        match self {
            Self::Count(count) => count.into(),
            Self::Percent(percent) => total as f64 * percent / 100.0,
        }
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct DrillPlan {
    #[serde(default)]
    pub target: Workload,
    pub probes: Vec<Probe>,
    pub steps: Vec<Step>,
    /// How long everything must work before the first fault, and after each.
    #[serde(default = "seconds::<5>", deserialize_with = "text")]
    pub rest: Duration,
    /// How long the target may take to recover after a fault is healed.
    #[serde(default = "seconds::<120>", deserialize_with = "text")]
    pub recovery_timeout: Duration,
}

fn seconds<const N: u64>() -> Duration {
    Duration::from_secs(N)
}

/// A set of pods: those that match all of the fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    pub namespace: Option<String>,
    pub selector: Option<String>,
    /// A Compose project, and one of its services.
    pub project: Option<String>,
    pub service: Option<String>,
}

impl Workload {
    /// The namespace that it names, or else its project's.
    pub fn namespace(&self) -> Option<String> {
        self.namespace.clone().or_else(|| self.project.as_deref().map(namespace_name))
    }

    /// Its label selector; empty for a whole namespace.
    pub fn labels(&self) -> String {
        let service = self.service.as_deref().map(service_label);
        let labels = [(PROJECT_LABEL, &self.project), (SERVICE_LABEL, &service)];
        let labels = labels
            .into_iter()
            .filter_map(|(key, value)| Some(format!("{key}={}", value.as_ref()?)));
        self.selector.iter().cloned().chain(labels).collect::<Vec<_>>().join(",")
    }

    fn check(&self) -> Result<()> {
        ensure!(
            self.namespace.iter().all(|it| names::dns1123_label(it).is_ok()),
            "namespace: not a valid name"
        );
        ensure!(
            self.selector.iter().all(|it| !it.trim().is_empty()),
            "selector: is empty; remove it to select all pods"
        );
        for (field, name) in [("project", &self.project), ("service", &self.service)] {
            ensure!(
                name.iter().all(|it| !it.is_empty() && names::label_value(it).is_ok()),
                "{field}: not a valid name"
            );
        }
        Selector::parse(&self.labels()).map(drop).context("selector")
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Probe {
    pub name: String,
    pub http: Option<Http>,
    pub tcp: Option<Tcp>,
    pub command: Option<Vec<String>>,
    #[serde(default, deserialize_with = "text")]
    interval: Option<Duration>,
    #[serde(default = "seconds::<2>", deserialize_with = "text")]
    pub timeout: Duration,
    #[serde(default, deserialize_with = "text")]
    pub max_errors: Option<Amount>,
    #[serde(default, deserialize_with = "text")]
    pub max_latency: Option<Duration>,
    #[serde(default, deserialize_with = "text")]
    pub max_recovery: Option<Duration>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Http {
    pub url: Option<String>,
    pub service: Option<String>,
    pub port: Option<u16>,
    pub path: Option<String>,
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    pub status: Option<u16>,
    pub contains: Option<String>,
    #[serde(default)]
    pub insecure: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tcp {
    pub address: Option<String>,
    pub service: Option<String>,
    pub port: Option<u16>,
}

impl Probe {
    pub fn interval(&self) -> Duration {
        self.interval.unwrap_or(Duration::from_millis(if self.command.is_some() {
            1_000
        } else {
            100
        }))
    }

    /// The Service that it goes to, and its port.
    pub fn service(&self) -> Option<(&str, Option<u16>)> {
        let http = self.http.as_ref().map(|it| (&it.service, it.port));
        let (name, port) = http.or(self.tcp.as_ref().map(|it| (&it.service, it.port)))?;
        Some((name.as_deref()?, port))
    }

    fn check(&self) -> Result<()> {
        ensure!(
            !self.name.is_empty() && names::label_value(&self.name).is_ok(),
            "name: use up to 63 letters, digits, '-', '_' and '.'"
        );
        ensure!(self.interval() >= Duration::from_millis(10), "interval: must be at least 10ms");
        ensure!(
            self.timeout <= self.interval() * MAX_IN_FLIGHT,
            "timeout: must be at most {MAX_IN_FLIGHT} times the interval"
        );
        ensure!(
            self.max_latency.is_none_or(|it| it < self.timeout),
            "max-latency: must be less than the timeout, {:?}",
            self.timeout
        );
        match (&self.http, &self.tcp, &self.command) {
            (Some(http), None, None) => http.check().context("http"),
            (None, Some(Tcp { address: None, service: Some(_), .. }), None) => Ok(()),
            (None, Some(Tcp { address: Some(address), service: None, port: None }), None) => {
                let has_port =
                    address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
                has_port.then_some(()).context("tcp: address: expected HOST:PORT")
            }
            (None, Some(_), None) => {
                bail!("tcp: set either address, or service and optionally port")
            }
            (None, None, Some(command)) => command.first().map(drop).context("command: is empty"),
            _ => bail!("set exactly one of http, tcp and command"),
        }
    }
}

impl Http {
    fn check(&self) -> Result<()> {
        ensure!(
            self.status.is_none_or(|it| (100..600).contains(&it)),
            "status: must be between 100 and 599"
        );
        self.header_map()?;
        match (&self.url, &self.service) {
            (Some(url), None) if self.port.is_none() && self.path.is_none() => {
                let is_valid = reqwest::Url::parse(url)
                    .is_ok_and(|it| ["http", "https"].contains(&it.scheme()));
                ensure!(is_valid, "url: expected http://HOST/PATH or https://HOST/PATH");
            }
            (None, Some(_)) => {
                ensure!(self.path.iter().all(|it| it.starts_with('/')), "path: must start with /");
                ensure!(
                    !self.insecure,
                    "insecure: a Service is probed with plain HTTP; use url for HTTPS"
                );
            }
            _ => bail!("set either url, or service and optionally port and path"),
        }
        Ok(())
    }

    pub fn header_map(&self) -> Result<http::HeaderMap> {
        http::HeaderMap::try_from(
            &self.headers.clone().into_iter().collect::<std::collections::HashMap<_, _>>(),
        )
        .context("headers")
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    #[serde(deserialize_with = "text")]
    pub fault: FaultKind,
    #[serde(default, deserialize_with = "text")]
    duration: Option<Duration>,
    /// These two narrow the plan's target.
    selector: Option<String>,
    service: Option<String>,
    #[serde(default, deserialize_with = "text")]
    pub pods: Option<Amount>,
    pub container: Option<String>,
    #[serde(default, deserialize_with = "text")]
    pub percent: Option<Percent>,
    pub threads: Option<u32>,
    #[serde(default, deserialize_with = "text")]
    pub size: Option<Quantity>,
    pub path: Option<String>,
    /// The other side of a network fault: pods, or hosts outside the cluster.
    pub with: Option<Workload>,
    pub addresses: Option<Vec<IpAddr>>,
    pub node: Option<String>,
    pub zone: Option<String>,
    pub master: Option<String>,
}

impl Step {
    pub fn duration(&self) -> Duration {
        self.duration.unwrap_or(if self.fault.is_instant() {
            Duration::ZERO
        } else {
            seconds::<10>()
        })
    }

    pub fn narrowing(&self) -> Workload {
        Workload {
            selector: self.selector.clone(),
            service: self.service.clone(),
            ..Workload::default()
        }
    }

    /// The masters check the fields that are passed on to them.
    fn check(&self) -> Result<()> {
        let (kind, scope) = (self.fault, self.fault.scope());
        let has_peers = matches!(kind, FaultKind::PacketLoss | FaultKind::Partition);
        let picks_pods = scope != Scope::Master && self.node.is_none() && self.zone.is_none();
        let fields = [
            ("pods", self.pods.is_some(), scope == Scope::Pod),
            ("selector", self.selector.is_some(), picks_pods),
            ("service", self.service.is_some(), picks_pods),
            ("with", self.with.is_some(), has_peers),
            ("addresses", self.addresses.is_some(), has_peers),
            ("node", self.node.is_some(), scope == Scope::Node),
            ("zone", self.zone.is_some(), kind == FaultKind::CutNode && self.node.is_none()),
            ("master", self.master.is_some(), scope == Scope::Master),
        ];
        if let Some((field, ..)) = fields.iter().find(|(_, is_set, applies)| *is_set && !applies) {
            bail!("{field}: does not apply to this {kind}; remove it");
        }
        ensure!(self.pods.is_none_or(|pods| pods.of(1) > 0.0), "pods: must be at least 1");
        ensure!(self.addresses.as_ref().is_none_or(|it| !it.is_empty()), "addresses: is empty");
        let has_side = self.with.is_some() || self.addresses.is_some();
        ensure!(
            kind != FaultKind::Partition || has_side,
            "a partition needs its other side; set with or addresses"
        );
        self.with.iter().try_for_each(Workload::check).context("with")?;
        self.narrowing().check()
    }
}

impl DrillPlan {
    pub fn load(path: &Path) -> Result<Self> {
        let mut bytes = Vec::new();
        let read = std::fs::File::open(path)
            .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
        read.with_context(|| format!("failed to read the plan {}", path.display()))?;
        let parse = || {
            ensure!(bytes.len() as u64 <= MAX_FILE_BYTES, "it is larger than 1 MiB");
            Self::parse(&quorate_yaml::decode(&bytes)?)
        };
        parse().with_context(|| format!("invalid plan {}", path.display()))
    }

    pub fn parse(text: &str) -> Result<Self> {
        let plan: Self = crate::yaml::read(text)?;
        ensure!(
            (1..=MAX_PROBES).contains(&plan.probes.len()),
            "probes: give between 1 and {MAX_PROBES}"
        );
        ensure!(
            (1..=MAX_STEPS).contains(&plan.steps.len()),
            "steps: give between 1 and {MAX_STEPS}"
        );
        plan.target.check().context("target")?;
        let mut names = BTreeSet::new();
        for (index, probe) in plan.probes.iter().enumerate() {
            probe.check().with_context(|| format!("probes[{index}]"))?;
            ensure!(names.insert(&probe.name), "probes[{index}]: name: {} is taken", probe.name);
        }
        for (index, step) in plan.steps.iter().enumerate() {
            step.check().with_context(|| format!("steps[{index}]"))?;
            let misses =
                |probe: &&Probe| !step.fault.is_instant() && probe.interval() > step.duration();
            if let Some(Probe { name, .. }) = plan.probes.iter().find(misses) {
                bail!(
                    "steps[{index}]: duration: probe {name} could miss it; make it at least that probe's interval"
                );
            }
        }
        Ok(plan)
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
