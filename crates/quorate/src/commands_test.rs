use std::ffi::OsString;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use quorate_cli::context::Globals;
use quorate_cli::{parse, with_values};
use quorate_workstation::{client_only, help};

use super::*;

#[derive(Parser, Debug)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

fn read<T: Parser>(line: &str) -> Result<T, clap::Error> {
    quorate_cli::read(line.split(' ').map(OsString::from))
}

#[test]
fn the_command_line_is_consistent() {
    Cli::command().debug_assert();
    with_values(Cli::command()).debug_assert();
}

#[test]
fn the_client_knows_what_it_lacks() {
    let (full, client) = (crate::Cli::command(), client_only::Cli::command());
    let names = full.get_subcommands().map(clap::Command::get_name);
    let lacking = sorted(names.filter(|name| client.find_subcommand(name).is_none()));
    assert_eq!(lacking, client_only::SERVER_COMMANDS);
    client.debug_assert();
}

#[test]
fn help_lists_each_visible_command_once() {
    let visible = |root: &clap::Command| {
        let commands = root.get_subcommands().filter(|command| !command.is_hide_set());
        sorted(commands.map(clap::Command::get_name))
    };
    let grouped = sorted(help::GROUPS.iter().flat_map(|(_, names)| names.split(' ')));
    assert_eq!(grouped, visible(&crate::Cli::command()));
    for mut root in [crate::Cli::command(), client_only::Cli::command()] {
        let (expected, text) = (visible(&root), root.render_help().to_string());
        let entries = text.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        assert_eq!(sorted(entries.filter(|it| it.starts_with(char::is_alphabetic))), expected);
        assert!(text.contains("\n\nDeploy commands:\n  compose "), "{text}");
        assert!(text.contains("\n\nOptions:\n      --cluster "), "{text}");
    }
}

fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<String> = names.map(str::to_owned).collect();
    names.sort();
    names
}

#[test]
fn lines_that_people_write() {
    for line in [
        "quorate up --masters 3 --nodes 2 --dir d --port-base 7100 --insecure",
        "quorate down --keep-data",
        "quorate status -o json",
        "quorate init --address 10.0.0.1 --advertise-address 192.0.2.1 --encrypt-traffic",
        "quorate join t --address 10.0.0.2 --mtu 1300 --nodeport-addresses 10.0.0.0/8,192.0.2.0/24",
        "quorate network encrypt --timeout 2m",
        "quorate network status -o json",
        "quorate notify add team --format slack --url-file url.txt --after 2m",
        "quorate acme enable --directory https://ca.test/dir --email a@b.test --accept-terms",
        "quorate addon install traefik --image mirror.test/traefik:v3",
        "quorate init --address 10.0.0.1 --addon traefik",
        "quorate get pods,svc -A -o wide -w -l app=web --show-labels --no-headers",
        "quorate -n x get pod a b -o jsonpath={.metadata.name}",
        "quorate get all --namespace x",
        "quorate create -f a.yaml -f b.yaml",
        "quorate create deployment web --image i --replicas 3 -- sleep 5",
        "quorate create deploy web --image=i",
        "quorate apply -f - --dry-run=server",
        "quorate run web --image i --port 80 --env A=b --restart Never -- x",
        "quorate delete -f a.yaml --wait=false",
        "quorate delete pod a --grace-period=0 --force",
        "quorate scale deploy/web --replicas=5 --current-replicas=3",
        "quorate logs -f deploy/web -c c --tail=10 --since=5m --timestamps -p",
        "quorate logs web container",
        "quorate exec web -n x -it -- ls -n",
        "quorate logs -l app=web",
        "quorate events --for pod/a -w",
        "quorate rollout status deploy/web --timeout 30s",
        "quorate rollout undo deploy web --to-revision=2",
        "quorate label pod a x=y z- --overwrite",
        "quorate wait --for=condition=Ready pod/a --timeout=30s",
        "quorate context list",
        "quorate image remove web",
        "quorate completion bash",
        "quorate version --client",
        "quorate get pods --request-timeout=5s --cluster d",
        "quorate delete pod a --ignore-not-found=true --force=true --now=false",
        "quorate label pod a x=y --overwrite=true",
        "quorate drain n1 --ignore-daemonsets=true --delete-emptydir-data=true --force",
        "quorate get pods -A=true --no-headers=true",
        "quorate exec -it web --quiet=false -- sh -c x --force=maybe",
        "quorate certificates --dir pki --master m1=192.0.2.1,m1.example --master m2=m2 --node m1",
        "quorate purge --data-dir d --volumes",
    ] {
        if let Err(error) = read::<Cli>(line) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn global_flags_work_in_any_position() {
    for line in [
        "get pod a b",
        "create deployment web --image=i",
        "create --filename=a.yaml",
        "rollout undo deploy web",
        "set image deploy/web a=b c=d",
        "label pod a x=y",
        "logs web container",
        "cp a web:b",
        "port-forward web 80 81",
        "top pod a",
        "members list",
        "compose --file=a.yaml logs web db",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        let expected = format!("{:?}", read::<Cli>(&format!("quorate {line}")).unwrap().command);
        for position in 0..=words.len() {
            let (before, after) = words.split_at(position);
            let flags = ["-n", "x", "--cluster", "d", "--request-timeout=3s"];
            let line = [&["quorate"][..], before, &flags, after].concat().join(" ");
            let Cli { globals, command } = read(&line).unwrap_or_else(|e| panic!("{line}: {e}"));
            assert_eq!(format!("{command:?}"), expected, "{line}");
            assert_eq!(globals.namespace.as_deref(), Some("x"), "{line}");
            assert_eq!(globals.cluster, Some("d".into()), "{line}");
            assert_eq!(globals.request_timeout.as_secs(), 3, "{line}");
        }
    }
}

#[test]
fn lines_that_are_wrong() {
    for line in [
        "quorate get",
        "quorate get pods -o xml",
        "quorate create",
        "quorate apply",
        "quorate run web",
        "quorate delete",
        "quorate scale deploy/web",
        "quorate up --masters 0",
        "quorate get pods --request-timeout=soon",
        "quorate wait pod/a",
        "quorate nonsense",
    ] {
        assert!(read::<Cli>(line).is_err(), "{line}");
    }
}

#[test]
fn usage_errors_end_with_1_and_help_with_0() {
    let code = |line: &str| {
        let code = parse::<Cli>(line.split(' ').map(OsString::from)).map(|_| ()).unwrap_err();
        format!("{code:?}")
    };
    assert_eq!(code("quorate nonsense"), format!("{:?}", ExitCode::FAILURE));
    assert_eq!(code("quorate --help"), format!("{:?}", ExitCode::SUCCESS));
}
