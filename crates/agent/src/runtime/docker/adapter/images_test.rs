use super::*;

#[test]
fn references_that_would_alter_the_url_are_rejected() {
    for good in ["busybox", "host:5000/a/b_c:1.2-x", "[::1]:5000/a@sha256:00"] {
        assert!(check_reference(good).is_ok(), "{good}");
    }
    for bad in ["", "a b", "a?b", "a#b", "../a", "a//b", "/a", "a%2fb"] {
        assert!(matches!(check_reference(bad), Err(RuntimeError::Failed(_))), "{bad}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_queued_pull_may_be_silent() {
    let pull = async |lines: &[(&str, &str)]| {
        let lines = lines.iter().map(|(id, status)| {
            let (id, status) = (Some((*id).to_owned()), Some((*status).to_owned()));
            Ok::<_, Error>(CreateImageInfo { id, status, ..Default::default() })
        });
        let silence = futures::stream::once(tokio::time::sleep(PULL_IDLE_TIMEOUT * 2));
        let end = silence.map(|()| Ok(CreateImageInfo::default()));
        follow("host", "pull image", futures::stream::iter(lines).chain(end)).await.is_ok()
    };
    assert!(pull(&[("a", "Downloading"), ("b", "Waiting"), ("a", "Pull complete")]).await);
    assert!(!pull(&[("a", "Downloading"), ("b", "Waiting")]).await);
    assert!(!pull(&[("a", "Waiting"), ("a", "Downloading")]).await);
    assert!(!pull(&[]).await);
}
