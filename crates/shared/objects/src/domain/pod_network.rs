//! What agents, masters and the CLI agree on about the pod network: the result of each node's
//! end-to-end check, and the encryption of the tunnel.

use k8s_openapi::api::core::v1::{ConfigMap, Node};

use super::node;

/// Node condition with the result of the check. If it is `False`, its message ends with a remedy.
/// Hollow nodes do not report it.
pub const HEALTHY: &str = "PodNetworkHealthy";
/// Reason of [`HEALTHY`] = `Unknown`: the agent has no result yet.
pub const CHECKING: &str = "Checking";
/// Reason of [`HEALTHY`] = `Unknown`: the agent cannot run the check. The message says why.
pub const NOT_CHECKED: &str = "NotChecked";
/// Reason of [`HEALTHY`] = `False`: the node's pods exchange packets with no other node's.
pub const ISOLATED: &str = "Isolated";
/// Reason of [`HEALTHY`] = `False`: the same for some nodes, which the message names.
pub const NODES_UNREACHABLE: &str = "NodesUnreachable";
/// Reason of [`HEALTHY`] = `False`: the host's firewall drops the pods' outgoing connections.
pub const EGRESS_BLOCKED: &str = "EgressBlocked";
/// Reason of [`HEALTHY`] = `False`: it drops connections to host ports.
pub const HOST_PORTS_BLOCKED: &str = "HostPortsBlocked";

/// Node condition that is `True` while the node sends pod traffic only through WireGuard. It is
/// absent while encryption is off.
pub const ENCRYPTED: &str = "TunnelEncrypted";
/// Reason of [`ENCRYPTED`] = `False`: there is no handshake yet with the nodes in the message.
pub const PREPARING: &str = "Preparing";
/// Reason of [`ENCRYPTED`] = `False`: WireGuard reaches all other nodes, but is not used yet.
pub const PREPARED: &str = "Prepared";
/// Reason of [`ENCRYPTED`] = `False`: WireGuard cannot be set up. The message has the remedy.
pub const FAILED: &str = "WireGuardFailed";

/// Annotation of a Node, which the leader copies from its agent's report.
pub const PUBLIC_KEY: &str = "quorate.dev/wireguard-public-key";
/// The UDP port of WireGuard on every node.
pub const WIREGUARD_PORT: u16 = 7202;

/// The namespace of the ConfigMap with the settings, which every agent receives.
pub const SETTINGS_NAMESPACE: &str = "kube-system";
/// Its name.
pub const SETTINGS_NAME: &str = "pod-network";
/// Its key for the [`Encryption`].
pub const ENCRYPTION_KEY: &str = "encryption";

/// How pod traffic travels between machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Encryption {
    /// Through VXLAN.
    #[default]
    Off,
    /// Through VXLAN, while the nodes set up WireGuard and test it.
    Preparing,
    /// Through WireGuard, or not at all.
    WireGuard,
}

impl Encryption {
    /// The setting. A value that this release does not know never sends plaintext.
    #[must_use]
    pub fn of(settings: Option<&ConfigMap>) -> Self {
        match settings.and_then(|map| map.data.as_ref()?.get(ENCRYPTION_KEY)).map(String::as_str) {
            None | Some("off") => Self::Off,
            Some("preparing") => Self::Preparing,
            Some(_) => Self::WireGuard,
        }
    }

    /// The value in the ConfigMap.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Preparing => "preparing",
            Self::WireGuard => "wireguard",
        }
    }
}

/// How many other nodes an agent probes in a second.
pub const PROBES_PER_SECOND: usize = 200;
/// How many agents probe the nodes that are not Ready, and report to the masters.
pub const WITNESSES: usize = 16;

/// Whether the node reports that its pods exchange packets with no other node's.
#[must_use]
pub fn reports_isolation(object: &Node) -> bool {
    node::condition(object, HEALTHY).is_some_and(|one| one.reason.as_deref() == Some(ISOLATED))
}

/// Whether the leader keeps pods and traffic away from the node because it is isolated.
#[must_use]
pub fn is_avoided(object: &Node) -> bool {
    let mut taints = object.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    reports_isolation(object) && taints.any(|taint| taint.key == node::NO_NETWORK)
}
