//! The `create` command: creates objects from manifests, or a Deployment, Job, CronJob, Namespace,
//! ConfigMap or Secret from flags. Also the flags shared by all commands that write objects.

mod data;
mod secret;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use quorate_client::{Client, WriteOptions};
use serde_json::{Value, json};

use self::data::Data;
use self::secret::Secret;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::json;
use crate::manifests::{self, Input};
use crate::output::{Format, print};
use crate::resource::{self, Target, kind_of, reference};

/// Arguments of `quorate create`.
#[derive(Args, Debug)]
#[command(subcommand_negates_reqs = true)]
pub struct Create {
    #[command(subcommand)]
    what: Option<What>,
    /// Manifest files or directories, or - for standard input
    #[arg(long, short, value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
    /// Process directories recursively
    #[arg(long, short = 'R')]
    recursive: bool,
    #[command(flatten)]
    write: WriteFlags,
}

/// Flags of all verbs that write objects.
#[derive(Args, Clone, Debug, Default)]
pub struct WriteFlags {
    /// Dry run mode: client only prints the object; server validates it without persisting it
    #[arg(long, default_value = "none", default_missing_value = "client", num_args = 0..=1,
          require_equals = true, value_parser = ["none", "client", "server"])]
    pub dry_run: String,
    /// Output format: json, yaml, name, jsonpath=TEMPLATE or custom-columns=SPEC
    #[arg(long, short)]
    pub output: Option<Format>,
}

#[derive(Subcommand, Debug)]
enum What {
    #[command(flatten)]
    Resource(Resource),
    /// Create a secret
    #[command(subcommand)]
    Secret(Secret),
}

