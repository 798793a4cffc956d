//! Record of the copies of `admin.crt` and `monitoring.crt` that clients use. Nothing renews a copy,
//! and a master learns of one only when it connects.

use std::collections::BTreeMap;

use crate::{CertificateInfo, Profile};

/// How long a copy counts as in use after it was seen. Most clients connect only for a moment.
const MEMORY_SECONDS: u64 = 24 * 3600;

/// By file name, the copy that expires first, and when it was last seen, in Unix seconds.
#[derive(Default)]
pub(crate) struct Copies(BTreeMap<&'static str, (CertificateInfo, i64)>);

impl Copies {
    /// Ignores all other certificates.
    pub fn see(&mut self, info: &CertificateInfo, now: i64) {
        let file = match info.subject.common_name.as_str() {
            Profile::ADMIN_NAME => "admin",
            Profile::MONITORING_NAME => "monitoring",
            _ => return,
        };
        if self.oldest(file, now).is_none_or(|oldest| info.not_after <= oldest.not_after) {
            self.0.insert(file, (info.clone(), now));
        }
    }

    pub fn oldest(&self, file: &str, now: i64) -> Option<&CertificateInfo> {
        let (info, seen) = self.0.get(file)?;
        (now.abs_diff(*seen) < MEMORY_SECONDS).then_some(info)
    }
}

#[cfg(test)]
#[path = "copies_test.rs"]
mod tests;
