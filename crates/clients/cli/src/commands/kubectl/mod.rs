//! kubectl-style commands, which work on API objects and follow kubectl's flags and output. Also
//! `why`, which kubectl lacks but which shares their argument parsing and layout.

pub(super) mod apply;
pub(super) mod autoscale;
pub(super) mod completion;
pub(super) mod cordon;
pub(super) mod cp;
pub(super) mod create;
pub(super) mod delete;
pub(super) mod describe;
pub(super) mod drain;
pub(super) mod events;
pub(super) mod exec;
pub(super) mod get;
pub(super) mod label;
pub(super) mod logs;
pub(super) mod port_forward;
pub(super) mod proxy;
pub mod rollout;
pub(super) mod run;
pub(super) mod scale;
pub(super) mod set;
pub(super) mod top;
pub(super) mod wait;
pub(super) mod why;
mod why_volumes;
