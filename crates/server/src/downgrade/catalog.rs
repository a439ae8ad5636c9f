//! Removes the fields of services, checks and sessions that members below level 3 can't decode.

use std::mem;
use std::sync::Arc;

use model::{
    Check, Endpoint, Instance, OperationResponse, QueryInstances, ReadResponse, Service, Session,
};
use rpc::Response;
use scheduler::Priority;

/// The longest list that is copied on the event loop.
const INLINE_ROWS_MAX: usize = 256;

pub(super) async fn strip(response: &mut Response) {
    match response {
        Response::Read(read) => strip_read(&mut read.response).await,
        Response::Operate(OperationResponse::Session(Some(renewed))) => session(renewed),
        Response::Operate(_) | Response::Write(_) | Response::Ping => {}
    }
}

async fn strip_read(response: &mut ReadResponse) {
    use ReadResponse as R;
    match response {
        R::CatalogService(rows) | R::HealthService(rows) => each(rows, instance).await,
        R::CatalogNode(Some(node)) => each(&mut node.services, service).await,
        R::HealthNode(rows) | R::HealthChecks(rows) | R::HealthState(rows) => {
            each(rows, check).await
        }
        R::SessionList(rows) | R::SessionNode(rows) => each(rows, session).await,
        R::SessionInfo(Some(status)) => session(&mut status.session),
        R::ServiceLookup(found) => each(&mut found.endpoints, endpoint).await,
        R::QueryExecute(Ok(result)) | R::QueryExecuteRemote(Ok(result)) => {
            match &mut result.instances {
                QueryInstances::Full(rows) => each(rows, instance).await,
                QueryInstances::Endpoints(found) => each(&mut found.endpoints, endpoint).await,
            }
        }
        // The others have no such rows, or no older member asks for them.
        _ => {}
    }
}

pub(super) async fn each<T: Send + 'static>(rows: &mut Vec<T>, strip: fn(&mut T)) {
    let is_long = rows.len() > INLINE_ROWS_MAX;
    let mut taken = mem::take(rows);
    let strip_all = move || {
        taken.iter_mut().for_each(strip);
        taken
    };
    *rows = if is_long { scheduler::offload(Priority::Low, strip_all).await } else { strip_all() };
}

fn service(row: &mut Arc<Service>) {
    if row.details.is_some() {
        Arc::make_mut(row).details = None;
    }
}

fn check(row: &mut Arc<Check>) {
    if row.details.is_some() {
        Arc::make_mut(row).details = None;
    }
}

fn session(row: &mut Arc<Session>) {
    if row.service_checks.is_some() {
        Arc::make_mut(row).service_checks = None;
    }
}

fn endpoint(row: &mut Endpoint) {
    row.weight = None;
    service(&mut row.service);
}

fn instance(row: &mut Arc<Instance>) {
    if row.service.details.is_none() && row.checks.iter().all(|check| check.details.is_none()) {
        return;
    }
    let mut copy = row.copy();
    service(&mut copy.service);
    copy.checks.iter_mut().for_each(check);
    *row = Arc::new(copy);
}
