//! The flags of `quorate master`, and the options of its parts that follow from them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_controllers::{ApiAccess, LeaderOptions, RebalanceOptions};
use quorate_encryption::Keys;
use quorate_objects::api_address;
use quorate_objects::net::Ipv4Net;
use quorate_pki::Gate;
use quorate_raftstore::{AutoCompaction, InitialMember, Options};
use quorate_registry::{PodSecurityDefaults, RegistryOptions};
use quorate_scheduler::score::Weights;
use quorate_scheduler::{Explainer, Policy, SchedulerOptions};
use quorate_store::DEFAULT_LEADER_PRIORITY;

use crate::audit::AuditArgs;
use crate::backup::BackupArgs;
use crate::credentials::CredentialArgs;
use crate::encryption::EncryptionArgs;
use crate::founding::Founding;
use crate::members::InitialMaster;

/// Request timeouts of the store and the registry. Each is shorter than its caller's (10 s for
/// a client), so that "no quorum" reaches the user as a definite answer, and not as a
/// timeout that leaves the outcome open.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(4);
const DEFAULT_SWAP_AFTER: Duration = Duration::from_secs(30);

/// The flags of a master.
#[derive(Args, Debug)]
// `quorate join` writes options into `machine.env`, and operators append theirs.
#[command(args_override_self = true)]
pub struct MasterArgs {
    /// Name of this master, as listed in --initial-masters
    #[arg(long)]
    pub(crate) name: String,
    /// Directory for the Raft log and the state
    #[arg(long)]
    pub data_dir: PathBuf,
    /// Address for clients and agents
    #[arg(long, default_value = "127.0.0.1:7001")]
    pub listen: SocketAddr,
    /// Address for the other masters
    #[arg(long, default_value = "127.0.0.1:7101")]
    pub peer_listen: SocketAddr,
    /// Floating IP address for the API, kept on a healthy master that has an agent; the same on all
    /// masters
    #[arg(long, value_name = "IP", value_parser = api_address::parse, conflicts_with = "insecure")]
    pub(crate) api_address: Option<Ipv4Addr>,
    /// Cluster ID, the same on all masters and nodes
    #[arg(long)]
    pub cluster_id: String,
    /// All masters of a new cluster: NAME=CLIENT_URL,PEER_URL;NAME=…  (the same on each; quote
    /// it: it contains `;`)
    #[arg(long, value_delimiter = ';', required = true)]
    pub(crate) initial_masters: Vec<InitialMaster>,
    /// Never bootstrap a cluster. With an empty --data-dir this master joins as a new member
    /// (`quorate members add`); --initial-masters lists the existing masters and this one
    #[arg(long)]
    pub(crate) join: bool,
    /// Failure domain of this master. Standbys are swapped in so that the voters spread over zones
    #[arg(long, value_parser = parse_zone)]
    pub(crate) zone: Option<String>,
    /// Vote only in place of a voter that is lost, or to spread the votes over zones
    #[arg(long, requires = "join")]
    pub(crate) standby: bool,
    /// From 0 to 100; the healthy voter with the highest priority leads
    #[arg(long, value_name = "N", default_value_t = DEFAULT_LEADER_PRIORITY,
          value_parser = clap::value_parser!(u32).range(0..=100))]
    pub(crate) leader_priority: u32,
    /// Replace this master's data with a copy from a peer before starting, if `quorate status` asks for that
    #[arg(long)]
    pub(crate) rebuild: bool,
    /// Storage quota in MiB. At this size only writes that free space or keep workloads running are
    /// accepted
    #[arg(long, default_value_t = 8192, value_parser = clap::value_parser!(u64).range(16..))]
    pub(crate) size_budget_mb: u64,
    /// Minutes of history that are kept for watches and old reads; 0: everything
    #[arg(long, default_value_t = 10)]
    pub(crate) history_minutes: u64,
    /// Pod CIDR; each node gets a /24 of it
    #[arg(long, default_value = "10.144.0.0/16")]
    pub(crate) pod_cidr: Ipv4Net,
    /// CIDR of ClusterIPs
    #[arg(long, default_value = "10.208.0.0/16")]
    pub(crate) service_cidr: Ipv4Net,
    /// How much each score counts when the scheduler chooses a node: NAME=NUMBER,… with the names
    /// that `quorate why` shows; the same on all masters
    #[arg(long, default_value = "", value_name = "WEIGHTS")]
    pub(crate) score_weights: Weights,
    /// Directory with ca.crt, master.crt and master.key
    #[arg(long, required_unless_present = "insecure", conflicts_with = "insecure")]
    pub tls_dir: Option<PathBuf>,
    /// Use plain HTTP; loopback addresses only
    #[arg(long)]
    pub insecure: bool,
    /// Treat every client of the etcd API as a cluster admin, who may change the cluster's objects
    #[arg(long, requires = "insecure")]
    pub(crate) etcd_admin: bool,
    /// Maximum number of pods that are moved at once to rebalance after nodes return or join;
    /// 0 disables rebalancing
    #[arg(long, default_value_t = 0)]
    pub(crate) rebalance_max_moves: usize,
    /// Interval of the leader's heartbeats, in milliseconds; at least the round trip between masters
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(10..=5_000))]
    pub(crate) heartbeat_ms: u64,
    /// Election timeout in milliseconds (plus up to 20% jitter; a quarter of it when the leader
    /// is frozen or unreachable)
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(50..=60_000))]
    pub(crate) election_ms: u64,
    /// Seconds without a heartbeat after which a node is NotReady; agents send one every 0.5 s
    #[arg(long, value_name = "SECONDS", default_value_t = LeaderOptions::default().node_grace.as_secs(),
          value_parser = clap::value_parser!(u64).range(2..=3_600))]
    pub(crate) node_grace_seconds: u64,
    /// Evict every pod without a toleration of its own after this many seconds on an unreachable
    /// node; at least 300 for pods of StatefulSets [default: replace stateless replicas at once, keep
    /// pods that can run nowhere else, and evict others after 300]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(..=86_400))]
    pub(crate) default_unreachable_toleration_seconds: Option<u64>,
    /// Pod Security level (privileged, baseline or restricted) that is enforced in namespaces without
    /// an enforce label, except kube-system; the same on all masters
    #[arg(long, value_name = "LEVEL", default_value = "privileged")]
    pub(crate) pod_security_default: PodSecurityDefaults,
    /// Refuse new externalIPs on Services, like Kubernetes' DenyServiceExternalIPs; the same on all
    /// masters
    #[arg(long)]
    pub(crate) deny_service_external_ips: bool,
    /// Remove a master that no other has been in contact with for this long, such as 30m, once the
    /// cluster can do without it; 0 never removes one
    #[arg(long, value_name = "DURATION", default_value = "0", value_parser = parse_autopilot)]
    pub(crate) autopilot_remove_after: Duration,
    /// Lend a standby the vote of a voter that has been lost or unfit for this long, until that one has
    /// been healthy as long; 0 turns all swaps off; the same on all masters
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_autopilot)]
    pub(crate) standby_swap_after: Duration,
    #[command(flatten)]
    pub(crate) credentials: CredentialArgs,
    #[command(flatten)]
    pub(crate) encryption: EncryptionArgs,
    #[command(flatten)]
    pub(crate) backup: BackupArgs,
    #[command(flatten)]
    pub(crate) audit: AuditArgs,
}

