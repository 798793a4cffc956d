use quorate_cli::context::{Hooks, Purged};

use super::*;
use crate::machine::IDENTITY;
use crate::testing::context_with;

#[tokio::test]
async fn node_is_deleted_only_after_its_unmounts() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(SETTINGS_FILE), "ADDRESS=127.0.0.1\nCLUSTER=c\nNODE=n1\n").unwrap();
    let installed = Installed::load(dir.path(), dir.path(), false).unwrap().unwrap();
    let agent = installed.machine.data_dir(Unit::Agent);
    fs::create_dir(&agent).unwrap();
    fs::write(agent.join(IDENTITY), r#"{"cluster_id": "c", "node_name": "n1"}"#).unwrap();
    let hooks = Hooks {
        purge: Box::new(|_, _, volumes| {
            assert!(!volumes, "no data is deleted while the Node exists");
            Box::pin(async { Ok(Purged::default()) })
        }),
        clean_up_node: Box::new(|_, _| Err(io::Error::other("still mounted"))),
        ..Hooks::for_tests()
    };
    let context = context_with(hooks);
    // The machine has no certificate, so an earlier request would fail with another error.
    let error = Box::pin(delete_node(&context, &installed, &[])).await.unwrap_err();
    assert!(error.to_string().contains("still mounted"), "{error}");
}
