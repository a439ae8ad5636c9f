//! The headers of reads.

use api::Config;
use http_server::{Method, Request, Response, Service, ServiceResponse};
use model::ReadResponse;
use rpc::Meta;
use testkit::{FakeCluster, FakeResponse};

use crate::fixtures;

/// Sends a request to an agent whose servers answer with lists of sessions that have these indexes.
async fn get(target: &str, indexes: &[u64]) -> Response {
    let fake = FakeCluster::new();
    for &index in indexes {
        let meta = Meta { index, ..Meta::default() };
        fake.push_response(FakeResponse::Read(ReadResponse::SessionList(Vec::new()), meta));
    }
    let service = api::service(fake.cluster(), fixtures::agent(), Config::default());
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
    for (target, expected) in
        [("/v1/session/list", Some("blocking-query")), ("/v1/event/list", None)]
    {
        let response = get(target, &[5]).await;
        assert_eq!(header(&response, "X-Consul-Query-Backend").as_deref(), expected, "{target}");
    }
}

#[tokio::test]
async fn data_that_was_never_written_has_index_1() {
    let response = get("/v1/session/list", &[0]).await;
    assert_eq!(header(&response, "X-Consul-Index").as_deref(), Some("1"));
}

#[tokio::test]
async fn results_and_errors_name_the_default_policy_and_the_behavior() {
    for target in ["/v1/session/list", "/v1/session/list?index=x", "/v1/session/create"] {
        let response = get(target, &[5]).await;
        assert_eq!(header(&response, "X-Consul-Default-Acl-Policy").as_deref(), Some("allow"));
    }
}
