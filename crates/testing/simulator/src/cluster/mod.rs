//! The simulated cluster: which machine runs what, and clients of it.

pub mod operator;
mod programs;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_chaos::etcd::Etcd;
use quorate_client::{Client, ClientOptions};
use quorate_encryption::{KEY_FILE, Keys};
use quorate_objects::net::Ipv4Net;
use quorate_pki::{CertificateAuthority, LiveTls, Profile, Tls};

use crate::plan::{Founding, Placement, Plan, Role, StoreSettings, ZONES};
use crate::world::Machine;
pub use programs::SCRUB_INTERVAL;
use programs::{Bootstrap, client_url};

/// Machines that can replace a master.
const SPARES: usize = 2;
/// The name of the clients' certificate.
const ADMIN: &str = "admin";
/// The masters' default.
const SERVICE_CIDR: &str = "10.208.0.0/16";
/// Timeouts of a client's request, and of one attempt; those of the chaos harness.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// The names of a plan's machines: masters, spares, nodes, and last that of the clients.
pub fn machine_names(plan: &Plan) -> Vec<String> {
    let masters = (1..=plan.masters + SPARES).map(|number| format!("m{number}"));
    let nodes = (1..=plan.nodes).map(|number| format!("n{number}"));
    masters.chain(nodes).chain(["clients".to_owned()]).collect()
}

/// The name of the Node of a hollow agent, which numbers its nodes.
fn node_name(machine: &Machine) -> String {
    format!("{}-0", machine.name)
}

pub struct Cluster {
    pub machines: Vec<Arc<Machine>>,
    /// Every machine that is a master, was one, or may become one.
    pub master_machines: Vec<Arc<Machine>>,
    pub nodes: Vec<Arc<Machine>>,
    /// The machine of the clients and the operator.
    pub workstation: Arc<Machine>,
    /// By the name of the master. Empty without zones.
    pub placements: BTreeMap<String, Placement>,
    /// The masters that run, as far as no fault stops them.
    masters: RefCell<Vec<Arc<Machine>>>,
    spares: RefCell<Vec<Arc<Machine>>>,
    store: StoreSettings,
    authority: RefCell<CertificateAuthority>,
    admin: LiveTls,
    /// The etcd clients, which do not follow the files of `admin`.
    etcd_clients: RefCell<Vec<Etcd>>,
    /// The operator's copy of the encryption keys, which new masters get.
    keys: RefCell<String>,
}

impl Cluster {
    /// Installs and starts the masters and the nodes.
    pub async fn create(plan: &Plan, machines: Vec<Arc<Machine>>) -> Result<Self> {
        let (master_machines, others) = machines.split_at(plan.masters + SPARES);
        let (initial, spares) = master_machines.split_at(plan.masters);
        let authority = CertificateAuthority::new()?;
        let workstation = Arc::clone(&others[plan.nodes]);
        quorate_pki::save_bundle(&workstation.directory(), authority.bundle())?;
        authority.issue(&Profile::admin())?.save(&workstation.directory(), ADMIN)?;
        let names = initial.iter().map(|machine| machine.name.clone());
        let cluster = Self {
            placements: names.zip(plan.placements.iter().copied()).collect(),
            master_machines: master_machines.to_vec(),
            nodes: others[..plan.nodes].to_vec(),
            masters: RefCell::default(),
            spares: RefCell::new(spares.iter().rev().cloned().collect()),
            store: plan.store,
            admin: LiveTls::load(&workstation.directory(), ADMIN)?,
            authority: RefCell::new(authority),
            etcd_clients: RefCell::default(),
            workstation,
            keys: RefCell::new(Keys::generate()?),
            machines: machines.clone(),
        };
        if cluster.has_zones() {
            let masters = initial.iter().zip(plan.placements.iter().map(|it| it.zone));
            for (machine, zone) in masters.chain(cluster.nodes.iter().zip(ZONES)) {
                machine.zone.get_or_init(|| zone);
            }
        }
        let (voters, learners) =
            initial.split_at(initial.partition_point(|it| cluster.role(it) == Role::Voter));
        match plan.founding {
            Founding::List => {
                for machine in voters {
                    cluster.install_master(machine, voters, Bootstrap::List)?;
                }
            }
            Founding::Init => {
                cluster.install_master(&initial[0], &initial[..1], Bootstrap::Founder)?;
                for machine in &voters[1..] {
                    operator::join(&cluster, machine).await?;
                }
            }
        }
        for machine in learners {
            operator::join(&cluster, machine).await?;
        }
        for node in &cluster.nodes {
            cluster.write_certificates(node, "node", &Profile::node(&node_name(node)))?;
            node.install(programs::agent(node, voters));
        }
        Ok(cluster)
    }

