//! The programs of simulated machines: what `quorate master` and `quorate agent --runtime hollow`
//! do around the libraries.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use quorate_agent::AgentOptions;
use quorate_master::{Installation, Listeners, MasterArgs, MasterOptions, RaftThread};
use quorate_objects::node::ZONE;
use quorate_pki::LiveTls;

use crate::plan::{Placement, Role, SWAP_AFTER_MS, StoreSettings};
use crate::world::{Launch, Machine, Program, listen};

/// The directory of the certificates and keys, which are not on the data disk.
pub(super) const PKI: &str = "pki";
const CLUSTER_ID: &str = "simulated";
const CLIENT_PORT: u16 = 7001;
const PEER_PORT: u16 = 7101;
const FOUNDING_PERMIT: &str = "founding-permit";
pub const SCRUB_INTERVAL: Duration = Duration::from_secs(7);
const NODE_CPU_MILLIS: i64 = 2_000;
const NODE_MEMORY_BYTES: i64 = 4 << 30;

/// How a master becomes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bootstrap {
    List,
    Founder,
    Joiner,
}

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    master: MasterArgs,
}

pub(super) fn client_url(master: &Machine) -> String {
    format!("https://{}:{CLIENT_PORT}", master.address)
}

pub(super) fn peer_url(master: &Machine) -> String {
    format!("https://{}:{PEER_PORT}", master.address)
}

pub(super) fn master(
    machine: &Machine,
    members: &[Arc<Machine>],
    bootstrap: Bootstrap,
    store: StoreSettings,
    placement: Option<&Placement>,
) -> io::Result<Program> {
    let entry = |it: &Arc<Machine>| format!("{}={},{}", it.name, client_url(it), peer_url(it));
    let members: Vec<String> = members.iter().map(entry).collect();
    let mut flags = vec![
        "master".to_owned(),
        format!("--name={}", machine.name),
        format!("--cluster-id={CLUSTER_ID}"),
        format!("--listen={}", SocketAddr::new(machine.address, CLIENT_PORT)),
        format!("--peer-listen={}", SocketAddr::new(machine.address, PEER_PORT)),
        format!("--initial-masters={}", members.join(";")),
    ];
    if let Some(Placement { role, zone, priority }) = placement {
        flags.push(format!("--zone={zone}"));
        flags.push(format!("--leader-priority={priority}"));
        flags.push(format!("--standby-swap-after={}s", SWAP_AFTER_MS / 1000));
        flags.extend((*role == Role::Standby).then(|| "--standby".to_owned()));
    }
    flags.extend(store.autopilot_seconds.map(|it| format!("--autopilot-remove-after={it}s")));
    match bootstrap {
        Bootstrap::List => {}
        Bootstrap::Joiner => flags.push("--join".to_owned()),
        Bootstrap::Founder => {
            let data = machine.data_directory();
            std::fs::create_dir_all(&data)?;
            std::fs::write(data.join(FOUNDING_PERMIT), "")?;
        }
    }
    Ok(Arc::new(move |launch| Box::pin(run_master(flags.clone(), bootstrap, store, launch))))
}

async fn run_master(
    mut flags: Vec<String>,
    bootstrap: Bootstrap,
    store: StoreSettings,
    launch: Launch,
) -> Result<()> {
    let data = launch.directory.join(if launch.empty_disk { "mount-point" } else { "data" });
    flags.push(format!("--data-dir={}", data.display()));
    flags.push(format!("--tls-dir={}", launch.directory.join(PKI).display()));
    let args = CommandLine::try_parse_from(flags)?.master;
    let (api, peer) = (args.listen, args.peer_listen);
    let managed = bootstrap != Bootstrap::List;
    let installation = Installation { founding_permit: data.join(FOUNDING_PERMIT), managed };
    let raft = RaftThread::driven_by(launch.raft);
    let mut options = MasterOptions::load(args, installation, raft, || {}).await?;
    let unusual = options.store_options();
    if let Some(entries) = store.snapshot_every {
        (unusual.snapshot_every, unusual.log_keep) = (entries, entries / 4);
    }
    unusual.scrub_every = SCRUB_INTERVAL;
    unusual.max_repairs = usize::MAX;
    match launch.terminate.run_until_cancelled(options.wait_for_disk_space()).await {
        Some(waited) => waited?,
        None => return Ok(()),
    }
    let listeners = Listeners { api: listen(api).await?, peer: listen(peer).await? };
    quorate_master::run(options, listeners, launch.terminate).await?;
    Ok(())
}

pub(super) fn agent(machine: &Machine, masters: &[Arc<Machine>]) -> Program {
    let urls = masters.iter().map(|master| client_url(master)).collect();
    let mut options = AgentOptions {
        cpu_millis: Some(NODE_CPU_MILLIS),
        memory_bytes: Some(NODE_MEMORY_BYTES),
        cluster_id: Some(CLUSTER_ID.to_owned()),
        ..AgentOptions::new(&machine.name, urls, machine.directory(), machine.address)
    };
    options.labels.extend(machine.zone.get().map(|zone| (ZONE.to_owned(), zone.to_string())));
    Arc::new(move |launch| Box::pin(run_agent(options.clone(), launch)))
}

async fn run_agent(mut options: AgentOptions, launch: Launch) -> Result<()> {
    options.data_dir = launch.directory.join("data");
    options.tls = Some(LiveTls::load(&launch.directory.join(PKI), "node")?);
    let data_dir = Some(options.data_dir.clone());
    Ok(quorate_agent::run_hollow(options, data_dir, 1, launch.terminate).await?)
}
