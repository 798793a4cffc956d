//! Setup that the unit tests share.

use std::path::Path;
use std::time::Duration;

use quorate_cli::context::{Context, Globals, Hooks};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::local::layout::ClusterOptions;

pub fn context_with(hooks: Hooks) -> Context {
    let request_timeout = Duration::from_secs(1);
    let globals = Globals { cluster: None, context: None, namespace: None, request_timeout };
    Context::new(globals, hooks, clap::Command::new("quorate"))
}

/// An insecure cluster of three masters and two nodes.
pub fn wanted(port_base: u16) -> ClusterOptions {
    ClusterOptions {
        masters: 3,
        nodes: 2,
        hollow: 0,
        port_base,
        advertise_base: None,
        insecure: true,
        docker: "unix:///d.sock".into(),
        pod_cidr: None,
        service_cidr: None,
        rebalance_max_moves: 0,
    }
}

/// The address of a Docker in `dir` that answers every request with `body`, until the test ends.
pub fn fake_docker(dir: &Path, body: &str) -> String {
    let (path, response) = (dir.join("docker.sock"), format!("HTTP/1.0 200 OK\r\n\r\n{body}"));
    let listener = tokio::net::UnixListener::bind(&path).unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            assert_ne!(stream.read(&mut [0; 256]).await.unwrap(), 0);
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    format!("unix://{}", path.display())
}
