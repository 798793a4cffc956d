//! Differential tests of etcd's users, roles and permissions.

use anyhow::Result;
use quorate_proto::etcd::authpb;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcd::etcdserverpb::kv_client::KvClient;

use super::both::Both;
use super::generator::Generator;
use super::watches::Watches;
use super::{REQUESTS, request};

/// Of users and of roles.
const NAMES: [&str; 3] = ["ann", "bob", ""];
const ROOT: &str = "root";
/// The user who has a password beside root, and the one role that this user has.
const USER: &str = "ann";
const PASSWORD: &str = "secret";

/// Asks both, and compares a part of the answers: the revisions in their headers differ.
macro_rules! ask {
    ($both:expr, $method:ident, $request:expr) => {
        ask!($both, $method, $request, drop)
    };
    ($both:expr, $method:ident, $request:expr, $part:expr) => {
        $both
            .ask($request, async |to, r| Ok(AuthClient::new(to).$method(r).await?.map($part)))
            .await
    };
}

/// A round while nobody needs a password.
pub async fn manage(both: &Both, generator: &mut Generator) -> Result<()> {
    forget(both).await?;
    generator.for_users = true;
    for _ in 0..REQUESTS {
        change(both, generator).await?;
    }
    Ok(())
}

async fn forget(both: &Both) -> Result<()> {
    for name in NAMES.into_iter().chain([ROOT]) {
        ask!(both, user_delete, pb::AuthUserDeleteRequest { name: name.into() })?;
        ask!(both, role_delete, pb::AuthRoleDeleteRequest { role: name.into() })?;
    }
    Ok(())
}

async fn change(both: &Both, generator: &mut Generator) -> Result<()> {
    let (name, role) = (generator.of(&NAMES).to_owned(), generator.of(&NAMES).to_owned());
    match generator.below(20) {
        0..2 => {
            let options = Some(authpb::UserAddOptions { no_password: true });
            ask!(both, user_add, pb::AuthUserAddRequest { name, options, ..Default::default() })
        }
        2 => ask!(both, user_delete, pb::AuthUserDeleteRequest { name }),
        3 => ask!(both, user_get, pb::AuthUserGetRequest { name }, |user| user.roles),
        4 => ask!(both, user_list, pb::AuthUserListRequest {}, |list| list.users),
        5..7 => ask!(both, user_grant_role, pb::AuthUserGrantRoleRequest { user: name, role }),
        7 => ask!(both, user_revoke_role, pb::AuthUserRevokeRoleRequest { name, role }),
        8..11 => ask!(both, role_add, pb::AuthRoleAddRequest { name }),
        11 => ask!(both, role_delete, pb::AuthRoleDeleteRequest { role }),
        12..14 => ask!(both, role_get, pb::AuthRoleGetRequest { role }, |role| sorted(role.perm)),
        14 => ask!(both, role_list, pb::AuthRoleListRequest {}, |list| list.roles),
        15 => {
            let (key, range_end) = generator.keys();
            let revoke = pb::AuthRoleRevokePermissionRequest { role, key, range_end };
            ask!(both, role_revoke_permission, revoke)
        }
        _ => grant(both, name, generator).await,
    }
}

/// etcd orders them by their keys alone.
fn sorted(mut permissions: Vec<authpb::Permission>) -> Vec<authpb::Permission> {
    permissions.sort_by_key(|permission| (permission.key.clone(), permission.range_end.clone()));
    permissions
}

async fn grant(both: &Both, name: String, generator: &mut Generator) -> Result<()> {
    let (key, range_end) = generator.keys();
    let perm = Some(authpb::Permission { perm_type: generator.below(3), key, range_end });
    ask!(both, role_grant_permission, pb::AuthRoleGrantPermissionRequest { name, perm })
}

pub struct Callers {
    root: Both,
    user: Both,
    nobody: Both,
}

/// Does `work` while authentication is on.
pub async fn with_passwords(both: &Both, work: impl AsyncFn(&Callers) -> Result<()>) -> Result<()> {
    forget(both).await?;
    // It is refused without root, and without root's role.
    ask!(both, auth_enable, pb::AuthEnableRequest {})?;
    for name in [ROOT, USER] {
        let (name, password) = (name.to_owned(), PASSWORD.to_owned());
        ask!(both, user_add, pb::AuthUserAddRequest { name, password, ..Default::default() })?;
    }
    ask!(both, auth_enable, pb::AuthEnableRequest {})?;
    ask!(
        both,
        user_grant_role,
        pb::AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() }
    )?;
    ask!(both, auth_enable, pb::AuthEnableRequest {})?;
    let (root, user) = (both.log_in(ROOT, PASSWORD).await?, both.log_in(USER, PASSWORD).await?);
    let callers = Callers { root, user, nobody: both.clone() };
    // Whatever fails, the next test shall not need a password.
    let result = work(&callers).await;
    ask!(callers.root, auth_disable, pb::AuthDisableRequest {})?;
    forget(both).await?;
    result
}

/// A round of callers with different rights.
pub async fn round(callers: &Callers, generator: &mut Generator) -> Result<()> {
    let Callers { root, user, nobody } = callers;
    generator.for_users = true;
    ask!(root, role_delete, pb::AuthRoleDeleteRequest { role: USER.into() })?;
    ask!(root, role_add, pb::AuthRoleAddRequest { name: USER.into() })?;
    ask!(
        root,
        user_grant_role,
        pb::AuthUserGrantRoleRequest { user: USER.into(), role: USER.into() }
    )?;
    for _ in 0..5 {
        grant(root, USER.into(), generator).await?;
    }
    generator.begin(root.clear().await?);
    let mut watches = Watches::open(user).await?;
    for _ in 0..REQUESTS {
        match generator.below(10) {
            0 => watches.create(generator.watch()).await?,
            1 => change(generator.of(&[user, nobody]), generator).await?,
            // No leases: etcd 3.4 asks no name for those, and masters do.
            2 => nobody.ask(generator.txn(1), async |to, r| KvClient::new(to).txn(r).await).await?,
            _ => request(generator.of(&[root, user, user]), generator).await?,
        }
        generator.revision = root.revision().await?;
    }
    watches.compare(root).await
}
