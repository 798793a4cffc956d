use std::fs;
use std::time::Duration;

use quorate_proto::csi::node_service_capability::rpc::Type as Capability;
use quorate_proto::csi::volume_capability::AccessType;
use tempfile::TempDir;
use tonic::Code;

use self::fake::{Fake, Fault};
use super::*;

#[path = "fake_test.rs"]
mod fake;

const TIMEOUT: Duration = Duration::from_secs(30);

struct Node {
    csi: Arc<Csi>,
    fake: Fake,
    root: PathBuf,
    _folder: TempDir,
}

async fn until(condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, poll).await.unwrap();
}

fn volume(pod: &str, handle: &str) -> PodVolume {
    PodVolume {
        pod: pod.to_owned(),
        name: format!("pv-{handle}"),
        driver: fake::NAME.to_owned(),
        handle: handle.to_owned(),
        ..PodVolume::default()
    }
}

fn open(root: &Path, boot: &str) -> Arc<Csi> {
    Csi::open(KubeletDir::new(None, root), root, boot, root.join("mountinfo")).unwrap()
}

impl Node {
    /// A node whose driver has not started yet.
    fn new() -> Self {
        let folder = tempfile::Builder::new().prefix("a b").tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        let fake = Fake::new(&root.join("mountinfo"));
        let csi = open(&root, "boot");
        csi.directory.prepare(false).unwrap();
        Self { csi, fake, root, _folder: folder }
    }

    async fn with_driver() -> Self {
        let node = Self::new();
        node.fake.serve(&node.socket());
        node.register().await;
        node
    }

    fn socket(&self) -> PathBuf {
        self.csi.directory.registry().join("fake.sock")
    }

    async fn register(&self) {
        tokio::spawn(registration::watch(self.csi.clone()));
        until(|| self.csi.driver(fake::NAME).is_ok()).await;
    }

    async fn mount_under(&self, attachment: &str, volume: &PodVolume) -> Result<Mounted, CsiError> {
        self.csi.reserve(volume)?;
        let inputs = MountInputs { attachment: attachment.to_owned(), ..MountInputs::default() };
        self.csi.mount(volume, inputs).await
    }

    async fn mount(&self, pod: &str, handle: &str) -> Result<Mounted, CsiError> {
        self.mount_under("first", &volume(pod, handle)).await
    }

    async fn release(&self, pod: &str) -> Result<(), CsiError> {
        self.csi.release(pod, Scope::All).await
    }

    /// The calls since the last time.
    fn calls(&self) -> String {
        std::mem::take(&mut *self.fake.calls.lock()).join(", ")
    }

    fn inject(&self, call: &str, fault: Fault) {
        self.fake.faults.lock().insert(call.to_owned(), fault);
    }

    fn heal(&self) {
        self.fake.faults.lock().clear();
    }

    fn in_use(&self) -> Vec<String> {
        self.csi.report.borrow().in_use.clone()
    }
}

#[tokio::test]
async fn driver_is_registered_while_its_socket_exists() {
    let node = Node::with_driver().await;
    assert!(node.fake.notified.lock()[0].plugin_registered);
    let report = node.csi.report.borrow().encode();
    assert_eq!((report.drivers[0].node_id.as_str(), report.complete), ("id", false));
    fs::remove_file(node.socket()).unwrap();
    until(|| node.csi.report.borrow().drivers.is_empty()).await;
    assert!(matches!(node.mount("a", "h").await, Err(CsiError::NotRegistered(_))));
    assert!(node.in_use().is_empty());
}

#[tokio::test]
async fn invalid_driver_is_told_why() {
    let mut node = Node::new();
    node.fake.node_id.clear();
    node.fake.serve(&node.socket());
    tokio::spawn(registration::watch(node.csi.clone()));
    until(|| !node.fake.notified.lock().is_empty()).await;
    assert!(node.fake.notified.lock()[0].error.contains("node ID"));
    assert!(node.csi.driver(fake::NAME).is_err());
}

