//! The keys of the specification that have no field in the model.
//!
//! A key is a warning if the application still runs as its author meant, and otherwise an error.

use crate::load::tree::{Tree, Value};
use crate::{Diagnostic, Severity};

/// Keys that are not supported for one reason.
pub struct Unsupported {
    pub keys: &'static [&'static str],
    severity: Severity,
    reason: &'static str,
    remedy: &'static str,
    /// The values that ask for what happens anyway.
    harmless: &'static [&'static str],
}

impl Unsupported {
    /// The diagnostic for one of the keys with this value, if it needs one.
    pub fn check(&self, tree: &Tree) -> Option<Diagnostic> {
        let harmless = match &tree.value {
            Value::Null => true,
            Value::Text(text) | Value::Literal { canonical: text, .. } => {
                text.is_empty() || self.harmless.contains(&text.as_str())
            }
            Value::List(items) => items.is_empty(),
            Value::Map(map) => map.is_empty(),
        };
        let Self { reason, remedy, .. } = *self;
        (!harmless).then(|| match self.severity {
            Severity::DataWarning | Severity::Warning => {
                Diagnostic::warning(&tree.at, format!("ignored: {reason}"), remedy)
            }
            Severity::Error => tree.error(format!("not supported: {reason}"), remedy),
        })
    }

    const fn unless(self, harmless: &'static [&'static str]) -> Self {
        Self { harmless, ..self }
    }
}

type Keys = &'static [&'static str];

const fn ignored(keys: Keys, reason: &'static str, remedy: &'static str) -> Unsupported {
    Unsupported { keys, severity: Severity::Warning, reason, remedy, harmless: &[] }
}

const fn refused(keys: Keys, reason: &'static str, remedy: &'static str) -> Unsupported {
    Unsupported { keys, severity: Severity::Error, reason, remedy, harmless: &[] }
}

const REMOVE: &str = "remove it";
const MODELS: Unsupported = refused(
    &["models"],
    "the cluster has no model runner",
    "run the model server as a service of its own",
);
const MAC_ADDRESS: Unsupported =
    ignored(&["mac_address"], "a pod gets a new MAC address when it starts", REMOVE);
const ISOLATION: Unsupported =
    refused(&["isolation"], "nodes run Linux containers only", REMOVE).unless(&["default"]);
const NO_PIDS: &str = "the number of processes cannot be limited per service";

pub const PROJECT: &[Unsupported] =
    &[ignored(&["models"], "the cluster has no model runner", REMOVE)];

pub const SERVICE: &[Unsupported] = &[
    MODELS,
    MAC_ADDRESS,
    ISOLATION,
    ignored(&["attach"], "`logs` shows every service", "name the services that you want to see")
        .unless(&["true"]),
    ignored(&["develop"], "files are not watched", "run `up --build` after a change"),
    ignored(&["blkio_config"], "disk I/O cannot be limited", REMOVE),
    ignored(&["storage_opt"], "the storage driver is configured per node", REMOVE),
    ignored(&["cgroup_parent"], "the agent chooses the cgroup of a pod", REMOVE),
    ignored(
        &["cpu_count", "cpu_percent", "cpu_period", "cpu_quota"],
        "CPU time is limited in cores",
        "use `cpus`",
    )
    .unless(&["0"]),
    ignored(
        &["cpu_shares"],
        "a container's share of CPU time follows from its reservation",
        "use `deploy.resources.reservations.cpus`",
    )
    .unless(&["0"]),
    ignored(&["cpuset"], "containers cannot be pinned to cores", "use `cpus`"),
    refused(&["cpu_rt_period", "cpu_rt_runtime"], "there is no real-time scheduling", REMOVE)
        .unless(&["0"]),
    ignored(&["mem_swappiness", "memswap_limit"], "swap cannot be set per service", REMOVE),
    ignored(
        &["oom_kill_disable", "oom_score_adj"],
        "the order of out-of-memory kills follows from reservations",
        "use `deploy.resources.reservations.memory`",
    )
    .unless(&["false", "0"]),
    ignored(&["pids_limit"], NO_PIDS, REMOVE).unless(&["-1", "0"]),
    ignored(
        &["ulimits"],
        "containers get 1,048,576 open files, and Docker's other limits",
        "for the others, set `default-ulimits` in daemon.json on the nodes",
    ),
    ignored(
        &["logging"],
        "logs are kept on the node",
        "read them with `quorate compose logs`, or collect them from the nodes",
    ),
    ignored(&["pull_refresh_after"], "images are not pulled on a schedule", "use `pull_policy`"),
    refused(
        &["device_cgroup_rules"],
        "a container can use only the devices that it starts with",
        "list them in `devices`",
    ),
    refused(&["credential_spec"], "nodes run Linux containers only", REMOVE),
    refused(&["cgroup"], "a container cannot join the host's cgroup namespace", REMOVE)
        .unless(&["private"]),
    refused(&["uts"], "a container cannot join the host's UTS namespace", "use `hostname`"),
    refused(&["userns_mode"], "user namespaces are configured per node", REMOVE).unless(&["host"]),
    refused(
        &["runtime"],
        "containers use the default runtime of the node's Docker daemon",
        "remove it, or make that runtime the default on the nodes",
    )
    .unless(&["runc"]),
    refused(
        &["external_links"],
        "containers outside of the project cannot be linked",
        "connect to SERVICE.NAMESPACE, or use `extra_hosts`",
    ),
    refused(&["provider"], "provider plug-ins are not run", "create that resource separately"),
    refused(
        &["use_api_socket"],
        "your Docker credentials are not passed to containers",
        "mount /var/run/docker.sock, and pass credentials as a secret",
    )
    .unless(&["false"]),
    refused(
        &["pre_start"],
        "hooks cannot run before the container",
        "use a service that this one depends on with `service_completed_successfully`",
    ),
    refused(&["volume_driver"], "there are no volume plug-ins", REMOVE).unless(&["local"]),
];

