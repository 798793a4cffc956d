//! Tests against the `restic` in `PATH`.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use quorate_objects::volume_backup::task::Outcome;
use quorate_objects::volume_backup::{Keep, Lineage, Repository};
use rustix::fs::{XattrFlags, fsetxattr};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

use super::*;

struct Fixture {
    scratch: tempfile::TempDir,
    repository: Repository,
    root: Root,
    plan: Plan,
}

fn new_root(path: &Path) -> Root {
    fs::create_dir(path).unwrap();
    let file = Arc::new(File::open(path).unwrap());
    Root { readable: Arc::clone(&file), writable: file }
}

impl Fixture {
    /// A volume with the empty file `rows`.
    fn new() -> Self {
        // /tmp may be a tmpfs.
        let scratch = tempfile::tempdir_in("/var/tmp").unwrap();
        let repository = Repository {
            root: scratch.path().display().to_string(),
            name: "repository".into(),
            password: "0123456789abcdef".into(),
            environment: BTreeMap::new(),
        };
        let root = new_root(&scratch.path().join("volume"));
        fs::write(root.path().join("rows"), "").unwrap();
        let plan = Plan {
            job: 1,
            owner: "owner".into(),
            time: "2026-01-01T00:00:00Z".parse().unwrap(),
            keep: Keep::default(),
            verify: None,
            lineage: Some(Lineage::starting_at("volume")),
        };
        Self { scratch, repository, root, plan }
    }

    fn restic(&self) -> Restic<'_> {
        Restic::new(&self.repository)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    fn files(&self, folder: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path("repository").join(folder)).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    async fn begin(&self) -> (Draft<'_>, Listing) {
        let all = self.restic().list_or_init().await.unwrap();
        let draft = Draft::begin(self.restic(), &self.root, &self.plan, &all).await;
        (draft.unwrap().unwrap(), all)
    }

    async fn finish(&self, saved: Saved, earlier: &Listing) -> Outcome {
        let mut outcome = Outcome::default();
        self.restic().finish(&self.plan, Some(saved), earlier, &mut outcome).await.unwrap();
        outcome
    }

    async fn back_up(&self) -> Outcome {
        let (draft, all) = self.begin().await;
        self.finish(draft.save().await.unwrap(), &all).await
    }

    async fn restore(&self, wanted: Option<&str>) -> Root {
        let (restic, root) = (self.restic(), new_root(&self.path("restored")));
        let all = restic.list().await.unwrap();
        restic.restore(restic.choose(&all, wanted, None).unwrap(), &root).await.unwrap();
        root
    }

    async fn latest_rows(&self) -> Vec<u8> {
        self.restic().run("dump", &["latest", "/rows"], None, SHORT).await.unwrap()
    }

    async fn check(&self, sizes: bool) -> Outcome {
        let mut outcome = Outcome::default();
        self.restic().check(sizes, &mut outcome).await.unwrap();
        outcome
    }

    fn spawn(&self, program: &str, arguments: &[&str]) -> Child {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(self.path("volume")).kill_on_drop(true);
        command.env("RESTIC_REPOSITORY", self.repository.location());
        command.env("RESTIC_PASSWORD", &self.repository.password);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
    }
}

async fn exchange(child: &mut Child, byte: u8) -> u8 {
    child.stdin.as_mut().unwrap().write_u8(byte).await.unwrap();
    child.stdout.as_mut().unwrap().read_u8().await.unwrap()
}

#[tokio::test]
async fn mmap_writes_are_saved() {
    let it = Fixture::new();
    fs::write(it.path("volume/rows"), "0").unwrap();
    let script = "import mmap, os\nm = mmap.mmap(os.open('rows', os.O_RDWR), 0)\n\
                  while b := os.read(0, 1): m[:1] = b; os.write(1, b)";
    let mut writer = it.spawn("python3", &["-c", script]);
    exchange(&mut writer, b'1').await;
    let (draft, all) = it.begin().await;
    exchange(&mut writer, b'2').await;
    let live = it.finish(draft.save().await.unwrap(), &all).await;
    assert_eq!(live.backups.unwrap()[0].changed, Some(true));

    exchange(&mut writer, b'3').await;
    let (draft, all) = it.begin().await;
    let idle = it.finish(draft.save().await.unwrap(), &all).await.backups.unwrap();
    assert_eq!((idle[0].changed, idle[0].bytes), (Some(false), Some(1)));
    let saved = it.restic().run("dump", &[idle[0].id.as_str(), "/rows"], None, SHORT).await;
    assert_eq!(saved.unwrap(), b"3");

    let (mut draft, all) = it.begin().await;
    exchange(&mut writer, b'4').await;
    draft.prepare().await.unwrap();
    exchange(&mut writer, b'5').await;
    it.finish(draft.save_paused().await.unwrap(), &all).await;
    let restored = it.restore(None).await;
    assert_eq!(fs::read(restored.path().join("rows")).unwrap(), b"5");
}