    pub fn has_zones(&self) -> bool {
        !self.placements.is_empty()
    }

    pub fn machines_in(&self, zone: char) -> Vec<Arc<Machine>> {
        self.machines.iter().filter(|it| it.zone.get() == Some(&zone)).cloned().collect()
    }

    fn role(&self, master: &Machine) -> Role {
        self.placements.get(&master.name).map_or(Role::Voter, |it| it.role)
    }

    pub fn masters(&self) -> Vec<Arc<Machine>> {
        self.masters.borrow().clone()
    }

    /// A client of all masters, present and future, that begins with the `first`-th.
    pub fn client(&self, first: u32) -> Result<Client> {
        let mut urls = self.urls();
        urls.rotate_left(first as usize % self.master_machines.len());
        self.connect(urls)
    }

    pub fn client_of(&self, master: &Machine) -> Result<Client> {
        self.connect(vec![client_url(master)])
    }

    /// Like [`Self::client`], for the etcd API.
    pub fn etcd(&self, first: u32) -> Result<Etcd> {
        let tls = self.admin.current().client();
        let etcd = Etcd::new(&self.urls(), Some(&tls), first as usize, ATTEMPT_TIMEOUT)?;
        self.etcd_clients.borrow_mut().push(etcd.clone());
        Ok(etcd)
    }

    /// The name and the URL of each master, and the certificates to reach them with.
    pub fn endpoints(&self) -> (Vec<(String, String)>, Arc<Tls>) {
        let endpoint = |master: &Arc<Machine>| (master.name.clone(), client_url(master));
        (self.masters().iter().map(endpoint).collect(), self.admin.current())
    }

    /// Replaces the certificates of all clients.
    fn set_admin(&self, tls: &Tls) -> Result<()> {
        quorate_pki::save_bundle(&self.workstation.directory(), &tls.ca)?;
        tls.save(&self.workstation.directory(), ADMIN)?;
        self.admin.reload()?;
        let (urls, tls) = (self.urls(), tls.client());
        self.etcd_clients.borrow().iter().try_for_each(|etcd| etcd.reconnect(&urls, Some(&tls)))
    }

    fn urls(&self) -> Vec<String> {
        self.master_machines.iter().map(|machine| client_url(machine)).collect()
    }

    fn connect(&self, urls: Vec<String>) -> Result<Client> {
        let options = ClientOptions {
            timeout: CALL_TIMEOUT,
            attempt_timeout: ATTEMPT_TIMEOUT,
            live_tls: Some(self.admin.clone()),
            ..ClientOptions::default()
        };
        Ok(Client::new(urls, options)?)
    }

    fn install_master(
        &self,
        machine: &Arc<Machine>,
        members: &[Arc<Machine>],
        bootstrap: Bootstrap,
    ) -> Result<()> {
        let service = SERVICE_CIDR.parse::<Ipv4Net>().ok().and_then(|cidr| cidr.nth(1));
        let profile = Profile::master(&[machine.address.to_string()], service.map(IpAddr::from));
        self.write_certificates(machine, "master", &profile)?;
        let pki = machine.directory().join(programs::PKI);
        std::fs::write(pki.join("ca.key"), self.authority.borrow().key())?;
        std::fs::write(pki.join(KEY_FILE), &*self.keys.borrow())?;
        let placement = self.placements.get(&machine.name);
        machine.install(programs::master(machine, members, bootstrap, self.store, placement)?);
        self.masters.borrow_mut().push(Arc::clone(machine));
        Ok(())
    }

    fn write_certificates(&self, machine: &Machine, name: &str, profile: &Profile) -> Result<()> {
        let pki = machine.directory().join(programs::PKI);
        std::fs::create_dir_all(&pki)?;
        let authority = self.authority.borrow();
        quorate_pki::save_bundle(&pki, authority.bundle())?;
        let saved = authority.issue(profile)?.save(&pki, name);
        saved.with_context(|| format!("failed to install {}", machine.name))
    }
}
