//! Prepared queries that fail over to other datacenters.

use std::time::Duration;

use model::{
    Command, ExecuteOptions, Node, PreparedQuery, QueryExecute, QueryService, QuerySet,
    QuerySource, RecordType, Registration, ResultDetail, Service,
};
use rpc::{ReadOptions, WriteOptions};
use tokio::time::{Instant, sleep};

use crate::federation::{Federation, wan_address};

/// Starts three datacenters: the first has the query, and the others an instance each.
async fn with_query() -> Federation {
    let env = Federation::start(&[1, 1, 1]).await;
    for id in [21, 31] {
        let node = Node { name: "n".into(), address: "10.1.0.1".into(), ..Node::default() };
        let service = Some(Service { id: "web".into(), name: "web".into(), ..Service::default() });
        let command = Command::Register(Box::new(Registration {
            node,
            service,
            checks: Vec::new(),
            ..Default::default()
        }));
        env.cluster(id).write(command, WriteOptions::default()).await.unwrap();
    }
    let datacenters = Some(["dc1", "dc9", "dc3", "dc2"].map(Into::into).to_vec());
    let service = QueryService { service: "web".into(), datacenters, ..QueryService::default() };
    let query = PreparedQuery { name: "q".into(), service, ..PreparedQuery::default() };
    let command = Command::QuerySet(Box::new(QuerySet { query, create: true }));
    env.cluster(11).write(command, WriteOptions::default()).await.unwrap();
    env
}

fn execute(detail: ResultDetail) -> QueryExecute {
    let source = QuerySource { datacenter: "dc1".into(), ..QuerySource::default() };
    let options = ExecuteOptions { datacenter: "dc1".into(), source, limit: 0, detail, seed: 1 };
    QueryExecute { query: "q".into(), options }
}

#[tokio::test(start_paused = true)]
async fn datacenters_that_drop_packets_are_skipped_in_time() {
    let dns = ResultDetail::Endpoints {
        record_type: RecordType::A,
        translate_wan: false,
        reports_miss: false,
    };
    for (detail, millis_max) in [(ResultDetail::Full, 2000), (dns, 900)] {
        let env = with_query().await;
        let request = execute(detail);
        for (cut, answered, failovers) in
            [(None, "dc3", 1), (Some(3), "dc2", 2), (Some(2), "dc1", 2)]
        {
            if let Some(other) = cut {
                env.cut(1, other);
            }
            let started = Instant::now();
            let result = env.client_agent(1).read(request.clone(), ReadOptions::default()).await;
            let found = result.unwrap().response.unwrap();
            assert!(started.elapsed().as_millis() < millis_max, "{:?}", started.elapsed());
            assert_eq!((found.datacenter, found.failovers), (answered.into(), failovers));
            assert_eq!(found.instances.is_empty(), answered == "dc1");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_datacenter_that_failed_only_in_gossip_is_used() {
    let (env, all) = (with_query().await, [11, 21, 31].map(wan_address));
    env.wan_net.cut(&all, &all);
    env.dc(1).wait_until("the others have failed", || env.dc(1).wan[&11].stats().failed == 2).await;
    // The first query starts the probes and doesn't wait for them.
    for answered in ["dc1", "dc3"] {
        let result =
            env.cluster(11).read(execute(ResultDetail::Full), ReadOptions::default()).await;
        assert_eq!(result.unwrap().response.unwrap().datacenter, answered);
        sleep(Duration::from_secs(1)).await;
    }
}
