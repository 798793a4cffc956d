//! The simulated cluster: which machine runs what, and clients of it.

pub mod operator;
mod programs;

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_chaos::etcd::Etcd;
use quorate_client::{Client, ClientOptions};
use quorate_encryption::{KEY_FILE, Keys};
use quorate_objects::net::Ipv4Net;
use quorate_pki::{CertificateAuthority, Profile, Tls};

use crate::plan::{Founding, Plan};
use crate::world::Machine;
use programs::{Bootstrap, client_url};

/// Machines that can replace a master.
const SPARES: usize = 2;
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

pub struct Cluster {
    pub machines: Vec<Arc<Machine>>,
    /// Every machine that is a master, was one, or may become one.
    pub master_machines: Vec<Arc<Machine>>,
    pub nodes: Vec<Arc<Machine>>,
    /// The masters that run, as far as no fault stops them.
    masters: RefCell<Vec<Arc<Machine>>>,
    spares: RefCell<Vec<Arc<Machine>>>,
    authority: CertificateAuthority,
    admin: Tls,
    /// The operator's copy of the encryption keys, which new masters get.
    keys: RefCell<String>,
}

impl Cluster {
    /// Installs and starts the masters and the nodes.
    pub async fn create(plan: &Plan, machines: Vec<Arc<Machine>>) -> Result<Self> {
        let (master_machines, others) = machines.split_at(plan.masters + SPARES);
        let (initial, spares) = master_machines.split_at(plan.masters);
        let authority = CertificateAuthority::new()?;
        let cluster = Self {
            master_machines: master_machines.to_vec(),
            nodes: others[..plan.nodes].to_vec(),
            masters: RefCell::default(),
            spares: RefCell::new(spares.iter().rev().cloned().collect()),
            admin: authority.issue(&Profile::admin())?,
            authority,
            keys: RefCell::new(Keys::generate()?),
            machines: machines.clone(),
        };
        match plan.founding {
            Founding::List => {
                for machine in initial {
                    cluster.install_master(machine, initial, Bootstrap::List)?;
                }
            }
            Founding::Init => {
                cluster.install_master(&initial[0], &initial[..1], Bootstrap::Founder)?;
                for machine in &initial[1..] {
                    operator::join(&cluster, machine).await?;
                }
            }
        }
        for node in &cluster.nodes {
            cluster.write_certificates(node, "node", &Profile::hollow_nodes(&node.name))?;
            node.install(programs::agent(node, initial));
        }
        Ok(cluster)
    }

    pub fn masters(&self) -> Vec<Arc<Machine>> {
        self.masters.borrow().clone()
    }

    /// The address of the clients' machine.
    pub fn clients_address(&self) -> Option<IpAddr> {
        self.machines.last().map(|machine| machine.address)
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
        Etcd::new(&self.urls(), Some(&self.admin.client()), first as usize, ATTEMPT_TIMEOUT)
    }

    /// The name and the URL of each master, and the certificates to reach them with.
    pub fn endpoints(&self) -> (Vec<(String, String)>, &Tls) {
        let endpoint = |master: &Arc<Machine>| (master.name.clone(), client_url(master));
        (self.masters().iter().map(endpoint).collect(), &self.admin)
    }

    fn urls(&self) -> Vec<String> {
        self.master_machines.iter().map(|machine| client_url(machine)).collect()
    }

    fn connect(&self, urls: Vec<String>) -> Result<Client> {
        let options = ClientOptions {
            timeout: CALL_TIMEOUT,
            attempt_timeout: ATTEMPT_TIMEOUT,
            tls: Some(self.admin.clone()),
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
        std::fs::write(pki.join("ca.key"), self.authority.key())?;
        std::fs::write(pki.join(KEY_FILE), &*self.keys.borrow())?;
        machine.install(programs::master(machine, members, bootstrap)?);
        self.masters.borrow_mut().push(Arc::clone(machine));
        Ok(())
    }

    fn write_certificates(&self, machine: &Machine, name: &str, profile: &Profile) -> Result<()> {
        let pki = machine.directory().join(programs::PKI);
        std::fs::create_dir_all(&pki)?;
        quorate_pki::save_bundle(&pki, self.authority.bundle())?;
        let saved = self.authority.issue(profile)?.save(&pki, name);
        saved.with_context(|| format!("failed to install {}", machine.name))
    }
}