#[tokio::test]
async fn volume_is_staged_from_first_pod_to_last() {
    let node = Node::with_driver().await;
    let target = node.mount("a", "h").await.unwrap().path;
    assert_eq!(target, node.root.join("kubelet/pods/a/volumes/kubernetes.io~csi/pv-h/mount"));
    node.mount("b", "h").await.unwrap();
    node.release("a").await.unwrap();
    assert_eq!(node.calls(), "stage h, publish h, publish h, unpublish h");
    assert_eq!(node.in_use(), ["kubernetes.io/csi/fake.example.com^h"]);
    node.release("b").await.unwrap();
    assert_eq!(node.calls(), "unpublish h, unstage h");
    assert!(node.in_use().is_empty());
    assert_eq!(fs::read_dir(node.root.join("kubelet/pods")).unwrap().count(), 0);
}

#[tokio::test]
async fn mount_survives_restart_but_not_reboot() {
    let mut node = Node::with_driver().await;
    let mounted = node.mount("a", "h").await.unwrap();
    node.csi = open(&node.root, "boot");
    assert_eq!(node.csi.mounted(&volume("a", "h")).await.unwrap(), Some(mounted));

    node.csi = open(&node.root, "next boot");
    assert_eq!(node.csi.mounted(&volume("a", "h")).await.unwrap(), None);
    assert_eq!(node.in_use().len(), 1);
    node.fake.change_mounts(Vec::clear);
    node.register().await;
    node.release("a").await.unwrap();
    assert_eq!(node.calls(), "stage h, publish h, unpublish h, unstage h");
}

#[tokio::test]
async fn lost_mount_is_staged_again() {
    let node = Node::with_driver().await;
    node.mount("a", "h").await.unwrap();
    node.mount("b", "h").await.unwrap();
    node.calls();
    node.fake.change_mounts(Vec::clear);
    node.mount("a", "h").await.unwrap();
    assert_eq!(node.calls(), "stage h, publish h");
}

#[tokio::test]
async fn empty_directory_is_not_a_mount() {
    let node = Node::with_driver().await;
    node.inject("publish h", Fault::Pretend);
    assert!(matches!(node.mount("a", "h").await, Err(CsiError::NotMounted(_))));
    assert_eq!(node.csi.mounted(&volume("a", "h")).await.unwrap(), None);
}

#[tokio::test]
async fn failed_unmount_keeps_data_and_attachment() {
    let node = Node::with_driver().await;
    let file = node.mount("a", "h").await.unwrap().path.join("data");
    fs::write(&file, "x").unwrap();
    for (call, fault) in [
        ("unpublish h", Fault::Pretend),
        ("unpublish h", Fault::Fail(Code::NotFound)),
        ("unstage h", Fault::Pretend),
        ("unstage h", Fault::Fail(Code::Internal)),
    ] {
        node.inject(call, fault);
        assert!(node.release("a").await.is_err(), "{call}");
        assert_eq!(node.in_use().len(), 1);
        node.heal();
    }
    node.calls();
    node.release("a").await.unwrap();
    assert_eq!(node.calls(), "unpublish h, unstage h");
    assert!(file.exists());
}

#[tokio::test]
async fn only_uncertain_failures_are_undone() {
    let node = Node::with_driver().await;
    for (code, calls) in [(Code::NotFound, "stage h"), (Code::Aborted, "stage h, unstage h")] {
        node.inject("stage h", Fault::Fail(code));
        node.mount("a", "h").await.unwrap_err();
        node.release("a").await.unwrap();
        assert_eq!(node.calls(), calls);
    }
}

#[tokio::test]
async fn hung_call_blocks_only_its_volume() {
    let node = Node::with_driver().await;
    node.inject("publish slow", Fault::Hang);
    let is_hanging = || node.fake.calls.lock().iter().any(|call| call == "publish slow");
    tokio::select! {
        _ = node.mount("a", "slow") => panic!("the call hangs"),
        () = until(is_hanging) => {}
    }
    node.calls();
    let others = async {
        node.mount("b", "h").await.unwrap();
        assert_eq!(node.calls(), "stage h, publish h", "no call overtakes the hung one");
        node.heal();
    };
    let (released, ()) = tokio::join!(node.release("a"), others);
    released.unwrap();
    assert_eq!(node.calls(), "unpublish slow, unstage slow");
}

