use super::*;

const CHANGED: i64 = 100;
const DEPLOYED: i64 = 980;
const NOW: i64 = 1000;

fn minute(number: i64) -> Timestamp {
    Timestamp::from_second(number * 60).unwrap()
}

fn image(source: Option<&str>, built: i64) -> LocalImage {
    LocalImage {
        id: "sha256:mine".to_owned(),
        architecture: "amd64".to_owned(),
        source: source.map(str::to_owned),
        created: minute(built),
        arrived: minute(built),
        ..LocalImage::default()
    }
}

fn deployed(id: &str, source: &str, since: i64) -> DeployedImage {
    let record =
        Record { source: Some(source.to_owned()), since: minute(since), ..Record::default() };
    let pin = ImagePin::Digest(format!("app@sha256:{id}"));
    DeployedImage { pin, record: Some(record), is_pulled: false }
}

/// In a checkout of Tuesday's source.
fn choose(local: Option<&LocalImage>, deployed: Option<&DeployedImage>) -> Choice {
    let source =
        Source { digest: "tuesday".to_owned(), changed: minute(CHANGED), bases: Vec::new() };
    let architectures = &["amd64".to_owned()];
    Candidates { local, deployed, can_keep: true, architectures, now: minute(NOW) }.choose(&source)
}

#[test]
fn unchanged_source_keeps_the_deployed_image_on_any_workstation() {
    let theirs = deployed("theirs", "tuesday", DEPLOYED);
    assert_eq!(choose(None, Some(&theirs)), Choice::Deployed);
    for local in [
        image(Some("monday"), NOW),
        image(Some("tuesday"), DEPLOYED - 1),
        image(None, DEPLOYED - 1),
        LocalImage { is_from_compose: true, ..image(None, NOW) },
    ] {
        assert_eq!(choose(Some(&local), Some(&theirs)), Choice::Deployed, "{local:?}");
    }
}

#[test]
fn an_outdated_image_is_rebuilt() {
    let arm = LocalImage { architecture: "arm64".to_owned(), ..image(Some("tuesday"), NOW) };
    for (local, why) in [
        (image(Some("monday"), NOW), Outdated::Changed),
        (image(None, CHANGED - 1), Outdated::Changed),
        (image(None, CHANGED + 1), Outdated::Unknown),
        (LocalImage { is_from_compose: true, ..image(None, NOW) }, Outdated::DockerCompose),
        (arm, Outdated::Architecture),
    ] {
        for deployed in [None, Some(&deployed("mine", "monday", DEPLOYED))] {
            assert_eq!(choose(Some(&local), deployed), Choice::Build(why), "{local:?}");
        }
    }
}

#[test]
fn an_image_that_was_just_built_or_pulled_is_used() {
    let cached = LocalImage { arrived: minute(NOW), ..image(None, 0) };
    let pulled = LocalImage { fetched: Some(minute(NOW)), is_from_compose: true, ..cached.clone() };
    for local in [image(Some("tuesday"), NOW), cached, pulled] {
        // The second was deployed from a machine whose clock is ahead.
        for since in [DEPLOYED, NOW * 2] {
            let theirs = deployed("theirs", "tuesday", since);
            assert_eq!(choose(Some(&local), Some(&theirs)), Choice::Local, "{local:?}");
        }
    }
    let pulled = DeployedImage { is_pulled: true, record: None, ..deployed("theirs", "", 0) };
    assert_eq!(choose(None, Some(&pulled)), Choice::Deployed);
}

#[test]
fn an_image_without_a_record_is_adopted_unless_its_source_is_newer() {
    let earlier = DeployedImage { record: None, ..deployed("mine", "", 0) };
    let built = |time| choose(Some(&image(None, time)), Some(&earlier));
    assert_eq!(built(CHANGED + 1), Choice::Local);
    assert_eq!(built(CHANGED - 1), Choice::Build(Outdated::Changed));
}

#[test]
fn a_record_holds_for_one_image() {
    let DeployedImage { pin, record, .. } = deployed("mine", "tuesday", DEPLOYED);
    let text = record.as_ref().unwrap().encode(&pin);
    assert_eq!(Record::decode(&text, &pin), record);
    assert_eq!(Record::decode(&text, &ImagePin::Id("sha256:other".to_owned())), None);
    assert_eq!(Record::decode("[]", &pin), None);
}

#[test]
fn mixed_nodes_need_every_architecture() {
    let source = Source { digest: "tuesday".to_owned(), ..Source::default() };
    let architectures = &["amd64".to_owned(), "arm64".to_owned()];
    let mut running = deployed("mine", "tuesday", DEPLOYED);
    running.record.as_mut().unwrap().architectures = vec!["amd64".to_owned()];
    let one = image(Some("tuesday"), NOW);
    let both = LocalImage { variants: vec!["arm64".to_owned()], ..one.clone() };
    for (local, choice) in [(one, Choice::Build(Outdated::Architecture)), (both, Choice::Local)] {
        let (local, deployed, now) = (Some(&local), Some(&running), minute(NOW));
        let candidates = Candidates { local, deployed, can_keep: true, architectures, now };
        assert_eq!(candidates.choose(&source), choice);
    }
}
