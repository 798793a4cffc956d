//! Setup that the unit tests share.

use std::time::Duration;

use quorate_cli::context::{Context, Globals, Hooks};

use crate::local::layout::ClusterOptions;

pub fn context_with(hooks: Hooks) -> Context {
    let request_timeout = Duration::from_secs(1);
    let globals = Globals { cluster: None, context: None, namespace: None, request_timeout };
    Context::new(globals, hooks, clap::Command::new("quorate"))
}

/// An insecure cluster of three masters and two nodes.
pub fn wanted(port_base: u16) -> ClusterOptions {
    ClusterOptions {
        masters: 3,
        nodes: 2,
        hollow: 0,
        port_base,
        advertise_base: None,
        insecure: true,
        docker: "unix:///d.sock".into(),
        pod_cidr: None,
        service_cidr: None,
        rebalance_max_moves: 0,
    }
}
