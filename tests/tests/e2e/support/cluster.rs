//! Commands and waits on a [`TestCluster`] that only tests need.

use std::process::Stdio;

use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use quorate_testkit::TestCluster;
use quorate_testkit::process::has;
use serde_json::Value;
use tokio::process::{Child, Command};

use super::manifests;

pub trait ClusterExt {
    /// Runs a `quorate` command that must succeed, and returns its standard output.
    async fn ok(&self, args: &[&str]) -> Result<String>;
    /// The same with `-o json`.
    async fn json(&self, args: &[&str]) -> Result<Value>;
    /// Starts a `quorate` command whose standard output is a pipe. Dropping it kills it.
    fn spawn(&self, args: &[&str], stdin: Stdio) -> Result<Child>;
    /// Runs a script in a pod.
    async fn sh(&self, pod: &str, script: &str) -> Result<String>;
    /// Runs a script on a node's host.
    async fn on_host(&self, node: &str, script: &str) -> Result<String>;
    /// The value at a JSONPath, such as `.status.phase`.
    async fn field(&self, object: &str, path: &str) -> Result<String>;
    async fn wait_field(&self, object: &str, path: &str, wanted: &str) -> Result<()>;
    /// Waits until a `quorate` command succeeds and prints all of `parts`.
    async fn wait_prints(&self, args: &[&str], parts: &[&str]) -> Result<()>;
    /// Applies a [`manifests::pod`], and returns it once it is ready.
    async fn start_pod(&self, name: &str, app: &str, spec: Value) -> Result<Pod>;
    /// Kills the leader, and waits for the next one.
    async fn fail_over(&self) -> Result<()>;
    /// Kills a process, and starts it with further flags.
    async fn restart_with(&self, name: &str, flags: &[&str]) -> Result<()>;
    fn log(&self, name: &str) -> Result<String>;
}

impl ClusterExt for TestCluster {
    async fn ok(&self, args: &[&str]) -> Result<String> {
        self.quorate(args).await?.ok()
    }

    async fn json(&self, args: &[&str]) -> Result<Value> {
        self.quorate(&[args, &["-o", "json"]].concat()).await?.json()
    }

    fn spawn(&self, args: &[&str], stdin: Stdio) -> Result<Child> {
        let mut command = Command::new(self.binary());
        command.arg("--cluster").arg(self.dir()).args(args);
        Ok(command.stdin(stdin).stdout(Stdio::piped()).kill_on_drop(true).spawn()?)
    }

    async fn sh(&self, pod: &str, script: &str) -> Result<String> {
        self.ok(&["exec", pod, "--", "sh", "-c", script]).await
    }

    async fn on_host(&self, node: &str, script: &str) -> Result<String> {
        self.host(node)?.run("sh", &["-c", script], &[], None).await?.ok()
    }

    async fn field(&self, object: &str, path: &str) -> Result<String> {
        let path = format!("jsonpath={{{path}}}");
        Ok(self.ok(&["get", object, "-o", &path]).await?.trim().to_owned())
    }

    async fn wait_field(&self, object: &str, path: &str, wanted: &str) -> Result<()> {
        let check = async || {
            let now = self.field(object, path).await?;
            ensure!(now == wanted, "{now}");
            Ok(())
        };
        self.wait(&format!("{object} {path} is {wanted}"), check).await
    }

    async fn wait_prints(&self, args: &[&str], parts: &[&str]) -> Result<()> {
        let what = format!("`quorate {}` prints {parts:?}", args.join(" "));
        self.wait(&what, async || has(&self.ok(args).await?, parts)).await
    }

    async fn start_pod(&self, name: &str, app: &str, spec: Value) -> Result<Pod> {
        self.apply(&manifests::pod(name, app, spec)).await?;
        Ok(self.wait_pods_ready(&format!("pod={name}"), 1).await?.remove(0))
    }

    async fn fail_over(&self) -> Result<()> {
        let leader = self.leader().await?;
        self.kill(&leader).await?;
        self.wait_leader(&leader).await.map(drop)
    }

    async fn restart_with(&self, name: &str, flags: &[&str]) -> Result<()> {
        let command = self.command_of(name)?;
        self.kill(name).await?;
        self.remember_command(
            name,
            command.iter().map(String::as_str).chain(flags.iter().copied()),
        );
        self.start_again(name)
    }

    fn log(&self, name: &str) -> Result<String> {
        Ok(std::fs::read_to_string(self.dir().join(name).join("log"))?)
    }
}
