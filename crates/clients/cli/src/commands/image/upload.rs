//! Image push: exports an image, sends the layers that the cluster asks for, and starts again when
//! a master or a node fails.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_client::{Client, ClientError, Code, ImagePush, LayerSender, PushEvent, v1};
use quorate_objects::image_name;
use tokio::task::spawn_blocking;

use super::archive::{Archive, Section};
use super::{docker, platforms, variants};
use crate::error::{CliError, Result};
use crate::output::progress::Progress;
use crate::output::size::bytes;

/// Enough to outlast an election, or the detection of a dead node.
const ATTEMPTS: usize = 10;
const RETRY_DELAY: Duration = Duration::from_secs(2);
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// How much is compressed at a time.
const CHUNK_BYTES: u64 = 256 * 1024;
const BAR_WIDTH: u64 = 24;

/// The result of [`push`].
pub enum Push {
    /// The image is stored, and pods can name it as `reference`, which is pinned to its digest.
    Done { reference: String },
    /// No node can store pushed images. The text says what to do.
    Unsupported(String),
}

/// Pushes an image of the local Docker to a namespace, with its variants for the nodes. Shows
/// progress, and ends with a summary on standard error.
pub async fn push(client: &Client, namespace: &str, image: &str) -> Result<Push> {
    let checked = if image.contains('@') {
        Err("give it a tag with `docker tag`, and push that")
    } else {
        image_name::check(image)
    };
    checked.map_err(|why| CliError::local(format!("invalid image name {image:?}: {why}")))?;
    let name = image_name::tagged(image);
    let stored = match client.list_images(namespace, false).await {
        // The list only saves an export, and pushing needs no permission for it.
        Err(error) if error.code == Code::PermissionDenied => v1::ListImagesResponse::default(),
        other => other?,
    };
    let id = docker::image_id(&name).await?;
    let others = variants::architectures(&name, &id).await?;
    let is_current = |image: &&v1::Image| {
        let is_safe = image.nodes.len() >= stored.wanted_copies as usize;
        image.digest == id && image.tags.contains(&name) && is_safe && others.is_empty()
    };
    if let Some(image) = stored.images.iter().find(is_current) {
        eprintln!(
            "Pushed {name}: sent 0 B (0 bytes), unchanged; stored on {}",
            image.nodes.join(", ")
        );
        return Ok(Push::Done { reference: format!("{name}@{id}") });
    }
    let mut progress = Progress::new();
    progress.waiting(&format!("Exporting {name}"));
    let mut all = export(&name).await?;
    for architecture in &others {
        all.extend(export(&variants::tag(&name, &id, architecture)).await?);
    }
    let is_multiple = all.len() > 1;
    let wanted = if is_multiple { platforms::of_nodes(client).await? } else { BTreeSet::new() };
    let (main, linked) = platforms::link(all, wanted)?;
    let title = |archive: &Archive| format!("{name} for {}", archive.architecture);
    // These move no tag, so pods see all architectures change at once.
    for variant in &linked {
        let pinned = format!("{name}@{}", variant.digest());
        let mut upload = Upload::new(client, namespace, &pinned, variant);
        upload.title = title(variant);
        if let unsupported @ Push::Unsupported(_) = Box::pin(upload.run(&mut progress)).await? {
            return Ok(unsupported);
        }
    }
    let mut upload = Upload::new(client, namespace, &name, &main);
    if is_multiple {
        upload.title = title(&main);
    }
    Box::pin(upload.run(&mut progress)).await
}

async fn export(name: &str) -> Result<Vec<Archive>> {
    let file = Box::pin(docker::save(name)).await?;
    let opened = spawn_blocking(move || Archive::open(file)).await.map_err(io::Error::other)?;
    opened.map_err(|error| unreadable(name, &error))
}

fn unreadable(name: &str, error: &io::Error) -> CliError {
    CliError::local(format!("cannot push {name}: {error}"))
}

enum Failure {
    Cluster(ClientError),
    Archive(io::Error),
}

struct Upload<'a> {
    client: &'a Client,
    archive: &'a Archive,
    start: v1::PushImageStart,
    /// Names the image in messages.
    title: String,
    /// Totals of all attempts.
    sent_bytes: AtomicU64,
    sent_layers: AtomicU64,
}

