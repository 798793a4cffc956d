//! Pod networking, Services and DNS.

mod address_commands;
mod dns;
mod https;
mod ingress;
mod ipv6;
mod load_balancers;
mod lost_quorum;
mod network_faults;
mod network_policy;
mod overlay;
mod services;

use crate::cases;
use crate::suite::{self, own_machines};
use anyhow::Result;
use quorate_testkit::Options;

use self::ingress::traefik_follows_a_ca_rotation;
use crate::masters::in_cluster::pods_leave_a_frozen_master;

#[test]
fn address_commands() -> Result<()> {
    suite::run(Options { masters: 3, nodes: 2, ..own_machines() }, [address_commands::cases()])
}

#[test]
fn dns_and_overlay() -> Result<()> {
    suite::run(Options { masters: 1, nodes: 2, ..own_machines() }, [dns::cases(), overlay::cases()])
}

#[test]
#[ignore = "takes minutes: run `make suite NAME=apps`"]
fn ingress() -> Result<()> {
    // Installed, because Traefik reaches the API over TLS, as its ServiceAccount.
    suite::run(
        Options { masters: 3, nodes: 2, installed: true, ..Options::default() },
        [
            ingress::cases(),
            // Before the last of the HTTPS cases makes Traefik redirect every request.
            ipv6::cases(),
            https::cases(),
            cases![pods_leave_a_frozen_master, traefik_follows_a_ca_rotation],
        ],
    )
}

#[test]
#[ignore = "takes minutes; run `make suite NAME=slow`"]
fn stale_routes() -> Result<()> {
    suite::run(
        Options { masters: 3, nodes: 2, installed: true, ..Options::default() },
        [ingress::slow_cases()],
    )
}

#[test]
fn load_balancers() -> Result<()> {
    suite::run(Options { masters: 3, nodes: 2, ..own_machines() }, [load_balancers::cases()])
}

#[test]
fn lost_quorum() -> Result<()> {
    suite::run(Options { masters: 3, nodes: 3, ..own_machines() }, [lost_quorum::cases()])
}

#[test]
fn network_policy() -> Result<()> {
    suite::run(Options { masters: 1, nodes: 2, ..own_machines() }, [network_policy::cases()])
}

#[test]
fn services() -> Result<()> {
    suite::run(Options { masters: 1, nodes: 2, ..own_machines() }, [services::cases()])
}
