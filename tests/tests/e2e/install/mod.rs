//! Installation, upgrades and the manual.

mod join;
mod operations;
mod reboot;
mod upgrade;