pub const HOOK: &[Unsupported] = &[refused(
    &["user", "privileged", "working_dir", "environment"],
    "a hook runs with the user, privileges, directory and environment of its container",
    "set it on the service, or in the hook's command",
)
.unless(&["false"])];

pub const ATTACHMENT: &[Unsupported] = &[
    MAC_ADDRESS,
    refused(
        &["ipv4_address", "ipv6_address", "link_local_ips"],
        "a pod gets a new address when it starts",
        "remove it, and reach the service by its name",
    ),
    ignored(
        &["interface_name", "priority", "gw_priority", "driver_opts"],
        "a pod has one interface for all networks",
        REMOVE,
    )
    .unless(&["0", "eth0"]),
];

pub const BIND: &[Unsupported] = &[
    ignored(&["selinux"], "files are not relabelled", "on nodes with SELinux, label them yourself"),
    refused(&["recursive"], "a bind mount always includes the mounts below it", REMOVE)
        .unless(&["enabled"]),
];

pub const MOUNTED_VOLUME: &[Unsupported] =
    &[ignored(&["labels"], "a mount has no labels", "set them on the top-level volume")];

pub const BUILD: &[Unsupported] = &[
    ISOLATION,
    ignored(
        &["cache_to", "provenance", "sbom", "ulimits", "no_cache_filter"],
        "it is not passed to `docker build`",
        "build the image yourself, and name it in `image`",
    )
    .unless(&["false"]),
    refused(
        &["entitlements", "privileged"],
        "builds run without extra privileges",
        "build the image yourself, and name it in `image`",
    )
    .unless(&["false"]),
];

pub const DEPLOY: &[Unsupported] =
    &[ignored(&["rollback_config"], "a rollback follows `update_config`", REMOVE)];

pub const UPDATE_CONFIG: &[Unsupported] = &[
    ignored(
        &["failure_action"],
        "an update that fails does not go on",
        "use `pause` or `rollback`",
    )
    .unless(&["pause"]),
    ignored(
        &["monitor", "max_failure_ratio"],
        "an update goes on when the new replicas are healthy",
        "use `healthcheck`, or `failure_action: rollback`",
    )
    .unless(&["0", "0s"]),
];

/// The keys of an `update_config` with `failure_action: rollback`.
pub const ROLLBACK: &[Unsupported] =
    &[ignored(&["max_failure_ratio"], "one failed replica fails the update", REMOVE)
        .unless(&["0"])];

pub const RESTART_POLICY: &[Unsupported] =
    &[ignored(&["delay", "window"], "restarts back off exponentially", REMOVE)
        .unless(&["0", "0s"])];

pub const LIMITS: &[Unsupported] = &[ignored(&["pids"], NO_PIDS, REMOVE).unless(&["-1", "0"])];

pub const RESERVATIONS: &[Unsupported] = &[refused(
    &["generic_resources"],
    "nodes do not advertise generic resources",
    "use `gpus` or `devices`, with `deploy.placement`",
)];

pub const NETWORK: &[Unsupported] = &[
    refused(
        &["driver"],
        "every network is part of the cluster's pod network",
        "remove it and publish ports, or use `network_mode: host`",
    )
    .unless(&["bridge", "overlay", "default"]),
    ignored(&["driver_opts"], "the pod network is configured for the whole cluster", REMOVE),
    ignored(&["ipam"], "addresses come from the cluster's pod network", REMOVE),
    ignored(&["attachable"], "containers outside of the cluster cannot join", "publish a port")
        .unless(&["false"]),
    ignored(&["enable_ipv6"], "the cluster decides on address families", REMOVE).unless(&["false"]),
    ignored(&["enable_ipv4"], "the cluster decides on address families", REMOVE).unless(&["true"]),
];

pub const FILE_OBJECT: &[Unsupported] = &[
    refused(&["template_driver"], "templates are not rendered", "use a config's `content`"),
    refused(&["driver", "driver_opts"], "there are no secret plug-ins", "use `file` or `external`"),
];
