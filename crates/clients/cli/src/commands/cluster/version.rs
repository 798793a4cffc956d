//! The `version` command: prints the versions of the client, the cluster, the masters and the
//! agents.

use clap::Args;
use serde_json::json;

use crate::context::Context;
use crate::error::Result;
use crate::output::{DataFormat, print, table};

/// Arguments of `quorate version`.
#[derive(Args, Debug)]
pub struct Version {
    /// Print only the client version, without contacting the cluster
    #[arg(long)]
    client: bool,
    /// Output format
    #[arg(long, short)]
    output: Option<DataFormat>,
}

impl Version {
    pub async fn run(self, context: &Context) -> Result<()> {
        let own = context.hooks.version;
        let mut value = json!({"clientVersion": own});
        let mut text = format!("Client Version: {own}\n");
        if !self.client {
            let server = context.client()?.status().await?.version;
            let report = super::status::versions(&context.cluster()?).await?;
            report.warn_if_too_old();
            let masters =
                report.masters.iter().map(|master| ("master", &master.name, &master.version));
            let agents = report.nodes.iter().map(|node| ("agent", &node.name, &node.version));
            let mut rows = vec![["COMPONENT", "NAME", "VERSION"].map(str::to_owned).to_vec()];
            let (mut of_masters, mut of_agents) = (Vec::new(), Vec::new());
            for (component, name, version) in masters.chain(agents) {
                let shown = if version.is_empty() { "unknown" } else { version };
                rows.push(vec![component.to_owned(), name.clone(), shown.to_owned()]);
                let list = if component == "master" { &mut of_masters } else { &mut of_agents };
                list.push(json!({"name": name, "version": version}));
            }
            let (cluster, rows) = (report.cluster_version, table::render(&rows));
            text += &format!("Server Version: {server}\nCluster Version: {cluster}\n\n{rows}");
            value = json!({
                "clientVersion": own, "serverVersion": server, "clusterVersion": cluster,
                "masters": of_masters, "agents": of_agents,
            });
        }
        match self.output {
            Some(format) => format.print(&value),
            None => print::text(&text),
        }
    }
}
