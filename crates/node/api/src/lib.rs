//! The HTTP API: all endpoints under `/v1`.
//!
//! This crate converts HTTP requests to the read requests and commands of `model`, sends them to the [`Cluster`], and encodes the results as JSON.
//! Status codes and the JSON of Consul's endpoints are defined here, and that of our own in `bodies`.
//! Domain rules, such as who may lock a key, belong to the servers.
//!
//! Start with the table in `router/routes.rs`. The handlers of `/v1/<subject>` are in `endpoints/<subject>.rs` and below it.
//! To add an endpoint, write its handler there, add its route to `ROUTES`, and describe it in `openapi/endpoints.txt`.
//! Each module imports only those below it:
//!
//! | module | job |
//! | --- | --- |
//! | `router` | checks a request, finds its route, adds the configured headers |
//! | `endpoints` | the handlers and their JSON |
//! | `call` | a request as handlers see it: parameters, token, reads from the cluster |
//! | `state` | what all handlers share |
//! | `config`, `error`, `json` and others | settings, status codes, encodings |
//!
//! ```
//! # use agent::{Agent, Identity, JoinError, Member, Membership, Parts, Role, Sections, Settings};
//! # use futures::future::BoxFuture;
//! use http_server::{Method, Request, Service, ServiceResponse};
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

mod call;
mod config;
mod endpoints;
mod error;
mod gzip;
mod json;
mod path;
mod percent;
mod restrictions;
mod rng;
mod router;
mod state;

use agent::Agent;
use rpc::Cluster;

pub use config::{
    AuthorizeRecovery, Config, Diagnose, KeepGeneration, Readiness, Recover, ReportStatus,
    TryConnection, UiFiles,
};
pub use endpoints::acl::why::verdict_body;
pub use endpoints::agent::handover::{Directories, Handover, HandoverError, Successor};
pub use endpoints::agent::trial::{Trial, TrialKind};
pub use endpoints::history::{PointError, parse_point, render_change};
pub use endpoints::ui::serve as serve_ui;
pub use restrictions::Restrictions;
pub use router::Router;
pub use router::routes::endpoints;

/// The gossip tag of an agent that is set to run the checks of external nodes.
pub const RUNNER_TAG: &str = "external_checks";

/// Creates the service for an [`http_server::Server`] that responds to API requests.
pub fn service(cluster: Cluster, agent: Agent, config: Config) -> Router {
    Router::new(state::Api::new(cluster, agent, config))
}

/// Decodes the bytes as the body of every endpoint, for fuzzing.
#[doc(hidden)]
pub fn decode_bodies(bytes: &[u8]) {
    endpoints::fuzz(bytes);
}

/// Parses the bytes as a request with headers and parameters, for fuzzing.
#[doc(hidden)]
pub fn decode_request(bytes: &[u8]) {
    let Some(request) = http_server::read_request(bytes) else {
        return;
    };
    let _ = request.headers().count();
    let _ = router::trace::parent(&request);
    let _ = gzip::is_accepted(&request);
    let _ = percent::decode(request.path(), percent::Part::Path);
    let _ = router::cross_site::check(&request, None);
    if let Ok(query) = call::query_string::QueryString::parse(request.query()) {
        let _ = query.sorted();
    }
}

/// Evaluates the bytes as a filter expression, for fuzzing.
#[doc(hidden)]
pub fn evaluate_filter(bytes: &[u8]) {
    call::selection::fuzz(bytes);
}
