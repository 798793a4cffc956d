//! Key table: every annotation, label and other name under `quorate.dev/`, and who writes it. It
//! drives the registry's write protection, the warnings of misspelt annotations, and
//! `docs/reference/objects.md`.

use self::Form::{Annotation, Condition, DockerLabel, Finalizer, Flag, Label, Other, Taint};
use self::Writer::{Agent, Cli, Masters, MastersRemovable, Shared, User};

/// Where a key appears.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Annotation,
    /// An annotation that is `"true"` or `"false"`.
    Flag,
    Label,
    Taint,
    Condition,
    Finalizer,
    DockerLabel,
    Other,
}

/// Who writes a key. Only [`Masters`] and [`MastersRemovable`] are enforced, and only for annotations
/// and labels: code that obeys any other must treat it as a user's input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    User,
    Cli,
    Agent,
    /// The masters and clients.
    Shared,
    Masters,
    /// Only the masters set it, but a client may remove it.
    MastersRemovable,
}

/// A row of [`TABLE`]. Lists are separated by spaces.
#[derive(Debug)]
pub struct Keys {
    pub form: Form,
    pub writer: Writer,
    /// `Pod` includes pod templates.
    pub kinds: &'static str,
    /// One that ends with `*` is a prefix.
    pub names: &'static str,
    pub meaning: &'static str,
}

impl Keys {
    /// The map of an object's metadata that holds them, if any.
    #[must_use]
    pub fn field(&self) -> Option<&'static str> {
        match self.form {
            Annotation | Flag => Some("annotations"),
            Label => Some("labels"),
            _ => None,
        }
    }
}

/// Whether `name` is in a list that is separated by spaces, and in which `*` ends a prefix.
#[must_use]
pub fn is_listed(name: &str, patterns: &str) -> bool {
    patterns.split_whitespace().any(|pattern| match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    })
}

type Text = &'static str;

const fn row(form: Form, writer: Writer, kinds: Text, names: Text, meaning: Text) -> Keys {
    Keys { form, writer, kinds, names, meaning }
}

const PVC: &str = "PersistentVolumeClaim";
const WORKLOADS: &str = "DaemonSet Deployment Job";

