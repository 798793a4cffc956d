//! Controllers, scheduling and Compose projects.

mod application;
mod architectures;
mod compose;
mod compose_commands;
mod compose_data;
mod compose_images;
mod controllers;
mod scheduling;
mod workloads;

use crate::suite;
use anyhow::Result;
use quorate_testkit::Options;

#[test]
fn application() -> Result<()> {
    suite::run(Options::default(), [application::cases()])
}

#[test]
fn compose() -> Result<()> {
    suite::run(Options::default(), [compose::cases()])
}

#[test]
#[ignore = "takes minutes: run `make suite NAME=apps`"]
fn compose_data() -> Result<()> {
    suite::run(Options::default(), [compose_data::cases()])
}

#[test]
#[ignore = "takes minutes: run `make suite NAME=apps`"]
fn compose_commands() -> Result<()> {
    suite::run(Options::default(), [compose_commands::cases(), compose_images::cases()])
}

#[test]
fn controllers() -> Result<()> {
    suite::run(Options { rebalance_max_moves: 1, ..Options::default() }, [controllers::cases()])
}

#[test]
fn scheduling() -> Result<()> {
    suite::run(Options { nodes: 1, ..Options::default() }, [scheduling::cases()])
}

#[test]
fn workloads() -> Result<()> {
    suite::run(Options::default(), [workloads::cases()])
}
