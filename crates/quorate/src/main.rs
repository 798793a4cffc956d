//! Entry point of the `quorate` binary: parses the command line and wires the crates together.

mod agent;
mod chaos;
mod commands;
mod dns;
mod edge;
mod endpoint;
mod fault;
#[cfg(feature = "fault-injection")]
mod fault_injection;
mod fence;
mod listen;
mod master;
mod node_shutdown;
mod recover;
mod restart;
mod snapshot;
mod stall;
mod systemd;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use quorate_admin::backup::{check_bucket, download};
use quorate_cli::context::{Context, Globals, Hooks, Purged};
use quorate_workstation::{failover_proxy, help, logging, rlimit};

/// glibc's malloc takes a fifth of a loaded master's time, and mimalloc keeps each thread's peak.
/// `.cargo/config.toml` has the settings.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A container orchestrator whose masters may die at any moment without anyone noticing.
#[derive(Parser)]
#[command(name = "quorate", version = env!("QUORATE_VERSION"), max_term_width = 100)]
#[command(defer(help::group_commands))]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a master in the foreground
    Master(Box<master::MasterCommand>),
    /// Run a node's agent in the foreground
    Agent(Box<agent::AgentArgs>),
    /// Run a node's DNS server; the agent starts it
    #[command(hide = true)]
    Dns(dns::DnsArgs),
    /// Run a node's IPv6 relay; the agent starts it
    #[command(hide = true)]
    Edge(edge::EdgeArgs),
    /// Enforce the leases of a node's fenced pods; the agent starts it
    #[command(hide = true)]
    Fence(fence::FenceArgs),
    /// Carry out one fault of a drill, and heal it; the agent starts it
    #[command(hide = true)]
    Fault(fault::FaultArgs),
    /// Run a workstation's failover proxy; its kubeconfig starts it
    #[command(name = quorate_cli::local::proxy::COMMAND, hide = true)]
    FailoverProxy(failover_proxy::FailoverProxyArgs),
    /// Run a local API load balancer in the foreground
    Endpoint(Box<endpoint::EndpointArgs>),
    /// Stop this machine's pods gracefully, as happens by itself before a reboot; they stay stopped
    /// until --cancel or a restart of the agent or Docker
    Shutdown(node_shutdown::ShutdownArgs),
    /// Recover from a permanent loss of quorum by making this master the cluster's only one
    Recover(recover::RecoverArgs),
    #[command(flatten)]
    User(commands::Command),
}

fn main() -> ExitCode {
    if let Err(lacking) = check_cpu() {
        eprintln!("error: {lacking}");
        return ExitCode::FAILURE;
    }
    if chaos::is_invoked() {
        return chaos::run_harness();
    }
    let cli: Cli = match quorate_cli::parse(std::env::args_os()) {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    if cli.globals.context.is_some() && !matches!(cli.command, Command::User(_)) {
        eprintln!("error: {}", quorate_installer::CONTEXT_REFUSED);
        return ExitCode::FAILURE;
    }
    match &cli.command {
        Command::Dns(args) => return dns::run(args),
        Command::Edge(args) => return edge::run(args),
        Command::Fence(args) => return fence::run(args),
        Command::Fault(args) => return fault::run(args),
        Command::FailoverProxy(args) => return failover_proxy::run(args),
        _ => {}
    }
    let mut builder = match &cli.command {
        // It mostly waits, and each further thread costs memory.
        Command::Endpoint(_) => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("failed to start the async runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    let is_agent = matches!(cli.command, Command::Agent(_));
    let code = runtime.block_on(async {
        match cli.command {
            Command::Master(args) => daemon(args.log, master::run(args.master)).await,
            Command::Agent(args) => daemon(args.log, agent::run(*args)).await,
            Command::Dns(_)
            | Command::Edge(_)
            | Command::Fence(_)
            | Command::Fault(_)
            | Command::FailoverProxy(_) => {
                unreachable!("it has its own runtime")
            }
            Command::Endpoint(args) => daemon(args.log, endpoint::run(*args)).await,
            Command::Shutdown(args) => {
                exit_code(node_shutdown::run(args).await.map(|report| println!("{report}")))
            }
            Command::Recover(args) => exit_code(recover::run(args).await),
            Command::User(command) => {
                let context = Context::new(cli.globals, hooks(), Cli::command());
                quorate_cli::run(&context, command.run(&context)).await
            }
        }
    });
    if is_agent {
        // Its node is not heard until the next agent has started, which must not wait for this one to
        // look through a large volume.
        runtime.shutdown_background();
    } else {
        // A master may be verifying a large backup; its next start removes the leftovers.
        runtime.shutdown_timeout(quorate_master::SHUTDOWN_TIMEOUT);
    }
    code
}

/// Checks for the instructions that RocksDB is compiled with (`.cargo/config.toml`); without them the
/// process would crash at its first checksum.
fn check_cpu() -> Result<(), &'static str> {
    #[cfg(target_arch = "x86_64")]
    if !std::arch::is_x86_feature_detected!("sse4.2") {
        return Err("this CPU lacks SSE4.2 (x86-64-v2); in a virtual machine, choose a newer \
                    CPU type, or build quorate without the flag in .cargo/config.toml");
    }
    Ok(())
}

fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}

/// Runs a daemon; the one place where its failure is reported.
async fn daemon(log: logging::LogArgs, run: impl Future<Output = anyhow::Result<()>>) -> ExitCode {
    if let Err(error) = logging::init(log) {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    if let Err(error) = rlimit::raise_limit() {
        tracing::warn!(%error, "failed to raise RLIMIT_NOFILE");
    }
    let Err(error) = run.await else { return ExitCode::SUCCESS };
    tracing::error!("{error:#}");
    ExitCode::FAILURE
}

fn hooks() -> Hooks {
    Hooks {
        verify_snapshot: |file, keys| Box::pin(async { Ok(snapshot::verify(file, keys).await?) }),
        inspect_snapshot: |file| Ok(snapshot::inspect(file)?),
        download_backup: |url, to, variables| {
            Box::pin(async move { download(url, to, variables).await.map_err(Into::into) })
        },
        check_bucket: |url, variables| {
            Box::pin(async move { check_bucket(url, variables).await.map_err(Into::into) })
        },
        restore_snapshot: |request| Box::pin(async { Ok(snapshot::restore(request).await?) }),
        purge: Box::new(|docker, cluster, volumes| {
            Box::pin(async move {
                let done = quorate_agent::purge(&docker, &cluster, volumes).await?;
                let (containers, networks, volumes) =
                    (done.containers, done.networks, done.volumes);
                Ok(Purged { containers, networks, volumes })
            })
        }),
        subnets: Box::new(|docker| {
            Box::pin(async move {
                let subnets = quorate_agent::subnets(&docker).await?;
                Ok(subnets.into_iter().map(|subnet| (subnet.network, subnet.range)).collect())
            })
        }),
        find_process: quorate_installer::find_process,
        clean_up_node: Box::new(quorate_agent::clean_up_node),
        remove_tree: Box::new(quorate_agent::remove_tree),
        ..quorate_workstation::hooks()
    }
}
