use super::*;

#[test]
fn rejects_references_that_alter_the_url() {
    for good in ["busybox", "host:5000/a/b_c:1.2-x", "[::1]:5000/a@sha256:00"] {
        assert!(check_reference(good).is_ok(), "{good}");
    }
    for bad in ["", "a b", "a?b", "a#b", "../a", "a//b", "/a", "a%2fb"] {
        assert!(matches!(check_reference(bad), Err(RuntimeError::Failed(_))), "{bad}");
    }
}

#[tokio::test(start_paused = true)]
async fn idle_pull_times_out_unless_queued() {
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

#[tokio::test(start_paused = true)]
async fn repeated_status_lines_are_not_progress() {
    let pull = async |status: &str, step: i64| {
        let lines = futures::stream::iter(0..20_i64).then(|number| async move {
            tokio::time::sleep(PULL_IDLE_TIMEOUT / 10).await;
            let current = Some(1 + number * step);
            Ok::<_, Error>(CreateImageInfo {
                id: Some("a".to_owned()),
                status: Some(status.to_owned()),
                progress_detail: Some(bollard::models::ProgressDetail { current, total: None }),
                ..Default::default()
            })
        });
        follow("host", "pull image", lines).await.is_ok()
    };
    assert!(pull("Downloading", 1).await);
    assert!(!pull("Downloading", 0).await);
    assert!(pull("Extracting", 0).await);
}

#[test]
fn stored_name_drops_tag_before_digest() {
    assert_eq!(stored_name("host:5000/a:1@sha256:00"), "host:5000/a@sha256:00");
    for name in ["host:5000/a@sha256:00", "host:5000/a:1", "a", "sha256:00"] {
        assert_eq!(stored_name(name), name);
    }
}
