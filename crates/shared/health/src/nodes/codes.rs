//! The codes of findings about nodes and drills.

use crate::model::define_codes;

define_codes! {
    Cluster;

    NODE_NOT_READY("NodeNotReady", Critical) {
        meaning: "A node sends no heartbeats, is shutting down, has no container runtime, or runs \
                  an agent that is too old.",
        remedy: "check its agent and Docker; if the machine is gone, run `quorate delete node \
                 NAME`",
    }

    NODE_PRESSURE("NodePressure", Critical) {
        meaning: "A node is short of disk space, memory or process IDs, and evicts pods.",
        remedy: "free some on that machine, or move pods to other nodes",
    }

    NODE_NETWORK_FAILING("NodeNetworkFailing", Critical) {
        meaning: "A node's network check, pod network, WireGuard device or Service rules have \
                  failed.",
        remedy: "see `quorate network status`, and run `quorate doctor` on that machine",
    }

    NODE_SERVICES_INCOMPLETE("NodeServicesIncomplete", Warning) {
        meaning: "A node cannot serve some Services, for example because a port is taken.",
        remedy: "see `quorate describe node`, and change the Service or free its port",
    }

    FLOATING_ADDRESS_NOT_CLAIMED("FloatingAddressNotClaimed", Critical) {
        meaning: "The address command fails on the node that announces a floating address. The \
                  provider may route the address elsewhere, and a failover may not move it.",
        remedy: "repair the command on that node, or move the address with `quorate label node \
                 NAME node.kubernetes.io/exclude-from-external-load-balancers=`",
    }

    NODE_DEVICES_FAILING("NodeDevicesFailing", Warning) {
        meaning: "A device plugin reports unhealthy devices, or has been unavailable for a minute.",
        remedy: "see the plugin's log; if it was uninstalled, remove its resource from the node's \
                 capacity",
    }

    NODE_LIMITED("NodeLimited", Info) {
        meaning: "A node cannot check its network, enforce resource limits or program Service \
                  rules, usually because its agent is not root.",
        remedy: "run `quorate doctor` on that machine",
    }

    NETWORK_ENCRYPTION_UNFINISHED("NetworkEncryptionUnfinished", Warning) {
        meaning: "Traffic encryption is prepared on a node, but not in effect.",
        remedy: "run `quorate network encrypt` or `quorate network decrypt`",
    }

    DRILL_RUNNING("DrillRunning", Info) {
        meaning: "A drill has an active fault, which may explain other findings.",
        remedy: "`quorate chaos list` shows all faults, and `quorate chaos stop` heals them",
    }
}