impl<'a> Upload<'a> {
    fn new(client: &'a Client, namespace: &str, name: &str, archive: &'a Archive) -> Self {
        let start = v1::PushImageStart {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            config: archive.config.clone(),
            size_bytes: archive.layers.values().map(|layer| layer.bytes).sum(),
        };
        let (sent_bytes, sent_layers) = Default::default();
        Self { client, archive, start, title: name.to_owned(), sent_bytes, sent_layers }
    }

    async fn run(self, progress: &mut Progress) -> Result<Push> {
        let (name, mut attempts) = (&self.title, 1);
        let done = loop {
            match self.attempt(progress).await {
                Ok(done) => break done,
                Err(Failure::Archive(error)) => return Err(unreadable(name, &error)),
                Err(Failure::Cluster(error)) if error.code == Code::Unimplemented => {
                    return Ok(Push::Unsupported(error.message));
                }
                Err(Failure::Cluster(mut error)) => {
                    if !(error.retryable() || error.outcome_unknown()) {
                        return Err(error.into());
                    }
                    if attempts == ATTEMPTS {
                        error.message += "\n  Fix what `quorate status` reports, and push again.";
                        return Err(error.into());
                    }
                    progress.note(&format!("Retrying the push of {name}: {error}"));
                    attempts += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        };
        let (sent, all) =
            (self.sent_bytes.load(Ordering::Relaxed), self.archive.layers.len() as u64);
        progress.note(&format!(
            "Pushed {name}: sent {} ({sent} bytes), {} of {all} layers; stored on {}",
            bytes(sent),
            self.sent_layers.load(Ordering::Relaxed).min(all),
            done.nodes.join(", ")
        ));
        for warning in &done.warnings {
            eprintln!("Warning: {warning}");
        }
        Ok(Push::Done { reference: done.reference })
    }

    async fn attempt(&self, progress: &mut Progress) -> Result<v1::PushedImage, Failure> {
        let opened = Box::pin(self.client.push_image(self.start.clone())).await;
        let ImagePush { layers, mut events } = opened.map_err(Failure::Cluster)?;
        self.sent_bytes.fetch_add(self.start.config.len() as u64, Ordering::Relaxed);
        let digests = match events.next().await.map_err(Failure::Cluster)? {
            PushEvent::Missing(digests) => digests,
            PushEvent::Done(done) => return Ok(done),
        };
        let missing: Vec<&Section> =
            digests.iter().filter_map(|it| self.archive.layers.get(it)).collect();
        let (read, total) = (Arc::default(), missing.iter().map(|layer| layer.bytes).sum());
        let (mut sending, mut is_sent) = (Box::pin(self.send(&layers, &missing, &read)), false);
        let mut redraw = tokio::time::interval(REDRAW_INTERVAL);
        loop {
            tokio::select! {
                event = events.next() => {
                    if let PushEvent::Done(done) = event.map_err(Failure::Cluster)? {
                        return Ok(done);
                    }
                }
                result = &mut sending, if !is_sent => {
                    result.map_err(Failure::Archive)?;
                    is_sent = true;
                }
                _ = redraw.tick() => {
                    let state = if is_sent {
                        "copying it between nodes".to_owned()
                    } else {
                        bar(read.load(Ordering::Relaxed), total)
                    };
                    progress.waiting(&format!("Pushing {}: {state}", self.title));
                }
            }
        }
    }

    /// Stops early if the push has failed; the master's response then says why.
    async fn send(
        &self,
        sender: &LayerSender,
        layers: &[&Section],
        read: &Arc<AtomicU64>,
    ) -> io::Result<()> {
        for layer in layers {
            let mut reader = layer.compressed(Arc::clone(read))?;
            loop {
                let next = spawn_blocking(move || {
                    let mut chunk = Vec::new();
                    reader.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)?;
                    io::Result::Ok((reader, chunk))
                });
                let chunk;
                (reader, chunk) = next.await.map_err(io::Error::other)??;
                if chunk.is_empty() {
                    break;
                }
                self.sent_bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
                if !sender.write(chunk.into()).await {
                    return Ok(());
                }
            }
            self.sent_layers.fetch_add(1, Ordering::Relaxed);
            sender.end_layer().await;
        }
        Ok(())
    }
}

/// `[======      ] 1.0 MiB of 2.0 MiB`
fn bar(done: u64, total: u64) -> String {
    let filled = "=".repeat((done.min(total) * BAR_WIDTH / total.max(1)) as usize);
    format!("[{filled:width$}] {} of {}", bytes(done), bytes(total), width = BAR_WIDTH as usize)
}
