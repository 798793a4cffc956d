//! Engine API calls for images.

use std::collections::HashMap;
use std::io::Write as _;
use std::time::Duration;

use bollard::auth::DockerCredentials;
use bollard::errors::Error;
use bollard::models::{CreateImageInfo, ImageInspect, ImageSummary};
use bollard::query_parameters::{
    CreateImageOptions, DownloadFromContainerOptions, ImportImageOptions, ListImagesOptions,
    RemoveImageOptions,
};
use futures::stream::{Stream, StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Adapter, CALL_TIMEOUT, SLOW_CALL_TIMEOUT, absent_is_none, explain};
use crate::docker::spec::{split_reference, stored_name};
use crate::footprint::{Footprint, TarMeter};
use crate::{ImageArchive, RuntimeError};

/// A pull that reports no progress for this long is aborted.
const PULL_IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// Idle timeout while a pull waits for a download slot or extracts a layer; neither may report
/// progress.
const PULL_QUEUE_TIMEOUT: Duration = Duration::from_mins(60);
const PULL_TIMEOUT: Duration = Duration::from_mins(4 * 60);
const LOAD_TIMEOUT: Duration = Duration::from_mins(45);

/// The last status and byte count of each layer of a pull.
#[derive(Default)]
struct Layers(HashMap<String, (String, Option<i64>)>);

impl Layers {
    /// Returns whether the line shows progress. The containerd image store repeats unchanged lines.
    fn observe(&mut self, line: CreateImageInfo) -> bool {
        let bytes = line.progress_detail.and_then(|detail| detail.current);
        let state = (line.status.unwrap_or_default(), bytes);
        self.0.insert(line.id.unwrap_or_default(), state.clone()) != Some(state)
    }

    fn idle_timeout(&self) -> Duration {
        let any = |wanted: &str| self.0.values().any(|(status, _)| status == wanted);
        let silent = !any("Downloading") && (any("Waiting") || any("Extracting"));
        if silent { PULL_QUEUE_TIMEOUT } else { PULL_IDLE_TIMEOUT }
    }
}

/// Rejects a reference that would change the meaning of the URL that it is inserted in. The engine
/// checks the rest of the grammar.
fn check_reference(reference: &str) -> Result<(), RuntimeError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:@+[]".contains(c);
    let segments_valid = reference.split('/').all(|part| !matches!(part, "" | "." | ".."));
    if segments_valid && reference.chars().all(allowed) {
        return Ok(());
    }
    Err(RuntimeError::Failed(format!("invalid reference format: {reference:?}")))
}

/// Consumes the progress stream of a pull or import, and fails if it stalls.
async fn follow(
    host: &str,
    what: &'static str,
    progress: impl Stream<Item = Result<CreateImageInfo, Error>>,
) -> Result<(), RuntimeError> {
    let mut progress = Box::pin(progress);
    let mut layers = Layers::default();
    let mut advanced = Instant::now();
    loop {
        let next = timeout_at(advanced + layers.idle_timeout(), progress.next()).await;
        let Some(line) = next.map_err(|_| RuntimeError::Timeout(what))? else { return Ok(()) };
        if layers.observe(line.map_err(|e| explain(host, what, e))?) {
            advanced = Instant::now();
        }
    }
}

impl Adapter {
    /// Inspects a local image; `None` if it is not present. [`RuntimeError::Failed`] means that the
    /// reference is malformed.
    pub async fn image(&self, reference: &str) -> Result<Option<ImageInspect>, RuntimeError> {
        let what = "inspect image";
        check_reference(reference)?;
        let name = stored_name(reference);
        let response = timeout(
            CALL_TIMEOUT,
            self.docker
                .inspect_image(&name, None::<bollard::query_parameters::InspectImageOptions>),
        )
        .await;
        match response.map_err(|_| RuntimeError::Timeout(what))? {
            Ok(image) => Ok(Some(image)),
            Err(Error::DockerResponseServerError { status_code: 400, message }) => {
                Err(RuntimeError::Failed(message))
            }
            Err(error) => match explain(&self.host, what, error) {
                RuntimeError::NotFound(_) => Ok(None),
                RuntimeError::Failed(message) => Err(RuntimeError::Unavailable(format!(
                    "Docker failed to inspect image {reference}: {message}"
                ))),
                other => Err(other),
            },
        }
    }

