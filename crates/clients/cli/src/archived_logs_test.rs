use super::*;

#[test]
fn options_select_lines() {
    let content = b"2026-01-01T00:00:01Z a\n2026-01-01T00:00:02Z \xff\n2026-01-01T00:00:03Z c d";
    let options = LogOptions { tail_lines: -1, ..LogOptions::default() };
    let mut found = ArchivedLogs { options, ..ArchivedLogs::default() };
    assert_eq!(found.render(content, "| "), b"| a\n| \xff\n| c d\n");
    found.since = "2026-01-01T00:00:02Z".parse().ok();
    assert_eq!(found.render(content, ""), b"\xff\nc d\n");
    (found.options.tail_lines, found.options.timestamps) = (1, true);
    assert_eq!(found.render(content, ""), b"2026-01-01T00:00:03Z c d\n");
    found.options.limit_bytes = 4;
    assert_eq!(found.render(content, ""), b"2026");
}

#[test]
fn a_node_that_was_not_searched_fails_the_command() {
    let mut found = ArchivedLogs::default();
    assert!(found.report_gaps().is_ok());
    found.add(ArchivedLogsResponse { node: "n1".into(), logs: Vec::new(), error: "down".into() });
    assert!(found.report_gaps().is_err());
    assert_eq!(found.gaps(), ["failed to search the logs on n1: down"]);
}

#[test]
fn the_newest_logs_of_all_nodes_are_kept() {
    let mut found = ArchivedLogs::default();
    for ended_millis in [2, 1] {
        let logs = vec![ArchivedLog { ended_millis, ..Default::default() }; MAX_LOGS];
        found.add(ArchivedLogsResponse { logs, ..Default::default() });
    }
    assert_eq!((found.omitted, found.logs[0].1.ended_millis), (MAX_LOGS, 2));
}

#[test]
fn an_empty_result_names_the_filters() {
    let mut request = ArchivedLogsRequest::default();
    assert_eq!(selection(&request), "");
    (request.owner, request.container) = ("Deployment/wbe".into(), "app".into());
    request.since_millis = 1;
    assert_eq!(selection(&request), " for Deployment/wbe, container app in that period");
}

#[test]
fn a_failed_node_is_reported_once() {
    let mut reported = HashSet::new();
    for (node, gaps) in [("n1", 1), ("n1", 0), ("n2", 1)] {
        let mut found = ArchivedLogs::default();
        found.add(ArchivedLogsResponse {
            node: node.into(),
            error: "off".into(),
            logs: Vec::new(),
        });
        found.skip_reported(&mut reported);
        assert_eq!(found.gaps().len(), gaps);
    }
}
