//! The APIs and their clients.

mod auth;
mod bad_input;
mod basics;
mod client_config;
mod clients;
mod contexts;
mod create_secret;
mod credentials;
mod custom_resources;
mod dashboard;
mod etcd;
mod flood;
mod grpc;
mod guards;
mod kubectl;
mod kubernetes;
mod oidc;
mod webhooks;
mod workstation;

use crate::suite;
use anyhow::Result;
use quorate_testkit::Options;

#[test]
fn auth() -> Result<()> {
    suite::run(Options::default(), [auth::cases(), client_config::cases()])
}

#[test]
fn bad_input() -> Result<()> {
    suite::run(Options::default(), [bad_input::cases()])
}

#[test]
fn basics() -> Result<()> {
    suite::run(Options::default(), [basics::cases()])
}

#[test]
fn clients() -> Result<()> {
    suite::run(Options::default(), [clients::cases()])
}

#[test]
fn custom_resources_and_webhooks() -> Result<()> {
    suite::run(Options::default(), [custom_resources::cases(), webhooks::cases()])
}

#[test]
fn dashboard() -> Result<()> {
    suite::run(Options::default(), [dashboard::cases()])
}

#[test]
#[ignore = "takes minutes: run `make suite NAME=apps`"]
fn dashboard_workloads() -> Result<()> {
    suite::run(Options::default(), [dashboard::workload_cases()])
}

#[test]
fn etcd() -> Result<()> {
    suite::run(Options { nodes: 0, insecure: true, ..Options::default() }, [etcd::cases()])
}

#[test]
fn grpc() -> Result<()> {
    suite::run(Options { nodes: 1, ..Options::default() }, [grpc::cases()])
}

#[test]
fn kubectl() -> Result<()> {
    suite::run(Options::default(), [create_secret::cases(), kubectl::cases()])
}

#[test]
fn oidc() -> Result<()> {
    suite::run(Options { nodes: 1, ..Options::default() }, [oidc::cases()])
}
