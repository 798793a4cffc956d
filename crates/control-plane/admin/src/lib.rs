// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod backup;
mod chunk_reader;
pub mod credentials;
pub mod encryption;
mod error;
pub mod restore;
mod store_report;
pub mod survey;

use std::sync::Arc;

use quorate_health::control_plane::own;
use quorate_metrics::Scrape;
use quorate_proto::v1::StatusResponse;

pub use error::{AdminError, Result};
pub use store_report::report_store;

/// The parts that the API server calls. An embedded server may lack any of them.
#[derive(Clone, Default)]
pub struct Admin {
    /// `None` without TLS.
    pub credentials: Option<Arc<credentials::Credentials>>,
    pub encryption: Option<Arc<encryption::Encryption>>,
    pub backups: Option<Arc<backup::Backups>>,
    pub backup_settings: Option<Arc<backup::BackupSettings>>,
    pub restorer: Option<Arc<restore::Restorer>>,
    /// The comparison with the other masters.
    pub survey: Option<Arc<survey::Survey>>,
}

impl Admin {
    /// Adds each part's fields and findings to a master's status. Needs no quorum.
    pub fn report(&self, status: &mut StatusResponse) {
        if quorate_host::is_binary_replaced().unwrap_or(false) {
            own::report(status, own::replaced_binary(&status.name));
        }
        if let Some(credentials) = &self.credentials {
            credentials.report(status);
        }
        if let Some(encryption) = &self.encryption {
            encryption.report(status);
        }
        if let Some(backups) = &self.backups {
            backups.report(status);
        }
        if let Some(settings) = &self.backup_settings {
            settings.report(status);
        }
        if let Some(survey) = &self.survey {
            survey.report(status);
        }
    }

    /// Adds each part's metrics.
    pub fn write_metrics(&self, scrape: &mut Scrape) {
        if let Some(credentials) = &self.credentials {
            credentials.write_metrics(scrape);
        }
        if let Some(encryption) = &self.encryption {
            encryption.write_metrics(scrape);
        }
        if let Some(backups) = &self.backups {
            backups.write_metrics(scrape);
        }
    }
}
