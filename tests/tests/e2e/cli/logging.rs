//! End-to-end tests of the daemons' logs.

use anyhow::{Result, ensure};
use quorate_testkit::process;
use serde_json::Value;

#[tokio::test]
async fn every_daemon_logs_json_on_request() -> Result<()> {
    // Each is given a command line that makes it log an error and exit.
    let daemons = [
        (
            "master --name a --data-dir d --cluster-id c --initial-masters b=http://b:1,http://b:2",
            "--name",
        ),
        ("agent --name a --masters http://127.0.0.1:1", "--address"),
        ("endpoint --masters http://127.0.0.1:1 --listen 192.0.2.1:7000", "--tls-dir"),
    ];
    for (line, remedy) in daemons {
        let args: Vec<_> = line.split(' ').chain(["--insecure", "--log-format", "json"]).collect();
        let output = process::run(process::binary()?, &args, &[], None).await?;
        let events: Vec<Value> =
            output.stderr.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        let is_the_error = |event: &Value| {
            event["level"] == "ERROR"
                && event["timestamp"].is_string()
                && event["fields"]["message"].as_str().is_some_and(|text| text.contains(remedy))
        };
        ensure!(events.iter().any(is_the_error), "{output}");
    }
    Ok(())
}

#[test]
fn a_log_that_cannot_be_written_causes_no_panic() -> Result<()> {
    let status = std::process::Command::new(process::binary()?)
        .args(["agent", "--name", "a", "--masters", "http://127.0.0.1:1", "--insecure"])
        .args(["--log-format", "json"])
        .stderr(std::fs::OpenOptions::new().write(true).open("/dev/full")?)
        .status()?;
    ensure!(status.code() == Some(1), "{status}");
    Ok(())
}
