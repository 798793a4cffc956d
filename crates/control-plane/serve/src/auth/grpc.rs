//! Authorization rules for gRPC methods that depend only on the method path.

use super::Attributes;

/// API group of the RBAC resources that have no Kubernetes equivalent.
pub const GROUP: &str = "quorate.dev";

/// The permission required to use the etcd API while etcd's own authentication is disabled.
pub fn store() -> Attributes {
    of("use", "stores")
}

fn of(verb: &str, resource: &str) -> Attributes {
    Attributes {
        verb: verb.into(),
        group: GROUP.into(),
        resource: resource.into(),
        ..Attributes::default()
    }
}

/// The permission required to call a method. `None` if authentication is enough, or if the handler
/// authorizes the call once the object is known (`grpc/objects.rs`, `nodes/`, `etcd-api`).
pub fn wanted(path: &str) -> Option<Attributes> {
    let service = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    match (service, path) {
        (
            "quorate.v1.Cluster",
            "/quorate.v1.Cluster/Status"
            | "/quorate.v1.Cluster/Probe"
            | "/quorate.v1.Cluster/Members",
        ) => None,
        // The handlers authorize these by the requested join role or the caller's node.
        (_, "/quorate.v1.Cluster/Join" | "/quorate.v1.Cluster/Leave") => None,
        (_, "/quorate.v1.Credentials/WatchTrust" | "/quorate.v1.Credentials/Renew") => None,
        (
            "quorate.v1.Cluster"
            | "quorate.v1.Backups"
            | "quorate.v1.Credentials"
            | "quorate.v1.Encryption"
            | "quorate.v1.Notifications"
            | "quorate.v1.Restore",
            _,
        ) => Some(of("update", "masters")),
        // The handlers filter the response by the caller's rights.
        (_, "/quorate.v1.Findings/Verdict" | "/quorate.v1.Findings/History") => None,
        ("quorate.v1.Scheduler", _) => Some(of("get", "decisions")),
        // The handlers authorize these once the object is known.
        (
            "quorate.v1.Faults" | "quorate.v1.Images" | "quorate.v1.Objects" | "quorate.v1.Nodes",
            _,
        ) => None,
        // An unlisted service defaults to administrators only.
        (service, _) if service.starts_with("quorate.") => Some(of("use", service)),
        // Health and reflection need no permission; the etcd services do their own authorization
        // (`etcd-api`).
        _ => None,
    }
}
