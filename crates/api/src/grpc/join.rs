//! Handler of `Cluster.Join`: a machine that presents a join token gets a node certificate or is
//! added as a master. A new master replaces an unreachable member with the same name or address.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use quorate_admin::backup::Backups;
use quorate_admin::credentials::Credentials;
use quorate_dispatcher::claim::NodeClaim;
use quorate_objects::kinds;
use quorate_objects::names::dns1123_subdomain;
use quorate_proto::v1;
use quorate_proto::v1::join_request::Machine;
use quorate_registry::{Consistency, Object, WriteOptions};
use quorate_serve::auth::call::require;
use quorate_serve::auth::{Attributes, GROUP, User};
use quorate_serve::error::store_status;
use quorate_serve::error::{bad_request, registry_status, status, unavailable};
use quorate_serve::messages::is_ready;
use quorate_store::{Member, Roster};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::admin::admin_status;
use super::cluster::{ClusterService, members};

/// The default ClusterRoleBindings that authorize join tokens.
const JOIN_BINDINGS: [&str; 2] = ["system:quorate:join-as-master", "system:quorate:join-as-node"];
/// How long a member must fail every probe before it is replaced: longer than systemd waits to
/// restart it.
const UNREACHABLE_FOR: Duration = Duration::from_millis(1_500);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

impl ClusterService {
    pub(crate) async fn handle_join(
        &self,
        caller: Option<Arc<User>>,
        request: v1::JoinRequest,
    ) -> Result<v1::JoinResponse, Status> {
        let machine = request
            .machine
            .ok_or_else(|| bad_request("machine: must specify either node or master"))?;
        let (node, master) = match &machine {
            Machine::Node(new) => (Some(&new.name), new.master.as_ref().map(|m| &m.name)),
            Machine::Master(new) => (None, Some(&new.name)),
        };
        for (resource, name) in [("nodes", node), ("masters", master)] {
            let Some(name) = name else { continue };
            let wanted = Attributes {
                verb: "join".into(),
                group: GROUP.into(),
                resource: resource.into(),
                name: name.clone(),
                ..Attributes::default()
            };
            self.authorize_join(caller.as_deref(), &wanted).await?;
            dns1123_subdomain(name)
                .map_err(|rule| bad_request(format!("name: Invalid value: {name:?}: {rule}")))?;
        }
        let credentials = self.admin.credentials.as_deref().ok_or_else(|| {
            unavailable("this master cannot issue certificates: it has no --tls-dir with a ca.key")
        })?;
        // A linearizable read, so that the member list below is current.
        self.store.read_revision().await.map_err(store_status)?;
        let mut response = v1::JoinResponse {
            cluster_id: self.cluster_id.clone(),
            masters: members(&self.known_members()?),
            cluster_version: self.store.status().cluster_version,
            ..v1::JoinResponse::default()
        };
        match machine {
            Machine::Node(new) if new.inspect => {}
            Machine::Node(new) => response.certificate = self.join_node(credentials, &new).await?,
            Machine::Master(mut new) => {
                response.master = Some(self.master_setup(credentials)?);
                let roster = Roster::read(&*self.store, Consistency::Serializable);
                let roster = roster.await.map_err(store_status)?;
                for old in self.members_to_replace(&new.name, &new.peer_url).await? {
                    self.remove(old.id).await?;
                    tracing::info!(old = old.name, new = new.name, "removed a replaced master");
                    response.masters.retain(|member| member.id != old.id);
                    response.standby |= roster.is_standby(&old);
                }
                new.learner |= response.standby;
                let added = self.add(new).await?;
                response.masters.retain(|member| member.id != added.id);
                response.masters.push(added);
            }
        }
        response.ca_bundle = credentials.bundle();
        Ok(response)
    }

    /// Authorizes a join. Clients do not retry a denial, so it must not be caused by a stale cache
    /// or by default roles that the first leader has yet to create.
    async fn authorize_join(
        &self,
        caller: Option<&User>,
        wanted: &Attributes,
    ) -> Result<(), Status> {
        if require(&self.auth, caller, wanted).is_ok() {
            return Ok(());
        }
        self.registry.sync_cache(Consistency::Linearizable).await.map_err(registry_status)?;
        // Check the bindings before authorizing again, so that one created in between yields a
        // retryable error instead of a denial.
        let cache = self.registry.cache();
        let missing = |name: &&str| cache.get(&kinds::CLUSTER_ROLE_BINDING, "", name).is_none();
        let missing = JOIN_BINDINGS.into_iter().find(missing);
        require(&self.auth, caller, wanted).map_err(|refused| match missing {
            Some(name) => unavailable(format!(
                "the default ClusterRoleBinding {name:?} does not exist yet; each new leader \
                 creates it, retry"
            )),
            None => refused,
        })
    }

