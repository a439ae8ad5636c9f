//! The handlers, in a module for each `/v1/<subject>`. `summary` has `/v1/internal/ui/`, and `ui` has `/ui/`.

pub(crate) mod acl;
pub(crate) mod agent;
pub(crate) mod catalog;
pub(crate) mod coordinate;
pub(crate) mod event;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod kv;
pub(crate) mod openapi;
pub(crate) mod operator;
pub(crate) mod query;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod summary;
pub(crate) mod txn;
pub(crate) mod ui;
pub(crate) mod yaml;

/// Decodes the bytes as the body of every endpoint.
pub(crate) fn fuzz(bytes: &[u8]) {
    catalog::fuzz(bytes);
    coordinate::fuzz(bytes);
    session::fuzz(bytes);
    acl::fuzz(bytes);
    query::fuzz(bytes);
    txn::fuzz(bytes);
    operator::fuzz(bytes);
    let _ = operator::autopilot::decode_config(bytes);
    let _ = operator::lanes::decode_limits(bytes);
    operator::backup::fuzz(bytes);
    let _ = operator::recovery::decode_request(bytes);
    let _ = operator::takeover::decode_change(bytes, 0);
    operator::authority::fuzz(bytes);
    agent::definition::fuzz(bytes);
    agent::services::fuzz(bytes);
    history::fuzz(bytes);
    yaml::fuzz(bytes);
}
