//! etcd's access control for a fleet. etcd takes the user from the common name of the client certificate.
//!
//! A node may read all keys of its cluster. It may write the keys under `shared/` and `records/`, and its own status,
//! but no other node's status.

use super::api::auth_client::AuthClient;
use super::api::permission::Access;
use super::api::{Name, NewUser, Nothing, Permission, RolePermission, UserRole, new_user};
use super::client::{get, prefix_end};
use super::connect::EtcdError;
use super::store::FleetStore;
use tonic::Code;

/// The name of etcd's administrator user, and of its role.
pub(crate) const ADMIN_USER: &str = "root";
const USER_PREFIX: &str = "zeta-bft-node-";

/// The name of a node's etcd user. The node's etcd role has the same name.
pub(crate) fn etcd_user_name(node: &str) -> String {
    format!("{USER_PREFIX}{node}")
}

macro_rules! auth {
    ($store:ident.$method:ident($message:expr)) => {
        $store
            .client
            .call_with_failover($message, |channel, request| async { AuthClient::new(channel).$method(request).await })
            .await
    };
}

impl FleetStore {
    /// Turns on etcd's access control, grants access to `nodes` and revokes it from all other nodes. Returns the
    /// revoked nodes. The caller must be connected as [`ADMIN_USER`].
    pub async fn authorize(&mut self, nodes: &[String]) -> Result<Vec<String>, EtcdError> {
        self.add_user(ADMIN_USER).await?;
        for node in nodes {
            let role = etcd_user_name(node);
            self.add_user(&role).await?;
            let range_below = |path: &str| (self.full_key(path), prefix_end(&self.full_key(path)));
            for (access, (key, range_end)) in [
                (Access::Read, range_below("")),
                (Access::Readwrite, range_below("shared/")),
                (Access::Readwrite, range_below("records/")),
                (Access::Readwrite, (self.full_key(&format!("status/{node}")), Vec::new())),
            ] {
                let permission = Some(Permission { access: access.into(), key: key.into(), range_end });
                auth!(self.role_grant_permission(RolePermission { role: role.clone(), permission }))?;
            }
        }
        auth!(self.auth_enable(Nothing {}))?;

        let users = auth!(self.user_list(Nothing {}))?.users;
        let known = users.iter().filter_map(|user| user.strip_prefix(USER_PREFIX)).map(str::to_owned);
        let removed: Vec<String> = known.filter(|node| !nodes.contains(node)).collect();
        for node in &removed {
            ignore_already_done(auth!(self.role_delete(Name { name: etcd_user_name(node) })))?;
            self.delete_status(node).await?;
            ignore_already_done(auth!(self.user_delete(Name { name: etcd_user_name(node) })))?;
        }
        Ok(removed)
    }

    /// Adds a user without a password, and a role of the same name.
    async fn add_user(&mut self, name: &str) -> Result<(), EtcdError> {
        let options = Some(new_user::Options { no_password: true });
        ignore_already_done(auth!(self.role_add(Name { name: name.into() })))?;
        ignore_already_done(auth!(self.user_add(NewUser { name: name.into(), options })))?;
        auth!(self.user_grant_role(UserRole { user: name.into(), role: name.into() })).map(drop)
    }

    /// Whether etcd restricts this credential, tested by reading a key outside the cluster's prefix.
    pub(crate) async fn is_access_restricted(&mut self) -> Result<bool, EtcdError> {
        match self.client.run_transaction(vec![get("/zeta-bft")]).await {
            Err(EtcdError::Refused { code: Code::PermissionDenied, .. }) => Ok(true),
            other => other.map(|_| false),
        }
    }
}

/// Treats "already exists" and "not found" as success. etcd reports both as a failed precondition.
fn ignore_already_done(result: Result<Nothing, EtcdError>) -> Result<(), EtcdError> {
    match result {
        Ok(_) | Err(EtcdError::Refused { code: Code::FailedPrecondition, .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
