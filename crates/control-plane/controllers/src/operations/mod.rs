//! Operations: the runner, and the steps of each type of operation that needs only the registry and
//! the agents. `docs/reference/operation-objects.md` describes the behaviour.

mod network;
mod reboot;
mod releases;
mod rollout;
mod runner;
mod upgrade;
pub mod volumes;

use std::sync::Arc;

use quorate_objects::own::operation::Type;
use quorate_scheduler::SchedulerOptions;

pub use self::reboot::{Voters, reboot_steps};
pub use self::releases::deploy_steps;
pub use self::rollout::Machines;
use self::runner::Runner;
pub use self::runner::{OperationOptions, Run, Step, StepError, StepResult, cancel};
pub use self::upgrade::upgrade_steps;
pub use self::volumes::restore::ConfirmSwitch;
use crate::framework::context::Context;
use crate::framework::controller::Controller;

/// The runner of one term, and the controllers that create and delete operations and releases.
pub(crate) fn build(
    context: &Arc<Context>,
    options: &OperationOptions,
    scheduler: &SchedulerOptions,
    confirm_switch: Option<ConfirmSwitch>,
) -> (Runner, [Arc<dyn Controller>; 4]) {
    let mut options = options.clone();
    options.procedures.extend([
        (Type::BackUpVolume, volumes::backup::steps()),
        (Type::RestoreVolume, volumes::restore::steps(confirm_switch)),
        (Type::MoveVolumes, volumes::relocate::steps(scheduler.clone())),
        (Type::UndoRestore, volumes::undo::steps()),
        (Type::CheckBackups, volumes::repository::check_steps()),
        (Type::PruneBackups, volumes::repository::prune_steps()),
        (Type::EncryptNetwork, network::encrypt()),
        (Type::DecryptNetwork, network::decrypt()),
    ]);
    let runner = Runner::new(Arc::clone(context), options, volumes::likely_node);
    let history = runner.controller();
    let schedules = Arc::new(volumes::schedule::Schedules(Arc::clone(context)));
    let deploys = Arc::new(releases::Releases(Arc::clone(context)));
    let retention = Arc::new(releases::Retention::new(Arc::clone(context)));
    (runner, [history, schedules, deploys, retention])
}
