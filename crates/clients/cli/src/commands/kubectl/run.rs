//! The `run` command: creates a single pod from an image.

use clap::{Args, ValueEnum};
use serde_json::{Value, json};

use crate::commands::kubectl::create::{WriteFlags, container};
use crate::context::Context;
use crate::error::{CliError, Result};

/// Arguments of `quorate run`.
#[derive(Args, Debug)]
pub struct Run {
    /// Name of the pod
    name: String,
    /// Container image
    #[arg(long)]
    image: String,
    /// Port that the container listens on
    #[arg(long)]
    port: Option<u16>,
    /// Environment variable to set in the container; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// Comma-separated labels for the pod [default: run=NAME]
    #[arg(long, short, value_name = "KEY=VALUE")]
    labels: Option<String>,
    /// Restart policy of the pod
    #[arg(long, default_value = "Always", ignore_case = true)]
    restart: Restart,
    /// Image pull policy
    #[arg(long, value_name = "Always|IfNotPresent|Never")]
    image_pull_policy: Option<String>,
    /// Use the arguments after -- as the container's command instead of its args
    #[arg(long)]
    command: bool,
    #[command(flatten)]
    write: WriteFlags,
    /// Arguments for the container, after --
    #[arg(last = true, value_name = "ARGS")]
    args: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum Restart {
    Always,
    OnFailure,
    Never,
}

impl Run {
    pub async fn run(self, context: &Context) -> Result<()> {
        let pod = self.pod(context.namespace())?;
        self.write.create(&context.client()?, pod).await
    }

    fn pod(&self, namespace: &str) -> Result<Value> {
        let mut container = container(&self.name, &self.image, self.port, &[]);
        if let Some(policy) = &self.image_pull_policy {
            container["imagePullPolicy"] = json!(policy);
        }
        if self.command && self.args.is_empty() {
            return Err(CliError::local("--command needs a command after --"));
        }
        if !self.args.is_empty() {
            container[if self.command { "command" } else { "args" }] = json!(self.args);
        }
        if !self.env.is_empty() {
            let variables = self.env.iter().map(|text| {
                let (name, value) = pair(text, "--env")?;
                Ok(json!({"name": name, "value": value}))
            });
            container["env"] = Value::Array(variables.collect::<Result<_>>()?);
        }
        let mut labels = json!({});
        for text in self.labels.iter().flat_map(|all| all.split(',')) {
            let (key, value) = pair(text, "--labels")?;
            labels[key] = json!(value);
        }
        if self.labels.is_none() {
            labels["run"] = json!(self.name);
        }
        let policy = format!("{:?}", self.restart);
        Ok(json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": self.name, "namespace": namespace, "labels": labels},
            "spec": {"containers": [container], "restartPolicy": policy},
        }))
    }
}

fn pair<'a>(text: &'a str, flag: &str) -> Result<(&'a str, &'a str)> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key, value)),
        _ => Err(CliError::local(format!("{flag}: {text:?} is not KEY=VALUE"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::parse;

    fn pod(line: &str) -> Result<Value> {
        parse::<Run>(line).unwrap().pod("default")
    }

    #[test]
    fn pods() {
        let made = pod("web --image i --port 80 --env A=b=c --restart never -- x -y").unwrap();
        assert_eq!(made["metadata"]["labels"], json!({"run": "web"}));
        assert_eq!(made["spec"]["restartPolicy"], "Never");
        let container = &made["spec"]["containers"][0];
        assert_eq!(container["args"], json!(["x", "-y"]));
        assert_eq!(container["env"], json!([{"name": "A", "value": "b=c"}]));
        assert_eq!(container["ports"], json!([{"containerPort": 80}]));
        let made = pod("web --image i --labels a=b,c=d --command -- sh").unwrap();
        assert_eq!(made["metadata"]["labels"], json!({"a": "b", "c": "d"}));
        assert_eq!(made["spec"]["containers"][0]["command"], json!(["sh"]));
    }

    #[test]
    fn mistakes() {
        assert!(pod("web --image i --env A").is_err());
        assert!(pod("web --image i --labels =b").is_err());
        assert!(pod("web --image i --command").is_err());
    }
}
