//! gRPC service `etcdserverpb.Auth`: users and roles of the etcd API.
//!
//! They are stored as one value under a reserved key, updated by compare-and-swap and cached on
//! every master. That makes every change atomic, and limits users and roles to about ten thousand.

mod password;
mod state;
mod storage;
mod view;

use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::auth_server::Auth;
use tonic::{Request, Response, Status};

pub(crate) use password::Hasher;
pub(crate) use view::{AuthCache, Permissions, Rights};

use crate::{Etcd, error};
use state::State;

/// Name of etcd's superuser and of its role.
const ROOT: &str = "root";

impl Etcd {
    /// Checks that the caller may manage users and roles, and applies `change`. Returns the
    /// response's header.
    async fn manage_auth<R: Send + Sync>(
        &self,
        request: Request<R>,
        change: impl Fn(&mut State, &R) -> Result<(), Status> + Send + Sync,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        self.guard(&request).await?.manage()?;
        let (metadata, _, r) = request.into_parts();
        let revision = self.within(&metadata, self.change_auth(|state| change(state, &r))).await?;
        Ok(self.header(revision))
    }
}

#[tonic::async_trait]
impl Auth for Etcd {
    async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> Result<Response<pb::AuthEnableResponse>, Status> {
        let changed = self.manage_auth(request, |state, _| state.enable());
        Ok(Response::new(pb::AuthEnableResponse { header: changed.await? }))
    }

    async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Result<Response<pb::AuthDisableResponse>, Status> {
        let changed = self.manage_auth(request, |state, _| state.disable());
        Ok(Response::new(pb::AuthDisableResponse { header: changed.await? }))
    }

    async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        self.guard(&request).await?.manage()?;
        let view = self.auth.view()?;
        Ok(Response::new(pb::AuthStatusResponse {
            header: self.header_now(),
            enabled: view.state.enabled,
            auth_revision: view.state.revision.max(1),
        }))
    }

    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        let (metadata, _, r) = request.into_parts();
        let token = self.within(&metadata, self.log_in(r)).await?;
        Ok(Response::new(pb::AuthenticateResponse { header: self.header_now(), token }))
    }

    async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
        self.guard(&request).await?.manage()?;
        let r = request.get_ref();
        let without = r.options.as_ref().is_some_and(|options| options.no_password);
        let password = self.new_password(without, &r.password, &r.hashed_password).await?;
        let changed =
            self.manage_auth(request, |state, r| state.add_user(&r.name, password.clone()));
        Ok(Response::new(pb::AuthUserAddResponse { header: changed.await? }))
    }

    async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        if !guard.is_user(&r.name) {
            guard.manage()?;
        }
        let state = self.within(&metadata, self.load_auth()).await?.state;
        let roles = state.user(&r.name)?.roles.clone();
        Ok(Response::new(pb::AuthUserGetResponse { header: self.header_now(), roles }))
    }

    async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Result<Response<pb::AuthUserListResponse>, Status> {
        self.guard(&request).await?.manage()?;
        let state = self.within(request.metadata(), self.load_auth()).await?.state;
        let users = state.users.into_iter().map(|user| user.name).collect();
        Ok(Response::new(pb::AuthUserListResponse { header: self.header_now(), users }))
    }

    async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Result<Response<pb::AuthUserDeleteResponse>, Status> {
        let changed = self.manage_auth(request, |state, r| state.delete_user(&r.name));
        Ok(Response::new(pb::AuthUserDeleteResponse { header: changed.await? }))
    }

    async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
        self.guard(&request).await?.manage()?;
        let r = request.get_ref();
        let password = self.new_password(false, &r.password, &r.hashed_password).await?;
        let changed =
            self.manage_auth(request, |state, r| state.change_password(&r.name, password.clone()));
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header: changed.await? }))
    }

    async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Result<Response<pb::AuthUserGrantRoleResponse>, Status> {
        let changed = self.manage_auth(request, |state, r| state.grant_role(&r.user, &r.role));
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header: changed.await? }))
    }

    async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Result<Response<pb::AuthUserRevokeRoleResponse>, Status> {
        let changed = self.manage_auth(request, |state, r| state.revoke_role(&r.name, &r.role));
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header: changed.await? }))
    }

    async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Result<Response<pb::AuthRoleAddResponse>, Status> {
        let changed = self.manage_auth(request, |state, r| state.add_role(&r.name));
        Ok(Response::new(pb::AuthRoleAddResponse { header: changed.await? }))
    }

    async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
        let guard = self.guard(&request).await?;
        let (metadata, _, r) = request.into_parts();
        if !guard.has_role(&r.role) {
            guard.manage()?;
        }
        let state = self.within(&metadata, self.load_auth()).await?.state;
        let perm = state.role(&r.role)?.key_permission.clone();
        Ok(Response::new(pb::AuthRoleGetResponse { header: self.header_now(), perm }))
    }

    async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
        self.guard(&request).await?.manage()?;
        let state = self.within(request.metadata(), self.load_auth()).await?.state;
        let roles = state.roles.iter().map(state::role_name).collect();
        Ok(Response::new(pb::AuthRoleListResponse { header: self.header_now(), roles }))
    }

    async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Result<Response<pb::AuthRoleDeleteResponse>, Status> {
        let changed = self.manage_auth(request, |state, r| state.delete_role(&r.role));
        Ok(Response::new(pb::AuthRoleDeleteResponse { header: changed.await? }))
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<pb::AuthRoleGrantPermissionResponse>, Status> {
        let changed = self.manage_auth(request, |state, r| {
            let permission = r.perm.clone().ok_or_else(error::permission_not_given)?;
            state.grant_permission(&r.name, permission)
        });
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header: changed.await? }))
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<pb::AuthRoleRevokePermissionResponse>, Status> {
        let changed = self.manage_auth(request, |state, r| {
            state.revoke_permission(&r.role, &r.key, &r.range_end)
        });
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header: changed.await? }))
    }
}

#[cfg(test)]
#[path = "../auth_test.rs"]
mod tests;
