//! Event recorder for pods. Reasons and messages match those that `kubectl describe` shows for a
//! kubelet.

use std::sync::Arc;

use quorate_proto::v1;
use quorate_runtime::{PodRef, Role};

use super::context::Context;
use super::cut;
use super::outbox::Outbox;

/// Size limit of an Event message; masters do not store longer ones.
const MAX_MESSAGE_BYTES: usize = 1024;

#[derive(Clone)]
pub struct Recorder {
    /// `None` on hollow nodes: simulated pods record no Events.
    outbox: Option<Arc<Outbox>>,
    pod: PodRef,
}

impl Recorder {
    #[must_use]
    pub fn new(context: &Context, pod: PodRef) -> Self {
        let outbox = context.runtime.runs_processes().then(|| Arc::clone(&context.outbox));
        Self { outbox, pod }
    }

    /// Records a Normal Event. `container` is the container that it concerns, if any.
    pub fn normal(&self, container: Option<(Role, &str)>, reason: &str, message: String) {
        self.record(container, false, reason, message);
    }

    pub fn warning(&self, container: Option<(Role, &str)>, reason: &str, message: String) {
        self.record(container, true, reason, message);
    }

    fn record(
        &self,
        container: Option<(Role, &str)>,
        warning: bool,
        reason: &str,
        mut message: String,
    ) {
        let Some(outbox) = &self.outbox else { return };
        cut(&mut message, MAX_MESSAGE_BYTES);
        outbox.record(v1::PodEvent {
            kind: String::new(),
            namespace: self.pod.namespace.clone(),
            name: self.pod.name.clone(),
            uid: self.pod.uid.clone(),
            field_path: container.map(|(role, name)| path(role, name)).unwrap_or_default(),
            warning,
            reason: reason.to_owned(),
            message,
        });
    }
}

fn path(role: Role, name: &str) -> String {
    let list = match role {
        Role::Sandbox => return String::new(),
        Role::Init => "initContainers",
        Role::App => "containers",
        Role::Ephemeral => "ephemeralContainers",
    };
    format!("spec.{list}{{{name}}}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_path_matches_kubectl_format() {
        assert_eq!(path(Role::App, "web"), "spec.containers{web}");
        assert_eq!(path(Role::Init, "first"), "spec.initContainers{first}");
        assert_eq!(path(Role::Sandbox, ""), "");
    }
}
