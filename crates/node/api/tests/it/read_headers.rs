//! The headers of reads.

use api::Config;
use http_server::{Method, Request, Response, Service, ServiceResponse};
use model::ReadResponse;
use rpc::Meta;
use testkit::{FakeCluster, FakeResponse};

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

#[tokio::test]
async fn data_that_was_never_written_has_index_1() {
    let response = get("/v1/session/list", &[0], false).await;
    assert_eq!(header(&response, "X-Consul-Index").as_deref(), Some("1"));
}
