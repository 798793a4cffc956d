//! `quorate setup`: installs, joins and upgrades machines over SSH.

mod apply;
mod command;
mod credentials;
mod founding;
mod machine;
mod plan;
mod ports;
mod release;
mod ssh;
mod status;

pub use command::Setup;
