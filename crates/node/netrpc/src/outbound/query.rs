//! Reads and executions of prepared queries.

use model::{
    Error, ExecuteOptions, ExplainedQuery, PreparedQuery, QueryExecute, QueryExecuteRemote,
    QueryExplain, QueryGet, QueryInstances, QueryResult, ReadResponse, ResultDetail,
    ServiceEndpoints,
};
use rpc::{Meta, WithMeta};

use super::server::{Read, ReadResult, Reading};
use super::{catalog, errors};
use crate::codec::Source;
use crate::codec::query::{
    ExecuteRemoteRequest, ExecuteRequest, ExecuteResponse, ExplainResponse, Queries, QueryIdRequest,
};

/// Makes a missing query a part of the response, as it is on our servers.
fn found<T>(result: ReadResult, wrap: fn(Result<T, Error>) -> ReadResponse) -> ReadResult {
    result.or_else(|error| match errors::kind(&error) {
        Some(missing @ Error::NotFound(_)) => {
            let meta = Meta { known_leader: true, ..Meta::default() };
            Ok(WithMeta { response: wrap(Err(missing.clone())), meta })
        }
        _ => Err(error),
    })
}

pub(super) async fn get(read: &Read<'_>, request: QueryGet) -> ReadResult {
    let request = |options| QueryIdRequest { id: request.id, options };
    let call = read.call("PreparedQuery.Get", request, |mut it: Queries| {
        let missing = || Error::NotFound("Query not found".to_owned());
        (ReadResponse::QueryGet(it.queries.pop().ok_or_else(missing)), it.meta)
    });
    found(call.await, ReadResponse::QueryGet)
}

pub(super) fn list<'a>(read: &'a Read<'_>) -> Reading<'a> {
    read.call(
        "PreparedQuery.List",
        |options| options,
        |it: Queries| (ReadResponse::QueryList(it.queries), it.meta),
    )
}

pub(super) async fn explain(read: &Read<'_>, request: QueryExplain) -> ReadResult {
    let request = |options| ExecuteRequest { query: request.query, options, ..Default::default() };
    let call = read.call("PreparedQuery.Explain", request, |it: ExplainResponse| {
        (ReadResponse::QueryExplain(Ok(ExplainedQuery(it.query))), it.meta)
    });
    found(call.await, ReadResponse::QueryExplain)
}

pub(super) async fn execute(read: &Read<'_>, request: QueryExecute) -> ReadResult {
    let QueryExecute { query, options: execution } = request;
    let origin = execution.source.clone();
    let agent = Source { datacenter: origin.datacenter, node: origin.node, ..Source::default() };
    let ip = origin.client.map(|it| it.to_string().into()).unwrap_or_default();
    let source = Source { datacenter: agent.datacenter.clone(), node: origin.near, ip };
    let limit = limit(&execution);
    let request = |options| ExecuteRequest { query, limit, connect: false, source, agent, options };
    let call = read.call("PreparedQuery.Execute", request, move |it: ExecuteResponse| {
        let meta = it.meta;
        (ReadResponse::QueryExecute(Ok(result(it, &execution))), meta)
    });
    found(call.await, ReadResponse::QueryExecute)
}

pub(super) fn execute_remote<'a>(read: &'a Read<'_>, request: QueryExecuteRemote) -> Reading<'a> {
    let QueryExecuteRemote { service, dns_ttl, options: execution } = request;
    let query = (&PreparedQuery { service, dns_ttl, ..PreparedQuery::default() }).into();
    let limit = limit(&execution);
    let request = |options| ExecuteRemoteRequest { query, limit, connect: false, options };
    read.call("PreparedQuery.ExecuteRemote", request, move |it: ExecuteResponse| {
        let meta = it.meta;
        (ReadResponse::QueryExecuteRemote(Ok(result(it, &execution))), meta)
    })
}

/// Returns the limit for the server. It can't tell which instances suit a DNS response.
fn limit(options: &ExecuteOptions) -> usize {
    match options.detail {
        ResultDetail::Full => options.limit,
        ResultDetail::Endpoints { .. } => 0,
    }
}

fn result(response: ExecuteResponse, options: &ExecuteOptions) -> QueryResult {
    let ExecuteResponse { service, instances, dns, datacenter, failovers, meta: _ } = response;
    let rows = catalog::instances(instances);
    let instances = match options.detail {
        ResultDetail::Full => QueryInstances::Full(rows),
        ResultDetail::Endpoints { record_type, translate_wan, reports_miss: _ } => {
            let prefer_wan = translate_wan && datacenter != options.source.datacenter;
            let limit = if options.limit == 0 { usize::MAX } else { options.limit };
            let healthy = rows.iter().map(|it| (&it.node, &it.service, catalog::is_passing(it)));
            QueryInstances::Endpoints(ServiceEndpoints::select(
                healthy,
                record_type,
                prefer_wan,
                limit,
            ))
        }
    };
    QueryResult { service, dns_ttl: dns.ttl, datacenter, failovers, instances }
}
