//! Engine API calls for logs, exec and attach.

use std::pin::Pin;

use bollard::container::{AttachContainerResults, LogOutput};
use bollard::errors::Error;
use bollard::exec::{ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::models::{ExecConfig, ExecInspectResponse};
use bollard::query_parameters::{
    AttachContainerOptionsBuilder, LogsOptions, ResizeContainerTTYOptionsBuilder,
};
use bytes::Bytes;
use futures::stream::{BoxStream, Stream, StreamExt, TryStreamExt};
use tokio::io::AsyncWrite;

use super::{Adapter, CALL_TIMEOUT, explain};
use crate::{Attached, ExecSpec, LogQuery, Output, Process, RuntimeError};

impl Adapter {
    pub fn logs(
        &self,
        id: &str,
        query: &LogQuery,
    ) -> BoxStream<'static, Result<Bytes, RuntimeError>> {
        let options = LogsOptions {
            follow: query.follow,
            stdout: query.without != Some(Output::Stdout),
            stderr: query.without != Some(Output::Stderr),
            since: query.since.map_or(0, |s| i32::try_from(s).unwrap_or(i32::MAX)),
            until: 0,
            timestamps: query.timestamps,
            tail: query.tail.map_or_else(|| "all".to_owned(), |n| n.to_string()),
        };
        let host = self.host.clone();
        let lines = self.docker.logs(id, Some(options)).map_ok(LogOutput::into_bytes);
        lines.map_err(move |e| explain(&host, "read log", e)).boxed()
    }

    pub async fn exec(&self, id: &str, spec: &ExecSpec) -> Result<Attached, RuntimeError> {
        let options = ExecConfig {
            attach_stdin: Some(spec.stdin),
            attach_stdout: Some(spec.stdout),
            attach_stderr: Some(spec.stderr),
            tty: Some(spec.tty),
            cmd: Some(spec.command.clone()),
            ..Default::default()
        };
        let exec = self.call(CALL_TIMEOUT, "exec", self.docker.create_exec(id, options)).await?.id;
        let start = StartExecOptions { detach: false, tty: spec.tty, output_capacity: None };
        let started = self.docker.start_exec(&exec, Some(start));
        match self.call(CALL_TIMEOUT, "exec", started).await? {
            StartExecResults::Attached { output, input } => {
                Ok(self.attached(Process::Exec(exec), input, output))
            }
            StartExecResults::Detached => Err(RuntimeError::Failed("exec was detached".into())),
        }
    }

    pub async fn exec_state(&self, exec: &str) -> Result<ExecInspectResponse, RuntimeError> {
        self.call(CALL_TIMEOUT, "inspect exec", self.docker.inspect_exec(exec)).await
    }

    /// Attaches to a container's main process.
    pub async fn attach(&self, id: &str, stdin: bool) -> Result<Attached, RuntimeError> {
        let options = AttachContainerOptionsBuilder::default()
            .stdin(stdin)
            .stdout(true)
            .stderr(true)
            .stream(true)
            .build();
        let call = self.docker.attach_container(id, Some(options));
        let AttachContainerResults { output, input } =
            self.call(CALL_TIMEOUT, "attach", call).await?;
        Ok(self.attached(Process::Main(id.to_owned()), input, output))
    }

    fn attached(
        &self,
        process: Process,
        input: Pin<Box<dyn AsyncWrite + Send>>,
        output: Pin<Box<dyn Stream<Item = Result<LogOutput, Error>> + Send>>,
    ) -> Attached {
        let host = self.host.clone();
        let output = output.map(move |piece| {
            let piece = piece.map_err(|e| explain(&host, "read output", e))?;
            let from = match &piece {
                LogOutput::StdErr { .. } => Output::Stderr,
                _ => Output::Stdout,
            };
            Ok((from, piece.into_bytes()))
        });
        Attached { process, input, output: output.boxed() }
    }

    /// Resizes a process's TTY.
    pub async fn resize(
        &self,
        process: &Process,
        columns: u16,
        rows: u16,
    ) -> Result<(), RuntimeError> {
        match process {
            Process::Exec(id) => {
                let options = ResizeExecOptions { height: rows, width: columns };
                self.call(CALL_TIMEOUT, "resize", self.docker.resize_exec(id, options)).await
            }
            Process::Main(id) => {
                let options = ResizeContainerTTYOptionsBuilder::default()
                    .h(i32::from(rows))
                    .w(i32::from(columns))
                    .build();
                self.call(CALL_TIMEOUT, "resize", self.docker.resize_container_tty(id, options))
                    .await
            }
        }
    }
}
