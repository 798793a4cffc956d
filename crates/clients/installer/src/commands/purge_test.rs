use std::sync::{Arc, Mutex};

use quorate_cli::context::{Hooks, Purged};

use super::*;
use crate::testing::context_with;

type Asked = Arc<Mutex<Vec<(String, String, bool)>>>;

/// Notes what is to be removed from which Docker Engine.
fn context(asked: &Asked) -> Context {
    let asked = Arc::clone(asked);
    let hooks = Hooks {
        purge: Box::new(move |docker, cluster, volumes| {
            asked.lock().unwrap().push((docker, cluster, volumes));
            Box::pin(async { Ok(Purged::default()) })
        }),
        remove_tree: Box::new(|path| match path.is_dir() {
            true => fs::remove_dir_all(path),
            false => fs::remove_file(path),
        }),
        ..Hooks::for_tests()
    };
    context_with(hooks)
}

async fn purge(dir: &Path, asked: &Asked) -> Result<ExitCode> {
    let docker = Some("unix:///d".to_owned());
    Purge { data_dir: dir.to_owned(), volumes: false, docker }.run(&context(asked)).await
}

#[tokio::test]
async fn a_node_is_free_for_another_cluster() {
    let (dir, asked) = (tempfile::tempdir().unwrap(), Asked::default());
    let dir = dir.path();
    fs::write(dir.join(IDENTITY), r#"{"cluster_id": "old", "node_name": "n1"}"#).unwrap();
    fs::create_dir_all(dir.join("pods/uid")).unwrap();
    fs::write(dir.join("assignments.json"), "").unwrap();
    let agent = lock(dir).unwrap();
    let refused = purge(dir, &asked).await.unwrap_err().to_string();
    assert!(refused.contains("stop it first") && asked.lock().unwrap().is_empty(), "{refused}");
    drop(agent);
    assert_eq!(purge(dir, &asked).await.unwrap(), ExitCode::SUCCESS);
    assert_eq!(*asked.lock().unwrap(), [("unix:///d".to_owned(), "old".to_owned(), false)]);
    assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
}

#[tokio::test]
async fn nothing_but_an_agents_directory_is_emptied() {
    let (dir, asked) = (tempfile::tempdir().unwrap(), Asked::default());
    let dir = dir.path();
    assert!(purge(dir, &asked).await.is_err());
    // A master's.
    let text = r#"{"cluster_id": "c", "member_id": 1, "name": "m1", "instance": 7}"#;
    fs::write(dir.join(IDENTITY), text).unwrap();
    let refused = purge(dir, &asked).await.unwrap_err().to_string();
    assert!(refused.contains("not the data directory of an agent"), "{refused}");
    assert!(dir.join(IDENTITY).exists() && asked.lock().unwrap().is_empty());
}
