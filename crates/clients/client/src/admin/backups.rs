//! Backup calls. Each master has its own backups, so use a client of one master.

use quorate_proto::v1;
use quorate_proto::v1::backups_client::BackupsClient;

use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError};

impl Client {
    /// The backups of the master that answers, and with `include_uploaded` those in S3.
    ///
    /// # Errors
    /// The errors of any call; `Unimplemented` from an older master.
    pub async fn list_backups(
        &self,
        include_uploaded: bool,
    ) -> Result<v1::ListBackupsResponse, ClientError> {
        let request = v1::ListBackupsRequest { include_uploaded };
        call(&self.pool, &self.options, "list backups", RetryPolicy::Safe, request, |c, r| async {
            BackupsClient::new(c).list(r).await
        })
        .await
    }

    /// Makes a verified backup on the master that answers.
    ///
    /// # Errors
    /// The errors of any call; `Unimplemented` from an older master.
    pub async fn create_backup(&self) -> Result<v1::CreateBackupResponse, ClientError> {
        let request = v1::CreateBackupRequest {};
        let what = "make a backup";
        call(&self.pool, &self.options, what, RetryPolicy::Unsafe, request, |c, r| async {
            BackupsClient::new(c).create(r).await
        })
        .await
    }
}
