use super::*;
use crate::testing::{deployed, project};

fn file(mounts: &str) -> String {
    format!("services: {{db: {{image: i, volumes: [{mounts}]}}}}")
}

fn kept(mounts: &str, existing: &[Object]) -> Result<String> {
    let found = redirect(&mut project(&file(mounts)).0, existing)?;
    Ok(Vec::from_iter(found.keys().map(|path| path.display().to_string())).join(" "))
}

fn after_down(mounts: &str) -> Vec<Object> {
    let mut pins = deployed(&file(mounts));
    pins.retain(|one| pinned_path(one).is_some());
    for pin in &mut pins {
        pin.value["spec"]["volumeName"] = "pv".into();
    }
    pins
}

#[test]
fn another_checkout_mounts_the_deployed_directory() {
    let existing = deployed(&file("'/old/d:/d'"));
    let mounts = "'./d:/d', './d/dump:/dump:ro', './conf:/conf:ro', './new:/new'";
    assert_eq!(kept(mounts, &existing).unwrap(), "/old/d /old/d/dump");
    assert_eq!(kept(mounts, &deployed(&file(mounts))).unwrap(), "");
    assert_eq!(kept("'./e:/d'", &existing).unwrap(), "");
    let mut moved = project(&file("'./d:/d'")).0;
    redirect(&mut moved, &existing).unwrap();
    assert_eq!(binds(&moved)[0].path, Path::new("/old/d"));
}

#[test]
fn after_down_only_an_unambiguous_pin_is_followed() {
    let pins = after_down("'/old/d:/d', '/old/a/d:/a'");
    assert_eq!(kept("'./d:/d', './a/d:/a'", &pins).unwrap(), "/old/a/d /old/d");
    assert!(kept("'./d:/d'", &pins).unwrap_err().message().contains("write the right one"));
    assert_eq!(kept("'./d:/d'", &after_down("'./a/d:/a'")).unwrap(), "");
    assert_eq!(kept("'./d:/d', '/srv/d:/a'", &after_down("'/srv/d:/a'")).unwrap(), "");
}