#[tokio::test]
async fn mount_of_earlier_attachment_is_not_reused() {
    let node = Node::with_driver().await;
    node.mount("old", "h").await.unwrap();
    let new = volume("new", "h");
    assert!(matches!(node.mount_under("second", &new).await, Err(CsiError::Reattached)));
    node.release("old").await.unwrap();
    node.mount_under("second", &new).await.unwrap();
    assert_eq!(node.calls(), "stage h, publish h, unpublish h, unstage h, stage h, publish h");
}

#[tokio::test]
async fn inline_volume_is_only_published() {
    let node = Node::with_driver().await;
    let inline = PodVolume { kind: VolumeKind::Inline, ..volume("a", "h") };
    node.mount_under("", &inline).await.unwrap();
    assert!(node.in_use().is_empty());
    let namesake = PodVolume { name: inline.name, ..volume("a", "other") };
    assert!(matches!(node.csi.reserve(&namesake), Err(CsiError::NameTaken(_))));
    node.csi.release("a", Scope::Persistent).await.unwrap();
    assert_eq!(node.calls(), "publish h");
}

#[tokio::test]
async fn expansion_is_made_once_and_reported() {
    let node = Node::with_driver().await;
    node.mount("a", "h").await.unwrap();
    node.calls();
    let volume = volume("a", "h");
    node.inject("expand h", Fault::Fail(Code::Internal));
    node.csi.expand(&volume, 10, Strings::new()).await.unwrap_err();
    assert!(node.csi.report.borrow().encode().expansions[0].error.contains("injected"));
    node.heal();
    assert!(node.csi.expand(&volume, 20, Strings::new()).await.unwrap());
    assert!(!node.csi.expand(&volume, 20, Strings::new()).await.unwrap());
    assert_eq!(node.calls(), "expand h, expand h");
    let expected = Expansion { volume: "pv-h".to_owned(), bytes: 20, error: None };
    assert_eq!(node.csi.report.borrow().expansions, [expected]);
    let bytes = node.csi.usage(&volume).await.unwrap().bytes.unwrap();
    assert_eq!((bytes.total, bytes.used, bytes.available), (9, 4, 0));
}

#[tokio::test]
async fn only_capable_driver_applies_fs_group() {
    for (capabilities, group) in [(vec![], ""), (vec![Capability::VolumeMountGroup], "7")] {
        let mut node = Node::new();
        node.fake.capabilities = capabilities;
        node.fake.serve(&node.socket());
        node.register().await;
        let volume = PodVolume { fs_group: Some(7), ..volume("a", "h") };
        assert_eq!(node.mount_under("", &volume).await.unwrap().has_group, !group.is_empty());
        assert_eq!(node.calls(), "publish h", "the driver does not stage");
        let capability = node.fake.published.lock()[0].volume_capability.clone().unwrap();
        let Some(AccessType::Mount(mount)) = capability.access_type else { panic!("not a mount") };
        assert_eq!(mount.volume_mount_group, group);
    }
}

#[tokio::test]
async fn failed_republish_keeps_the_mount() {
    let mut node = Node::with_driver().await;
    let (mounted, volume) = (node.mount("a", "h").await.unwrap(), volume("a", "h"));
    node.csi = open(&node.root, "boot");
    node.register().await;
    assert!(node.csi.is_republish_due(&volume));
    node.inject("publish h", Fault::Fail(Code::Internal));
    let publish_secrets = Strings::from([("token".to_owned(), "renewed".to_owned())]);
    let inputs = MountInputs { publish_secrets, ..MountInputs::default() };
    node.csi.republish(&volume, inputs).await.unwrap_err();
    assert_eq!(node.fake.published.lock()[1].secrets["token"], "renewed");
    assert_eq!(node.csi.mounted(&volume).await.unwrap(), Some(mounted));

    node.release("a").await.unwrap();
    node.csi.republish(&volume, MountInputs::default()).await.unwrap_err();
    assert_eq!(node.calls(), "stage h, publish h, publish h, unpublish h, unstage h");
}