#[derive(Subcommand, Debug)]
enum Resource {
    /// Create a deployment
    #[command(visible_alias = "deploy")]
    Deployment {
        name: String,
        /// Container image; repeat for multiple containers
        #[arg(long, required = true)]
        image: Vec<String>,
        /// Number of replicas
        #[arg(long, short, default_value_t = 1)]
        replicas: u32,
        /// Port that the container listens on
        #[arg(long)]
        port: Option<u16>,
        #[command(flatten)]
        write: WriteFlags,
        /// Command to run in the container, after --
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Create a job
    Job {
        name: String,
        /// Container image
        #[arg(long, required_unless_present = "from", conflicts_with = "from")]
        image: Option<String>,
        /// Create the job from the template of this CronJob
        #[arg(long, value_name = "cronjob/NAME")]
        from: Option<String>,
        #[command(flatten)]
        write: WriteFlags,
        /// Command to run in the container, after --
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Create a cron job
    #[command(visible_alias = "cj")]
    Cronjob {
        name: String,
        /// Container image
        #[arg(long)]
        image: String,
        /// Schedule in cron format: minute hour day-of-month month day-of-week
        #[arg(long)]
        schedule: String,
        /// Restart policy of the pod
        #[arg(long, default_value = "OnFailure", value_parser = ["OnFailure", "Never"])]
        restart: String,
        #[command(flatten)]
        write: WriteFlags,
        /// Command to run in the container, after --
        #[arg(last = true)]
        command: Vec<String>,
    },
    /// Create a namespace
    #[command(visible_alias = "ns")]
    Namespace {
        name: String,
        #[command(flatten)]
        write: WriteFlags,
    },
    /// Create a config map
    #[command(visible_alias = "cm")]
    Configmap {
        name: String,
        /// Add a key with a literal value; can be repeated
        #[arg(long, value_name = "KEY=VALUE")]
        from_literal: Vec<String>,
        /// Add a key with the content of a file, or one for each file of a directory; the key
        /// defaults to the file name
        #[arg(long, value_name = "[KEY=]PATH")]
        from_file: Vec<String>,
        #[command(flatten)]
        write: WriteFlags,
    },
}

impl Create {
    pub async fn run(self, context: &Context) -> Result<ExitCode> {
        self.check()?;
        if let Some(What::Secret(secret)) = &self.what {
            return secret.run(context).await.map(|()| ExitCode::SUCCESS);
        }
        if let Some(What::Resource(what)) = self.what {
            let client = context.client()?;
            let (value, write) = what.object(&client, context.namespace()).await?;
            return write.create(&client, value).await.map(|()| ExitCode::SUCCESS);
        }
        let Input::Manifests(found) = manifests::read(&self.filename, self.recursive)? else {
            return Err(CliError::local(
                "create does not read Compose files; use `quorate compose up` or `quorate apply`",
            ));
        };
        let create = async |client: &Client, value: Value| self.write.create(client, value).await;
        found.write_each(context, self.write.is_dry_run(), create).await
    }

    /// clap could check this, but would then reject the global flags before the type too.
    fn check(&self) -> Result<()> {
        if self.what.is_none() {
            Ok(())
        } else if !self.filename.is_empty() || self.recursive {
            Err(CliError::local("--filename and --recursive cannot be used with a resource type"))
        } else if self.write.is_dry_run() || self.write.output.is_some() {
            Err(CliError::local("--dry-run and --output must follow the resource type"))
        } else {
            Ok(())
        }
    }
}

impl WriteFlags {
    pub fn options(&self) -> WriteOptions {
        WriteOptions { dry_run: self.dry_run == "server", ..WriteOptions::default() }
    }

    /// Whether nothing is to be stored.
    pub fn is_dry_run(&self) -> bool {
        matches!(self.dry_run.as_str(), "client" | "server")
    }

    /// Shall nothing be sent?
    pub fn client_only(&self) -> bool {
        self.dry_run == "client"
    }

    /// Creates one object and says so.
    pub async fn create(&self, client: &Client, value: Value) -> Result<()> {
        let value = if self.client_only() {
            value
        } else {
            client.create(&value, &self.options()).await?.value
        };
        self.print_result(&value, "created")
    }

    /// Prints what happened to an object, or the object.
    pub fn print_result(&self, value: &Value, verb: &str) -> Result<()> {
        let name = reference(kind_of(value)?, json::name(value));
        match &self.output {
            None | Some(Format::Wide) => {
                let note = match self.dry_run.as_str() {
                    "client" => " (dry run)",
                    "server" => " (server dry run)",
                    _ => "",
                };
                print::line(&format!("{name} {verb}{note}"))
            }
            Some(Format::Name) => print::line(&name),
            Some(Format::Json) => print::json(value),
            Some(Format::Yaml) => print::yaml(value),
            Some(Format::JsonPath(path)) => print::data(&print::to_path(path, value)?),
            Some(Format::Columns(columns)) => print::line(&columns.row(value).join("   ")),
        }
    }
}

impl Resource {
    async fn object(self, client: &Client, namespace: &str) -> Result<(Value, WriteFlags)> {
        let object = |api_version: &str, kind: &str, name: &str, field: &str, content: Value| {
            let metadata = json!({"name": name, "namespace": namespace});
            json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, field: content})
        };
        Ok(match self {
            Self::Job { name, from: Some(from), write, .. } => {
                let target = [from];
                let [Target { kind, name: Some(from) }] = resource::parse(&target)?[..] else {
                    return Err(CliError::local("from must be cronjob/NAME"));
                };
                if kind.kind != "CronJob" {
                    return Err(CliError::local("from must be an existing cronjob"));
                }
                (job_from(&name, &client.get(kind, namespace, from).await?.value), write)
            }
            Self::Job { name, image, from: None, write, command } => {
                let spec = job_spec(&name, &image.unwrap_or_default(), "Never", &command);
                (object("batch/v1", "Job", &name, "spec", spec), write)
            }
            Self::Cronjob { name, image, schedule, restart, write, command } => {
                let spec = job_spec(&name, &image, &restart, &command);
                let job = json!({"metadata": {"name": name}, "spec": spec});
                let spec = json!({"schedule": schedule, "jobTemplate": job});
                (object("batch/v1", "CronJob", &name, "spec", spec), write)
            }
            Self::Namespace { name, write } => (
                json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}),
                write,
            ),
            Self::Deployment { name, image, replicas, port, write, command } => {
                let of_image = |it: &String| container(&container_name(it), it, port, &command);
                let (labels, containers) =
                    (json!({"app": name}), Value::from_iter(image.iter().map(of_image)));
                let spec = json!({
                    "replicas": replicas,
                    "selector": {"matchLabels": labels},
                    "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}},
                });
                let mut value = object("apps/v1", "Deployment", &name, "spec", spec);
                value["metadata"]["labels"] = labels;
                (value, write)
            }
            Self::Configmap { name, from_literal, from_file, write } => {
                let data = config_data(&from_literal, &from_file)?;
                (object("v1", "ConfigMap", &name, "data", data), write)
            }
        })
    }
}

