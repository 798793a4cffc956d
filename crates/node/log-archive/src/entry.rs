//! Archive entries. A file holds the length of the encoded entry, the entry, and the log.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use prost::Message as _;
use quorate_objects::Selector;
use quorate_objects::pod::controller_of;
use quorate_proto::v1;
use quorate_runtime::ContainerInfo;

const LENGTH_BYTES: usize = size_of::<u64>();
/// These two bound an entry, which stays in memory if it cannot be written.
const MAX_LABELS: usize = 64;
const MAX_OWNER_BYTES: usize = 320;
/// A CronJob appends the minutes since 1970 to the names of its Jobs.
const SCHEDULE_DIGITS: usize = 8;

#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    /// Without its content.
    #[prost(message, required, tag = "1")]
    pub log: v1::ArchivedLog,
    #[prost(string, tag = "2")]
    pub namespace: String,
    /// The owner's owner, as far as names reveal it; otherwise the owner.
    #[prost(string, tag = "3")]
    pub workload: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub labels: BTreeMap<String, String>,
    /// Unix seconds on the masters' clock.
    #[prost(int64, tag = "5")]
    pub pod_created: i64,
    /// Unix seconds on the node's clock.
    #[prost(int64, tag = "6")]
    pub archived: i64,
}

impl Entry {
    pub fn new(pod: &Pod, record: &ContainerInfo, now: i64) -> Self {
        let (owner, workload) = owners(pod).unwrap_or_default();
        let labels = pod.metadata.labels.iter().flatten().take(MAX_LABELS);
        Self {
            log: v1::ArchivedLog {
                id: record.id.clone(),
                pod: record.pod.name.clone(),
                container: record.container.clone(),
                owner,
                ended_millis: record.end_time().as_millisecond(),
                exit_code: record.exit_code,
                oom_killed: record.oom_killed,
                ..Default::default()
            },
            namespace: record.pod.namespace.clone(),
            workload,
            labels: labels.map(|(key, value)| (key.clone(), value.clone())).collect(),
            pod_created: pod.metadata.creation_timestamp.as_ref().map_or(0, |at| at.0.as_second()),
            archived: now,
        }
    }

    pub fn matches(
        &self,
        wanted: &v1::ArchivedLogsRequest,
        labels: &Selector,
        namespace_created: i64,
    ) -> bool {
        let fits = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
        self.namespace == wanted.namespace
            && self.pod_created >= namespace_created
            && self.log.ended_millis >= wanted.since_millis
            && fits(&wanted.id, &self.log.id)
            && fits(&wanted.pod, &self.log.pod)
            && fits(&wanted.container, &self.log.container)
            && (fits(&wanted.owner, &self.log.owner) || wanted.owner == self.workload)
            && labels.matches(&self.labels)
    }

    pub fn file_size(&self) -> u64 {
        (LENGTH_BYTES + self.encoded_len()) as u64 + self.log.size
    }

    pub fn save(&self, path: &Path, content: &[u8]) -> io::Result<()> {
        let header = self.encode_to_vec();
        let length = (header.len() as u64).to_be_bytes();
        fs::write(path, [length.as_slice(), header.as_slice(), content].concat())
    }

    pub fn load(path: &Path) -> io::Result<Self> {
        open(path).map(|(entry, _)| entry)
    }
}

pub fn content(path: &Path) -> io::Result<Bytes> {
    let mut content = Vec::new();
    open(path)?.1.read_to_end(&mut content)?;
    Ok(content.into())
}

/// Returns the file positioned at the log.
fn open(path: &Path) -> io::Result<(Entry, File)> {
    let mut file = File::open(path)?;
    let (mut length, mut header) = ([0; LENGTH_BYTES], Vec::new());
    file.read_exact(&mut length)?;
    (&mut file).take(u64::from_be_bytes(length)).read_to_end(&mut header)?;
    let entry = Entry::decode(header.as_slice()).map_err(io::Error::other)?;
    let size = file.metadata()?.len().checked_sub((LENGTH_BYTES + header.len()) as u64);
    let name = path.file_name().and_then(|name| name.to_str());
    if size != Some(entry.log.size) || name != Some(entry.log.id.as_str()) {
        return Err(io::Error::other("the file is incomplete or corrupt"));
    }
    Ok((entry, file))
}

/// A pod's controller and its workload, each as `Kind/name`. Agents have neither object.
pub fn owners(pod: &Pod) -> Option<(String, String)> {
    let controller = controller_of(&pod.metadata)?;
    let owner = format!("{}/{}", controller.kind, controller.name);
    let hash = pod.metadata.labels.as_ref().and_then(|all| all.get("pod-template-hash"));
    let workload = match (controller.kind.as_str(), controller.name.rsplit_once('-')) {
        ("ReplicaSet", Some((name, end))) if hash.is_some_and(|hash| hash == end) => {
            format!("Deployment/{name}")
        }
        ("Job", Some((name, end)))
            if end.len() == SCHEDULE_DIGITS && end.parse::<u32>().is_ok() =>
        {
            format!("CronJob/{name}")
        }
        _ => owner.clone(),
    };
    (owner.len() <= MAX_OWNER_BYTES).then_some((owner, workload))
}
