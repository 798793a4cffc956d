//! Handler of `Cluster.Join`: a machine that presents a join token gets a node certificate, or is
//! added as a master.

use std::sync::Arc;

use quorate_objects::kinds;
use quorate_objects::names::dns1123_subdomain;
use quorate_pki::Profile;
use quorate_proto::v1;
use quorate_proto::v1::join_request::Machine;
use quorate_registry::{Consistency, RegistryError};
use tonic::{Code, Status};

use crate::auth::{Attributes, GROUP, User};
use crate::error::{bad_request, registry_status, status, unavailable};
use crate::grpc::cluster::{ClusterService, members};
use crate::grpc::require;

/// The default bindings that let join tokens do their work.
const JOIN_BINDINGS: [&str; 2] = ["system:quorate:join-as-master", "system:quorate:join-as-node"];

impl ClusterService {
    pub(crate) async fn handle_join(
        &self,
        caller: Option<Arc<User>>,
        request: v1::JoinRequest,
    ) -> Result<v1::JoinResponse, Status> {
        let machine = request
            .machine
            .ok_or_else(|| bad_request("machine: must specify either node or master"))?;
        let (resource, name) = match &machine {
            Machine::Node(new) => ("nodes", &new.name),
            Machine::Master(new) => ("masters", &new.name),
        };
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
        // Another master may have it.
        let joining = self.joining.as_ref().ok_or_else(|| {
            unavailable(
                "this master cannot issue certificates: its --tls-dir has no ca.key; create them \
                 with `quorate certificates`",
            )
        })?;
        let cluster_id = self.cluster_id.clone();
        let mut response = v1::JoinResponse { cluster_id, ..v1::JoinResponse::default() };
        let mut added = None;
        match machine {
            Machine::Node(new) => {
                self.check_new_node(&new.name).await?;
                let (profile, authority) = (Profile::node(&new.name), &joining.authority);
                response.certificate = authority
                    .sign(&profile, &new.signing_request)
                    .map_err(|error| bad_request(format!("signing_request: {error}")))?;
            }
            Machine::Master(new) => {
                added = Some(self.add(new).await?);
                response.master = Some(v1::MasterSetup {
                    authority_key: joining.authority.key(),
                    service_address: joining.service.map(|s| s.to_string()).unwrap_or_default(),
                    options: self.master_options.clone(),
                });
            }
        }
        response.masters = members(&self.known_members()?);
        // This master may not have heard of it yet.
        let unheard = added.filter(|new| response.masters.iter().all(|known| known.id != new.id));
        response.masters.extend(unheard);
        Ok(response)
    }

    /// A refusal is final, so it must not come from a stale cache, or from a cluster whose first
    /// leader is still creating the default roles.
    async fn authorize_join(
        &self,
        caller: Option<&User>,
        wanted: &Attributes,
    ) -> Result<(), Status> {
        if require(&self.auth, caller, wanted).is_ok() {
            return Ok(());
        }
        self.registry.sync_cache(Consistency::Linearizable).await.map_err(registry_status)?;
        // Looked up first: a binding that appears between the two checks must count as missing.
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

    /// Whoever has a token must not get the certificate of a node that is there, or of the agent
    /// beside a master.
    async fn check_new_node(&self, name: &str) -> Result<(), Status> {
        let node = self.registry.get(&kinds::NODE, "", name, Consistency::Linearizable).await;
        let is_master = self.known_members()?.members.iter().any(|m| m.member.name == name);
        match node {
            Err(RegistryError::NotFound { .. }) if is_master => Err(status(
                Code::AlreadyExists,
                "AlreadyExists",
                format!("master {name:?} already exists: choose another --name for this machine"),
            )),
            Err(RegistryError::NotFound { .. }) => Ok(()),
            Err(error) => Err(registry_status(error)),
            Ok(_) => Err(status(
                Code::AlreadyExists,
                "AlreadyExists",
                format!(
                    "node {name:?} already exists: choose another name for the new node, or \
                     delete the old one first (`quorate delete node {name}`)"
                ),
            )),
        }
    }
}

#[cfg(test)]
#[path = "join_test.rs"]
mod tests;
