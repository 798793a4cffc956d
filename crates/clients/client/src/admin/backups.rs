//! Backup calls. Each master has its own backups, so use a client of one master.

use quorate_proto::v1;
use quorate_proto::v1::backups_client::BackupsClient;

use crate::transport::call::RetryPolicy::{Safe, Unsafe};
use crate::transport::call::rpc;
use crate::{Client, ClientError};

impl Client {
    /// The backups of the master that answers, and with `include_uploaded` those in S3.
    pub async fn list_backups(
        &self,
        include_uploaded: bool,
    ) -> Result<v1::ListBackupsResponse, ClientError> {
        let request = v1::ListBackupsRequest { include_uploaded };
        self.call("list backups", Safe, request, rpc!(BackupsClient::new, list)).await
    }

    /// Makes a verified backup on the master that answers.
    pub async fn create_backup(&self) -> Result<v1::CreateBackupResponse, ClientError> {
        let request = v1::CreateBackupRequest {};
        self.call("make a backup", Unsafe, request, rpc!(BackupsClient::new, create)).await
    }

    /// Tests a destination of backups from the master that answers.
    pub async fn test_backup_destination(
        &self,
        destination: v1::BackupDestination,
    ) -> Result<v1::TestDestinationResponse, ClientError> {
        let what = "test the destination of backups";
        self.call(what, Safe, destination, rpc!(BackupsClient::new, test_destination)).await
    }

    /// Sets or removes the cluster's destination of backups.
    pub async fn set_backup_destination(
        &self,
        destination: Option<v1::BackupDestination>,
    ) -> Result<v1::SetDestinationResponse, ClientError> {
        let (what, request) =
            ("set the destination of backups", v1::SetDestinationRequest { destination });
        self.call(what, Safe, request, rpc!(BackupsClient::new, set_destination)).await
    }
}
