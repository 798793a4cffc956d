//! Comparison of routing and content negotiation, with the requests in `routes.txt`.

use anyhow::{Context as _, Result, ensure};

use super::Both;
use super::server::Server;

/// What tells the form of an object, list, table or watch event.
const FIELDS: [&str; 5] =
    ["/kind", "/type", "/object/kind", "/object/apiVersion", "/rows/0/object/apiVersion"];

pub(super) async fn compare(both: &Both) -> Result<()> {
    let requests = std::fs::read_to_string("manifests/differential/routes.txt")?;
    let mut differences = Vec::new();
    for line in requests.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (request, deliberate) = line.split_once(" => ").unzip();
        let request = request.unwrap_or(line);
        let kubernetes = outline(&both.kubernetes, request).await?;
        let quorate = outline(&both.quorate, request).await?;
        let is_expected = match deliberate {
            Some(code) => quorate != kubernetes && quorate.starts_with(code),
            None => quorate == kubernetes,
        };
        if !is_expected {
            differences.push(format!("{line}: Kubernetes {kubernetes}, Quorate {quorate}"));
        }
    }
    ensure!(differences.is_empty(), "routes.txt:\n{}", differences.join("\n"));
    Ok(())
}

/// The status of the response and, if it is a success, its content type and form.
async fn outline(server: &Server, request: &str) -> Result<String> {
    let (method, rest) = request.split_once(' ').context("a request has no path")?;
    let (path, accept) = rest.split_once(' ').unwrap_or((rest, "*/*"));
    let (media, answer) = server.fetch(method, path, accept).await.context(request.to_owned())?;
    if !answer.accepted() {
        return Ok(answer.code.to_string());
    }
    let form = FIELDS.map(|field| answer.body.pointer(field).and_then(|value| value.as_str()));
    // Kubernetes omits it in `/api/v1`.
    let version = answer.body["apiVersion"].as_str().unwrap_or("v1");
    Ok(format!("{} {media} {version} {form:?}", answer.code))
}
