//! The dashboard's static files, embedded in the binary.

macro_rules! embed {
    ($($name:literal,)*) => { &[$(($name, include_str!($name))),*] };
}

/// Each file's path below `/ui/` and its content.
pub(crate) const FILES: &[(&str, &str)] = embed![
    "app.js",
    "components.css",
    "index.html",
    "router.js",
    "style.css",
    "components/charts.js",
    "components/data-card.js",
    "components/dialogs.js",
    "components/events.js",
    "components/findings.js",
    "components/object-table.js",
    "components/widgets.js",
    "compose/labels.js",
    "compose/project.js",
    "compose/projects.js",
    "compose/releases.js",
    "compose/urls.js",
    "console/ansi.js",
    "console/console.css",
    "console/containers.js",
    "console/emulator.js",
    "console/exec.js",
    "console/log_cursor.js",
    "console/log_merge.js",
    "console/log_panel.js",
    "console/log_stream.js",
    "console/log_view.js",
    "console/logs.js",
    "console/screen.js",
    "console/style.js",
    "console/terminal.js",
    "console/terminal_input.js",
    "console/terminal_view.js",
    "console/workload_logs.js",
    "faults/card.js",
    "faults/clues.js",
    "faults/evidence.js",
    "faults/faults.css",
    "faults/group.js",
    "faults/pods.js",
    "faults/sources.js",
    "lib/control-plane.js",
    "lib/dom.js",
    "lib/format.js",
    "lib/health.js",
    "lib/http.js",
    "lib/kinds.js",
    "lib/live.js",
    "lib/manifest.js",
    "lib/route.js",
    "lib/session.js",
    "lib/storage.js",
    "lib/usage.js",
    "lib/verdict.js",
    "views/actions.js",
    "views/editor.js",
    "views/health-history.js",
    "views/history.js",
    "views/list.js",
    "views/object.js",
    "views/overview.js",
    "views/shell.js",
    "views/summary/data.js",
    "views/summary/index.js",
    "views/summary/network.js",
    "views/summary/node.js",
    "views/summary/pod.js",
    "views/summary/workload.js",
    "views/why.js",
];

/// The media type and content of a file.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let path = if path.is_empty() { "index.html" } else { path };
    let (_, content) = FILES.iter().find(|(name, _)| *name == path)?;
    let media_type = match path.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    Some((media_type, content))
}
