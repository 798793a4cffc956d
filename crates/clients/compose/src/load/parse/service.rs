//! A service, apart from the sections that have files of their own.

use std::collections::BTreeMap;

use quorate_objects::own::release::WaitFor;

use super::fields::{Fields, boolean, bytes, choice, count, duration, located, string, unique};
use super::{build, deploy, devices, environment, extension, mounts, networking, unsupported};
use crate::load::Result;
use crate::load::syntax::words::{self, Words};
use crate::load::tree::{Tree, Value};
use crate::model::{
    Dependency, HealthTest, Healthcheck, Hook, NamespaceMode, PullPolicy, RestartCondition,
    RestartPolicy, Service,
};

pub fn parse(name: &str, fields: &Fields<'_>) -> Service {
    let volumes_from = fields.list("volumes_from", |tree| mounts::volumes_from(fields, tree));
    let mut service = Service {
        name: name.to_owned(),
        origin: fields.origin(),
        profiles: fields.strings("profiles"),
        image: fields.string("image"),
        build: fields.section("build", build::parse),
        pull_policy: fields.get("pull_policy", |tree| pull_policy(fields, tree)),
        platform: fields.string("platform"),
        entrypoint: fields.get("entrypoint", |tree| command(fields, tree)),
        command: fields.get("command", |tree| command(fields, tree)),
        environment: environment::variables(fields),
        working_dir: fields.string("working_dir"),
        user: fields.string("user"),
        group_add: fields.strings("group_add"),
        stdin_open: fields.flag("stdin_open"),
        tty: fields.flag("tty"),
        init: fields.flag("init"),
        labels: environment::labels(fields),
        annotations: fields.dictionary("annotations"),
        depends_on: dependencies(fields),
        healthcheck: fields.section("healthcheck", healthcheck),
        restart: fields.get("restart", restart),
        stop_signal: fields.string("stop_signal"),
        stop_grace_period: fields.get("stop_grace_period", duration),
        post_start: hooks(fields, "post_start"),
        pre_stop: hooks(fields, "pre_stop"),
        deploy: deploy::parse(fields),
        volumes: mounts::volumes(fields),
        volumes_from: volumes_from.into_iter().flatten().collect(),
        configs: mounts::files(fields, "configs", "/"),
        secrets: mounts::files(fields, "secrets", "/run/secrets/"),
        read_only: fields.flag("read_only"),
        shm_size: fields.get("shm_size", bytes).filter(|size| *size > 0),
        privileged: fields.flag("privileged"),
        cap_add: capabilities(fields, "cap_add"),
        cap_drop: capabilities(fields, "cap_drop"),
        security_opt: unique(fields.list("security_opt", located), |option| option.value.clone()),
        devices: devices::devices(fields),
        gpus: devices::gpus(fields),
        route: extension::parse(fields),
        sysctls: fields.dictionary("sysctls"),
        pid: namespace_mode(fields, "pid"),
        ipc: namespace_mode(fields, "ipc"),
        network_mode: namespace_mode(fields, "network_mode"),
        ..Service::default()
    };
    networking::parse(fields, &mut service);
    fields.unsupported(unsupported::SERVICE);
    if service.image.is_none() && fields.tree.get("build").is_none() {
        let tree = fields.tree.get("image").unwrap_or(fields.tree);
        fields.report_if_used(tree.error("the service has no image", "set `image` or `build`"));
    }
    service
}

fn pull_policy(fields: &Fields<'_>, tree: &Tree) -> Result<PullPolicy> {
    let text = tree.text()?;
    if matches!(text, "daily" | "weekly" | "refresh") || text.starts_with("every_") {
        let message = "images are not pulled on a schedule, only when they are missing";
        fields.warning(&tree.at, message, "use `always` to pull at every start");
        return Ok(PullPolicy::Missing);
    }
    let policies = [
        ("always", PullPolicy::Always),
        ("never", PullPolicy::Never),
        ("missing", PullPolicy::Missing),
        ("if_not_present", PullPolicy::Missing),
        ("build", PullPolicy::Build),
    ];
    choice(tree, &policies)
}

fn command(fields: &Fields<'_>, tree: &Tree) -> Result<Vec<String>> {
    if let Value::List(items) = &tree.value {
        return items.iter().map(string).collect();
    }
    let Words { words, operator } = words::split(tree.text()?).map_err(|problem| {
        let message = format!("cannot split the command into words: {problem}");
        tree.error(message, "correct the quoting, or write the command as a list")
    })?;
    fields.reader.spend(size_of_val(words.as_slice()))?;
    if let Some(operator) = operator {
        fields.warning(
            &tree.at,
            format!("no shell runs the command, so it ends at `{operator}`, as in Docker Compose"),
            "write `sh -c '...'`, or quote the character",
        );
    }
    Ok(words)
}

