use quorate_proto::device_plugin::{CdiDevice, Mount};

use super::*;

#[test]
fn cdi_names_need_docker_to_support_them() {
    let annotations = [("cdi.k8s.io/x", "a.com/b=1,a.com/b=0"), ("a.com/hint", "x")];
    let mount = Mount { container_path: "/a".into(), host_path: "/b".into(), read_only: true };
    let answer = ContainerEdits {
        cdi_devices: vec![CdiDevice { name: "a.com/b=0".to_owned() }],
        annotations: annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        mounts: vec![mount.clone(), mount],
        ..ContainerEdits::default()
    };
    let refused = Edits::default().add("a.com/b", Vec::new(), answer.clone(), false).unwrap_err();
    assert!(refused.to_string().contains("a.com/b=0, but CDI is off"), "{refused}");
    let mut edits = Edits::default();
    edits.add("a.com/b", Vec::new(), answer, true).unwrap();
    assert_eq!(edits.cdi, ["a.com/b=0", "a.com/b=1"]);
    assert_eq!(edits.ignored, ["a.com/hint"]);
    assert_eq!(edits.mounts.values().map(|bind| bind.relabel).collect::<Vec<_>>(), [false]);
}
