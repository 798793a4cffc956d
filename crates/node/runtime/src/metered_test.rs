use quorate_metrics::{Collect as _, Scrape};

use super::*;
use crate::hollow::Hollow;

fn node() -> Metered {
    Metered { inner: Arc::new(Hollow::new(Arc::default())), metrics: Arc::default() }
}

fn scraped(node: &Metered) -> String {
    let mut scrape = Scrape::default();
    node.metrics.write_metrics(&mut scrape);
    scrape.finish()
}

#[tokio::test]
async fn calls_and_errors_are_counted_per_node() {
    let (busy, idle) = (node(), node());
    assert!(busy.list(None).await.is_ok());
    assert!(busy.exec("absent", &ExecSpec::default()).await.is_err());
    let text = scraped(&busy);
    for sample in [
        r#"total{operation_type="list_containers"} 1"#,
        r#"errors_total{operation_type="list_containers"} 0"#,
        r#"duration_seconds_count{operation_type="list_containers"} 1"#,
        r#"errors_total{operation_type="exec"} 1"#,
    ] {
        let line = format!("\nkubelet_runtime_operations_{sample}\n");
        assert!(text.contains(&line), "{line} is not in\n{text}");
    }
    assert!(!scraped(&idle).contains("list_containers"));
}
