//! The container's user, privileges, namespaces and kernel parameters.

use std::collections::BTreeMap;

use serde_json::json;

use super::context::push;
use super::service::Builder;
use crate::model::{Located, NamespaceMode};

/// With the container's name, the annotation that replaces the image's `USER`.
const USER_ANNOTATION_PREFIX: &str = "user.quorate.dev/";
/// The label of nodes that honour it. Another node would run the image's user, usually root.
const NAMED_USERS_LABEL: &str = "quorate.dev/named-users";
/// Prefixes of the kernel parameters that belong to the IPC namespace.
const IPC_SYSCTLS: [&str; 4] = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."];

/// A numeric user or group in the API's range.
fn id(text: &str) -> Option<i32> {
    text.parse().ok().filter(|id| *id >= 0)
}

impl Builder<'_, '_> {
    pub fn user(&mut self, user: Option<&str>, groups: &[String]) {
        for group in groups {
            match id(group) {
                Some(id) => push(&mut self.pod["securityContext"]["supplementalGroups"], json!(id)),
                None => {
                    let message = format!("the group \"{group}\" cannot be added by name");
                    self.refuse(self.at("group_add"), message, "use its number");
                }
            }
        }
        // `${UID}:${GID}` leaves ":" if neither is set.
        let Some(user) = user.map(|user| user.trim_end_matches(':')).filter(|u| !u.is_empty())
        else {
            return;
        };
        let (name, group) = user.split_once(':').map_or((user, None), |(n, g)| (n, Some(g)));
        let number = |name: &str| if name == "root" { Some(0) } else { id(name) };
        match (number(name), group.map(number)) {
            (Some(uid), None) => self.container["securityContext"]["runAsUser"] = json!(uid),
            (Some(uid), Some(Some(gid))) => {
                self.container["securityContext"]["runAsUser"] = json!(uid);
                self.container["securityContext"]["runAsGroup"] = json!(gid);
            }
            _ => {
                let key = format!("{USER_ANNOTATION_PREFIX}{}", self.name);
                self.metadata["annotations"][key] = json!(user);
                self.pod["nodeSelector"][NAMED_USERS_LABEL] = json!("true");
            }
        }
    }

    pub fn privileges(
        &mut self,
        privileged: bool,
        read_only: bool,
        add: &[String],
        drop: &[String],
    ) {
        for (field, wanted) in [("privileged", privileged), ("readOnlyRootFilesystem", read_only)] {
            if wanted {
                self.container["securityContext"][field] = json!(true);
            }
        }
        for (field, capabilities) in [("add", add), ("drop", drop)] {
            if !capabilities.is_empty() {
                self.container["securityContext"]["capabilities"][field] = json!(capabilities);
            }
        }
    }

    pub fn security_options(&mut self, options: &[Located<String>]) {
        for Located { value: option, location } in options {
            let (key, value) = option.split_once(['=', ':']).unwrap_or((option, ""));
            let (field, setting) = match (key, value) {
                ("no-new-privileges", "false") => continue,
                ("no-new-privileges", "" | "true") if self.service.privileged => {
                    let message = "no-new-privileges cannot be combined with privileged";
                    self.refuse(location, message, "remove one of them");
                    continue;
                }
                ("no-new-privileges", "" | "true") => ("allowPrivilegeEscalation", json!(false)),
                ("seccomp", "unconfined") => ("seccompProfile", json!({"type": "Unconfined"})),
                ("seccomp", "builtin") => ("seccompProfile", json!({"type": "RuntimeDefault"})),
                ("apparmor", "unconfined") => ("appArmorProfile", json!({"type": "Unconfined"})),
                ("apparmor", profile) if !profile.is_empty() => {
                    ("appArmorProfile", json!({"type": "Localhost", "localhostProfile": profile}))
                }
                ("label", "disable") => ("seLinuxOptions", json!({"type": "spc_t"})),
                _ => {
                    match (key, value.split_once(':')) {
                        ("label", Some((part @ ("user" | "role" | "type" | "level"), value))) => {
                            self.container["securityContext"]["seLinuxOptions"][part] =
                                json!(value);
                        }
                        _ => self.refuse(
                            location,
                            format!("\"{option}\" is not supported"),
                            "use no-new-privileges, seccomp=unconfined, seccomp=builtin, \
                             apparmor=PROFILE or label=OPTION",
                        ),
                    }
                    continue;
                }
            };
            self.container["securityContext"][field] = setting;
        }
    }

    pub fn namespaces(
        &mut self,
        pid: Option<&NamespaceMode>,
        ipc: Option<&NamespaceMode>,
        init: bool,
    ) {
        for (key, field, mode) in [("pid", "hostPID", pid), ("ipc", "hostIPC", ipc)] {
            match mode {
                None => {}
                Some(NamespaceMode::Host) => self.pod[field] = json!(true),
                Some(NamespaceMode::Other(mode))
                    if ["", "private", "shareable"].contains(&&**mode) => {}
                Some(NamespaceMode::Other(mode)) if key == "ipc" && mode == "none" => {
                    let message = "the container keeps a private /dev/shm";
                    self.warn(self.at(key), message, "remove the key");
                }
                Some(NamespaceMode::Service(_) | NamespaceMode::Other(_)) => self.refuse(
                    self.at(key),
                    "each service is a pod of its own and cannot join another's namespace",
                    "use host, or deploy both containers in one pod with a Kubernetes manifest",
                ),
            }
        }
        // The sandbox's process then is PID 1 and reaps orphans, and the program receives signals
        // as any other process does. On the host's namespace that is so already.
        if init && pid != Some(&NamespaceMode::Host) {
            self.pod["shareProcessNamespace"] = json!(true);
        }
    }

    pub fn sysctls(&mut self, sysctls: &BTreeMap<String, String>) {
        for (name, value) in sysctls {
            let dotted = name.replace('/', ".");
            let is_own = if dotted.starts_with("net.") {
                self.service.network_mode != Some(NamespaceMode::Host)
            } else {
                IPC_SYSCTLS.iter().any(|prefix| dotted.starts_with(prefix))
                    && self.service.ipc != Some(NamespaceMode::Host)
            };
            if !is_own {
                let message = format!("{name} belongs to the node, not to the container");
                self.refuse(self.at(&format!("sysctls.{name}")), message, "set it on the nodes");
            }
            let entry = json!({"name": name, "value": value});
            push(&mut self.pod["securityContext"]["sysctls"], entry);
        }
    }
}

#[cfg(test)]
#[path = "security_test.rs"]
mod tests;
