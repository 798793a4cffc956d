//! The `up` command: creates or restarts a local cluster and waits until it is ready.

mod ready;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use quorate_cli::commands::cluster::status;
use quorate_cli::context::{Context, SubnetsHook};
use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file;
use quorate_cli::local::kubeconfig::{self, KUBECONFIG};
use quorate_cli::output::progress::Progress;
use quorate_client::{Client, ClientOptions, ClusterFile, Contexts};
use quorate_objects::duration;
use quorate_objects::net::Ipv4Net;

use crate::local::layout::{self, ClusterOptions};
use crate::local::{self, LocalCluster, Member, Role, docker, pki, process};
use ready::Started;

const LOG_LINES: usize = 12;

/// Arguments of `quorate up`.
#[derive(Args, Debug)]
pub struct Up {
    /// Number of masters [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=7))]
    masters: Option<u16>,
    /// Number of nodes [default: 2]
    #[arg(long, value_parser = clap::value_parser!(u16).range(0..=50))]
    nodes: Option<u16>,
    /// Number of hollow nodes, which simulate pods without running containers, for scale tests
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=20_000))]
    hollow: Option<u32>,
    /// Cluster directory [default: ~/.local/state/quorate/local]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Base port: the API load balancer listens on PORT and its failover proxy on PORT+100; masters
    /// serve clients on PORT+1, PORT+2, … and peers on PORT+101, PORT+102, … [default: 7000]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=65300))]
    port_base: Option<u16>,
    /// Base port of the URLs that masters advertise, for tests that put a proxy in front of them
    #[arg(long, hide = true, value_parser = clap::value_parser!(u16).range(1024..=65300))]
    advertise_base: Option<u16>,
    /// Use plain HTTP on loopback instead of mTLS
    #[arg(long)]
    insecure: bool,
    /// Docker Engine address: unix:///PATH or tcp://HOST:PORT [default: DOCKER_HOST, or
    /// /var/run/docker.sock]
    #[arg(long, value_name = "SOCKET")]
    docker: Option<String>,
    /// CIDR for pod IPs; each node is allocated a /24 [default: derived from --port-base]
    #[arg(long)]
    pod_cidr: Option<String>,
    /// CIDR for Service ClusterIPs [default: derived from --port-base]
    #[arg(long)]
    service_cidr: Option<String>,
    /// Maximum number of pods moved concurrently to rebalance onto nodes that joined or recovered;
    /// 0 disables rebalancing [default: 0]
    #[arg(long, value_parser = clap::value_parser!(u16).range(0..=100))]
    rebalance_max_moves: Option<u16>,
    /// How long to wait for the cluster to become ready
    #[arg(long, default_value = "60s", value_parser = duration::parse)]
    wait: Duration,
}

