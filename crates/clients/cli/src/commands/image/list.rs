//! `image ls`.

use clap::Args;
use jiff::Timestamp;
use quorate_client::{Client, Code, v1};
use quorate_health::applications::images::backup_findings;
use quorate_objects::{image_name, time};
use serde_json::{Value, json};

use crate::error::Result;
use crate::output::size::bytes;
use crate::output::{DataFormat, print, table};

/// `sha256:` and the twelve digits that Docker shows.
const SHORT_DIGEST: usize = 19;

/// Arguments of `quorate image ls`.
#[derive(Args, Debug)]
pub struct List {
    /// List the images of all namespaces
    #[arg(long, short = 'A')]
    all_namespaces: bool,
    /// Show whole digests
    #[arg(long)]
    no_trunc: bool,
    /// Output format
    #[arg(long, short)]
    output: Option<DataFormat>,
}

impl List {
    pub async fn run(self, client: &Client, namespace: &str) -> Result<()> {
        let namespace = if self.all_namespaces { "" } else { namespace };
        let listed = client.list_images(namespace, false).await?;
        match self.output {
            Some(format) => format.print(&to_value(&listed)),
            None if listed.images.is_empty() => {
                let place = match namespace {
                    "" => String::new(),
                    name => format!(" in namespace {name}"),
                };
                eprintln!("No images found{place}; push one with `quorate image push`.");
                Ok(())
            }
            None => {
                print::text(&table::render(&self.rows(&listed, time::timestamp())))?;
                if let Some(warning) = backup_warning(&listed) {
                    eprintln!("warning: {warning}");
                }
                Ok(())
            }
        }
    }

    /// One row for each tag and each untagged image, newest first within a repository.
    fn rows(&self, listed: &v1::ListImagesResponse, now: Timestamp) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for image in listed.images.iter().rev() {
            let untagged = image.tags.is_empty().then(|| (split(&image.name).0, "<none>"));
            let length = if self.no_trunc { usize::MAX } else { SHORT_DIGEST };
            let unavailable = image.unavailable_nodes.iter().map(|it| format!("{it}(NotReady)"));
            let nodes: Vec<String> = image.nodes.iter().cloned().chain(unavailable).collect();
            for (repository, tag) in image.tags.iter().map(|tag| split(tag)).chain(untagged) {
                rows.push(vec![
                    image.namespace.clone(),
                    repository.to_owned(),
                    tag.to_owned(),
                    image.digest.chars().take(length).collect(),
                    bytes(image.size_bytes),
                    format!("{}/{}", image.nodes.len(), listed.wanted_copies),
                    if nodes.is_empty() { "<none>".to_owned() } else { nodes.join(",") },
                    time::age(Timestamp::from_second(image.pushed).unwrap_or(now), now),
                    backup_state(image).to_owned(),
                ]);
            }
        }
        rows.sort_by(|a, b| a[..2].cmp(&b[..2]));
        let heading =
            ["NAMESPACE", "NAME", "TAG", "DIGEST", "SIZE", "COPIES", "NODES", "AGE", "BACKUP"];
        rows.insert(0, heading.map(str::to_owned).into());
        let skipped = usize::from(!self.all_namespaces);
        rows.into_iter().map(|row| row[skipped..].to_vec()).collect()
    }
}

fn backup_state(image: &v1::Image) -> &'static str {
    match (image.backed_up, image.in_use) {
        (true, _) => "yes",
        (false, true) => "missing",
        (false, false) => "unused",
    }
}

fn split(name: &str) -> (&str, &str) {
    name.rsplit_once(':').unwrap_or((name, ""))
}

fn to_value(listed: &v1::ListImagesResponse) -> Value {
    let item = |image: &v1::Image| {
        json!({
            "namespace": image.namespace,
            "name": image.name,
            "tags": image.tags,
            "digest": image.digest,
            "sizeBytes": image.size_bytes,
            "architecture": image.architecture,
            "pushed": Timestamp::from_second(image.pushed).ok().map(time::format),
            "nodes": image.nodes,
            "unavailableNodes": image.unavailable_nodes,
            "wantedCopies": listed.wanted_copies,
            "inUse": image.in_use,
            "backedUp": image.backed_up,
            "backupProblem": Some(&image.backup_problem).filter(|text| !text.is_empty()),
        })
    };
    json!({"items": listed.images.iter().map(item).collect::<Vec<_>>()})
}

/// The pinned reference of what the tag `image` names in a namespace. `None` also if the user
/// may not list images.
pub async fn find(client: &Client, namespace: &str, image: &str) -> Result<Option<String>> {
    let listed = match client.list_images(namespace, false).await {
        Err(error) if error.code == Code::PermissionDenied => return Ok(None),
        other => other?,
    };
    let tag = image_name::tagged(image);
    let found = listed.images.iter().find(|image| image.tags.contains(&tag));
    Ok(found.map(|image| format!("{tag}@{}", image.digest)))
}

/// The most severe finding about the images' backups.
fn backup_warning(listed: &v1::ListImagesResponse) -> Option<String> {
    let all = backup_findings(listed);
    let worst = &all.first()?.cause;
    Some(match all.len() - 1 {
        0 => worst.clone(),
        count => format!("{worst}; for {count} more, see `quorate image ls -A -o json`"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(name: &str, is_tagged: bool, nodes: &[&str]) -> v1::Image {
        v1::Image {
            namespace: "shop".into(),
            name: name.into(),
            tags: Vec::from_iter(is_tagged.then(|| name.to_owned())),
            nodes: nodes.iter().map(|node| (*node).to_owned()).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn earlier_image_is_listed_without_tag() {
        let images = vec![image("h:5000/web:1", false, &["a"]), image("h:5000/web:1", true, &[])];
        let list = List { all_namespaces: false, no_trunc: false, output: None };
        let rows =
            list.rows(&v1::ListImagesResponse { images, wanted_copies: 2 }, Timestamp::UNIX_EPOCH);
        assert_eq!(rows[1].join(" "), "h:5000/web 1  0 B 0/2 <none> 0s unused");
        assert_eq!(rows[2].join(" "), "h:5000/web <none>  0 B 1/2 a 0s unused");
    }

    #[test]
    fn only_used_images_need_a_backup() {
        let images = vec![image("a:1", true, &["a"]), image("b:1", true, &["a"])];
        let mut listed = v1::ListImagesResponse { images, wanted_copies: 1 };
        assert_eq!(backup_warning(&listed), None);
        listed.images[0].in_use = true;
        assert!(backup_warning(&listed).unwrap().ends_with("has no backup yet"));
        (listed.images[1].in_use, listed.images[1].backup_problem) = (true, "denied".into());
        assert!(backup_warning(&listed).unwrap().contains("no backup: denied; for 1 more"));
    }
}
