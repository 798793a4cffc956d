//! Connects the steps of upgrades and reboots to this master's connections and its monitor.

use std::sync::Arc;

use futures::FutureExt as _;
use quorate_api::Server;
use quorate_controllers::operations::{Machines, Step, reboot_steps, upgrade_steps};
use quorate_objects::own::operation::Type;
use quorate_objects::restart::Handler;
use quorate_store::SharedStore;

use crate::whatif::voters;

pub(crate) fn procedures(
    server: &Server,
    store: SharedStore,
    handler: Handler,
) -> [(Type, Vec<Step>); 2] {
    let (restarter, monitor) = (server.restarter(handler), server.monitor());
    let machines = Machines {
        ask: Arc::new(move |target, request| Arc::clone(&restarter).ask(target, request)),
        verdict: Arc::new(move || {
            let monitor = Arc::clone(&monitor);
            async move { monitor.refresh().await.verdict.clone() }.boxed()
        }),
    };
    let reboot = reboot_steps(machines.clone(), Arc::new(move || voters(&store)));
    [(Type::Upgrade, upgrade_steps(machines)), (Type::Reboot, reboot)]
}