fn parse_zone(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || quorate_objects::names::label_value(text).is_err() {
        return Err("must be 1 to 63 letters, digits, '-', '_' or '.', alphanumeric at both ends");
    }
    Ok(text.to_owned())
}

fn parse_autopilot(text: &str) -> Result<Duration, String> {
    let after = quorate_objects::duration::parse(text)?;
    if !after.is_zero() && after < Duration::from_secs(5) {
        return Err("must be 0, or at least 5s".to_owned());
    }
    Ok(after)
}

pub(crate) fn check_api_address(args: &MasterArgs) -> Result<(), api_address::Unusable> {
    let Some(address) = args.api_address else { return Ok(()) };
    if args.listen.ip() == address {
        let reason = "is this master's own address".to_owned();
        return Err(api_address::Unusable { address, reason });
    }
    api_address::check(address, args.pod_cidr, args.service_cidr)
}

pub(crate) fn store_options(args: &MasterArgs, founding: &Founding, tls: Option<Gate>) -> Options {
    let members = args.initial_masters.iter().cloned().map(InitialMember::from).collect();
    Options {
        request_timeout: STORE_TIMEOUT,
        heartbeat: Duration::from_millis(args.heartbeat_ms),
        election_timeout: Duration::from_millis(args.election_ms),
        join: args.join && !founding.permitted,
        zone: args.zone.clone().unwrap_or_default(),
        standby: args.standby,
        leader_priority: args.leader_priority,
        may_found: founding.may_found,
        size_budget: args.size_budget_mb << 20,
        auto_compaction: match args.history_minutes {
            0 => AutoCompaction::Off,
            minutes => AutoCompaction::Age(Duration::from_secs(minutes * 60)),
        },
        tls,
        ..Options::new(&args.data_dir, &args.cluster_id, &args.name, args.peer_listen, members)
    }
}

pub(crate) fn registry_options(args: &MasterArgs, keys: Keys) -> RegistryOptions {
    RegistryOptions {
        service_cidr: args.service_cidr,
        request_timeout: REGISTRY_TIMEOUT,
        pod_security: args.pod_security_default.clone(),
        deny_external_ips: args.deny_service_external_ips,
        keys,
        ..RegistryOptions::default()
    }
}

