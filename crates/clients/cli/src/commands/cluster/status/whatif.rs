//! The line `What if:` of `status`: the verdict of `quorate whatif`.

use quorate_client::ClusterFile;
use quorate_client::v1::WhatIfRequest;

use super::client;
use super::report::{Report, WhatIf};

/// `None` without a quorum or the permission, or if it takes too long.
pub async fn verdict(file: &ClusterFile, report: &Report) -> Option<WhatIf> {
    let leader = report.masters.iter().find(|it| report.quorum && it.name == report.leader)?;
    let client = client(&leader.url, &file.credentials().ok()?).ok()?;
    let request = WhatIfRequest { verdict_only: true, ..Default::default() };
    let response = client.what_if(request).await.ok()?;
    Some(WhatIf { verdict: response.verdict, critical: response.critical })
}
