//! Quorate's own commands: inspecting, administering, backing up and upgrading clusters.

pub(super) mod acme;
pub mod addon;
pub(super) mod backup;
mod backup_destination;
pub(super) mod ca;
pub(super) mod compact;
pub(super) mod contexts;
pub(super) mod encryption;
pub(super) mod failover_credential;
pub(super) mod kubeconfig;
pub(super) mod login;
mod member_columns;
pub(super) mod members;
pub mod network;
pub(super) mod notify;
pub(super) mod reboot;
pub(super) mod restore;
pub(super) mod snapshot;
pub mod status;
pub(super) mod token;
pub(super) mod upgrade;
pub(super) mod user;
pub(super) mod version;
pub(super) mod whatif;
