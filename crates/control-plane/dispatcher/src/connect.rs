//! Admission of exec, attach and port-forward connections, for REST and gRPC callers.

use quorate_objects::kinds;
use quorate_proto::v1::stream_request::Kind;
use quorate_registry::{ObjectKey, Registry, RegistryError, WriteOptions};
use serde_json::{Value, json};

/// Runs admission control for a pod stream. Logs are exempt, and node reads are admitted separately
/// as `nodes/proxy`.
pub async fn admit(
    registry: &Registry,
    namespace: &str,
    pod: &str,
    kind: &Kind,
    options: &WriteOptions,
) -> Result<(), RegistryError> {
    let (subresource, connection) = match kind {
        Kind::Logs(_)
        | Kind::NodeRead(_)
        | Kind::PortCheck(_)
        | Kind::ImageStore(_)
        | Kind::VolumeBackup(_)
        | Kind::Fault(_)
        | Kind::Restart(_)
        | Kind::LogArchive(_) => {
            return Ok(());
        }
        Kind::Exec(exec) => {
            let connection = json!({
                "apiVersion": "v1", "kind": "PodExecOptions", "container": exec.container,
                "command": exec.command,
                "stdin": exec.stdin, "stdout": exec.stdout, "stderr": exec.stderr, "tty": exec.tty,
            });
            ("exec", connection)
        }
        Kind::Attach(attach) => {
            let connection = json!({
                "apiVersion": "v1", "kind": "PodAttachOptions", "container": attach.container,
                "stdin": attach.stdin, "stdout": attach.stdout, "stderr": attach.stderr,
                "tty": attach.tty,
            });
            ("attach", connection)
        }
        Kind::PortForward(forward) => ("portforward", port_forward_options(&[forward.port])),
    };
    let key = ObjectKey::new(&kinds::POD, namespace, pod);
    registry.admit_connect(&key, subresource, &connection, options).await
}

/// Builds a PodPortForwardOptions. `ports` can be empty, because SPDY clients send their ports only
/// after connecting.
pub fn port_forward_options(ports: &[u32]) -> Value {
    let mut options = json!({"apiVersion": "v1", "kind": "PodPortForwardOptions"});
    if !ports.is_empty() {
        options["ports"] = json!(ports);
    }
    options
}
