use std::collections::BTreeSet;

use serde_json::json;

use super::*;

fn digest(byte: u8) -> Digest {
    Digest::from_hash(&[byte; 32])
}

fn catalog(pushes: &[(&str, u8)]) -> Catalog {
    let mut catalog = Catalog { namespace: "shop".into(), scope: "u1".into(), images: Vec::new() };
    for (name, byte) in pushes {
        catalog.insert(Image {
            digest: digest(*byte),
            name: (*name).to_owned(),
            tags: BTreeSet::new(),
            bytes: 1,
            architecture: "amd64".into(),
            pushed: 0,
            variants: BTreeSet::new(),
            nodes: BTreeSet::from(["n1".to_owned()]),
        });
    }
    catalog
}

fn resolved(catalog: &Catalog, reference: &str) -> Option<Digest> {
    catalog.resolve(reference).map(|image| image.digest.clone())
}

#[test]
fn moved_tag_keeps_earlier_digest() {
    let catalog = catalog(&[("web:latest", 1), ("web:latest", 2)]);
    assert_eq!(resolved(&catalog, "docker.io/library/web"), Some(digest(2)));
    assert_eq!(resolved(&catalog, &format!("web:latest@{}", digest(1))), Some(digest(1)));
    assert_eq!(resolved(&catalog, &format!("web:latest@{}", digest(3))), None);
    assert_eq!(resolved(&catalog, "web:1"), None);
    assert_eq!(catalog.entries(), 2);
}

#[test]
fn removing_tag_spares_images_with_other_tags() {
    let mut catalog = catalog(&[("web:1", 1), ("api:1", 2), ("web:1", 2), ("db:1", 3)]);
    assert!(catalog.remove("web:1"));
    let left: Vec<_> = catalog.images.iter().map(|image| image.digest.clone()).collect();
    assert_eq!(left, [digest(2), digest(3)]);
    assert!(!catalog.remove("web:1"));
    assert!(catalog.remove(&format!("db@{}", digest(3))));
    assert_eq!(catalog.entries(), 1);
}

#[test]
fn catalog_survives_its_config_map() {
    let catalog = catalog(&[("web:1", 1)]);
    let stored = serde_json::from_value(catalog.to_config_map()).unwrap();
    assert_eq!(Catalog::from_config_map(&stored).unwrap(), catalog);
    assert!(Catalog::from_config_map(&Default::default()).is_err());
}

#[test]
fn blob_names_are_plain_file_names() {
    for blob in [Blob::Config(digest(0xab)), Blob::Layer(digest(1))] {
        assert_eq!(blob.to_string().parse::<Blob>().unwrap(), blob);
    }
    let hex = "a".repeat(64);
    for bad in [format!("../{hex}.gz"), format!("{hex}.gz/x"), hex, "a.gz".into()] {
        assert!(bad.parse::<Blob>().is_err(), "{bad}");
    }
}

#[test]
fn finds_digests_in_text() {
    let text = format!("\"web@{}\" sha256:é {} sha256:", digest(1), digest(2));
    assert_eq!(Digest::all_in(&text).collect::<Vec<_>>(), [digest(1), digest(2)]);
}

#[test]
fn config_limits_layers() {
    let parse = |layers: Vec<Digest>| {
        let config =
            json!({"architecture": "amd64", "os": "linux", "rootfs": {"diff_ids": layers}});
        Config::parse(config.to_string().as_bytes())
    };
    let config = parse(vec![digest(1); MAX_LAYERS]).unwrap();
    assert_eq!(config.blobs(&digest(2)).len(), 2);
    assert!(matches!(parse(vec![digest(1); MAX_LAYERS + 1]), Err(ContentError::Layers(_))));
}

#[test]
fn variant_stays_with_its_image() {
    let mut catalog = catalog(&[("web:1", 1)]);
    let template = Image { tags: BTreeSet::new(), ..catalog.images[0].clone() };
    catalog.insert_untagged(Image { digest: digest(2), ..template.clone() });
    assert_eq!(resolved(&catalog, "web:1"), Some(digest(1)));
    let both = Image { digest: digest(3), variants: BTreeSet::from([digest(2)]), ..template };
    catalog.insert(both.clone());
    catalog.insert(Image { name: "web:2".into(), ..both });
    assert!(catalog.remove("web:1"));
    let left: Vec<_> = catalog.resolve_all("web:2").iter().map(|it| it.digest.clone()).collect();
    assert_eq!(left, [digest(3), digest(2)]);
    assert!(catalog.remove("web:2"));
    assert!(catalog.variants().is_empty());
}

#[test]
fn config_names_variants() {
    let mut config = json!({"architecture": "amd64", "os": "linux", "rootfs": {}});
    config[VARIANTS_KEY] = json!([digest(1)]);
    assert!(Config::parse(config.to_string().as_bytes()).unwrap().variants.contains(&digest(1)));
}