impl Up {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        let named = context.globals.cluster.clone().map(local::directory_of);
        let dir = local::absolute(&self.dir.clone().or(named).unwrap_or_else(local::default_dir))?;
        let known = dir.join(file::FILE).exists();
        if !known && !local::is_empty(&dir)? {
            return Err(CliError::local(format!(
                "{} is not empty and has no {}: it is not a cluster directory; choose another one \
                 with --dir",
                dir.display(),
                file::FILE
            )));
        }
        let fresh = !dir.exists();
        crate::files::create_dir(&dir)?;
        let dir = local::absolute(&dir)?;
        let lock = file::lock(&dir)?;
        let planned = self.plan(&dir, known, &context.hooks.subnets).await;
        let mut cluster = match planned {
            Ok(cluster) => cluster,
            Err(error) => {
                if fresh {
                    // Only what was made just now; a folder that has something in it stays.
                    let _ = std::fs::remove_file(dir.join(".lock"));
                    let _ = std::fs::remove_dir(&dir);
                }
                return Err(error);
            }
        };
        let idle: Vec<Member> =
            cluster.members().into_iter().filter(|member| member.pid.is_none()).collect();
        if idle.is_empty() {
            return self.runs_already(&cluster).await;
        }
        self.start(&mut cluster, &idle).await?;
        let replaced = saved_context();
        ClusterFile::make_current(&cluster.dir)?;
        drop(lock);
        next_steps(&cluster);
        if let Some(name) = replaced {
            eprintln!(
                "Context {name:?} is no longer current: `quorate context use {name}` returns to it."
            );
        }
        Ok(ExitCode::SUCCESS)
    }

    /// The cluster of the folder, or a new one with its files written. Everything that can be
    /// known to fail fails here, before anything is started.
    async fn plan(&self, dir: &Path, known: bool, subnets: &SubnetsHook) -> Result<LocalCluster> {
        if known {
            let cluster = LocalCluster::open(dir)?;
            self.check_flags_match(&cluster)?;
            if cluster.spec.nodes.iter().any(|node| node.hollow == 0) {
                check_docker(&docker::address(Some(&cluster.spec.docker))).await?;
            }
            for member in cluster.members().iter().filter(|member| member.pid.is_none()) {
                match (member.role, &cluster.spec.endpoint) {
                    (Role::Master(i), _) => layout::check_ports(&cluster.spec.masters[i])?,
                    (Role::Endpoint, Some(endpoint)) => layout::check_endpoint(endpoint)?,
                    _ => {}
                }
            }
            return Ok(cluster);
        }
        let mut wanted = ClusterOptions {
            masters: self.masters.unwrap_or(3),
            // Whoever asks for hollow nodes alone needs no Docker.
            nodes: self.nodes.unwrap_or(if self.hollow.is_some() { 0 } else { 2 }),
            hollow: self.hollow.unwrap_or(0),
            port_base: self.port_base.unwrap_or(7000),
            advertise_base: self.advertise_base,
            insecure: self.insecure,
            docker: docker::address(self.docker.as_deref()),
            pod_cidr: self.pod_cidr.clone(),
            service_cidr: self.service_cidr.clone(),
            rebalance_max_moves: self.rebalance_max_moves.unwrap_or(0),
        };
        for (flag, text) in [("--pod-cidr", &self.pod_cidr), ("--service-cidr", &self.service_cidr)]
        {
            text.as_deref().map(|text| range(flag, text)).transpose()?;
        }
        if wanted.nodes > 0 {
            check_docker(&wanted.docker).await?;
            let taken = subnets(wanted.docker.clone()).await?;
            wanted.pod_cidr = Some(self.pod_range(wanted.port_base, &taken)?);
        }
        let spec = layout::plan(dir, &wanted);
        spec.masters.iter().try_for_each(layout::check_ports)?;
        spec.endpoint.iter().try_for_each(layout::check_endpoint)?;
        if !spec.insecure {
            pki::ensure(&dir.join("pki"), &spec)?;
        }
        pki::create_encryption_key(&dir.join("pki"))?;
        spec.save(dir)?;
        Ok(LocalCluster { dir: dir.to_owned(), spec })
    }

    /// The range for pods: the flag's, or one that no network of Docker's is in.
    fn pod_range(&self, base: u16, taken: &[(String, Ipv4Net)]) -> Result<String> {
        let flag = "--pod-cidr";
        let Some(text) = &self.pod_cidr else { return layout::free_pod_range(base, taken) };
        let wanted = range(flag, text)?;
        match taken.iter().find(|(_, other)| wanted.overlaps(other)) {
            None => Ok(text.clone()),
            Some((name, other)) => Err(CliError::local(format!(
                "{flag} {text} overlaps with the Docker network {name} ({other}): choose another \
                 CIDR, omit the flag, or remove that network with `docker network rm {name}`"
            ))),
        }
    }

    /// Flags that say something else than the cluster in the folder is.
    fn check_flags_match(&self, cluster: &LocalCluster) -> Result<()> {
        let spec = &cluster.spec;
        let count = |list: usize| u16::try_from(list).unwrap_or(u16::MAX);
        let differs = |flag: Option<u16>, is: u16| flag.is_some_and(|flag| flag != is);
        let text = |flag: &Option<String>, is: &str| flag.as_ref().is_some_and(|flag| flag != is);
        let real = spec.nodes.iter().filter(|node| node.hollow == 0);
        let hollow: u32 = spec.nodes.iter().map(|node| node.hollow).sum();
        let wrong = [
            ("--masters", differs(self.masters, count(spec.masters.len()))),
            ("--nodes", differs(self.nodes, count(real.count()))),
            ("--hollow", self.hollow.is_some_and(|flag| flag != hollow)),
            ("--port-base", differs(self.port_base, spec.port_base)),
            ("--insecure", self.insecure && !spec.insecure),
            ("--rebalance-max-moves", differs(self.rebalance_max_moves, spec.rebalance_max_moves)),
            ("--pod-cidr", text(&self.pod_cidr, &spec.pod_cidr)),
            ("--service-cidr", text(&self.service_cidr, &spec.service_cidr)),
        ];
        match wrong.iter().find(|(_, differs)| *differs) {
            None => Ok(()),
            Some((flag, _)) => Err(CliError::local(format!(
                "{0} already contains a cluster whose configuration conflicts with {flag}: omit \
                 the flag, remove the cluster with `quorate down --dir {0}`, or use another --dir",
                cluster.dir.display()
            ))),
        }
    }

    async fn runs_already(&self, cluster: &LocalCluster) -> Result<ExitCode> {
        let dir = cluster.dir.display();
        eprintln!("error: the cluster in {dir} is already running");
        status::show(&ClusterFile::load(&cluster.dir)?, process::find).await?;
        if let Some(name) = saved_context() {
            eprintln!(
                "The current context is still {name:?}: `quorate context use default` leaves it."
            );
        }
        Err(CliError::Reported)
    }

    /// Starts what does not run, and waits. When it does not become ready, what was started is
    /// stopped again.
    async fn start(&self, cluster: &mut LocalCluster, idle: &[Member]) -> Result<()> {
        let mut progress = Progress::new();
        let spec = &cluster.spec;
        progress.step(&format!(
            "Cluster in {}: {} masters, {} nodes{}",
            cluster.dir.display(),
            spec.masters.len(),
            spec.nodes.len(),
            if idle.len() < cluster.members().len() {
                format!(", {} of them to start", idle.len())
            } else {
                String::new()
            }
        ));
        let mut started = Started::default();
        let result = tokio::select! {
            result = self.bring_up(cluster, idle, &mut started, &mut progress) => result,
            _ = tokio::signal::ctrl_c() => Err(CliError::local("interrupted")),
        };
        let Err(error) = result else { return Ok(()) };
        progress.clear();
        eprintln!("{error}");
        if let Some(member) = started.culprit(cluster) {
            let tail = process::log_tail(&member.log(), LOG_LINES);
            eprintln!("last lines of {}:", member.log().display());
            tail.lines().for_each(|line| eprintln!("  {line}"));
        }
        let members: Vec<Member> =
            cluster.members().into_iter().filter(|m| started.contains(m.role)).collect();
        LocalCluster::stop(&members).await?;
        started.reap();
        eprintln!(
            "Stopped the processes that this command started. The data is in {0}: try `quorate up \
             --dir {0}` again, or remove it with `quorate down --dir {0}`.",
            cluster.dir.display()
        );
        Err(CliError::Reported)
    }

    async fn bring_up(
        &self,
        cluster: &mut LocalCluster,
        idle: &[Member],
        started: &mut Started,
        progress: &mut Progress,
    ) -> Result<()> {
        if !cluster.spec.insecure {
            // A cluster whose certificates were removed gets new ones.
            let dir = cluster.dir.join("pki");
            pki::ensure(&dir, &cluster.spec)?;
            for member in idle {
                if matches!(member.role, Role::Node(i) if cluster.spec.nodes[i].hollow == 0) {
                    pki::reissue_node(&dir, &member.name)?;
                }
            }
        }
        for member in idle {
            started.add(member.role, cluster.spawn(member.role)?);
        }
        let file = ClusterFile::load(&cluster.dir)?;
        let options = ClientOptions {
            timeout: Duration::from_secs(5),
            attempt_timeout: Duration::from_secs(1),
            ..ClientOptions::default()
        };
        let client = Client::from_cluster_file(&file, options)?;
        ready::wait(&client, cluster, started, progress, self.wait).await?;
        // It holds the administrator's certificate, which may be new.
        kubeconfig::write(&cluster.dir)
    }
}

