use crate::MemoryFiles;
use crate::translate::testing::*;
use crate::translate::{ImagePin, TranslateOptions};

#[test]
fn a_built_image_is_named_after_the_project_and_not_pulled() {
    let text = "services:
  web:
    build: {context: src, dockerfile: Dev, target: dev, args: {A: b c}, no_cache: true, secrets: [key]}
secrets: {key: {file: 'a,b'}}";
    let app = application(text);
    let build = app.workload("web").build.as_ref().unwrap();
    let expected = [
        "build",
        "--tag=app-web",
        "--file=/app/src/Dev",
        "--target=dev",
        "--build-arg=A=b c",
        "--secret=\"id=key\",\"src=/app/a,b\"",
        "--no-cache",
        "--",
        "/app/src",
    ];
    assert_eq!(build.arguments, expected);
    assert_eq!(app.container("web")["image"], build.image);
    assert_eq!(app.container("web")["imagePullPolicy"], "IfNotPresent");
}

#[test]
fn a_pin_changes_the_template() {
    let text = "services: {web: {image: 'a:1', pull_policy: always}}";
    for (pin, image, policy) in [
        (ImagePin::Digest("a:1@sha256:1".into()), "a:1@sha256:1", "IfNotPresent"),
        (ImagePin::Id("sha256:1".into()), "sha256:1", "Never"),
        (ImagePin::Recorded("sha256:1".into()), "a:1", "Always"),
    ] {
        let options = TranslateOptions { pins: [("web".into(), pin)].into(), ..Default::default() };
        let pinned = try_with(text, MemoryFiles::default(), &options).unwrap();
        assert_eq!(pinned.container("web")["image"], image);
        assert_eq!(pinned.container("web")["imagePullPolicy"], policy);
        assert_ne!(pinned.template("web"), application(text).template("web"));
    }
}

#[test]
fn an_inline_dockerfile_is_read_from_standard_input() {
    let app = web("build: {dockerfile_inline: FROM a}, pull_policy: build");
    let build = app.workload("web").build.as_ref().unwrap();
    assert_eq!(build.arguments, ["build", "--tag=app", "--file=-", "--", "/app"]);
    assert_eq!((build.stdin.as_deref(), build.always), (Some("FROM a"), true));
}

#[test]
fn the_pull_policy_is_kept() {
    assert_eq!(web("pull_policy: always").container("web")["imagePullPolicy"], "Always");
    assert_eq!(web("pull_policy: never").container("web")["imagePullPolicy"], "Never");
}
