//! Criteria travel to the servers. They change the rows of a response, but neither its index nor its flag.

use std::sync::Arc;
use std::time::Duration;

use model::{CatalogNodes, Check, Command, Criteria, HealthState, Node, Registration};
use rpc::{Cluster, ReadOptions, WriteOptions};

use crate::filtered::start;

async fn register(cluster: &Cluster, name: &str, status: &str) {
    let meta = [("rack".into(), name.into())].into();
    let node = Node { name: name.into(), address: "10.1.0.1".into(), meta, ..Node::default() };
    let checks = vec![Check { check_id: "disk".into(), status: status.into(), ..Check::default() }];
    let command = Command::Register(Box::new(Registration { node, checks, ..Default::default() }));
    cluster
        .write(command, WriteOptions { token: "root".into(), ..WriteOptions::default() })
        .await
        .unwrap();
}

fn options(token: &str, criteria: Option<Criteria>) -> ReadOptions {
    ReadOptions { token: token.into(), criteria: criteria.map(Arc::new), ..ReadOptions::default() }
}

fn filter(expression: &str) -> Criteria {
    Criteria { expression: expression.into(), ..Criteria::default() }
}

#[tokio::test(start_paused = true)]
async fn only_the_selected_rows_arrive() {
    let env = start(&[1]).await;
    let agent = env.client_agent(1);
    register(&agent, "a", "passing").await;
    register(&agent, "b", "warning").await;
    let rack = Criteria { node_meta: [("rack".into(), "a".into())].into(), ..Criteria::default() };
    let none = Criteria { node_meta: [("rack".into(), "c".into())].into(), ..Criteria::default() };
    for (token, visible) in [("", 0), ("app", 1), ("root", 1)] {
        let all = agent.read(CatalogNodes, options(token, None)).await.unwrap();
        for (criteria, count) in [
            (rack.clone(), visible),
            (none.clone(), 0),
            (filter(r#"Node matches "^b$""#), visible),
            // The caller reports an invalid expression.
            (filter("Color == red"), all.response.len()),
        ] {
            let found = agent.read(CatalogNodes, options(token, Some(criteria))).await.unwrap();
            assert_eq!((found.response.len(), found.meta), (count, all.meta), "{token:?}");
        }
        let any = || HealthState { state: "any".into() };
        let all = agent.read(any(), options(token, None)).await.unwrap();
        let found =
            agent.read(any(), options(token, Some(filter("Status == warning")))).await.unwrap();
        assert_eq!((found.response.len(), found.meta), (visible, all.meta), "{token:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_blocking_filter_follows_its_own_checks() {
    let env = start(&[1]).await;
    let (agent, any) = (env.client_agent(1), || HealthState { state: "any".into() });
    // The agent subscribes, and the server blocks on its own state.
    for cluster in [env.client_agent(1), env.cluster(11)] {
        for (status, expected) in [("warning", [1, 0]), ("critical", [0, 1]), ("passing", [0, 0])] {
            let index = cluster.read(any(), options("app", None)).await.unwrap().meta.index;
            let watch = async |expression: &str| {
                let wait = Duration::from_secs(60);
                let options =
                    ReadOptions { index, wait, ..options("app", Some(filter(expression))) };
                let listed = cluster.read_list(any(), options, None).await.unwrap();
                listed.into_own::<HealthState>().await.unwrap().response.len()
            };
            let write = async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                register(&agent, "a", status).await;
            };
            let (warning, critical, ()) =
                tokio::join!(watch("Status == warning"), watch("Status == critical"), write);
            assert_eq!([warning, critical], expected, "{status}");
        }
    }
}
