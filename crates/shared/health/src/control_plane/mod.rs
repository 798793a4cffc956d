//! The rules about the masters.

mod availability;
pub mod codes;
mod configuration;
mod consensus;
mod machine;
pub mod own;
pub(crate) mod tolerance;
pub(crate) mod zones;

pub(crate) use consensus::Consensus;
pub use machine::hosts;
pub use quorate_proto::v1::MasterVerdict;
pub use tolerance::{QuorumLoss, largest_group};

use crate::model::{Finding, Observations};

pub(crate) fn findings(seen: &Observations, consensus: &Consensus<'_>) -> Vec<Finding> {
    let mut findings = availability::findings(seen, consensus);
    findings.extend(configuration::findings(seen, &consensus.answers));
    findings.extend(zones::concentration(seen, &consensus.masters));
    findings.extend(own::collect(&consensus.answers));
    findings
}

#[cfg(test)]
mod control_plane_test;
#[cfg(test)]
pub(crate) mod testing;
