//! The set of revoked credentials, and its text form.

use std::collections::{BTreeMap, BTreeSet};

use crate::{CertificateInfo, CredentialId};

/// The credentials that masters refuse.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revocations {
    /// By common name: ids that were created at or before this millisecond are revoked.
    pub names: BTreeMap<String, u64>,
    /// Single credentials.
    pub ids: BTreeSet<CredentialId>,
}

impl Revocations {
    /// Whether the certificate is revoked.
    #[must_use]
    pub fn covers(&self, info: &CertificateInfo) -> bool {
        let until = self.names.get(&info.subject.common_name);
        until.is_some_and(|until| info.id.created_ms() <= *until) || self.ids.contains(&info.id)
    }

    /// One line per entry: `name MILLISECONDS NAME` or `id ID`.
    #[must_use]
    pub fn to_text(&self) -> String {
        let names = self.names.iter().map(|(name, until)| {
            format!("name {until} {}\n", name.replace('%', "%25").replace('\n', "%0A"))
        });
        names.chain(self.ids.iter().map(|id| format!("id {id}\n"))).collect()
    }

    /// Reads what [`Self::to_text`] wrote; `None` when a line is malformed.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        let mut revocations = Self::default();
        for line in text.split('\n').filter(|line| !line.is_empty()) {
            if let Some(id) = line.strip_prefix("id ") {
                revocations.ids.insert(id.parse().ok()?);
            } else {
                let (until, name) = line.strip_prefix("name ")?.split_once(' ')?;
                let name = name.replace("%0A", "\n").replace("%25", "%");
                revocations.names.insert(name, until.parse().ok()?);
            }
        }
        Some(revocations)
    }
}

#[cfg(test)]
#[path = "revocations_test.rs"]
mod tests;
