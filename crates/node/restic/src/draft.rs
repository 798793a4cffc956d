//! The passes of a backup over its volume. Each leaves an unfinished snapshot.

use std::sync::Arc;

use jiff::Timestamp;
use quorate_objects::volume_backup::task::Verify;
use quorate_objects::volume_backup::{Keep, Lineage};

use crate::listing::UNFINISHED;
use crate::scan::Scan;
use crate::{LONG, Listing, Restic, ResticError, Root, SHORT};

/// The settings of one backup.
pub struct Plan {
    pub job: u32,
    /// Identifies the cluster, the PVC and its PV.
    pub owner: String,
    pub time: Timestamp,
    pub keep: Keep,
    pub verify: Option<Verify>,
    pub lineage: Option<Lineage>,
}

/// A complete snapshot, for [`Restic::finish`].
pub struct Saved {
    pub(crate) id: String,
    pub(crate) tags: Vec<String>,
    pub(crate) bytes: u64,
}

/// A backup that is being made.
pub struct Draft<'a> {
    restic: Restic<'a>,
    root: &'a Root,
    time: Timestamp,
    series: String,
    baseline: Arc<Scan>,
    /// A snapshot whose files need not be read again if their times are the same.
    parent: Option<String>,
}

impl<'a> Draft<'a> {
    /// `None` if the volume is empty.
    pub async fn begin(
        restic: Restic<'a>,
        root: &'a Root,
        plan: &Plan,
        earlier: &Listing,
    ) -> Result<Option<Self>, ResticError> {
        if root.is_empty().await? {
            return Ok(None);
        }
        let series = root.series(&plan.owner).await?;
        let baseline = Arc::new(root.read(LONG, Scan::baseline).await?);
        // A power cut can keep a write and lose its time.
        let boot = quorate_host::boot_id();
        let parent = earlier.snapshots.iter().find(|one| {
            one.tag("series") == Some(series.as_str()) && one.tag("boot") == Some(boot.trim())
        });
        let reads_all = baseline.may_miss_writes || plan.verify == Some(Verify::All);
        let parent = parent.filter(|_| !reads_all).map(|one| one.id.clone());
        Ok(Some(Self { restic, root, time: plan.time, series, baseline, parent }))
    }

    /// Saves the volume while it may be written to.
    pub async fn save(mut self) -> Result<Saved, ResticError> {
        let (before, time) = (Arc::clone(&self.baseline), self.time);
        let (mut saved, changed) = self.pass(&before, time).await?;
        if changed || !before.may_miss_writes {
            saved.tags.push(format!("changed={changed}"));
        }
        Ok(saved)
    }

    /// Uploads the volume, so that [`Self::save_paused`] reads only the files that change from now on.
    pub async fn prepare(&mut self) -> Result<(), ResticError> {
        let before = Arc::clone(&self.baseline);
        // With this date, it is not plain restic's `latest`.
        self.pass(&before, Timestamp::UNIX_EPOCH).await.map(drop)
    }

    /// Saves the volume, and fails if it is written to.
    pub async fn save_paused(mut self) -> Result<Saved, ResticError> {
        let (before, time) = (self.root.read(LONG, |root| Scan::of(root, None)).await?, self.time);
        let (mut saved, changed) = self.pass(&before, time).await?;
        saved.tags.push("changed=false".to_owned());
        if changed { Err(ResticError::OtherWriter) } else { Ok(saved) }
    }

    /// Also returns whether the volume has changed since `before`.
    async fn pass(&mut self, before: &Scan, time: Timestamp) -> Result<(Saved, bool), ResticError> {
        let tags = format!("{UNFINISHED},series={}", self.series);
        let time = time.strftime("%Y-%m-%d %H:%M:%S").to_string();
        let parent = self.parent.take().map_or("--force".to_owned(), |id| format!("--parent={id}"));
        // Not `--json`, with which restic 0.14 does not say why a file could not be read.
        let arguments = ["--host", "quorate", "--tag", &tags, "--time", &time, &parent, "."];
        let output =
            self.restic.run("backup", &arguments, Some(&*self.root.readable), LONG).await?;
        let summary = parse_summary(&String::from_utf8_lossy(&output));
        let (id, files) = summary.ok_or(ResticError::Unproven("backup"))?;

        let baseline = Arc::clone(&self.baseline);
        let after = self.root.read(LONG, move |root| Scan::of(root, Some(&*baseline))).await?;
        let changed = before.stamps != after.stamps;
        if (!changed && files < after.files) || self.root.is_empty().await? {
            return Err(ResticError::Unproven("backup"));
        }
        let (bytes, inodes) = (before.bytes.max(after.bytes), after.stamps.len());
        let mut tags = vec![format!("series={},bytes={bytes},inodes={inodes}", self.series)];
        tags.push(self.root.read(SHORT, Root::tags).await?);
        if before.has_raw_links || after.has_raw_links {
            self.restic.require_raw_links().await?;
            tags.push("links=raw".to_owned());
        }
        if !self.baseline.may_miss_writes && !after.may_miss_writes {
            self.parent = Some(id.clone());
            tags.push(format!("boot={}", quorate_host::boot_id().trim()));
        }
        Ok((Saved { id, tags, bytes }, changed))
    }
}

/// Reads the closing lines `processed N files, ...` and `snapshot ID saved`.
fn parse_summary(output: &str) -> Option<(String, u64)> {
    let word_after = |start: &'static str| {
        output.lines().rev().find_map(|line| line.strip_prefix(start)?.split_whitespace().next())
    };
    Some((word_after("snapshot ")?.to_owned(), word_after("processed ")?.parse().ok()?))
}