pub(crate) fn leader_options(
    args: &MasterArgs,
    explainer: Explainer,
    api: Option<ApiAccess>,
) -> LeaderOptions {
    let policy = Policy { weights: args.score_weights, ..Policy::default() };
    let scheduler = SchedulerOptions { explainer, policy, ..SchedulerOptions::default() };
    let max_moves = args.rebalance_max_moves;
    let rebalance = RebalanceOptions { max_moves, ..RebalanceOptions::default() };
    LeaderOptions {
        node_grace: Duration::from_secs(args.node_grace_seconds),
        default_unreachable_seconds: args.default_unreachable_toleration_seconds,
        pod_cidr: args.pod_cidr,
        scheduler,
        rebalance,
        api,
        compat: Some(quorate_compat::HOOKS),
        ..LeaderOptions::default()
    }
}

/// The common flags that a joining master writes into its settings. Defaults are left out, so that a
/// later release can change them; the CIDRs belong to the cluster.
pub(crate) fn join_options(args: &MasterArgs) -> Vec<String> {
    let command = MasterArgs::augment_args(clap::Command::new("master"));
    let default = |flag: &clap::Arg| {
        let name = flag.get_long().filter(|name| !name.ends_with("-cidr"))?;
        Some(format!("--{name}={}", flag.get_default_values().first()?.to_str()?))
    };
    let defaults: Vec<String> = command.get_arguments().filter_map(default).collect();
    common_options(args).into_iter().filter(|option| !defaults.contains(option)).collect()
}

/// The flags that should be equal on all masters.
pub(crate) fn common_options(args: &MasterArgs) -> Vec<String> {
    let mut options = vec![
        format!("--pod-cidr={}", args.pod_cidr),
        format!("--service-cidr={}", args.service_cidr),
        format!("--size-budget-mb={}", args.size_budget_mb),
        format!("--history-minutes={}", args.history_minutes),
        format!("--rebalance-max-moves={}", args.rebalance_max_moves),
        format!("--heartbeat-ms={}", args.heartbeat_ms),
        format!("--election-ms={}", args.election_ms),
        format!("--score-weights={}", args.score_weights),
    ];
    // Left out at their defaults, as release 0.4 does, with whose list this one is compared.
    let defaults = LeaderOptions::default();
    if args.node_grace_seconds != defaults.node_grace.as_secs() {
        options.push(format!("--node-grace-seconds={}", args.node_grace_seconds));
    }
    if let Some(seconds) = args.default_unreachable_toleration_seconds {
        options.push(format!("--default-unreachable-toleration-seconds={seconds}"));
    }
    if !args.autopilot_remove_after.is_zero() {
        options
            .push(format!("--autopilot-remove-after={}s", args.autopilot_remove_after.as_secs()));
    }
    if args.standby_swap_after != DEFAULT_SWAP_AFTER {
        options.push(format!("--standby-swap-after={}s", args.standby_swap_after.as_secs()));
    }
    options.extend(args.api_address.map(api_address::option));
    options.extend(args.credentials.common_option());
    options.extend(args.backup.common_options());
    options
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    fn parse(flags: &str) -> MasterArgs {
        let line = format!(
            "master --name m --data-dir d --cluster-id c --insecure \
             --initial-masters m=http://a:1,http://a:2 {flags}"
        );
        let command = MasterArgs::augment_args(clap::Command::new("master"));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        MasterArgs::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn a_joining_master_gets_no_defaults_but_the_cidrs() {
        let mut options = join_options(&parse("--heartbeat-ms 200"));
        options.retain(|option| !option.contains("-cidr="));
        assert_eq!(options, ["--heartbeat-ms=200"]);
    }

    #[test]
    fn audit_flags_open_a_log() {
        assert!(parse("").audit.open().unwrap().is_none());
        assert!(parse("--audit-log-path - --audit-log-maxage 1").audit.open().is_err());
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/audit.log");
        let flags = format!("--audit-log-path {} --audit-log-maxsize 1", path.display());
        assert!(parse(&flags).audit.open().unwrap().is_some() && path.exists());
    }

    #[test]
    fn eviction_flags_reach_the_controllers_and_joining_masters() {
        let first = parse("--node-grace-seconds 40 --default-unreachable-toleration-seconds 300");
        let joined = parse(&common_options(&first).join(" "));
        let options = leader_options(&joined, Explainer::default(), None);
        assert_eq!(options.node_grace.as_secs(), 40);
        assert_eq!(options.default_unreachable_seconds, Some(300));
        assert!(!common_options(&parse("")).join(" ").contains("seconds"));
    }
}
