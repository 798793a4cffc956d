use clap::Parser;

use super::*;

#[derive(Parser, Debug)]
struct Line {
    #[command(flatten)]
    compose: Compose,
}

fn parse(line: &str) -> Result<Compose, clap::Error> {
    Line::try_parse_from(line.split(' ')).map(|line| line.compose)
}

#[test]
fn f_is_a_file_before_the_subcommand_and_follow_after_logs() {
    let compose = parse("compose -f a.yaml -f b.yaml logs -f web").unwrap();
    let text = format!("{compose:?}");
    for part in [r#"file: ["a.yaml", "b.yaml"]"#, "follow: true", r#"services: ["web"]"#] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn project_flags_may_follow_the_subcommand() {
    let project = |line: String| format!("{:?}", parse(&line).unwrap().project());
    let flags = "-p shop --profile b --env-file e --project-directory d";
    for (verb, file) in
        [("up", "-f"), ("down", "-f"), ("ps", "-f"), ("config", "-f"), ("logs -f", "--file")]
    {
        assert_eq!(
            project(format!("compose -f a.yaml --profile a {verb} {file} b.yaml {flags}")),
            project(format!("compose -f a.yaml --profile a -f b.yaml {flags} {verb}"))
        );
    }
}

#[test]
fn contradictory_and_malformed_flags_are_refused() {
    for line in [
        "up --build --no-build",
        "logs --tail some",
        "ps --format xml",
        "config -q --images",
        "up --pull newer",
        "rollback 0",
        "history web",
        "run",
        "run -e =a web",
        "exec --index 0 web sh",
    ] {
        assert!(parse(&format!("compose {line}")).is_err(), "{line}");
    }
}

#[test]
fn a_name_alone_needs_no_file() {
    assert!(parse("compose -p shop down").unwrap().project().is_name_only());
    assert!(!parse("compose -p shop -f a.yaml down").unwrap().project().is_name_only());
    assert!(!parse("compose down").unwrap().project().is_name_only());
}

#[test]
fn log_text_cannot_control_the_terminal() {
    assert_eq!(printable("a\x1b[2Jb\r\n"), "a [2Jb");
}

#[test]
fn flags_after_the_service_belong_to_the_command() {
    let text = format!("{:?}", parse("compose run --rm -it -e A=b web -d -p x --help").unwrap());
    for part in [r#"words: ["web", "-d", "-p", "x", "--help"]"#, "detach: false", "rm: true"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn p_after_run_is_a_port_and_not_a_project() {
    assert!(!parse("compose run -p 80:80 web").unwrap().project().is_name_only());
    assert!(parse("compose -p shop run web").unwrap().project().is_name_only());
}

#[test]
fn hints_repeat_all_that_selects_the_project() {
    let args = parse("compose -p s -f a -f b up --env-file e --profile * --project-directory d")
        .unwrap()
        .project();
    assert_eq!(
        args.command_line(Some("n"), |name| (name == "COMPOSE_FILE").then(|| "x y".to_owned())),
        "COMPOSE_FILE='x y' quorate compose -p s -n n --profile '*' -f a -f b --env-file e --project-directory d"
    );
}
