//! The queue of operations: locks, limits, and turns between namespaces.

use std::collections::BTreeMap;

use quorate_objects::own::operation::{Operation, Type, Work};

// Each limit counts the operations of one type, so backups never take the room of a restore.
const MAX_IN_CLUSTER: usize = 16;
const MAX_IN_NAMESPACE: usize = 2;
/// Deploys mostly wait for pods, so both limits are this many times higher for them.
const DEPLOY_FACTOR: usize = 4;
/// They must be of different namespaces.
const MAX_ON_NODE: usize = 2;
const KEYS: &str = "the masters' keys";
const NETWORK: &str = "the pod network";

/// What an operation occupies.
#[derive(Clone, Debug, Default)]
pub(super) struct Ticket {
    pub uid: String,
    namespace: String,
    type_: Option<Type>,
    created: Option<jiff::Timestamp>,
    /// Within the namespace.
    locks: Vec<String>,
    pub node: Option<String>,
}

impl Ticket {
    pub fn of(operation: &Operation) -> Self {
        let (meta, work) = (&operation.metadata, &operation.spec.work);
        let locks = match work {
            Work::EncryptNetwork { .. } | Work::DecryptNetwork { .. } => {
                vec![NETWORK.to_owned()]
            }
            Work::Reboot(_) => vec![KEYS.to_owned(), NETWORK.to_owned()],
            Work::Deploy { project } => vec![format!("the project {project}")],
            _ if work.claims().is_empty() => vec![KEYS.to_owned()],
            _ => work.claims().iter().map(|name| format!("the PVC {name}")).collect(),
        };
        Self {
            uid: meta.uid.clone().unwrap_or_default(),
            namespace: operation.namespace().to_owned(),
            type_: work.type_(),
            created: meta.creation_timestamp.as_ref().map(|time| time.0),
            locks,
            node: None,
        }
    }
}

#[derive(Default)]
pub(super) struct Queue {
    running: Vec<Ticket>,
    /// When each namespace with waiting operations last started one, as a count of all starts.
    turns: BTreeMap<String, u64>,
    starts: u64,
}

impl Queue {
    pub fn has(&self, uid: &str) -> bool {
        self.running.iter().any(|ticket| ticket.uid == uid)
    }

    pub fn enter(&mut self, ticket: Ticket) {
        self.starts += 1;
        self.turns.insert(ticket.namespace.clone(), self.starts);
        self.running.push(ticket);
    }

    pub fn leave(&mut self, uid: &str) {
        self.running.retain(|ticket| ticket.uid != uid);
    }

    /// Enters all that can run: restores first, and the namespaces in turn. Returns the UID of each
    /// ticket, and what it waits for.
    pub fn admit(&mut self, mut waiting: Vec<Ticket>) -> Vec<(String, Option<String>)> {
        if waiting.is_empty() && self.running.is_empty() {
            self.turns.clear();
        }
        let mut verdicts = Vec::new();
        loop {
            waiting.retain(|ticket| {
                let Some(obstacle) = self.obstacle(ticket) else { return true };
                verdicts.push((ticket.uid.clone(), Some(obstacle)));
                false
            });
            let next = waiting.iter().enumerate().min_by_key(|(_, one)| {
                (
                    one.type_ != Some(Type::RestoreVolume),
                    self.turns.get(&one.namespace),
                    one.created,
                )
            });
            let Some((index, _)) = next else { return verdicts };
            verdicts.push((waiting[index].uid.clone(), None));
            self.enter(waiting.remove(index));
        }
    }

    fn obstacle(&self, ticket: &Ticket) -> Option<String> {
        let is_beside = |other: &&Ticket| other.namespace == ticket.namespace;
        for other in self.running.iter().filter(is_beside) {
            if let Some(lock) = other.locks.iter().find(|lock| ticket.locks.contains(lock)) {
                return Some(match other.type_ {
                    Some(Type::Reboot) => "waiting for a reboot to finish".to_owned(),
                    Some(Type::Upgrade) => "waiting for an upgrade to finish".to_owned(),
                    _ => format!("waiting for another operation on {lock}"),
                });
            }
        }
        let alike = || self.running.iter().filter(|other| other.type_ == ticket.type_);
        let on_node = || alike().filter(|other| other.node.is_some() && other.node == ticket.node);
        let factor = if ticket.type_ == Some(Type::Deploy) { DEPLOY_FACTOR } else { 1 };
        let is_full = alike().count() >= MAX_IN_CLUSTER * factor
            || alike().filter(is_beside).count() >= MAX_IN_NAMESPACE * factor
            || on_node().count() >= MAX_ON_NODE
            || on_node().any(|other| is_beside(&other));
        is_full.then(|| "waiting for other operations of its type".to_owned())
    }
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod tests;