    /// Lists all images except intermediate ones.
    pub async fn images(&self) -> Result<Vec<ImageSummary>, RuntimeError> {
        let call = self.docker.list_images(None::<ListImagesOptions>);
        self.call(SLOW_CALL_TIMEOUT, "list images", call).await
    }

    /// Removes a tag or digest without force. Succeeds if it does not exist.
    pub async fn remove_image(&self, reference: &str) -> Result<(), RuntimeError> {
        check_reference(reference)?;
        let name = stored_name(reference);
        let call = self.docker.remove_image(&name, None::<RemoveImageOptions>, None);
        absent_is_none(self.call(SLOW_CALL_TIMEOUT, "remove image", call).await).map(drop)
    }

    pub async fn pull(
        &self,
        reference: &str,
        credentials: Option<DockerCredentials>,
    ) -> Result<(), RuntimeError> {
        check_reference(reference)?;
        let (repository, tag) = split_reference(reference);
        let options = CreateImageOptions {
            from_image: Some(repository.to_owned()),
            tag: Some(tag.to_owned()),
            ..Default::default()
        };
        let progress = self.docker.create_image(Some(options), None, credentials);
        let pull = timeout(PULL_TIMEOUT, follow(&self.host, "pull image", progress));
        pull.await.unwrap_or(Err(RuntimeError::Timeout("pull image")))
    }

    /// Loads an archive in the format of `docker save`.
    pub async fn load(&self, archive: ImageArchive) -> Result<(), RuntimeError> {
        let progress =
            self.docker.import_image_stream(ImportImageOptions::default(), archive, None);
        let finished = progress.try_for_each(|_| std::future::ready(Ok(())));
        self.call(LOAD_TIMEOUT, "load image", Box::pin(finished)).await
    }

    /// What a copy of a container's directory would take; nothing if it does not exist.
    pub async fn measure_directory(&self, id: &str, path: &str) -> Result<Footprint, RuntimeError> {
        // The dot makes the engine follow a symlink, as it does when it fills a volume.
        let options = DownloadFromContainerOptions { path: format!("{path}/.") };
        let archive = self.docker.download_from_container(id, Some(options));
        let read = archive.try_fold(TarMeter::default(), |mut meter, chunk| {
            std::future::ready(meter.write_all(&chunk).map(|()| meter).map_err(Error::from))
        });
        let meter = absent_is_none(self.call(LOAD_TIMEOUT, "measure image", Box::pin(read)).await)?;
        Ok(meter.unwrap_or_default().total())
    }

    /// Creates an image from a tar archive of its files and Dockerfile instructions for its
    /// configuration. This needs no builder.
    pub async fn import(
        &self,
        reference: &str,
        archive: Vec<u8>,
        config: &[&str],
    ) -> Result<(), RuntimeError> {
        let (repository, tag) = split_reference(reference);
        let options = CreateImageOptions {
            from_src: Some("-".to_owned()),
            repo: Some(repository.to_owned()),
            tag: Some(tag.to_owned()),
            changes: config.iter().map(|line| (*line).to_owned()).collect(),
            ..Default::default()
        };
        let body = bollard::body_full(archive.into());
        let progress = self.docker.create_image(Some(options), Some(body), None);
        let import = timeout(SLOW_CALL_TIMEOUT, follow(&self.host, "import image", progress));
        import.await.unwrap_or(Err(RuntimeError::Timeout("import image")))
    }
}

#[cfg(test)]
#[path = "images_test.rs"]
mod tests;
