//! Join tokens, stored like Kubernetes bootstrap tokens as Secrets named `bootstrap-token-ID` in
//! `kube-system`. A client that presents `ID.SECRET` is authenticated as `system:bootstrap:ID`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::values::time;

/// Where the Secrets are.
pub const NAMESPACE: &str = "kube-system";
/// The type of the Secrets.
pub const TYPE: &str = "bootstrap.kubernetes.io/token";
/// The group of all who show such a token.
pub const GROUP: &str = "system:bootstrappers";
/// The group of those who may join as a node.
pub const NODES: &str = "system:bootstrappers:quorate:nodes";
/// The group of those who may join as a master, and as a node.
pub const MASTERS: &str = "system:bootstrappers:quorate:masters";

/// What such a Secret says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BootstrapToken {
    /// Its name, which is no secret.
    pub id: String,
    /// What only its bearer knows.
    pub secret: String,
    /// When it ends; `None`: never.
    pub expires: Option<Timestamp>,
    /// Groups that it gives, beside [`GROUP`].
    pub groups: Vec<String>,
    /// Does it say who somebody is? Others sign only.
    pub authenticates: bool,
}

impl BootstrapToken {
    /// The name of the Secret of the token with this id.
    #[must_use]
    pub fn name_of(id: &str) -> String {
        format!("bootstrap-token-{id}")
    }

    /// What the Secret says; `None` when it is none of these.
    #[must_use]
    pub fn of(secret: &Secret) -> Option<Self> {
        if secret.type_.as_deref() != Some(TYPE) {
            return None;
        }
        let text = |field: &str| {
            let data = secret.data.as_ref().and_then(|data| data.get(field));
            data.map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned()).unwrap_or_default()
        };
        let expires = Some(text("expiration")).filter(|time| !time.is_empty());
        let groups = text("auth-extra-groups");
        // Others would make everybody who may write Secrets there a member of any group.
        let may =
            |group: &&str| group.strip_prefix(GROUP).is_some_and(|rest| rest.starts_with(':'));
        Some(Self {
            id: text("token-id"),
            secret: text("token-secret"),
            // What nobody can read is over.
            expires: expires.map(|time| time::parse(&time).unwrap_or(Timestamp::MIN)),
            groups: groups.split(',').map(str::trim).filter(may).map(str::to_owned).collect(),
            authenticates: text("usage-bootstrap-authentication") == "true",
        })
    }

    /// Whether the token has expired.
    #[must_use]
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// The Secret that says this.
    #[must_use]
    pub fn to_secret(&self) -> Secret {
        let mut data = BTreeMap::from([
            ("token-id".to_owned(), self.id.clone()),
            ("token-secret".to_owned(), self.secret.clone()),
            ("usage-bootstrap-authentication".to_owned(), self.authenticates.to_string()),
            ("auth-extra-groups".to_owned(), self.groups.join(",")),
        ]);
        data.extend(self.expires.map(|time| ("expiration".to_owned(), time::format(time))));
        Secret {
            metadata: ObjectMeta {
                name: Some(Self::name_of(&self.id)),
                namespace: Some(NAMESPACE.to_owned()),
                ..ObjectMeta::default()
            },
            type_: Some(TYPE.to_owned()),
            string_data: Some(data),
            ..Secret::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::ByteString;

    use super::*;

    /// As masters store it.
    fn stored(token: &BootstrapToken) -> Secret {
        let mut secret = token.to_secret();
        let data = secret.string_data.take().unwrap_or_default().into_iter();
        secret.data = Some(data.map(|(k, v)| (k, ByteString(v.into_bytes()))).collect());
        secret
    }

    #[test]
    fn a_secret_says_what_was_written() {
        let token = BootstrapToken {
            id: "abcdef".into(),
            secret: "0123456789abcdef".into(),
            expires: Some("2026-01-31T12:00:00Z".parse().unwrap()),
            groups: vec![NODES.into()],
            authenticates: true,
        };
        assert_eq!(BootstrapToken::of(&stored(&token)), Some(token.clone()));
        assert!(token.is_expired("2026-01-31T12:00:00Z".parse().unwrap()));
        assert!(!token.is_expired("2026-01-31T11:59:59Z".parse().unwrap()));
        let endless = BootstrapToken { expires: None, ..token.clone() };
        assert_eq!(BootstrapToken::of(&stored(&endless)), Some(endless));
        let other = Secret { type_: Some("Opaque".into()), ..stored(&token) };
        assert_eq!(BootstrapToken::of(&other), None);
    }

    #[test]
    fn no_token_gives_groups_of_others_or_lasts_by_mistake() {
        let groups = ["system:masters", "system:bootstrappersx", "system:bootstrappers:a"];
        let token = BootstrapToken {
            groups: groups.map(str::to_owned).to_vec(),
            ..BootstrapToken::default()
        };
        let mut secret = stored(&token);
        let soon = ByteString(b"tomorrow".to_vec());
        secret.data.get_or_insert_default().insert("expiration".into(), soon);
        let read = BootstrapToken::of(&secret).unwrap();
        assert_eq!(read.groups, ["system:bootstrappers:a"]);
        assert!(read.is_expired(Timestamp::MIN));
    }
}
