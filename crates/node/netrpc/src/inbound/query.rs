//! The methods of `PreparedQuery`.

use model::{
    Command, Error, ExecuteOptions, QueryExecute, QueryExecuteRemote, QueryExplain, QueryGet,
    QueryInstances, QueryList, QueryResult, QuerySet, QuerySource, ResultDetail, TypedRead,
    parse_address,
};
use rpc::WithMeta;

use super::call::{Call, Reply, id_reply, unexpected};
use super::health::shown;
use crate::codec::query::{
    Dns, ExecuteRemoteRequest, ExecuteRequest, ExecuteResponse, ExplainResponse, Queries,
    QueryIdRequest, QueryRequest,
};
use crate::codec::{QueryOptions, encode};

pub(super) async fn apply(call: Call<'_>, request: QueryRequest) -> Reply {
    let QueryRequest { verb, query, options } = request;
    let command = match verb.as_bytes() {
        b"create" | b"update" => Command::QuerySet(Box::new(QuerySet {
            query: query.checked()?,
            create: verb == "create",
        })),
        b"delete" => Command::QueryDelete(query.id),
        _ => return Err(Error::Invalid(format!("Unknown prepared query operation: {verb}"))),
    };
    call.write(command, options).await.map(id_reply)
}

pub(super) async fn get(call: Call<'_>, QueryIdRequest { id, options }: QueryIdRequest) -> Reply {
    let WithMeta { response, meta } = call.read(QueryGet { id }, &options).await?;
    Ok(encode(&Queries { queries: vec![response?], meta }))
}

pub(super) async fn list(call: Call<'_>, options: QueryOptions) -> Reply {
    let selection = call.selection(filter::query::query, &options).await?;
    let WithMeta { response, meta } = call.read_selected(QueryList, selection, &options).await?;
    call.respond(response.len(), move || Queries { queries: response, meta }).await
}

pub(super) async fn explain(call: Call<'_>, request: ExecuteRequest) -> Reply {
    let options = QueryOptions { index: 0, ..request.options };
    let WithMeta { response, meta } =
        call.read(QueryExplain { query: request.query }, &options).await?;
    Ok(encode(&ExplainResponse { query: response?.0, meta }))
}

pub(super) async fn execute(call: Call<'_>, request: ExecuteRequest) -> Reply {
    let ExecuteRequest { query, limit, connect, source, agent, options } = request;
    let source = QuerySource {
        datacenter: agent.datacenter,
        node: agent.node,
        near: source.node,
        client: parse_address(&source.ip),
    };
    let request = QueryExecute { query, options: execute_options(call, source, limit, &options) };
    run(call, request, connect, options).await
}

pub(super) async fn execute_remote(call: Call<'_>, request: ExecuteRemoteRequest) -> Reply {
    let ExecuteRemoteRequest { mut query, limit, connect, mut options } = request;
    // The caller does the failover.
    query.service.failover = Default::default();
    let query = query.checked()?;
    if !query.token.is_empty() {
        options.token = query.token;
    }
    let request = QueryExecuteRemote {
        service: query.service.for_failover(),
        dns_ttl: query.dns_ttl,
        options: execute_options(call, QuerySource::default(), limit, &options),
    };
    run(call, request, connect, options).await
}

fn execute_options(
    call: Call<'_>,
    source: QuerySource,
    limit: usize,
    options: &QueryOptions,
) -> ExecuteOptions {
    let datacenter = call.datacenter(&options.datacenter);
    ExecuteOptions { datacenter, source, limit, detail: ResultDetail::Full, seed: rand::random() }
}

async fn run(
    call: Call<'_>,
    request: impl TypedRead<Response = Result<QueryResult, Error>>,
    connect: bool,
    options: QueryOptions,
) -> Reply {
    if connect {
        return Err(Error::invalid("these servers have no service mesh"));
    }
    let WithMeta { response, meta } =
        call.read(request, &QueryOptions { index: 0, ..options }).await?;
    let QueryResult { service, dns_ttl, datacenter, failovers, instances } = response?;
    let QueryInstances::Full(rows) = instances else { return Err(unexpected()) };
    call.respond(rows.len(), move || {
        let (instances, dns) = (shown(&rows, &datacenter), Dns { ttl: dns_ttl });
        ExecuteResponse { service, instances, dns, datacenter, failovers, meta }
    })
    .await
}
