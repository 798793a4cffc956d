use super::*;
use crate::translate::testing::*;
use crate::translate::{Application, ImageVolumes, TranslateOptions};
use crate::{Diagnostics, MemoryFiles};

#[test]
fn services_that_share_data_list_the_same_claims() {
    let file = "services:
  writer: {image: i, volumes: ['./data:/d']}
  nested: {image: i, volumes: ['./data/sub:/d', 'v:/v']}
  reader: {image: i, volumes: ['./data/sub/file:/f:ro']}
  above: {image: i, volumes: ['.:/src:ro']}
  by_volume: {image: i, volumes: ['v:/v']}
  apart: {image: i, volumes: ['/app-data:/d']}
  free: {image: i, volumes: ['./data.conf:/f:ro']}
volumes: {v: {}}";
    let files = MemoryFiles::default().with("/app/data/sub/file", "").with("/app/data.conf", "");
    let app = with_files(file, files);
    let pin = pin_name("app", Path::new("/app/data"));
    for service in ["writer", "nested", "reader", "above", "by_volume"] {
        assert_eq!(app.claims(service), ["app-v", &pin], "{service}");
    }
    assert_eq!(app.find("PersistentVolumeClaim", &pin)["spec"]["storageClassName"], LOCAL_CLASS);
    assert_eq!(app.pod("reader")["volumes"][0]["hostPath"]["type"], "File");
    assert_eq!(app.claims("apart"), [pin_name("app", Path::new("/app-data"))]);
    assert!(app.claims("free").is_empty());
    assert_eq!(app.data.len(), 2);
    assert!(app.data.iter().flat_map(|group| &group.volumes).map(|v| &v.name).eq(["app_v"]));
}

#[test]
fn system_paths_and_global_services_are_not_pinned() {
    for path in ["/var/run/docker.sock", "/etc/localtime", "/", "/dev/bus/usb", "/srv/app.sock"] {
        assert_eq!(web(&format!("volumes: ['{path}:/x']")).data, [], "{path}");
    }
    assert_eq!(web("volumes: ['./data:/x'], deploy: {mode: global}").data, []);
    for path in ["/var/lib/postgresql", "/etc/letsencrypt", "/var/log/app", "/run/media/disk"] {
        assert_eq!(web(&format!("volumes: ['{path}:/x']")).data.len(), 1, "{path}");
    }
    let socket = web("volumes: ['/var/run/docker.sock:/x']");
    assert_eq!(socket.pod("web")["volumes"][0]["hostPath"]["type"], "Socket");
}

fn with_image_volumes(keys: &str) -> Application {
    let volumes = ImageVolumes { image: "app".into(), paths: ["/a".into(), "/b".into()].into() };
    let options =
        TranslateOptions { image_volumes: [("web".into(), volumes)].into(), ..Default::default() };
    try_with(&web_file(keys), MemoryFiles::default(), &options).unwrap()
}

#[test]
fn an_images_volume_is_an_anonymous_volume_unless_something_is_mounted_there() {
    let app = with_image_volumes("tmpfs: /a, deploy: {update_config: {order: start-first}}");
    assert_eq!(app.claims("web"), web("volumes: [/b]").claims("web"));
    assert_eq!(app.of_kind("PersistentVolumeClaim").len(), 1);
    assert_eq!(app.workload("web").object["spec"]["strategy"]["type"], "Recreate");
    app.assert_warns("needs its anonymous volume");
}

#[test]
fn replicas_never_share_an_anonymous_volume() {
    let app = with_image_volumes("volumes: [/a], deploy: {replicas: 2}");
    assert!(app.pod("web")["volumes"][0]["ephemeral"].is_object() && app.data.is_empty());
    app.assert_warns("its own volume at /a");
    app.assert_warns("its own volume at /b");
}

#[test]
fn warnings_about_data_come_first_and_repeated_ones_are_counted() {
    let mounts: String = (0..110).map(|n| format!("'./conf:/{n}:ro,z', ")).collect();
    let file = web_file(&format!("volumes: [{mounts}'./data:/data']"));
    let mut warnings = Diagnostics::default();
    warnings.extend(with_files(&file, MemoryFiles::default().with("/app/conf", "")).warnings);
    let printed = warnings.to_string();
    let lines: Vec<&str> = printed.lines().collect();
    assert_eq!(lines.len(), 3, "{printed}");
    assert!(lines[0].starts_with("warning: [DATA] compose.yaml:2: services.web.volumes[110]"));
    assert!(lines[2].contains("`z` is ignored") && lines[2].ends_with("(and in 109 other places)"));
}
