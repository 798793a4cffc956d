//! Audit log flags of `quorate master`. Their names are those of kube-apiserver.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quorate_api::{AuditFileOptions, AuditLog};

use crate::error::MasterError;

const DEFAULT_MAX_MIB: u32 = 100;
const DEFAULT_MAX_BACKUPS: u32 = 10;

/// The flags that configure the audit log.
#[derive(Args, Debug)]
pub struct AuditArgs {
    /// Write audit events to this file; - is standard output
    #[arg(long = "audit-log-path", value_name = "FILE")]
    path: Option<PathBuf>,
    /// Size in MiB at which the audit log is rotated [default: 100]
    #[arg(long = "audit-log-maxsize", value_name = "MIB", requires = "path",
          value_parser = clap::value_parser!(u32).range(1..))]
    max_mib: Option<u32>,
    /// Number of rotated audit logs to keep [default: 10]
    #[arg(long = "audit-log-maxbackup", value_name = "COUNT", requires = "path",
          value_parser = clap::value_parser!(u32).range(1..=1_000))]
    max_backups: Option<u32>,
    /// Days to keep rotated audit logs; 0 sets no limit [default: 0]
    #[arg(long = "audit-log-maxage", value_name = "DAYS", requires = "path")]
    max_days: Option<u32>,
}

impl AuditArgs {
    /// Opens the audit log, if there is to be one.
    ///
    /// # Errors
    /// When the file cannot be written, or standard output is to be rotated.
    pub fn open(&self) -> Result<Option<AuditLog>, MasterError> {
        let Some(path) = &self.path else { return Ok(None) };
        if path.as_os_str() == "-" {
            if self.max_mib.or(self.max_backups).or(self.max_days).is_some() {
                return Err(MasterError::AuditStdoutRotation);
            }
            return AuditLog::to_stdout().map(Some).map_err(MasterError::AuditStdout);
        }
        let days = self.max_days.filter(|days| *days > 0);
        let options = AuditFileOptions {
            path: path.clone(),
            max_bytes: u64::from(self.max_mib.unwrap_or(DEFAULT_MAX_MIB)) << 20,
            max_backups: self.max_backups.unwrap_or(DEFAULT_MAX_BACKUPS),
            max_age: days.map(|days| Duration::from_secs(u64::from(days) * 86_400)),
        };
        AuditLog::to_file(options)
            .map(Some)
            .map_err(|source| MasterError::AuditFile { path: path.clone(), source })
    }
}
