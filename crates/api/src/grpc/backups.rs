//! gRPC service `quorate.v1.Backups`: lists and creates this master's backups, and sets the
//! cluster's destination.

use std::sync::Arc;

use quorate_admin::backup::{BackupSettings, Backups};
use quorate_proto::v1;
use quorate_proto::v1::backups_server;
use quorate_serve::error::status;
use tonic::{Code, Request, Response, Status};

use super::admin::admin_status;

/// The calls are limited by the timeouts of [`Backups`], which exceed those of ordinary requests.
pub(crate) struct BackupsService {
    pub backups: Option<Arc<Backups>>,
    pub backup_settings: Option<Arc<BackupSettings>>,
}

fn missing() -> Status {
    status(Code::Unimplemented, "Unimplemented", "this server has no backups")
}

impl BackupsService {
    fn backups(&self) -> Result<&Backups, Status> {
        self.backups.as_deref().ok_or_else(missing)
    }

    fn settings(&self) -> Result<&BackupSettings, Status> {
        self.backup_settings.as_deref().ok_or_else(missing)
    }
}

#[tonic::async_trait]
impl backups_server::Backups for BackupsService {
    async fn list(
        &self,
        request: Request<v1::ListBackupsRequest>,
    ) -> Result<Response<v1::ListBackupsResponse>, Status> {
        let backups = self.backups()?;
        let listed = backups.list(request.into_inner().include_uploaded).await;
        listed.map(Response::new).map_err(admin_status)
    }

    async fn create(
        &self,
        _: Request<v1::CreateBackupRequest>,
    ) -> Result<Response<v1::CreateBackupResponse>, Status> {
        let backups = self.backups()?;
        backups.create_and_upload().await.map(Response::new).map_err(admin_status)
    }

    async fn test_destination(
        &self,
        request: Request<v1::BackupDestination>,
    ) -> Result<Response<v1::TestDestinationResponse>, Status> {
        let settings = self.settings()?;
        settings.test(request.into_inner()).await.map(Response::new).map_err(admin_status)
    }

    async fn set_destination(
        &self,
        request: Request<v1::SetDestinationRequest>,
    ) -> Result<Response<v1::SetDestinationResponse>, Status> {
        let settings = self.settings()?;
        let set = settings.set(request.into_inner().destination).await;
        set.map(Response::new).map_err(admin_status)
    }
}