    fn master_setup(&self, credentials: &Credentials) -> Result<v1::MasterSetup, Status> {
        let setup = credentials.master_setup().map_err(admin_status)?;
        let encryption = self.admin.encryption.as_deref();
        let backups = self.admin.backups.as_deref();
        Ok(v1::MasterSetup {
            authority_key: setup.authority_key,
            service_address: setup.service.map(|ip| ip.to_string()).unwrap_or_default(),
            options: self.join_options.clone(),
            certificate_lifetime_seconds: setup.lifetime.as_secs(),
            encryption_keys: encryption.and_then(|e| e.key_file_text()).unwrap_or_default(),
            encryption_key_command: encryption.and_then(|e| e.key_command()).unwrap_or_default(),
            s3_variables: backups.map(Backups::s3_variables).unwrap_or_default(),
        })
    }

    /// The members with this name or peer URL. Fails if any of them is reachable.
    async fn members_to_replace(&self, name: &str, peer_url: &str) -> Result<Vec<Member>, Status> {
        let all = self.known_members()?.members.into_iter().map(|status| status.member);
        // A member added through the etcd API has no name yet. It is not replaced: it takes the
        // joining master's name.
        let old: Vec<Member> = all
            .filter(|old| old.name == name || (old.peer_url == peer_url && !old.name.is_empty()))
            .collect();
        if old.is_empty() {
            return Ok(old);
        }
        let deadline = Instant::now() + UNREACHABLE_FOR;
        while Instant::now() < deadline {
            let unreachable = self.store.unreachable_members(PROBE_TIMEOUT).await;
            if let Some(live) = old.iter().find(|old| unreachable.iter().all(|m| m.id != old.id)) {
                let flag = if live.name == name { "--name" } else { "--address" };
                return Err(already_exists(format!(
                    "master {:?} already exists and is running at {}: choose another {flag} for \
                     this machine, or stop that master to replace it",
                    live.name, live.peer_url
                )));
            }
            sleep(PROBE_INTERVAL).await;
        }
        Ok(old)
    }

    /// Issues a node certificate, which revokes earlier certificates for that node name. A token
    /// holder must therefore not get one for a name that another machine's node or master uses.
    async fn join_node(
        &self,
        credentials: &Credentials,
        new: &v1::JoiningNode,
    ) -> Result<String, Status> {
        let (name, request) = (new.name.as_str(), new.signing_request.as_str());
        if !new.previous_certificate.is_empty() {
            let reissue = credentials.reissue_node(name, &new.previous_certificate, request);
            return Box::pin(reissue).await.map_err(admin_status);
        }
        let node = match self.registry.get(&kinds::NODE, "", name, Consistency::Linearizable).await
        {
            Ok(node) => Some(node),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(registry_status(error)),
        };
        let known = self.known_members()?.members;
        let namesake = known.iter().find(|m| m.member.name == name).map(|m| m.member.id);
        if let Some(node) = &node {
            let is_abandoned = namesake.is_some() && !is_ready(node);
            if !is_abandoned && !self.is_unclaimed(credentials, node).await? {
                return Err(already_exists(format!(
                    "node {name:?} already exists: choose another name for the new node, or \
                     delete the old one first (`quorate delete node {name}`)"
                )));
            }
        }
        let own_master = new.master.as_ref().filter(|master| master.name == name);
        match own_master {
            Some(master) if namesake == Some(master.id) => {}
            Some(master) => {
                // Fail early if the machine's subsequent join as a master would be refused.
                self.master_setup(credentials)?;
                self.members_to_replace(name, &master.peer_url).await?;
            }
            None if namesake.is_some() => {
                return Err(already_exists(format!(
                    "master {name:?} already exists: choose another --name for this machine, or \
                     use a master token if this is that master's machine"
                )));
            }
            None => {}
        }
        let issue = Box::pin(credentials.issue_node(name, request, new.renews));
        let certificate = issue.await.map_err(admin_status)?;
        if node.is_some() {
            let options = WriteOptions::default();
            let release = |node: &mut Node| NodeClaim::release(&mut node.metadata);
            let released = self.registry.modify::<Node>(&kinds::NODE, "", name, &options, release);
            Box::pin(released).await.map_err(registry_status)?;
        }
        Ok(certificate)
    }

    /// Whether the Node was restored from another cluster's snapshot and no machine in this cluster
    /// uses it.
    async fn is_unclaimed(&self, credentials: &Credentials, node: &Object) -> Result<bool, Status> {
        // The first machine's agent gets its certificate from `init`, so no master has a record of
        // issuing it.
        if NodeClaim::recorded(&node.meta, &self.cluster_id).is_some() {
            return Ok(false);
        }
        credentials.is_unclaimed(node.name()).await.map_err(admin_status)
    }
}

fn already_exists(text: String) -> Status {
    status(Code::AlreadyExists, "AlreadyExists", text)
}

#[cfg(test)]
#[path = "join_test.rs"]
pub(super) mod tests;
