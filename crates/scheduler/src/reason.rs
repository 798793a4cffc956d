//! Filter names, sets of filters, and the reasons for which a filter rejects a node.

use std::fmt;
use std::ops::{BitOr, BitOrAssign};

/// A filter, by the name that `quorate why` shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Filter {
    /// `spec.unschedulable`.
    NodeUnschedulable,
    /// `spec.nodeName` of the pod.
    NodeName,
    /// Taints with NoSchedule or NoExecute.
    TaintToleration,
    /// The node's Ready condition.
    NodeReady,
    /// `nodeSelector`, required node affinity, and the features that the pod needs.
    NodeAffinity,
    /// Host port conflicts.
    NodePorts,
    /// CPU, memory, ephemeral storage, extended resources and pod count.
    NodeResourcesFit,
    /// Node constraints from the pod's PVCs.
    VolumeBinding,
    /// `topologySpreadConstraints` with DoNotSchedule.
    PodTopologySpread,
    /// Required pod affinity and anti-affinity, including that of existing pods.
    InterPodAffinity,
}

impl Filter {
    const ALL: [Self; 10] = [
        Self::NodeUnschedulable,
        Self::NodeName,
        Self::TaintToleration,
        Self::NodeReady,
        Self::NodeAffinity,
        Self::NodePorts,
        Self::NodeResourcesFit,
        Self::VolumeBinding,
        Self::PodTopologySpread,
        Self::InterPodAffinity,
    ];
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A bit set of filters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FilterSet(u16);

impl FilterSet {
    #[must_use]
    pub fn all() -> Self {
        Self::from(Filter::ALL)
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Iterates over the members, each as a single-filter set.
    pub(crate) fn each(self) -> impl Iterator<Item = Self> {
        Filter::ALL.into_iter().map(|filter| Self::from([filter])).filter(move |f| f.meets(self))
    }

    /// Whether the two sets intersect.
    #[must_use]
    pub fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether every filter in the set depends only on the node being checked.
    #[must_use]
    pub(crate) fn is_local(self) -> bool {
        const ELSEWHERE: [Filter; 3] =
            [Filter::VolumeBinding, Filter::PodTopologySpread, Filter::InterPodAffinity];
        !self.meets(ELSEWHERE.into())
    }
}

impl<const N: usize> From<[Filter; N]> for FilterSet {
    fn from(filters: [Filter; N]) -> Self {
        Self(filters.into_iter().fold(0, |set, filter| set | 1 << filter as u16))
    }
}

impl BitOr for FilterSet {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for FilterSet {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

/// The resources that a node lacks for a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InsufficientResource {
    /// The node has reached its pod limit.
    pub pods: bool,
    pub cpu: bool,
    pub memory: bool,
    /// Ephemeral storage.
    pub ephemeral: bool,
    /// Extended resources, by name.
    pub extended: Vec<String>,
}

/// Why a filter rejected a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The pod's `spec.nodeName` names another node.
    NodeName,
    /// The node is cordoned.
    Unschedulable,
    /// The node has a taint that the pod does not tolerate.
    Taint {
        key: String,
        value: String,
    },
    NotReady,
    /// The node does not match the pod's node selector or required node affinity.
    NodeAffinity,
    /// The node's agent would ignore one of the pod's annotations.
    Features,
    /// A requested host port is in use.
    Ports,
    Resources(InsufficientResource),
    /// A PVC is unusable on any node. Holds the message.
    Claim(String),
    /// Another pod uses a ReadWriteOncePod PVC.
    ClaimInUse,
    /// No available PV for a PVC can be used on the node.
    NoVolume,
    /// The node conflicts with a PV's node affinity or a PVC's selected node.
    VolumeAffinity,
    /// This CSI driver is not registered on the node.
    NoDriver(String),
    /// The node cannot attach another volume of a CSI driver.
    VolumeLimit,
    /// The node is outside a StorageClass's `allowedTopologies`.
    VolumeTopology,
    /// A volume cannot be provisioned for the node, for lack of storage.
    NoStorage,
    /// The provisioner has just rejected the node.
    ProvisionerRejected,
    /// Placing the pod in the node's domain would exceed `maxSkew`.
    Spread,
    /// The node lacks a spread constraint's topology label.
    SpreadLabel,
    /// No pod in the node's domain matches the pod's required affinity.
    Affinity,
    /// A pod in the node's domain matches the pod's required anti-affinity.
    AntiAffinity,
    /// An existing pod's required anti-affinity matches the pod.
    ExistingAntiAffinity,
}

impl Reason {
    /// The filter that reports this reason.
    #[must_use]
    pub fn filter(&self) -> Filter {
        match self {
            Self::NodeName => Filter::NodeName,
            Self::Unschedulable => Filter::NodeUnschedulable,
            Self::Taint { .. } => Filter::TaintToleration,
            Self::NotReady => Filter::NodeReady,
            Self::NodeAffinity | Self::Features => Filter::NodeAffinity,
            Self::Ports => Filter::NodePorts,
            Self::Resources(_) => Filter::NodeResourcesFit,
            Self::Claim(_)
            | Self::ClaimInUse
            | Self::NoVolume
            | Self::VolumeAffinity
            | Self::NoDriver(_)
            | Self::VolumeLimit
            | Self::VolumeTopology
            | Self::NoStorage
            | Self::ProvisionerRejected => Filter::VolumeBinding,
            Self::Spread | Self::SpreadLabel => Filter::PodTopologySpread,
            Self::Affinity | Self::AntiAffinity | Self::ExistingAntiAffinity => {
                Filter::InterPodAffinity
            }
        }
    }

