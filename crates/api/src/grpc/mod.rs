//! Quorate's own gRPC services (`quorate.v1`), and the authorization helpers they share. The
//! `Nodes` service is in [`quorate_dispatcher`], because the REST API uses its sessions too.

mod admin;
pub(crate) mod apply;
pub(crate) mod backups;
pub(crate) mod cluster;
pub(crate) mod convert;
pub(crate) mod credentials;
mod discovery;
pub(crate) mod encryption;
pub(crate) mod faults;
mod join;
pub(crate) mod leader;
mod leave;
pub(crate) mod notifications;
pub(crate) mod objects;
pub(crate) mod objects_list;
mod objects_watch;
pub(crate) mod restore;
pub(crate) mod scheduler;
mod structured;
