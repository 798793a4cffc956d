//! User impersonation (`kubectl --as`): header parsing and the permissions it requires.

use std::collections::BTreeMap;

use axum::http::HeaderMap;
use percent_encoding::percent_decode_str;

use super::{Attributes, SERVICE_ACCOUNT_PREFIX, User, token};

const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
const UID: &str = "impersonate-uid";
const EXTRA: &str = "impersonate-extra-";
/// API group of the `uids` and `userextras` resources.
const AUTHENTICATION: &str = "authentication.k8s.io";

/// Parses the user to impersonate, without implied groups. `None` if the request does not
/// impersonate.
///
/// # Errors
/// If groups, a UID or extras are given without a user.
pub(super) fn wanted(headers: &HeaderMap) -> Result<Option<User>, String> {
    if !headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return Ok(None);
    }
    let all = |name: &str| -> Vec<String> {
        let values = headers.get_all(name).iter();
        values.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned()).collect()
    };
    let first = |name: &str| all(name).into_iter().next().unwrap_or_default();
    let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for header in headers.keys() {
        let Some(key) = header.as_str().strip_prefix(EXTRA) else { continue };
        let key = percent_decode_str(key).decode_utf8_lossy().into_owned();
        extra.insert(key, all(header.as_str()));
    }
    let user = User { name: first(USER), uid: first(UID), groups: all(GROUP), extra };
    if user == User::default() {
        return Ok(None);
    }
    if user.name.is_empty() {
        let text =
            "impersonating groups, a uid or extras requires a user: Impersonate-User is missing";
        return Err(text.into());
    }
    Ok(Some(user))
}

/// The permissions required to impersonate this user.
pub(super) fn needs(user: &User) -> Vec<Attributes> {
    let need = |group: &str, resource: &str, name: &str| Attributes {
        verb: "impersonate".into(),
        group: group.into(),
        resource: resource.into(),
        name: name.into(),
        ..Attributes::default()
    };
    let mut needs = vec![match user.service_account() {
        Some((namespace, name)) => {
            Attributes { namespace: namespace.into(), ..need("", "serviceaccounts", name) }
        }
        None => need("", "users", &user.name),
    }];
    needs.extend(user.groups.iter().map(|group| need("", "groups", group)));
    if !user.uid.is_empty() {
        needs.push(need(AUTHENTICATION, "uids", &user.uid));
    }
    for (key, values) in &user.extra {
        needs.extend(values.iter().map(|value| Attributes {
            subresource: key.clone(),
            ..need(AUTHENTICATION, "userextras", value)
        }));
    }
    needs
}

impl User {
    /// Namespace and name, if the user is a service account.
    pub(crate) fn service_account(&self) -> Option<(&str, &str)> {
        self.name.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')
    }

    /// Adds the implied groups: `system:authenticated`, and for a service account without explicit
    /// groups, the service account groups.
    pub(super) fn complete(self) -> Self {
        let groups = match self.service_account() {
            Some((namespace, _)) if self.groups.is_empty() => {
                token::account_groups(namespace).into()
            }
            _ => self.groups.clone(),
        };
        self.with_groups(groups)
    }
}
