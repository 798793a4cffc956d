use super::*;
use crate::pods::fake::record;

/// A container whose log file, below `root`, contains its id.
fn logging(root: &Path, uid: &str, attempt: u32) -> ContainerInfo {
    let mut record = record(uid, Role::App, "c", attempt);
    let dir = root.join("engine").join(&record.id);
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("json.log"), &record.id).unwrap();
    record.log_path = Some(dir.join("json.log"));
    record
}

fn names(dir: &Path) -> Vec<String> {
    let name = |path: PathBuf| path.file_name().unwrap().to_str().unwrap().to_owned();
    let mut names: Vec<String> = entries(dir).map(name).collect();
    names.sort();
    names
}

#[tokio::test]
async fn links_track_containers_across_agent_restarts() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    let records = [logging(root, "p", 0), logging(root, "p", 1)];
    let pod = &records[0].pod;
    LogLinks::new(root, "a", "n1").sync(pod, &records).await;
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
    assert_eq!(read("pods/default_p_p/c/0.log"), "p-app-c-0");
    assert_eq!(read("containers/p_default_c-p-app-c-1.log"), "p-app-c-1");

    let links = LogLinks::new(root, "a", "n1");
    links.sync(pod, &records[1..]).await;
    assert_eq!(names(&root.join("pods/default_p_p/c")), ["1.log"]);
    assert_eq!(names(&root.join(CONTAINERS)), ["p_default_c-p-app-c-1.log"]);
    links.remove(pod).await;
    assert!(names(&root.join(PODS)).is_empty() && names(&root.join(CONTAINERS)).is_empty());
    assert!(records[1].log_path.as_ref().unwrap().exists());
}

#[tokio::test]
async fn links_of_other_owners_are_untouched() {
    let temp = tempfile::tempdir().unwrap();
    let root = temp.path();
    for (uid, node) in [("mine", "n1"), ("other", "n2")] {
        let records = [logging(root, uid, 0)];
        LogLinks::new(root, "a", node).sync(&records[0].pod, &records).await;
    }
    let kubelet = root.join("pods/default_k_k/c/0.log");
    fs::create_dir_all(kubelet.parent().unwrap()).unwrap();
    symlink(root.join("gone/json.log"), &kubelet).unwrap();
    symlink(&kubelet, root.join("containers/k_default_c-1.log")).unwrap();
    remove_dangling(root);
    assert_eq!(names(&root.join(CONTAINERS)).len(), 3);

    fs::remove_dir_all(root.join("engine")).unwrap();
    let links = LogLinks::new(root, "a", "n1");
    for uid in ["other", "k"] {
        let records = [logging(&root.join("new"), uid, 1)];
        links.sync(&records[0].pod, &records).await;
        links.remove(&records[0].pod).await;
    }
    assert_eq!(names(&root.join(PODS)), ["default_k_k", "default_other_other"]);
    assert_eq!(names(&root.join(CONTAINERS)).len(), 2);

    remove_dangling(root);
    assert_eq!(names(&root.join(PODS)), ["default_k_k"]);
    assert_eq!(names(&root.join(CONTAINERS)), ["k_default_c-1.log"]);
}

#[tokio::test]
async fn long_pod_name_is_truncated() {
    let temp = tempfile::tempdir().unwrap();
    let records = [logging(temp.path(), "p", 0), logging(temp.path(), "p", 1)];
    let pod = PodRef { name: "x".repeat(253), ..records[0].pod.clone() };
    LogLinks::new(temp.path(), "a", "n1").sync(&pod, &records).await;
    let links = names(&temp.path().join(CONTAINERS));
    assert_eq!(links.len(), 2);
    assert!(links[0].len() == NAME_MAX && links[0].ends_with("x_default_c-p-app-c-0.log"));
}
