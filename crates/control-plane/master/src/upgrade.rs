//! Connects the steps of an upgrade to this master's connections and its monitor.

use std::sync::Arc;

use futures::FutureExt as _;
use quorate_api::Server;
use quorate_controllers::operations::{Machines, Step, upgrade_steps};
use quorate_objects::restart::Handler;

pub(crate) fn steps(server: &Server, handler: Handler) -> Vec<Step> {
    let (restarter, monitor) = (server.restarter(handler), server.monitor());
    upgrade_steps(Machines {
        ask: Arc::new(move |target, request| Arc::clone(&restarter).ask(target, request)),
        verdict: Arc::new(move || {
            let monitor = Arc::clone(&monitor);
            async move { monitor.refresh().await.verdict.clone() }.boxed()
        }),
    })
}
