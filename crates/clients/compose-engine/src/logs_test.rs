use super::*;

fn lines(timestamps: bool) -> Lines {
    Lines { prefix: "web | ".into(), timestamps, ..Lines::default() }
}

#[test]
fn lines_are_prefixed_across_chunks() {
    let mut lines = lines(false);
    assert_eq!(lines.push(b"2026-01-01T00:00:01Z a b\n2026-01-01T00:0"), b"web | a b\n");
    assert_eq!(lines.push(b"0:02Z \xff\n2026-01-01T00:00:03Z end"), b"web | \xff\n");
    assert_eq!(lines.finish(), b"web | end\n");
    assert_eq!(lines.finish(), b"");
}

#[test]
fn timestamps_are_kept_on_request() {
    assert_eq!(lines(true).push(b"2026-01-01T00:00:01Z a\n"), b"web | 2026-01-01T00:00:01Z a\n");
}

#[test]
fn a_resumed_stream_repeats_and_loses_nothing() {
    let mut lines = lines(false);
    let first = b"2026-01-01T00:00:01.1Z a\n2026-01-01T00:00:01.1Z b\n";
    assert_eq!(lines.push(first), b"web | a\nweb | b\n");
    assert_eq!(lines.push(b"2026-01-01T00:00:01.2Z cut sh"), b"");
    assert_eq!(lines.resume(), "2026-01-01T00:00:01.1Z".parse().ok());
    assert_eq!(lines.push(first), b"");
    assert_eq!(lines.push(b"2026-01-01T00:00:01.2Z cut short\n"), b"web | cut short\n");
}

#[test]
fn an_endless_line_is_not_buffered() {
    let mut lines = lines(false);
    assert!(lines.push(&vec![b'x'; MAX_LINE_BYTES]).len() > MAX_LINE_BYTES);
    assert!(lines.partial.is_empty());
}

#[test]
fn a_container_from_the_archive_is_not_read_from_its_pod_too() {
    let pod = |id: &str| {
        let status = serde_json::json!({"containerID": id, "state": {"terminated": {}}});
        let body = serde_json::json!({"status": {"containerStatuses": [status]}});
        crate::testing::of_web("Pod", "web-a", None, body)
    };
    let printed = Printed { archived: ["a1".to_owned()].into(), ..Printed::default() };
    assert!(!printed.needs(&pod("docker://a1")));
    assert!(printed.needs(&pod("docker://b2")));
}
