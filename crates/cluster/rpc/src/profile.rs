//! Attributes the CPU time of a received request to its kind and its sender.

use std::net::IpAddr;

use model::ReadRequest;
use scheduler::profile::{Origin, RequestLabel};

use crate::Request;

/// Returns the label of another member's request.
#[cold]
pub(crate) fn label(request: &Request, sender: IpAddr) -> RequestLabel {
    let (kind, watch) = match request {
        Request::Read(ReadRequest::ListChanges(it), options) => {
            return label(&Request::Read(it.query.clone().into(), options.clone()), sender);
        }
        Request::Read(read, options) => {
            (read.name(), (options.index > 0).then(|| (read.name(), watched_name(read).to_vec())))
        }
        Request::Write(command, _) => (command.name(), None),
        Request::Operate(operation, _) => (operation.name(), None),
        Request::Ping => ("Ping", None),
    };
    RequestLabel::new(
        kind.to_owned(),
        Origin { client: format!("agent {}", sender.to_canonical()), watch },
    )
}

fn watched_name(request: &ReadRequest) -> &[u8] {
    match request {
        ReadRequest::KvGet(it) => &it.key,
        ReadRequest::KvList(it) => &it.prefix,
        ReadRequest::KvKeys(it) => &it.prefix,
        ReadRequest::KvListPage(it) => &it.prefix,
        ReadRequest::HealthService(it) => &it.service,
        ReadRequest::HealthChecks(it) => &it.service,
        ReadRequest::CatalogService(it) => &it.service,
        ReadRequest::HealthNode(it) => &it.node,
        ReadRequest::CatalogNode(it) => &it.node,
        _ => b"",
    }
}