/// All of them. A layout test fails if the sources have another.
#[rustfmt::skip]
pub static TABLE: &[Keys] = &[
    row(Flag, User, "Deployment", "quorate.dev/rollback-on-failure", "Rolls back a rollout that fails"),
    row(Flag, User, "Ingress", "quorate.dev/acme", "Obtains the certificates that `spec.tls` names"),
    row(Flag, User, "Service", "quorate.dev/all-ports", "The ClusterIP also forwards unlisted ports"),
    row(Annotation, User, "Service", "quorate.dev/dns-aliases", "More DNS names in its namespace; the first 64 count"),
    row(Flag, User, "Service", "quorate.dev/dns-prefer-ready", "Uses unready endpoints only if none is ready"),
    row(Flag, User, "Service", "quorate.dev/dns-self", "In its own pods, its names resolve to the pod"),
    row(Annotation, User, "Pod", "quorate.dev/fencing", "Runs only under a lease: `true`, or 5s to 2m"),
    row(Flag, User, "Pod", "quorate.dev/hold-output", "Keeps about 1 MB of output for the first `attach`, for two minutes"),
    row(Annotation, User, "Pod", "quorate.dev/hostname", "A template of the host name, of at most 253 bytes"),
    row(Flag, User, "Pod", "quorate.dev/keep-image-volumes", "The volumes of its images outlast it"),
    row(Annotation, User, "Pod", "quorate.dev/populate-volumes", "Volumes that are filled from the image while they are empty"),
    row(Annotation, User, "Pod", "quorate.dev/rebalance", "`false` exempts it from rebalancing"),
    row(Annotation, User, "Pod", "quorate.dev/volume-owners", "The owners of projected files, as `VOLUME=UID:GID,...`"),
    row(Annotation, User, "Pod", "quorate.dev/hollow-*", "Its simulated timing, usage and exit code on a hollow node"),
    row(Annotation, User, "Pod", "devices.quorate.dev/*", "Up to 64 devices of the named container. Needs a hostPath volume of `/dev`"),
    row(Annotation, User, "Pod", "user.quorate.dev/*", "Replaces the `USER` of the named container's image"),
    row(Flag, User, "PersistentVolume Pod StorageClass", "quorate.dev/apply-fs-group", "Applies `fsGroup` to shared storage"),
    row(Annotation, User, "Namespace PersistentVolumeClaim", "backup.quorate.dev/schedule backup.quorate.dev/keep", "The schedule and the retention of volume backups"),
    row(Annotation, Shared, PVC, "backup.quorate.dev/request backup.quorate.dev/restore", "Requests a backup or a restore; removed when that is done"),
    row(Annotation, Shared, PVC, "quorate.dev/accept-loss", "Accepts the loss with this ID; removed when that is done"),
    row(Annotation, Shared, PVC, "quorate.dev/held-by", "Only this operation's pods may start on it"),
    row(Flag, Shared, "Secret", "backup.quorate.dev/read-only", "Nothing is written to this destination of volume backups"),
    row(Annotation, Shared, "Pod", "quorate.dev/slot", "The replica's number, which the controller sets if the template has it"),
    row(Annotation, Shared, "Pod", "quorate.dev/host-tools", "Mounts the node's rsync, read-only. Needs the pause image"),
    row(Annotation, Shared, "PersistentVolume", "quorate.dev/cleanup-node", "The node that deletes a shared volume"),
    row(Annotation, Shared, "ClusterRole", "quorate.dev/rules-aggregated", "Its rules are copies, and grant nothing by themselves"),
    row(Annotation, Shared, "Lease", "quorate.dev/accepted quorate.dev/swap-volumes", "Accepts and commits a volume move by the CLI of release 0.3"),
    row(Annotation, Masters, PVC, "backup.quorate.dev/status", "Its backups. A new restore request clears `restoreError`; a client may remove an unreadable value"),
    row(Annotation, Masters, PVC, "quorate.dev/fenced-on", "The fenced node from which its volume may be detached by force"),
    row(Annotation, Masters, PVC, "quorate.dev/loss", "Why its volume does not have its data"),
    row(Annotation, Masters, "PersistentVolume", "quorate.dev/identity", "The mark of its data, and whether that is missing or stale"),
    row(Annotation, Masters, "PersistentVolume", "backup.quorate.dev/lineage", "The first volume that had its data"),
    row(Annotation, Masters, "PersistentVolume", "backup.quorate.dev/restored-from", "The backup from which it was filled"),
    row(Annotation, Masters, "PersistentVolume", "backup.quorate.dev/replaced-by", "The PV that a restore, or its undo, has put in its place"),
    row(Annotation, Masters, "PersistentVolume", "quorate.dev/replaces", "The PV whose PVC it takes over"),
    row(Annotation, Masters, "Pod", "quorate.dev/rescue", "A holder pod that runs under disk pressure, and the bytes reserved for its volume"),
    row(Annotation, Masters, "Deployment", "quorate.dev/rollback-target quorate.dev/rolled-back", "The ReplicaSet to return to, and the latest rollback"),
    row(Annotation, Masters, "Ingress", "quorate.dev/acme-status", "The state of its certificates"),
    row(Annotation, Masters, "Secret", "quorate.dev/acme-directory quorate.dev/acme-hash", "The CA and the hash of a certificate from ACME"),
    row(Annotation, Masters, "Secret", "quorate.dev/signing-key", "The ID of a token's signing key"),
    row(Annotation, Masters, "Lease", "quorate.dev/fault quorate.dev/fault-expires", "A drill's fault, and its deadline"),
    row(Annotation, Masters, "Node", "quorate.dev/managed-role", "The leader has set its role label"),
    row(Annotation, Masters, "Node", "quorate.dev/wireguard-public-key", "The key that its agent has reported"),
    row(Annotation, MastersRemovable, "Node", "quorate.dev/agent", "The agent that holds its name"),
    row(Annotation, MastersRemovable, "ConfigMap Secret", "quorate.dev/withheld", "Marks the placeholder that an agent over its memory budget receives"),
    row(Annotation, Cli, "PersistentVolume PersistentVolumeClaim", "quorate.dev/adopted", "The Docker volume that existed before it"),
    row(Annotation, Cli, PVC, "compose.quorate.dev/pinned-path", "The bind-mounted directory to whose node it pins services"),
    row(Annotation, Cli, PVC, "compose.quorate.dev/mount-path compose.quorate.dev/inherited", "An anonymous volume's path, and whether it was a pod's ephemeral volume"),
    row(Annotation, Cli, WORKLOADS, "compose.quorate.dev/depends-on", "The services that it depends on"),
    row(Annotation, Cli, WORKLOADS, "compose.quorate.dev/pause-on-failure", "In a Release only: unless `false`, it keeps its new version if the deploy fails"),
    row(Annotation, Cli, WORKLOADS, "compose.quorate.dev/image-volumes compose.quorate.dev/pulled", "Its image's volumes, and the image that `compose pull` found"),
    row(Annotation, Cli, WORKLOADS, "compose.quorate.dev/image-source", "The source of its image; also a label of built images"),
    row(Annotation, Cli, WORKLOADS, "compose.quorate.dev/stopped", "Set by `compose stop`; also a node selector that matches nothing"),
    row(Annotation, Cli, "Service", "compose.quorate.dev/hosts", "The host names that its project holds, also without an Ingress"),
    row(Annotation, Cli, "Secret", "compose.quorate.dev/salt", "The random input of the hash in its name"),
    row(Annotation, Cli, WORKLOADS, "compose.quorate.dev/image-config", "Its image's `HEALTHCHECK`, and whether the image exposes ports"),
    row(Annotation, Cli, PVC, "compose.quorate.dev/seeded", "`compose up` does not offer the project's files to this pin's node again"),
    row(Annotation, Cli, "Pod", "compose.quorate.dev/describe-image compose.quorate.dev/seed", "In place of starting it, its node describes its image, or creates unused pinned paths from Secrets"),
    row(Annotation, Cli, "Pod", "compose.quorate.dev/rerun-if-deleted", "Its Job does not count a successful exit during its deletion"),
    row(Annotation, Cli, "Job", "compose.quorate.dev/spec-hash", "A change recreates the Job"),
    row(Annotation, Cli, "Pod", "compose.quorate.dev/service-name compose.quorate.dev/image-name compose.quorate.dev/image-id", "Its service and image as the file names them, and the image's ID"),
    row(Annotation, Cli, "Pod", "compose.quorate.dev/restart-with", "Hashes of the dependencies whose update restarts it"),
    row(Label, Shared, "PersistentVolumeClaim Pod", "quorate.dev/volume-operation", "A temporary object of this backup, restore or move. A pod needs the pause image"),
    row(Label, Masters, "ClusterRoleBinding RoleBinding", "quorate.dev/user", "Belongs to this user of `quorate user add`"),
    row(Label, Masters, "Ingress Secret", "quorate.dev/acme-namespace", "The namespace that an ACME solver or ledger serves"),
    row(Label, Agent, "Node", "quorate.dev/hollow", "Only simulates containers"),
    row(Label, Agent, "Node", "quorate.dev/named-users", "Can run a container as a user given by name"),
    row(Label, Agent, "Node", "runtime.quorate.dev/*", "Has this runtime handler"),
    row(Label, Cli, "any", "compose.quorate.dev/project compose.quorate.dev/service", "Its Compose project and service"),
    row(Label, Cli, "Pod", "compose.quorate.dev/one-off compose.quorate.dev/run", "Belongs to `compose run`"),
    row(Label, Cli, "Pod", "compose.quorate.dev/image-probe", "Inspects an image of this project"),
    row(Label, Cli, "Pod", "network.compose.quorate.dev/*", "Is in this Compose network"),
    row(Taint, Masters, "Node", "quorate.dev/drill-drain", "A drill drains it"),
    row(Taint, Masters, "Node", "quorate.dev/reboot", "Its pods are evicted before a reboot"),
    row(Finalizer, Masters, "PersistentVolume", "quorate.dev/docker-volume", "Its node has not removed the data yet"),
    row(Condition, Masters, "Deployment", "quorate.dev/RolledBack", "The state of the automatic rollback"),
    row(Condition, Agent, "Pod", "quorate.dev/Fencing", "Whether its node enforces the lease"),
    row(Condition, Masters, "Pod", "quorate.dev/FencedFailover", "Why fencing cannot move it"),
    row(Condition, Masters, "Pod", "quorate.dev/NodeUnavailable", "What happens to it during its node's outage, and when"),
    row(Condition, Masters, "Service", "quorate.dev/LoadBalancerReady quorate.dev/ApiAddressAssigned", "Whether it has its address"),
    row(Condition, Masters, "Service", "quorate.dev/Announced quorate.dev/Draining", "The node that announces its floating address, and the previous one"),
    row(Condition, Masters, "Service", "quorate.dev/AddressCommand", "The command that claims its floating address at a hosting provider"),
    row(DockerLabel, Agent, "any", "quorate.dev/cluster quorate.dev/node", "The cluster's ID and the node"),
    row(DockerLabel, Agent, "container", "quorate.dev/pod-namespace quorate.dev/pod-name quorate.dev/pod-uid quorate.dev/sandbox", "Its pod, and the sandbox that it joined"),
    row(DockerLabel, Agent, "container", "quorate.dev/container quorate.dev/role quorate.dev/image quorate.dev/grace-seconds quorate.dev/spec-hash", "The spec from which it was created"),
    row(DockerLabel, Agent, "container", "quorate.dev/allocated-devices", "The IDs of its devices from device plugins"),
    row(DockerLabel, Agent, "container", "quorate.dev/attempt quorate.dev/failures", "Earlier starts, and consecutive quick failures"),
    row(DockerLabel, Agent, "volume", "quorate.dev/claim", "Its PVC"),
    row(Other, Masters, "Secret", "quorate.dev/acme quorate.dev/service-account-key", "The types of ACME's state and of the token signing key"),
    row(Other, Shared, "Service", "quorate.dev/api-address", "The `loadBalancerClass` of the API address"),
    row(Other, Masters, "audit", "quorate.dev/drill quorate.dev/fault quorate.dev/omitted-failed-logins", "Annotations of audit events"),
    row(Other, Cli, "kubeconfig", "quorate.dev/grpc", "The extension that lists the masters, or a user's certificate files"),
];
