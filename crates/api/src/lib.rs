//! The HTTP API: all endpoints under `/v1`.
//!
//! This crate converts HTTP requests to the read requests and commands of `model`, sends them to the [`Cluster`], and encodes the results as JSON.
//! Status codes and JSON are defined here and nowhere else. Domain rules, such as who may lock a key, belong to the servers.
//!
//! Start with the table in `routes.rs`. The handlers of each subject are in a file with its name.
//! To add an endpoint, write its handler there, add its route to `ROUTES`, and describe it in `openapi/endpoints.txt`.
//! [`http`] is the HTTP server, which knows nothing of the endpoints.
//!
//! | endpoints | file |
//! | --- | --- |
//! | `/v1/agent/self`, `version`, `host` | `agent_self.rs` |
//! | `/v1/agent/join`, `leave`, `reload`, `monitor` … | `agent.rs` |
//! | `/v1/agent/services`, `checks`, `service/…`, `check/…`, `maintenance` | `agent_services.rs`, with the bodies in `definition.rs` |
//! | `/v1/agent/members` | `agent_members.rs` |
//! | `/v1/agent/metrics` | `agent_metrics.rs` |
//! | `/v1/internal/ui/` | `summary/` |
//! | `/ui/` | `ui/` |
//! | `/v1/<subject>` | `<subject>.rs` |
//!
//! ```
//! # use agent::{Agent, Identity, JoinError, Member, Membership, Parts, Role, Sections, Settings};
//! # use futures::future::BoxFuture;
//! use api::http::{Method, Request, Service, ServiceResponse};
//! # let identity = Identity {
//! #     node: "n1".to_owned(),
//! #     datacenter: "dc1".to_owned(),
//! #     id: String::new(),
//! #     address: [10, 0, 0, 1].into(),
//! #     address_wan: [10, 0, 0, 1].into(),
//! #     role: Role::Client,
//! #     version: "0.7.1".to_owned(),
//! #     prerelease: String::new(),
//! #     revision: String::new(),
//! #     build: String::new(),
//! # };
//! # struct NoMembers;
//! # impl Membership for NoMembers {
//! #     fn members(&self) -> Vec<Member> { Vec::new() }
//! #     fn coordinate(&self) -> Option<model::Coordinate> { None }
//! #     fn join(&self, _: Vec<String>) -> BoxFuture<'static, Result<usize, JoinError>> {
//! #         Box::pin(async { Ok(0) })
//! #     }
//! #     fn force_leave(&self, _: String) -> BoxFuture<'static, ()> { Box::pin(async {}) }
//! # }
//! # let parts = Parts {
//! #     membership: Box::new(NoMembers),
//! #     log_buffer: agent::LogBuffer::default(),
//! #     control: tokio::sync::mpsc::channel(1).0,
//! #     stats: Box::new(Sections::new),
//! #     metrics: Box::new(agent::MetricsSnapshot::default),
//! #     local: agent::LocalState::new(agent::LocalConfig::default()).0,
//! #     acl: agent::AclResolver::unenforced(),
//! #     events: agent::EventBuffer::default(),
//! # };
//! # let agent = Agent::new(identity, Settings::default(), parts);
//!
//! let fake = testkit::FakeCluster::new();
//! fake.push_response(testkit::FakeResponse::Write(model::CommandResponse::Applied(true)));
//!
//! let service = api::service(fake.cluster(), agent, api::Config::default());
//! let request = Request::new(&Method::PUT, "/v1/kv/color", &[], "blue".into()).unwrap();
//! assert!(matches!(service.call(request), ServiceResponse::Ready(response) if response.status == 200));
//! ```

mod force_leave;
mod routes;

mod bearer;
mod call;
mod config;
mod cross_site;
mod definition;
mod error;
mod near;
mod options;
mod origin;
mod query_string;
mod restrictions;
mod selection;
mod trace;
mod translate;
mod unsupported;

mod acl;
mod acl_replication;
mod agent;
mod agent_doctor;
mod agent_health;
mod agent_members;
mod agent_metrics;
mod agent_profile;
mod agent_self;
mod agent_services;
mod autopilot;
mod catalog;
mod comparison;
mod coordinate;
mod event;
mod health;
mod kv;
mod kv_replication;
mod lanes;
mod openapi;
mod operator;
mod query;
mod restore_preview;
mod session;
mod snapshot;
mod status;
mod summary;
mod txn;
mod ui;
mod usage;

mod gzip;
mod json;
mod percent;

pub mod http;

use std::sync::Arc;

use ::agent::Agent;
use rpc::Cluster;

pub use agent_doctor::Diagnose;
pub use config::Config;
pub use restrictions::Restrictions;
pub use routes::{Api, endpoints};
pub use ui::UiFiles;

/// Creates the service for an [`http::Server`] that responds to API requests.
pub fn service(cluster: Cluster, agent: Agent, config: Config) -> Arc<Api> {
    Arc::new(Api::new(cluster, agent, config))
}

/// Decodes the bytes as the body of every endpoint, for fuzzing.
#[doc(hidden)]
pub fn decode_bodies(bytes: &[u8]) {
    catalog::fuzz(bytes);
    coordinate::fuzz(bytes);
    session::fuzz(bytes);
    acl::fuzz(bytes);
    query::fuzz(bytes);
    txn::fuzz(bytes);
    operator::fuzz(bytes);
    let _ = autopilot::decode_config(bytes);
    let _ = lanes::decode_limits(bytes);
    definition::fuzz(bytes);
    agent_services::fuzz(bytes);
}

/// Parses the bytes as a request with headers and parameters, for fuzzing.
#[doc(hidden)]
pub fn decode_request(bytes: &[u8]) {
    let Some(request) = http::read_request(bytes) else {
        return;
    };
    let _ = request.headers().count();
    let _ = trace::parent(&request);
    let _ = percent::decode(request.path(), percent::Part::Path);
    let _ = cross_site::check(&request, None);
    if let Ok(query) = query_string::QueryString::parse(request.query()) {
        let _ = query.sorted();
    }
}

/// Evaluates the bytes as a filter expression, for fuzzing.
#[doc(hidden)]
pub fn evaluate_filter(bytes: &[u8]) {
    selection::fuzz(bytes);
}
