use super::*;
use crate::testing::fake_docker;

#[test]
fn a_module_is_missing_only_if_the_index_lacks_it() {
    let root = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    let levels = || kernel(root.path()).iter().map(|finding| finding.level).collect::<Vec<_>>();
    write("proc/sys/kernel/osrelease", "6.1.0\n");
    write("sys/module/br_netfilter/refcnt", "0");
    assert_eq!(levels(), [Level::Ok, Level::Skipped, Level::Skipped, Level::Skipped]);
    write("lib/modules/6.1.0/modules.dep", "kernel/net/netfilter/nf_tables.ko.xz:\n");
    write("proc/sys/net/ipv4/ip_forward", "0\n");
    assert_eq!(levels(), [Level::Ok, Level::Ok, Level::Warning, Level::Warning, Level::Warning]);
    assert!(kernel(root.path())[2].remedy.contains("kernel-modules-extra"));
}

#[tokio::test]
async fn a_missing_docker_fails_only_when_it_is_needed_now() {
    let dir = tempfile::tempdir().unwrap();
    let address = format!("unix://{}/docker.sock", dir.path().display());
    assert_eq!(docker(&address, true).await.level, Level::Failure);
    assert_eq!(docker(&address, false).await.level, Level::Warning);
}

#[tokio::test]
async fn docker_from_the_snap_is_refused() {
    for (root_dir, level) in
        [("/var/lib/docker", Level::Ok), ("/var/snap/docker/common/var-lib-docker", Level::Failure)]
    {
        let dir = tempfile::tempdir().unwrap();
        let address = fake_docker(dir.path(), &format!(r#"{{"DockerRootDir": "{root_dir}"}}"#));
        assert_eq!(docker(&address, true).await.level, level);
    }
}
