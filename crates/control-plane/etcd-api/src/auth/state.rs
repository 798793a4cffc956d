//! Data model of etcd users and roles, with the validation of each change. No I/O.

use bytes::Bytes;
use quorate_proto::etcd::authpb::{Permission, Role};
use tonic::Status;

use super::ROOT;
use super::password::PasswordHash;
use crate::error;

/// All etcd users, roles and auth settings. Persisted as a protobuf message.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct State {
    /// Whether callers must authenticate.
    #[prost(bool, tag = "1")]
    pub enabled: bool,
    /// Incremented on every change, like etcd's auth revision.
    #[prost(uint64, tag = "2")]
    pub revision: u64,
    /// HMAC key for tokens, generated when authentication is first enabled.
    #[prost(bytes = "bytes", tag = "3")]
    pub secret: Bytes,
    /// Sorted by name.
    #[prost(message, repeated, tag = "4")]
    pub users: Vec<User>,
    /// Sorted by name.
    #[prost(message, repeated, tag = "5")]
    pub roles: Vec<Role>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct User {
    #[prost(string, tag = "1")]
    pub name: String,
    /// `None` if the user cannot log in with a password.
    #[prost(message, optional, tag = "2")]
    pub password: Option<PasswordHash>,
    /// Sorted by name.
    #[prost(string, repeated, tag = "3")]
    pub roles: Vec<String>,
}

type ChangeResult = Result<(), Status>;

pub(crate) fn role_name(role: &Role) -> String {
    String::from_utf8_lossy(&role.name).into_owned()
}

impl State {
    pub(crate) fn user(&self, name: &str) -> Result<&User, Status> {
        self.users.iter().find(|user| user.name == name).ok_or_else(error::user_not_found)
    }

    pub(crate) fn role(&self, name: &str) -> Result<&Role, Status> {
        let named = |role: &&Role| role.name.as_ref() == name.as_bytes();
        self.roles.iter().find(named).ok_or_else(error::role_not_found)
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, Status> {
        self.users.iter_mut().find(|user| user.name == name).ok_or_else(error::user_not_found)
    }

    fn role_mut(&mut self, name: &str) -> Result<&mut Role, Status> {
        let named = |role: &&mut Role| role.name.as_ref() == name.as_bytes();
        self.roles.iter_mut().find(named).ok_or_else(error::role_not_found)
    }

    /// Protects the root user and role from removal while authentication is enabled. Without them
    /// nobody could disable it again.
    fn protects(&self, name: &str) -> ChangeResult {
        if self.enabled && name == ROOT { Err(error::invalid_auth_management()) } else { Ok(()) }
    }

    pub(crate) fn enable(&mut self) -> ChangeResult {
        let root = self.user(ROOT).map_err(|_| error::root_user_not_exist())?;
        if !root.roles.iter().any(|role| role == ROOT) {
            return Err(error::root_role_not_exist());
        }
        self.enabled = true;
        if self.secret.is_empty() {
            self.secret = super::password::new_secret()?;
        }
        Ok(())
    }

    pub(crate) fn disable(&mut self) -> ChangeResult {
        self.enabled = false;
        Ok(())
    }

    pub(crate) fn add_user(&mut self, name: &str, password: Option<PasswordHash>) -> ChangeResult {
        if name.is_empty() {
            return Err(error::user_empty());
        }
        match self.users.binary_search_by(|user| user.name.as_str().cmp(name)) {
            Ok(_) => Err(error::user_already_exist()),
            Err(at) => {
                let user = User { name: name.to_owned(), password, roles: Vec::new() };
                self.users.insert(at, user);
                Ok(())
            }
        }
    }

    pub(crate) fn delete_user(&mut self, name: &str) -> ChangeResult {
        self.protects(name)?;
        self.user(name)?;
        self.users.retain(|user| user.name != name);
        Ok(())
    }

    pub(crate) fn change_password(
        &mut self,
        name: &str,
        password: Option<PasswordHash>,
    ) -> ChangeResult {
        self.user_mut(name)?.password = password;
        Ok(())
    }

    pub(crate) fn grant_role(&mut self, name: &str, role: &str) -> ChangeResult {
        self.user(name)?;
        // The root role is built in and need not have been created.
        if role != ROOT {
            self.role(role)?;
        }
        let roles = &mut self.user_mut(name)?.roles;
        if let Err(at) = roles.binary_search_by(|granted| granted.as_str().cmp(role)) {
            roles.insert(at, role.to_owned());
        }
        Ok(())
    }

    pub(crate) fn revoke_role(&mut self, name: &str, role: &str) -> ChangeResult {
        if role == ROOT {
            self.protects(name)?;
        }
        let roles = &mut self.user_mut(name)?.roles;
        let before = roles.len();
        roles.retain(|granted| granted != role);
        if roles.len() == before { Err(error::role_not_granted()) } else { Ok(()) }
    }

    pub(crate) fn add_role(&mut self, name: &str) -> ChangeResult {
        if name.is_empty() {
            return Err(error::role_empty());
        }
        match self.roles.binary_search_by(|role| role.name.as_ref().cmp(name.as_bytes())) {
            Ok(_) => Err(error::role_already_exist()),
            Err(at) => {
                let name = Bytes::copy_from_slice(name.as_bytes());
                self.roles.insert(at, Role { name, key_permission: Vec::new() });
                Ok(())
            }
        }
    }

    pub(crate) fn delete_role(&mut self, name: &str) -> ChangeResult {
        self.protects(name)?;
        self.role(name)?;
        self.roles.retain(|role| role.name.as_ref() != name.as_bytes());
        self.users.iter_mut().for_each(|user| user.roles.retain(|role| role != name));
        Ok(())
    }

    pub(crate) fn grant_permission(&mut self, role: &str, permission: Permission) -> ChangeResult {
        let (key, end) = (&permission.key, &permission.range_end);
        let bounded = !end.is_empty() && end.as_ref() != [0];
        if key.is_empty() || (bounded && end <= key) {
            return Err(error::invalid_auth_management());
        }
        let permissions = &mut self.role_mut(role)?.key_permission;
        let place =
            permissions.binary_search_by(|other| (&other.key, &other.range_end).cmp(&(key, end)));
        match place {
            Ok(at) => permissions[at] = permission,
            Err(at) => permissions.insert(at, permission),
        }
        Ok(())
    }

    pub(crate) fn revoke_permission(
        &mut self,
        role: &str,
        key: &Bytes,
        end: &Bytes,
    ) -> ChangeResult {
        let permissions = &mut self.role_mut(role)?.key_permission;
        let before = permissions.len();
        permissions.retain(|other| (&other.key, &other.range_end) != (key, end));
        if permissions.len() == before { Err(error::permission_not_granted()) } else { Ok(()) }
    }
}
