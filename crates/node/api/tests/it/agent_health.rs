//! Tests of `/v1/agent/service/:id` that need time to pass. `scripts/agent_services.txt` has the others.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::agent_services::TestAgent;

#[tokio::test(start_paused = true)]
async fn a_hash_blocks_until_the_service_changes() {
    let node = TestAgent::new().await;
    node.put("service/register", r#"{"Name":"web"}"#).await;
    for (path, body, status, seconds) in [
        ("service/register", r#"{"Name":"db"}"#, 200, 10),
        ("service/register", r#"{"Name":"web","Check":{"TTL":"1h"}}"#, 200, 10),
        ("service/register", r#"{"Name":"web","Weights":{"Passing":2}}"#, 200, 3),
        ("service/deregister/web", "", 404, 3),
    ] {
        let service = node.get("service/web").await;
        let hash = service["ContentHash"].as_str().unwrap();
        let (line, began) = (format!("GET service/web?wait=10s&hash={hash}"), Instant::now());
        let change = async {
            sleep(Duration::from_secs(3)).await;
            node.put(path, body).await;
        };
        let ((code, text), ()) = tokio::join!(node.request(&line, ""), change);
        assert_eq!((code, began.elapsed().as_secs()), (status, seconds), "{path} {body}");
        assert_eq!(text.contains(hash), seconds == 10, "{text}");
    }
}