fn dependencies(fields: &Fields<'_>) -> BTreeMap<String, Dependency> {
    let conditions = [
        ("service_started", WaitFor::Started),
        ("service_healthy", WaitFor::Healthy),
        ("service_completed_successfully", WaitFor::Completed),
    ];
    fields.map("depends_on", |_, tree| {
        fields.nested(tree, |fields| {
            Ok(Dependency {
                condition: fields.choice("condition", &conditions).unwrap_or(WaitFor::Started),
                required: fields.get("required", boolean).unwrap_or(true),
                restart: fields.flag("restart"),
                location: tree.at.clone(),
            })
        })
    })
}

fn healthcheck(fields: &Fields<'_>) -> Healthcheck {
    let time = |key| fields.get(key, duration).filter(|time| !time.is_zero());
    let test = fields.get("test", health_test).unwrap_or_default();
    Healthcheck {
        test: if fields.flag("disable") { HealthTest::Disabled } else { test },
        interval: time("interval"),
        timeout: time("timeout"),
        retries: fields.get("retries", count).filter(|retries| *retries > 0),
        start_period: time("start_period"),
        start_interval: time("start_interval"),
    }
}

fn health_test(tree: &Tree) -> Result<HealthTest> {
    let Value::List(items) = &tree.value else { return string(tree).map(HealthTest::Shell) };
    let words = items.iter().map(string).collect::<Result<Vec<_>>>()?;
    match words.split_first().map(|(kind, rest)| (kind.as_str(), rest)) {
        None => Ok(HealthTest::Inherited),
        Some(("NONE", _)) => Ok(HealthTest::Disabled),
        Some(("CMD" | "CMD-SHELL", [])) => Err(tree.error("the command is missing", "add it")),
        Some(("CMD", command)) => Ok(HealthTest::Exec(command.to_vec())),
        Some(("CMD-SHELL", [script])) => Ok(HealthTest::Shell(script.clone())),
        // Docker passes further items to the shell as its positional parameters.
        Some(("CMD-SHELL", arguments)) => {
            let shell = ["/bin/sh".to_owned(), "-c".to_owned()];
            Ok(HealthTest::Exec([&shell[..], arguments].concat()))
        }
        Some(_) => Err(tree.error(
            "the list does not say how to run the command",
            "start it with `CMD`, `CMD-SHELL` or `NONE`",
        )),
    }
}

fn restart(tree: &Tree) -> Result<RestartPolicy> {
    let (condition, max_attempts) = match tree.canonical()? {
        "no" | "false" | "" => (RestartCondition::None, None),
        "always" | "unless-stopped" => (RestartCondition::Any, None),
        "on-failure" | "on-failure:0" => (RestartCondition::OnFailure, None),
        text => {
            let retries = text.strip_prefix("on-failure:").and_then(|count| count.parse().ok());
            let remedy = "use `no`, `always`, `unless-stopped`, `on-failure` or `on-failure:3`";
            let invalid = || tree.invalid("restart policy", remedy);
            (RestartCondition::OnFailure, Some(retries.ok_or_else(invalid)?))
        }
    };
    Ok(RestartPolicy { condition, max_attempts })
}

fn hooks(fields: &Fields<'_>, key: &'static str) -> Vec<Hook> {
    fields.list(key, |tree| {
        fields.nested(tree, |fields| {
            fields.unsupported(unsupported::HOOK);
            let command = fields.require("command", |tree| command(fields, tree))?;
            if command.is_empty() {
                return Err(tree.error("the command is empty", "give one, or remove the hook"));
            }
            Ok(Hook { value: command, location: tree.at.clone() })
        })
    })
}

fn capabilities(fields: &Fields<'_>, key: &'static str) -> Vec<String> {
    let names = fields.list(key, |tree| {
        let name = tree.text()?.to_ascii_uppercase();
        Ok(name.strip_prefix("CAP_").unwrap_or(&name).to_owned())
    });
    unique(names, String::clone)
}

fn namespace_mode(fields: &Fields<'_>, key: &'static str) -> Option<NamespaceMode> {
    let text = fields.string(key)?;
    Some(match text.strip_prefix("service:") {
        Some(name) => NamespaceMode::Service(name.to_owned()),
        None if text == "host" => NamespaceMode::Host,
        None => NamespaceMode::Other(text),
    })
}