pub(super) fn container(name: &str, image: &str, port: Option<u16>, command: &[String]) -> Value {
    let mut container = json!({"name": name, "image": image});
    if let Some(port) = port {
        container["ports"] = json!([{"containerPort": port}]);
    }
    if !command.is_empty() {
        container["command"] = json!(command);
    }
    container
}

fn job_spec(name: &str, image: &str, restart: &str, command: &[String]) -> Value {
    let containers = [container(name, image, None, command)];
    json!({"template": {"spec": {"restartPolicy": restart, "containers": containers}}})
}

/// A job that runs now what a cron job runs at its times, and belongs to it.
fn job_from(name: &str, cron_job: &Value) -> Value {
    let template = &cron_job["spec"]["jobTemplate"];
    let metadata = &cron_job["metadata"];
    // Null becomes a map on assignment.
    let mut annotations = template["metadata"]["annotations"].clone();
    annotations["cronjob.kubernetes.io/instantiate"] = json!("manual");
    let owner = json!({"apiVersion": "batch/v1", "kind": "CronJob", "name": metadata["name"],
        "uid": metadata["uid"], "controller": true});
    let mut job = json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": name, "namespace": metadata["namespace"],
            "annotations": annotations, "ownerReferences": [owner]},
        "spec": template["spec"],
    });
    if template["metadata"]["labels"].is_object() {
        job["metadata"]["labels"] = template["metadata"]["labels"].clone();
    }
    job
}

/// `registry:5000/team/web:1.2` gives `web`.
fn container_name(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    let name = last.split(['@', ':']).next().unwrap_or(last);
    name.replace(['_', '.'], "-").to_lowercase()
}

fn config_data(literals: &[String], files: &[String]) -> Result<Value> {
    let mut data = json!({});
    for (key, bytes) in Data::read(literals, files)?.entries {
        let text = String::from_utf8(bytes)
            .map_err(|_| CliError::local(format!("cannot add key {key:?}: it is not UTF-8")))?;
        data[key] = Value::String(text);
    }
    Ok(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_containers() {
        assert_eq!(container_name("registry:5000/team/web_app:1.2"), "web-app");
        assert_eq!(container_name("nginx"), "nginx");
        assert_eq!(container_name("a/b@sha256:00"), "b");
    }

    #[test]
    fn a_job_of_a_cron_job() {
        let spec = json!({"template": {"spec": {"containers": []}}});
        let cron_job = json!({"metadata": {"name": "backup", "namespace": "default", "uid": "u"},
            "spec": {"jobTemplate": {"metadata": {"labels": {"a": "b"}}, "spec": spec}}});
        let job = job_from("now", &cron_job);
        assert_eq!(job["spec"], spec);
        assert_eq!(job["metadata"]["labels"], json!({"a": "b"}));
        assert_eq!(job["metadata"]["ownerReferences"][0]["uid"], "u");
        let manual = &job["metadata"]["annotations"]["cronjob.kubernetes.io/instantiate"];
        assert_eq!(manual, "manual");
    }

    #[test]
    fn data_of_config_maps() {
        let data = config_data(&["a=1".into(), "b=x=y".into()], &[]).unwrap();
        assert_eq!(data, json!({"a": "1", "b": "x=y"}));
        assert!(config_data(&["a".into()], &[]).is_err());
        assert!(config_data(&["a=1".into(), "a=2".into()], &[]).is_err());
    }
}
