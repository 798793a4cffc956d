use super::*;
use crate::translate::testing::*;

#[test]
fn dollars_survive_the_expansion_of_kubernetes() {
    for (text, escaped) in
        [("$A ${B} $", "$A ${B} $"), ("$(date)", "$$(date)"), ("$$", "$$$"), ("$$(a)", "$$$$(a)")]
    {
        assert_eq!(escape(text), escaped);
    }
    let app =
        web("command: [echo, '$$(A)'], environment: {A: '$$$$'}, healthcheck: {test: '$$(A)'}");
    let container = app.container("web");
    assert_eq!(container["args"], json!(["echo", "$$(A)"]));
    assert_eq!(container["env"], json!([{"name": "A", "value": "$$$"}]));
    assert_eq!(container["readinessProbe"]["exec"]["command"][2], "$$(A)");
}

#[test]
fn entrypoint_and_command_keep_dockers_meaning() {
    for (keys, command, args) in [
        ("command: a b", json!(null), json!(["a", "b"])),
        ("entrypoint: [e]", json!(["e"]), json!(null)),
        ("entrypoint: [e], command: [a]", json!(["e"]), json!(["a"])),
        ("entrypoint: [], command: [a, b]", json!(["a", "b"]), json!(null)),
        ("entrypoint: [''], command: [a]", json!(["a"]), json!(null)),
    ] {
        let app = web(keys);
        let container = app.container("web");
        assert_eq!((&container["command"], &container["args"]), (&command, &args), "{keys}");
    }
    assert_refused("entrypoint: []", "nothing to run");
    web("command: []").assert_warns("does not clear");
}

#[test]
fn stop_signals_are_normalised() {
    for signal in ["3", "quit", "SIGQUIT"] {
        assert_eq!(signal_name(signal).as_deref(), Some("SIGQUIT"));
    }
    assert_eq!(signal_name("RTMIN+3").as_deref(), Some("SIGRTMIN+3"));
    assert_eq!(signal_name("0"), None);
    assert_refused("stop_signal: SIGNOPE", "is not a signal");
    let app = web("stop_signal: INT, stop_grace_period: 1500ms");
    assert_eq!(app.container("web")["lifecycle"]["stopSignal"], "SIGINT");
    assert_eq!(app.pod("web")["terminationGracePeriodSeconds"], 2);
}

#[test]
fn several_hooks_are_quoted_for_one_shell() {
    let app =
        web(r#"pre_stop: [{command: [a]}], post_start: [{command: [a, "it's"]}, {command: [b]}]"#);
    let hooks = &app.container("web")["lifecycle"];
    assert_eq!(hooks["preStop"]["exec"]["command"], json!(["a"]));
    assert_eq!(hooks["postStart"]["exec"]["command"][2], r"'a' 'it'\''s' && 'b'");
}
