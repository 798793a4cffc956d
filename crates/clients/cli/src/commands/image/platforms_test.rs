use std::collections::HashMap;

use quorate_objects::pushed_image::Config;

use super::*;

fn image(architecture: &str) -> Archive {
    let config = json!({"architecture": architecture, "os": "linux", "rootfs": {}}).to_string();
    Archive { config: config.into(), architecture: architecture.into(), layers: HashMap::new() }
}

fn linked(images: &[&str], nodes: &[&str]) -> (Archive, Vec<Archive>) {
    let wanted = nodes.iter().copied().map(str::to_owned).collect();
    link(images.iter().copied().map(image).collect(), wanted).unwrap()
}

#[test]
fn one_digest_pins_all_architectures() {
    let (main, variants) = linked(&["arm64", "s390x", "amd64", "arm64"], &ARCHITECTURES);
    let named = Config::parse(&main.config).unwrap().variants;
    assert_eq!((named, variants.len()), (BTreeSet::from([image("arm64").digest()]), 1));
    assert_eq!(main.digest(), linked(&ARCHITECTURES, &ARCHITECTURES).0.digest());
}

#[test]
fn single_architecture_keeps_its_digest() {
    for (main, variants) in [linked(&ARCHITECTURES, &["arm64"]), linked(&["arm64"], &[])] {
        assert_eq!((main.digest(), variants.len()), (image("arm64").digest(), 0));
    }
}