#[tokio::test]
async fn unfinished_snapshots_do_not_count() {
    let it = Fixture::new();
    it.begin().await.0.save().await.unwrap();
    fs::write(it.path("volume/rows"), "new").unwrap();
    let (draft, all) = it.begin().await;
    let refusal = it.restic().choose(&all, None, None).unwrap_err().to_string();
    assert!(refusal.contains(" has no backup"), "{refusal}");
    assert!(it.restic().choose(&all, Some(all.unfinished[0].id.as_str()), None).is_err());
    let outcome = it.finish(draft.save().await.unwrap(), &all).await;
    assert_eq!(outcome.backups.unwrap()[0].lineage, it.plan.lineage);
    assert_eq!(it.files("snapshots").len(), 1);
    assert_eq!(it.latest_rows().await, b"new");
}

#[tokio::test]
async fn unreadable_backup_is_not_skipped() {
    let it = Fixture::new();
    let damaged = it.back_up().await.backup.unwrap();
    let file = it.files("snapshots").remove(0);
    fs::remove_file(&file).unwrap();
    fs::write(&file, [0_u8; 200]).unwrap();
    let checked = it.check(false).await;
    assert!(checked.backups.is_none() && matches!(checked.verified, Some(Err(_))));

    let next = it.back_up().await;
    assert!(next.verified.unwrap().unwrap_err().contains(&damaged));
    let all = it.restic().list().await.unwrap();
    assert!(all.snapshots[0].number() > 1);
    let refusal = it.restic().choose(&all, None, None).unwrap_err().to_string();
    assert!(refusal.contains(&damaged) && refusal.contains("--backup"), "{refusal}");
    assert!(it.restore(next.backup.as_deref()).await.path().join("rows").exists());
}

#[tokio::test]
async fn root_keeps_acl_and_xattrs() {
    let it = Fixture::new();
    // user::rwx, user:70:rwx, group::---, mask::rwx, other::---
    let acl = "0200000001000700ffffffff020007004600000004000000ffffffff\
               10000700ffffffff20000000ffffffff";
    for name in ["system.posix_acl_access", "user.note"] {
        let value = hex::decode(acl).unwrap();
        fsetxattr(&*it.root.writable, name, &value, XattrFlags::empty()).unwrap();
    }
    // Only root can set this one.
    let mark = hex::decode(acl).unwrap();
    let _ = fsetxattr(&*it.root.writable, "trusted.quorate.volume", &mark, XattrFlags::empty());
    it.back_up().await;
    let tags = it.restore(None).await.tags().unwrap();
    assert!(tags.contains(":770,") && tags.matches(acl).count() == 2, "{tags}");
}

#[tokio::test]
async fn interrupted_init_is_repeated() {
    let it = Fixture::new();
    it.restic().list_or_init().await.unwrap();
    fs::remove_file(it.path("repository/config")).unwrap();
    assert!(it.back_up().await.repository.is_some());
    let keys = it.files("keys");
    assert_eq!(keys.len(), 1);

    fs::remove_file(it.path("repository/config")).unwrap();
    assert!(matches!(it.restic().list_or_init().await, Err(ResticError::NoConfig(_))));
    assert_eq!(it.files("keys"), keys);
}

#[tokio::test]
async fn unlock_signals_no_process() {
    if !nix::unistd::geteuid().is_root() {
        return;
    }
    let it = Fixture::new();
    it.restic().list_or_init().await.unwrap();
    let mut holder = it.spawn("restic", &["backup", "--no-cache", "--stdin"]);
    while !it.files("locks").iter().any(|lock| lock.file_name().unwrap().len() == 64) {
        assert!(holder.try_wait().unwrap().is_none());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(runner::is_locked(&it.restic().run("prune", &[], None, SHORT).await.unwrap_err()));
    // The PID stays taken until it is reaped. If a signal reached it, the lock would stay.
    holder.start_kill().unwrap();
    it.restic().run("prune", &[], None, SHORT).await.unwrap();
    holder.wait().await.unwrap();
}

#[tokio::test]
async fn symlinks_are_never_altered() {
    let (it, target) = (Fixture::new(), Path::new(OsStr::from_bytes(b"\xff")));
    std::os::unix::fs::symlink(target, it.path("volume/link")).unwrap();
    let (draft, all) = it.begin().await;
    let saved = draft.save().await;
    if !matches!(saved, Err(ResticError::RawLinks)) {
        it.finish(saved.unwrap(), &all).await;
        let restored = it.restore(None).await;
        assert_eq!(fs::read_link(restored.path().join("link")).unwrap(), target);
    }
}

#[tokio::test]
async fn series_are_checked_and_pruned() {
    let it = Fixture::new();
    assert_eq!(it.check(true).await.backups, Some(Vec::new()));
    assert!(!it.path("repository").exists());
    it.restic().list_or_init().await.unwrap();
    // One of release 0.3, and one of plain restic.
    for tags in ["number=1,series=old", "manual"] {
        let volume = Some(&*it.root.readable);
        it.restic().run("backup", &["--tag", tags, "."], volume, SHORT).await.unwrap();
    }
    let mut outcome = it.check(true).await;
    assert_eq!((outcome.sizes.len(), outcome.sizes[0].name.as_str()), (1, "series/old"));
    it.restic().prune(&["old".into(), String::new()], &mut outcome).await.unwrap();
    assert_eq!(outcome.backups.unwrap().len(), 1);

    for index in it.files("index") {
        fs::remove_file(index).unwrap();
    }
    assert!(matches!(it.check(false).await.verified, Some(Err(_))));
}
