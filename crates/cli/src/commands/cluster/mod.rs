//! Quorate's own commands: creating, inspecting, backing up, upgrading and removing clusters.

pub(super) mod acme;
pub(super) mod addon;
pub(super) mod backup;
pub(super) mod ca;
pub(super) mod certificates;
pub(super) mod chaos;
pub(super) mod compact;
pub(super) mod doctor;
pub(super) mod down;
pub(super) mod encryption;
pub(super) mod init;
pub(super) mod join;
pub(super) mod kubeconfig;
pub(super) mod leave;
pub(super) mod members;
pub(super) mod network;
pub(super) mod purge;
pub(super) mod restore;
pub(super) mod set_address;
pub(super) mod snapshot;
pub(super) mod status;
pub(super) mod token;
pub(super) mod up;
pub(super) mod upgrade;
pub(super) mod user;
pub(super) mod version;