    /// Whether evicting pods from the node could resolve the rejection.
    #[must_use]
    pub fn may_be_preempted(&self) -> bool {
        matches!(
            self,
            Self::Ports
                | Self::Resources(_)
                | Self::VolumeLimit
                | Self::Spread
                | Self::AntiAffinity
                | Self::ExistingAntiAffinity
        )
    }

    /// kube-scheduler's messages for this reason, which follow the node count. There is one per
    /// insufficient resource.
    #[must_use]
    pub fn messages(&self) -> Vec<String> {
        let one = |text: &str| vec![text.to_owned()];
        match self {
            Self::NodeName => one("node(s) didn't match the requested node name"),
            Self::Unschedulable => one("node(s) were unschedulable"),
            Self::Taint { key, value } => {
                vec![format!("node(s) had untolerated taint {{{key}: {value}}}")]
            }
            Self::NotReady => one("node(s) were not ready"),
            Self::NodeAffinity => one("node(s) didn't match Pod's node affinity/selector"),
            Self::Features => one("node(s) didn't match Pod's required features"),
            Self::Ports => one("node(s) didn't have free ports for the requested pod ports"),
            Self::Resources(lack) => lack.messages(),
            Self::Claim(text) => one(text),
            Self::ClaimInUse => one(
                "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod \
                 access mode",
            ),
            Self::NoVolume => one("node(s) didn't find available persistent volumes to bind"),
            Self::VolumeAffinity => one("node(s) had volume node affinity conflict"),
            Self::NoDriver(name) => vec![format!("node(s) did not have the CSI driver {name}")],
            Self::VolumeLimit => one("node(s) exceed max volume count"),
            Self::VolumeTopology => {
                one("node(s) didn't match the StorageClass's allowedTopologies")
            }
            Self::NoStorage => one("node(s) did not have enough free storage"),
            Self::ProvisionerRejected => one("node(s) were rejected by the volume's provisioner"),
            Self::Spread => one("node(s) didn't match pod topology spread constraints"),
            Self::SpreadLabel => {
                one("node(s) didn't match pod topology spread constraints (missing required label)")
            }
            Self::Affinity => one("node(s) didn't match pod affinity rules"),
            Self::AntiAffinity => one("node(s) didn't match pod anti-affinity rules"),
            Self::ExistingAntiAffinity => {
                one("node(s) didn't satisfy existing pods anti-affinity rules")
            }
        }
    }
}

impl InsufficientResource {
    fn messages(&self) -> Vec<String> {
        let named = [
            (self.pods, "Too many pods"),
            (self.cpu, "Insufficient cpu"),
            (self.memory, "Insufficient memory"),
            (self.ephemeral, "Insufficient ephemeral-storage"),
        ];
        let named = named.into_iter().filter(|(lacks, _)| *lacks).map(|(_, text)| text.to_owned());
        named.chain(self.extended.iter().map(|name| format!("Insufficient {name}"))).collect()
    }
}
