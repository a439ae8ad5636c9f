//! Generates the OpenAPI document and `docs/generated/endpoints.md`, and checks them against the code.

mod document;
pub(crate) mod own;
mod page;
mod schema;
mod source;
mod transcripts;

use std::collections::BTreeSet;

use bytes::Bytes;
use http_server::{Method, Request, ResponseBody, Service, ServiceResponse};
use testkit::FakeCluster;

use crate::{fixtures, released};

const DOCUMENT: &str = "openapi/openapi.json";

#[test]
fn generated_files_are_current() {
    let expected = document::render(&document::generate(), 0) + "\n";
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(source::path(DOCUMENT), &expected).unwrap();
    }
    assert!(
        source::read(DOCUMENT) == expected,
        "{DOCUMENT} differs from the descriptions in openapi/; run this test with UPDATE_DOCS=1"
    );
}

#[test]
fn every_route_is_described() {
    let endpoints = source::endpoints();
    let described = BTreeSet::from_iter(endpoints.iter().map(source::Endpoint::route));
    let missing = Vec::from_iter(api::endpoints().filter(|route| !described.contains(route)));
    assert!(missing.is_empty(), "openapi/endpoints.txt lacks {missing:?}");
    let mut ids = BTreeSet::new();
    for endpoint in &endpoints {
        assert!(ids.insert(&endpoint.id), "two endpoints have the id {}", endpoint.id);
    }
}

#[test]
fn every_reference_is_defined() {
    let document = document::generate();
    for rest in document.to_string().split("\"$ref\":\"#").skip(1) {
        let (target, _) = source::split(rest, "\"");
        assert!(document.pointer(target).is_some(), "{target} is not defined");
    }
}

/// Compares names only: the source code doesn't show which endpoint reads them.
#[test]
fn every_parameter_and_request_field_is_described() {
    let document = document::generate();
    let fields = document["components"]["schemas"].to_string().to_lowercase();
    let document = document.to_string();
    let is_described = |name: &str| match name.strip_prefix('?') {
        Some(parameter) => document.contains(&format!("\"name\":\"{parameter}\"")),
        None => fields.contains(&format!("\"{}\":", name.replace('_', ""))),
    };
    let read = &released::request_fields() | &released::parameters_and_headers();
    let names = read.iter().map(|line| source::split(line, " ").1);
    let missing = BTreeSet::from_iter(names.filter(|it| !it.ends_with(':') && !is_described(it)));
    let omitted = source::blocks("openapi/omitted.txt");
    let omitted = BTreeSet::from_iter(omitted.iter().flat_map(|(line, _)| line.split(' ')));
    assert_eq!(missing, omitted, "the names without a description differ from openapi/omitted.txt");
}

#[tokio::test]
async fn the_agent_serves_the_document() {
    let api = api::service(FakeCluster::new().cluster(), fixtures::agent(), api::Config::default());
    let request = Request::new(&Method::GET, "/v1/openapi.json", &[], Bytes::new()).unwrap();
    let ServiceResponse::Ready(response) = api.call(request) else { panic!("the response waits") };
    assert_eq!(response.header("Content-Type").unwrap().to_string(), "application/json");
    let ResponseBody::Full(body) = response.body else { panic!("the response is streamed") };
    let served: serde_json::Value = serde_json::from_slice(&body).unwrap();
    assert!(served == document::generate(), "the agent serves an outdated document");
}