#[test]
fn only_installed_agent_uses_standard_directory() {
    let of = |data_dir: &str| KubeletDir::new(None, Path::new(data_dir)).path().to_owned();
    assert_eq!(of("/var/lib/quorate/agent"), Path::new("/var/lib/kubelet"));
    assert_eq!(of("/srv/n1"), Path::new("/srv/n1/kubelet"));
}

#[tokio::test]
async fn mount_after_final_error_is_unpublished() {
    let node = Node::with_driver().await;
    node.inject("publish h", Fault::Fail(Code::Internal));
    node.mount("a", "h").await.unwrap_err();
    let target = node.fake.published.lock()[0].target_path.clone();
    node.fake.change_mounts(|mounts| mounts.push(target));
    node.release("a").await.unwrap();
    assert_eq!(node.calls(), "stage h, publish h, unpublish h, unstage h");
}

#[tokio::test]
async fn dead_mount_is_staged_again() {
    let node = Node::with_driver().await;
    node.mount("a", "h").await.unwrap();
    // As with a dead FUSE daemon, the mount table has it, but `statfs` fails.
    fs::remove_dir(node.csi.directory.staging(&volume("a", "h"))).unwrap();
    node.mount("b", "h").await.unwrap();
    assert_eq!(node.calls(), "stage h, publish h, stage h, publish h");
}

#[tokio::test]
async fn refused_expansion_is_not_repeated() {
    for (code, repeats) in
        [(Code::FailedPrecondition, false), (Code::OutOfRange, false), (Code::Internal, true)]
    {
        let (mut node, volume) = (Node::with_driver().await, volume("a", "h"));
        node.mount("a", "h").await.unwrap();
        node.inject("expand h", Fault::Fail(code));
        node.csi.expand(&volume, 10, Strings::new()).await.unwrap_err();
        node.heal();
        node.csi = open(&node.root, "boot");
        node.register().await;
        assert_eq!(node.csi.expand(&volume, 10, Strings::new()).await.unwrap(), repeats);
        assert!(node.csi.expand(&volume, 20, Strings::new()).await.unwrap());
    }
}

#[tokio::test]
async fn replaced_block_device_is_staged_again() {
    let mut node = Node::with_driver().await;
    let block = PodVolume { kind: VolumeKind::Block, ..volume("a", "h") };
    let target = node.csi.directory.target(&block);
    let disk =
        |number| device::Device { file: tempfile::tempfile().unwrap(), sequence: Some(number) };
    // The fake driver makes no device.
    node.mount_under("", &block).await.unwrap_err();
    assert!(node.csi.hold(&target, disk(1)));
    node.csi.set_state(&PublicationId::of(&block), State::Published);
    node.csi.save().await.unwrap();

    node.csi = open(&node.root, "boot");
    node.register().await;
    assert!(!node.csi.hold(&target, disk(2)) && node.csi.hold(&target, disk(1)));
    node.mount_under("", &block).await.unwrap_err();
    assert_eq!(node.calls(), "stage h, publish h, unpublish h, unstage h, stage h, publish h");
    assert!(node.csi.devices.lock().is_empty());
    assert!(node.csi.hold(&target, disk(2)));
}

#[tokio::test]
async fn sub_paths_go_with_their_volume() {
    let node = Node::with_driver().await;
    let parts = sub_path_dir(&node.mount("a", "h").await.unwrap().path).unwrap();
    assert_eq!(parts, node.root.join("kubelet/pods/a/volume-subpaths/pv-h"));
    fs::create_dir_all(parts.join("main/0")).unwrap();
    fs::write(parts.join("main/1"), "").unwrap();
    node.release("a").await.unwrap();
    assert!(!node.root.join("kubelet/pods/a").exists());
}
