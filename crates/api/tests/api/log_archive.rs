//! Tests of the search of the nodes' log archives, using fake agents.

use quorate_client::v1::nodes_client::NodesClient;
use quorate_client::v1::output::Data;
use quorate_client::v1::stream_request::Kind;
use quorate_client::{ClientError, Code, v1};
use serde_json::json;

use crate::master::Master;
use crate::nodes::{Stream, assignments, session};
use crate::permissions::{by_ann, grant};

async fn failures(master: &Master, namespace: &str) -> Result<Vec<String>, ClientError> {
    let request = v1::ArchivedLogsRequest { namespace: namespace.into(), ..Default::default() };
    let mut found = Vec::new();
    let note = |it: v1::ArchivedLogsResponse| found.push(format!("{}: {}", it.node, it.error));
    master.client().archived_logs(request, note).await?;
    found.sort();
    Ok(found)
}

#[tokio::test]
async fn nodes_that_cannot_be_searched_are_named() {
    let master = Master::start().await;
    let down = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "down"}});
    master.create(down).await;
    let mut session = session(&master, 1).await;
    assignments(&mut session).await;
    for completes in [true, false] {
        let answer = async {
            let mut stream = Stream::open(&master, &mut session).await;
            let kind = &stream.request.kind;
            assert!(matches!(kind, Some(Kind::LogArchive(query)) if query.namespace_created > 0));
            if completes {
                stream.say(Data::Exit(v1::Exit { code: 0 })).await;
                stream.hear().await;
            }
        };
        let (found, ()) = tokio::join!(Box::pin(failures(&master, "default")), Box::pin(answer));
        let found = found.unwrap().join("\n");
        assert!(found.contains("down: the agent is not connected"), "{found}");
        assert_eq!(found.contains("n1: "), !completes, "{found}");
    }
    assert!(Box::pin(failures(&master, "absent")).await.unwrap_err().is_not_found());
}

#[tokio::test]
async fn a_search_needs_the_permission_to_read_logs() {
    let master = Master::start().await;
    let mut client = NodesClient::connect(master.url()).await.unwrap();
    for (resource, refusal) in [("pods", Some(Code::PermissionDenied)), ("pods/log", None)] {
        grant(&master, "", resource, "get").await;
        let wanted = v1::ArchivedLogsRequest { namespace: "default".into(), ..Default::default() };
        let result = client.archived_logs(by_ann(wanted)).await;
        assert_eq!(result.err().map(|status| status.code()), refusal, "{resource}");
    }
}
