//! Measures what the engine would copy from an image into empty volumes. The size that it reports
//! for an image says little about one directory, and nothing about blocks and inodes.

use std::path::{Path, PathBuf};

use bollard::models::{ContainerCreateBody, HostConfig};

use super::Docker;
use crate::footprint::Footprint;
use crate::{ImageInfo, RuntimeError};

impl Docker {
    /// Reads the directories from a container that never starts. That has a mounter's labels, so it
    /// is not listed, and goes with its pod if the agent dies here.
    pub(super) async fn measure_directories(
        &self,
        pod_uid: &str,
        image: &ImageInfo,
        paths: &[String],
    ) -> Result<Footprint, RuntimeError> {
        // Without a mount on each `VOLUME`, creating the container would copy it.
        let covered = image.volumes.iter().map(|path| {
            let clean: PathBuf = Path::new("/").join(path).components().collect();
            (clean.to_string_lossy().into_owned(), String::new())
        });
        let body = ContainerCreateBody {
            image: Some(image.id.clone()),
            entrypoint: Some(vec!["/none".to_owned()]),
            host_config: Some(HostConfig {
                network_mode: Some("none".to_owned()),
                tmpfs: Some(covered.collect()),
                ..Default::default()
            }),
            ..self.mounter(pod_uid, "")
        };
        let id = self.create(&format!("qr_MEASURE_{pod_uid}"), &body).await?;
        let measure = async {
            let mut total = Footprint::default();
            for path in paths {
                total = total + self.adapter.measure_directory(&id, path).await?;
            }
            Ok::<_, RuntimeError>(total)
        };
        let measured = measure.await;
        self.adapter.remove(&id).await?;
        measured
    }
}
