//! Node allocatable: divides a machine's resources between the system, a master and pods.

use std::str::FromStr;

use quorate_objects::quantity::{Quantity, QuantityError};
use quorate_resources::{Amounts, Budget, NodeResources};

use crate::AgentOptions;

const MIB: i64 = 1 << 20;
const GIB: i64 = 1 << 30;
/// Default reservation for the operating system, the container engine and the agent.
const SYSTEM_DEFAULT: Amounts =
    Amounts { cpu_millis: 100, memory_bytes: 256 * MIB, ephemeral_bytes: GIB };
const SYSTEM_DEFAULT_PIDS: i64 = 1000;
/// The default system reservation is capped at a tenth of the machine.
const SYSTEM_DIVISOR: i64 = 10;
/// Default reservation for a master. The disk amount covers the default storage quota and the Raft
/// log.
const MASTER_DEFAULT: Amounts =
    Amounts { cpu_millis: 500, memory_bytes: GIB, ephemeral_bytes: 10 * GIB };
/// The default master reservation is capped at a quarter of the machine.
const MASTER_DIVISOR: i64 = 4;
/// Default limit of processes and threads per pod, capped at half of what all pods may use.
const DEFAULT_POD_PIDS: i64 = 32_768;

/// An invalid reservation of resources.
#[derive(Debug, thiserror::Error)]
pub enum ReservationError {
    #[error("{entry:?}: expected RESOURCE=QUANTITY, for example memory=512Mi")]
    Syntax { entry: String },
    #[error("{name}: {source}")]
    Quantity { name: String, source: QuantityError },
    #[error("{name}: must not be negative")]
    Negative { name: String },
    #[error("unknown resource {name:?}: expected cpu, memory, ephemeral-storage or pid")]
    UnknownResource { name: String },
    #[error("{name} is given twice")]
    Duplicate { name: String },
    #[error(
        "--system-reserved, --master-reserved and --eviction-hard leave no {name} for \
         pods: reserve less"
    )]
    NothingLeft { name: &'static str },
}

/// Resources reserved for non-pod use, written as
/// `cpu=500m,memory=1Gi,ephemeral-storage=2Gi,pid=1000`. Omitted resources use their defaults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reservation {
    cpu_millis: Option<i64>,
    memory_bytes: Option<i64>,
    ephemeral_bytes: Option<i64>,
    pids: Option<i64>,
}

impl FromStr for Reservation {
    type Err = ReservationError;

    fn from_str(text: &str) -> Result<Self, ReservationError> {
        let mut reservation = Self::default();
        for entry in text.split(',').map(str::trim) {
            let (name, amount) = entry
                .split_once('=')
                .ok_or_else(|| ReservationError::Syntax { entry: entry.to_owned() })?;
            let amount = Quantity::parse(amount)
                .map_err(|source| ReservationError::Quantity { name: name.to_owned(), source })?;
            if amount.is_negative() {
                return Err(ReservationError::Negative { name: name.to_owned() });
            }
            let (field, amount) = match name {
                "cpu" => (&mut reservation.cpu_millis, amount.millis()),
                "memory" => (&mut reservation.memory_bytes, amount.units()),
                "ephemeral-storage" => (&mut reservation.ephemeral_bytes, amount.units()),
                "pid" => (&mut reservation.pids, amount.units()),
                _ => {
                    return Err(ReservationError::UnknownResource { name: name.to_owned() });
                }
            };
            if field.replace(amount).is_some() {
                return Err(ReservationError::Duplicate { name: name.to_owned() });
            }
        }
        Ok(reservation)
    }
}

/// Capacity and the pods' portion of one resource.
struct Share {
    capacity: i64,
    allocatable: i64,
    /// The amount that pods may actually use; `allocatable` only bounds their requests.
    usable: i64,
}

/// Divides the resource selected by the accessors `amount` and `named`. `given` is the value of
/// `--cpu` or `--memory`. It bounds only requests, not usage, unless the resource also has an
/// explicit reservation.
fn share(
    options: &AgentOptions,
    machine: Amounts,
    given: Option<i64>,
    amount: fn(Amounts) -> i64,
    named: fn(Reservation) -> Option<i64>,
    threshold: impl Fn(i64) -> i64,
) -> Share {
    let machine = amount(machine);
    let (system, master) = (named(options.system_reserved), options.master_reserved.map(named));
    let reserved = |total: i64| {
        let system = system.unwrap_or(amount(SYSTEM_DEFAULT).min(total / SYSTEM_DIVISOR));
        let default = amount(MASTER_DEFAULT).min(total / MASTER_DIVISOR);
        system.saturating_add(master.map_or(0, |named| named.unwrap_or(default)))
    };
    let capacity = given.unwrap_or(machine);
    if given.is_some() && system.is_none() && master.flatten().is_none() {
        return Share { capacity, allocatable: capacity, usable: machine - reserved(machine) };
    }
    let usable = capacity.saturating_sub(reserved(capacity));
    Share { capacity, allocatable: usable.saturating_sub(threshold(capacity)), usable }
}

/// Computes the budget for a machine with these resources and `max_pids` PIDs (0 if unknown).
///
/// # Errors
/// If the reservations leave none of some resource for pods.
pub fn budget(
    options: &AgentOptions,
    machine: Amounts,
    max_pids: i64,
) -> Result<Budget, ReservationError> {
    let hard = &options.eviction.hard;
    let cpu =
        share(options, machine, options.cpu_millis, |a| a.cpu_millis, |r| r.cpu_millis, |_| 0);
    let memory = share(
        options,
        machine,
        options.memory_bytes,
        |a| a.memory_bytes,
        |r| r.memory_bytes,
        |capacity| hard.memory_bytes(capacity),
    );
    let disk = share(
        options,
        machine,
        None,
        |a| a.ephemeral_bytes,
        |r| r.ephemeral_bytes,
        |capacity| hard.disk_bytes(capacity),
    );
    let system_pids = SYSTEM_DEFAULT_PIDS.min(max_pids / SYSTEM_DIVISOR);
    let pids = max_pids
        .saturating_sub(options.system_reserved.pids.unwrap_or(system_pids))
        .saturating_sub(options.master_reserved.and_then(|r| r.pids).unwrap_or(0));
    for (name, total, left) in [
        ("cpu", cpu.capacity, cpu.usable),
        ("memory", memory.capacity, memory.usable.min(memory.allocatable)),
        ("ephemeral-storage", disk.capacity, disk.allocatable),
        ("pid", max_pids, pids),
    ] {
        if total > 0 && left <= 0 {
            return Err(ReservationError::NothingLeft { name });
        }
    }
    let amounts = |of: fn(&Share) -> i64| Amounts {
        cpu_millis: of(&cpu).max(0),
        memory_bytes: of(&memory).max(0),
        ephemeral_bytes: of(&disk).max(0),
    };
    let pids = (max_pids > 0).then_some(pids);
    let default_pod_pids = pids.map_or(DEFAULT_POD_PIDS, |all| DEFAULT_POD_PIDS.min(all / 2));
    Ok(Budget {
        node: NodeResources {
            capacity: amounts(|share| share.capacity),
            allocatable: amounts(|share| share.allocatable),
        },
        memory_limit: memory.usable,
        pids,
        pod_pids: Some(options.pod_max_pids.unwrap_or(default_pod_pids)).filter(|n| *n > 0),
    })
}

#[cfg(test)]
#[path = "allocatable_test.rs"]
mod tests;
