//! The headers of reads, and blocking queries for data that was never written.

use std::time::Duration;

use api::Config;
use http_server::{Method, Request, Response, Service, ServiceResponse};
use model::ReadResponse;
use rpc::Meta;
use testkit::{FakeCluster, FakeResponse};
use tokio::time::Instant;

use crate::fixtures;

/// Sends a request to an agent whose servers answer with lists of sessions that have these indexes.
async fn get(target: &str, indexes: &[u64], legacy_responses: bool) -> Response {
    let fake = FakeCluster::new();
    for &index in indexes {
        let meta = Meta { index, ..Meta::default() };
        fake.push_response(FakeResponse::Read(ReadResponse::SessionList(Vec::new()), meta));
    }
    let config = Config { legacy_responses, ..Config::default() };
    let service = api::service(fake.cluster(), fixtures::agent(), config);
    let request = Request::new(&Method::GET, target, &[], Vec::new().into()).unwrap();
    match service.call(request) {
        ServiceResponse::Ready(response) => response,
        ServiceResponse::Deferred(response) | ServiceResponse::LongPoll(response) => response.await,
    }
}

fn header(response: &Response, name: &str) -> Option<String> {
    response.header(name).map(ToString::to_string)
}

#[tokio::test]
async fn only_reads_of_the_state_name_their_backend() {
    for (target, is_legacy, expected) in [
        ("/v1/session/list", false, Some("blocking-query")),
        ("/v1/session/list", true, None),
        ("/v1/event/list", false, None),
    ] {
        let response = get(target, &[5], is_legacy).await;
        assert_eq!(header(&response, "X-Consul-Query-Backend").as_deref(), expected, "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_agent_waits_in_place_of_an_older_server() {
    for (query, indexes, index, waits_ms) in [
        ("", &[0][..], "1", 0..1),
        ("?index=1&wait=1m", &[0, 0, 7], "7", 1000..1010),
        ("?index=1&wait=2s", &[0; 9], "1", 2000..2200),
    ] {
        let started = Instant::now();
        let response = get(&format!("/v1/session/list{query}"), indexes, false).await;
        assert_eq!(header(&response, "X-Consul-Index").as_deref(), Some(index), "{query}");
        let waits = Duration::from_millis(waits_ms.start)..Duration::from_millis(waits_ms.end);
        assert!(waits.contains(&started.elapsed()), "{query}: {:?}", started.elapsed());
    }
}
