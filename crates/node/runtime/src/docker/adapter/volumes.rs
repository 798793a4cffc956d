//! Engine API calls for volumes.

use std::collections::HashMap;

use bollard::models::{Volume, VolumeCreateRequest};
use bollard::query_parameters::{ListVolumesOptions, RemoveVolumeOptions};

use super::{Adapter, CALL_TIMEOUT, SLOW_CALL_TIMEOUT, absent_is_none};
use crate::RuntimeError;

impl Adapter {
    /// Inspects a volume by name; `None` if it does not exist.
    pub async fn volume(&self, name: &str) -> Result<Option<Volume>, RuntimeError> {
        let call = self.docker.inspect_volume(name);
        absent_is_none(self.call(CALL_TIMEOUT, "inspect volume", call).await)
    }

    /// Names of the volumes that have all of `labels`.
    pub async fn volumes(&self, labels: Vec<String>) -> Result<Vec<String>, RuntimeError> {
        let options =
            ListVolumesOptions { filters: Some(HashMap::from([("label".to_owned(), labels)])) };
        let call = self.docker.list_volumes(Some(options));
        let found =
            self.call(CALL_TIMEOUT, "list volumes", call).await?.volumes.unwrap_or_default();
        Ok(found.into_iter().map(|volume| volume.name).collect())
    }

    pub async fn create_volume(
        &self,
        request: VolumeCreateRequest,
    ) -> Result<Volume, RuntimeError> {
        self.call(SLOW_CALL_TIMEOUT, "create volume", self.docker.create_volume(request)).await
    }

    /// Removes a volume and its data. Succeeds if it does not exist.
    pub async fn remove_volume(&self, name: &str) -> Result<(), RuntimeError> {
        let call = self.docker.remove_volume(name, None::<RemoveVolumeOptions>);
        absent_is_none(self.call(SLOW_CALL_TIMEOUT, "remove volume", call).await).map(drop)
    }
}
