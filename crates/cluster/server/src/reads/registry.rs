//! Dispatches read requests to the store, one line per request type.

use model::{NodeSummaries, QueryExplain, ReadRequest, ReadResponse, Text, TypedRead};
use state::{IndexedResponse, Read, ReadContext, View, WatchSet};

/// Executes a read request against `view` with the permissions of `reader`.
pub(crate) fn read(
    request: &ReadRequest,
    view: &View,
    cx: ReadContext<'_>,
) -> IndexedResponse<ReadResponse> {
    match request {
        ReadRequest::KvGet(request) => read_for(request, view, cx),
        ReadRequest::KvList(request) => read_for(request, view, cx),
        ReadRequest::KvKeys(request) => read_for(request, view, cx),
        ReadRequest::KvListPage(request) => read_for(request, view, cx),
        ReadRequest::KvUsage(request) => read_for(request, view, cx),
        ReadRequest::KvChanges(request) => read_for(request, view, cx),
        ReadRequest::TxnRead(request) => read_for(request, view, cx),
        ReadRequest::CatalogTxnRead(request) => read_for(request, view, cx),
        ReadRequest::CatalogUsage(request) => read_for(request, view, cx),
        ReadRequest::CatalogNodes(request) => read_for(request, view, cx),
        ReadRequest::CatalogServices(request) => read_for(request, view, cx),
        ReadRequest::CatalogService(request) => read_for(request, view, cx),
        ReadRequest::CatalogNode(request) => read_for(request, view, cx),
        ReadRequest::HealthNode(request) => read_for(request, view, cx),
        ReadRequest::HealthChecks(request) => read_for(request, view, cx),
        ReadRequest::HealthState(request) => read_for(request, view, cx),
        ReadRequest::HealthService(request) => read_for(request, view, cx),
        ReadRequest::MatchingServices(request) => read_for(request, view, cx),
        ReadRequest::MatchingChecks(request) => read_for(request, view, cx),
        ReadRequest::SessionInfo(request) => read_for(request, view, cx),
        ReadRequest::SessionList(request) => read_for(request, view, cx),
        ReadRequest::SessionNode(request) => read_for(request, view, cx),
        ReadRequest::AclInfo(request) => read_for(request, view, cx),
        ReadRequest::AclList(request) => read_for(request, view, cx),
        ReadRequest::TokenGet(request) => read_for(request, view, cx),
        ReadRequest::TokenSelf(request) => read_for(request, view, cx),
        ReadRequest::TokenLinks(request) => read_for(request, view, cx),
        ReadRequest::TokenList(request) => read_for(request, view, cx),
        ReadRequest::PolicyGet(request) => read_for(request, view, cx),
        ReadRequest::PolicyList(request) => read_for(request, view, cx),
        ReadRequest::AuthMethodGet(request) => read_for(request, view, cx),
        ReadRequest::AuthMethodList(request) => read_for(request, view, cx),
        ReadRequest::BindingRuleGet(request) => read_for(request, view, cx),
        ReadRequest::BindingRuleList(request) => read_for(request, view, cx),
        ReadRequest::RoleGet(request) => read_for(request, view, cx),
        ReadRequest::RoleList(request) => read_for(request, view, cx),
        ReadRequest::AclObjects(request) => read_for(request, view, cx),
        ReadRequest::QueryGet(request) => read_for(request, view, cx),
        ReadRequest::QueryList(request) => read_for(request, view, cx),
        ReadRequest::QueryExecute(request) => read_for(request, view, cx),
        ReadRequest::QueryExecuteRemote(request) => read_for(request, view, cx),
        ReadRequest::QueryExplain(request) => read_for(request, view, cx),
        ReadRequest::CoordinateNodes(request) => read_for(request, view, cx),
        ReadRequest::CoordinateLookup(request) => read_for(request, view, cx),
        ReadRequest::NodeLookup(request) => read_for(request, view, cx),
        ReadRequest::AddressLookup(request) => read_for(request, view, cx),
        ReadRequest::ReverseLookup(request) => read_for(request, view, cx),
        ReadRequest::ServiceLookup(request) => read_for(request, view, cx),
        ReadRequest::ServiceSummaries(request) => read_for(request, view, cx),
        ReadRequest::HealthServices(request) => read_for(request, view, cx),
        ReadRequest::HealthRows(request) => read_for(request, view, cx),
        ReadRequest::NodeSummaries(request) => read_for(request, view, cx),
        ReadRequest::FailingChecks(request) => read_for(request, view, cx),
        ReadRequest::KeySummaries(request) => read_for(request, view, cx),
        ReadRequest::HistoryChanges(_)
        | ReadRequest::HistoryKeyCount(_)
        | ReadRequest::HistoryKv(_)
        | ReadRequest::HistoryStatus(_)
        | ReadRequest::HistoryExport(_) => unreachable!("`history::read` answers from the journal"),
        ReadRequest::ListChanges(_) => unreachable!("`subscriptions::read` executes its query"),
        ReadRequest::ListPage(_) => unreachable!("`pages` answers from the lists that it holds"),
    }
}

/// Returns whether a request summarizes whole tables, so that its index is known without visiting a row.
pub(crate) fn is_table_summary(request: &ReadRequest) -> bool {
    matches!(
        request,
        ReadRequest::ServiceSummaries(_)
            | ReadRequest::HealthServices(_)
            | ReadRequest::NodeSummaries(NodeSummaries::All)
            | ReadRequest::FailingChecks(_)
            | ReadRequest::MatchingServices(_)
            | ReadRequest::MatchingChecks(_)
    )
}

fn read_for<Q: Read>(
    request: &Q,
    view: &View,
    cx: ReadContext<'_>,
) -> IndexedResponse<ReadResponse> {
    let budget = cx.budget;
    let mut found = request.execute(view, cx).map(<Q as TypedRead>::into_response);
    view.add_derived_fields(&mut found.response, budget);
    found
}

/// Returns the error response if the requested prepared query cannot be resolved. This needs no
/// permission: Consul 0.7.1 looks up the query before it checks the token.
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
