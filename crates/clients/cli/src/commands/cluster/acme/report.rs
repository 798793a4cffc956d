//! `acme status`.

use std::collections::BTreeSet;

use quorate_client::{Client, Code, Object};
use quorate_objects::acme::{self, Account, CertificateStatus, Settings};
use quorate_objects::k8s_openapi::api::core::v1::ConfigMap;
use quorate_objects::k8s_openapi::api::networking::v1::Ingress;
use quorate_objects::kinds;
use serde::Serialize;

use crate::context::{Context, Selectors};
use crate::error::Result;
use crate::output::{print, table};

/// The schema of `-o json`.
#[derive(Default, Serialize)]
struct Report {
    /// `None` for a user who may not read the settings.
    enabled: Option<bool>,
    directory: String,
    /// The account's URL, once it is registered.
    account: String,
    error: String,
    certificates: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    namespace: String,
    ingress: String,
    hosts: BTreeSet<String>,
    #[serde(flatten)]
    status: CertificateStatus,
}

fn rows(ingresses: &[Object]) -> Vec<Row> {
    let mut rows = Vec::new();
    for ingress in ingresses.iter().filter_map(|object| object.typed::<Ingress>().ok()) {
        let requests = acme::requests(&ingress).unwrap_or_default();
        rows.extend(acme::statuses(&ingress).into_iter().map(|status| Row {
            namespace: ingress.metadata.namespace.clone().unwrap_or_default(),
            ingress: ingress.metadata.name.clone().unwrap_or_default(),
            hosts: requests.get(&status.secret).cloned().unwrap_or_default(),
            status,
        }));
    }
    rows
}

async fn account(client: &Client) -> Result<Report> {
    let mut report = Report::default();
    match Box::pin(client.get_as::<ConfigMap>(acme::NAMESPACE, acme::SETTINGS)).await {
        Ok(map) => {
            report.enabled = Some(true);
            match Settings::of(&map) {
                Ok(settings) => {
                    let account = Account::of(&map);
                    report.error = account.failure(&settings).unwrap_or_default();
                    if account.is_ready(&settings) {
                        report.account = account.url;
                    }
                    report.directory = settings.directory;
                }
                Err(error) => report.error = error,
            }
        }
        Err(error) if error.is_not_found() => report.enabled = Some(false),
        Err(error) if error.code == Code::PermissionDenied => {}
        Err(error) => return Err(error.into()),
    }
    Ok(report)
}

pub async fn show(context: &Context, as_json: bool) -> Result<()> {
    let client = context.client()?;
    let mut report = account(&client).await?;
    let namespace = context.globals.namespace.clone().unwrap_or_default();
    let ingresses = Selectors::default().list(&client, &kinds::INGRESS, &namespace).await?;
    report.certificates = rows(&ingresses);
    if as_json {
        return print::json(&report);
    }
    print::text(&render(&report))
}

fn render(report: &Report) -> String {
    let account = [&report.error, &report.account].into_iter().find(|text| !text.is_empty());
    let heading = match report.enabled {
        Some(true) => format!(
            "Directory: {}\nAccount:   {}\n\n",
            report.directory,
            account.map_or("registering", String::as_str)
        ),
        Some(false) => "ACME is disabled.\n\n".to_owned(),
        None => String::new(),
    };
    if report.certificates.is_empty() {
        return format!("{heading}No Ingress has the annotation {}.\n", acme::ANNOTATION);
    }
    let headings = ["NAMESPACE", "INGRESS", "SECRET", "HOSTS", "STATE", "EXPIRES", "MESSAGE"];
    let rows = report.certificates.iter().map(|Row { namespace, ingress, hosts, status }| {
        let hosts = Vec::from_iter(hosts.iter().map(String::as_str)).join(",");
        let (state, expires) =
            (format!("{:?}", status.state), status.not_after.clone().unwrap_or_default());
        let cells = [namespace, ingress, &status.secret, &hosts, &state, &expires, &status.message];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell.clone() }).to_vec()
    });
    format!("{heading}{}", table::with_headings(&headings, rows))
}
