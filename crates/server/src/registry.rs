//! Dispatches read requests to the store, one line per request type.

use model::{Permissions, QueryExplain, ReadRequest, ReadResponse, Text, TypedRead};
use store::{IndexedResponse, Read, View, WatchSet};

/// Executes a read request against `view` with the permissions of `reader`.
pub(crate) fn read(
    request: &ReadRequest,
    view: &View,
    watch: &mut WatchSet,
    reader: &Permissions,
) -> IndexedResponse<ReadResponse> {
    match request {
        ReadRequest::KvGet(request) => read_for(request, view, watch, reader),
        ReadRequest::KvList(request) => read_for(request, view, watch, reader),
        ReadRequest::KvKeys(request) => read_for(request, view, watch, reader),
        ReadRequest::TxnRead(request) => read_for(request, view, watch, reader),
        ReadRequest::CatalogNodes(request) => read_for(request, view, watch, reader),
        ReadRequest::CatalogServices(request) => read_for(request, view, watch, reader),
        ReadRequest::CatalogService(request) => read_for(request, view, watch, reader),
        ReadRequest::CatalogNode(request) => read_for(request, view, watch, reader),
        ReadRequest::HealthNode(request) => read_for(request, view, watch, reader),
        ReadRequest::HealthChecks(request) => read_for(request, view, watch, reader),
        ReadRequest::HealthState(request) => read_for(request, view, watch, reader),
        ReadRequest::HealthService(request) => read_for(request, view, watch, reader),
        ReadRequest::SessionInfo(request) => read_for(request, view, watch, reader),
        ReadRequest::SessionList(request) => read_for(request, view, watch, reader),
        ReadRequest::SessionNode(request) => read_for(request, view, watch, reader),
        ReadRequest::AclInfo(request) => read_for(request, view, watch, reader),
        ReadRequest::AclList(request) => read_for(request, view, watch, reader),
        ReadRequest::QueryGet(request) => read_for(request, view, watch, reader),
        ReadRequest::QueryList(request) => read_for(request, view, watch, reader),
        ReadRequest::QueryExecute(request) => read_for(request, view, watch, reader),
        ReadRequest::QueryExecuteRemote(request) => read_for(request, view, watch, reader),
        ReadRequest::QueryExplain(request) => read_for(request, view, watch, reader),
        ReadRequest::CoordinateNodes(request) => read_for(request, view, watch, reader),
        ReadRequest::CoordinateLookup(request) => read_for(request, view, watch, reader),
        ReadRequest::NodeLookup(request) => read_for(request, view, watch, reader),
        ReadRequest::AddressLookup(request) => read_for(request, view, watch, reader),
        ReadRequest::ServiceLookup(request) => read_for(request, view, watch, reader),
    }
}

fn read_for<Q: Read>(
    request: &Q,
    view: &View,
    watch: &mut WatchSet,
    reader: &Permissions,
) -> IndexedResponse<ReadResponse> {
    let found = request.read_filtered(view, watch, reader);
    found.map(<Q as TypedRead>::into_response)
}

/// Returns the error response if the requested prepared query cannot be resolved. This needs no
/// permission: the original looks up the query before it checks the token.
pub(crate) fn missing_query(request: &ReadRequest, view: &View) -> Option<ReadResponse> {
    let explained = |query: &Text| {
        let request = QueryExplain { query: query.clone() };
        request.read(view, &mut WatchSet::disabled()).response.err()
    };
    match request {
        ReadRequest::QueryGet(request) => {
            let found = request.read(view, &mut WatchSet::disabled()).response;
            found.err().map(|error| ReadResponse::QueryGet(Err(error)))
        }
        ReadRequest::QueryExplain(QueryExplain { query }) => {
            explained(query).map(|error| ReadResponse::QueryExplain(Err(error)))
        }
        ReadRequest::QueryExecute(request) => {
            explained(&request.query).map(|error| ReadResponse::QueryExecute(Err(error)))
        }
        _ => None,
    }
}

/// Returns the token stored in a prepared query, which overrides the caller's.
pub(crate) fn query_token<'a>(request: &ReadRequest, view: &'a View) -> Option<&'a Text> {
    if let ReadRequest::QueryExecute(request) = request {
        return view.query_token(&request.query);
    }
    None
}