async fn check_docker(address: &str) -> Result<()> {
    let Some(message) = docker::unavailable(address).await else { return Ok(()) };
    let remedy =
        "start Docker, pass another socket with --docker, or start only masters with --nodes 0";
    Err(CliError::local(format!("{message}\n  {remedy}")))
}

fn next_steps(cluster: &LocalCluster) {
    let spec = &cluster.spec;
    eprintln!(
        "\nThe cluster is ready and is now the default for all commands. To select it explicitly:"
    );
    eprintln!("  export QUORATE_CLUSTER={}", cluster.dir.display());
    eprintln!("  export KUBECONFIG={}    # kubectl", cluster.dir.join(KUBECONFIG).display());
    eprintln!("What to do next:");
    eprintln!("  quorate status");
    eprintln!("  quorate proxy    # serves the dashboard");
    if !spec.nodes.is_empty() {
        eprintln!("  quorate get nodes -o wide");
        eprintln!("  quorate create deployment web --image IMAGE --replicas 3");
        eprintln!("  quorate get pods -o wide -w");
    }
    if let Some(master) = spec.masters.iter().find(|master| master.is_ours()) {
        eprintln!(
            "  kill -9 {}    # kill a master to try failover; `quorate up` restarts it",
            master.pid
        );
    }
    eprintln!("  quorate down");
}

/// The current context, unless it is this machine's cluster.
fn saved_context() -> Option<String> {
    Contexts::of_user().current().ok().filter(|name| name != Contexts::DEFAULT)
}

/// A flag's range of addresses.
fn range(flag: &str, text: &str) -> Result<Ipv4Net> {
    text.parse().map_err(|e| CliError::local(format!("{flag} {text:?}: {e}")))
}

#[cfg(test)]
#[path = "up_test.rs"]
mod tests;
