//! Read requests: the choice of the method, and the reads of keys and sessions.

use std::sync::Arc;

use model::{Error, ReadRequest, ReadResponse, Session, SessionStatus, TxnOp};
use rpc::{CallError, ReadOptions, WithMeta};

use super::server::{Read, ReadResult, Server};
use super::{acl, catalog, errors, query, replication, tokens, writes};
use crate::codec::Value;
use crate::codec::catalog::NodeRequest;
use crate::codec::kv::{Entries, KeyListRequest, KeyRequest, Keys};
use crate::codec::session::{SessionIdRequest, Sessions};
use crate::codec::txn::{Op, TxnRequest, TxnResponse};

pub(super) async fn read(
    server: &Server,
    request: ReadRequest,
    options: &ReadOptions,
) -> ReadResult {
    use ReadRequest as Q;
    let read = &Read { server, options: server.query_options(options) };
    let call = match request {
        Q::KvGet(it) => read.call(
            "KVS.Get",
            |options| KeyRequest { key: it.key, options },
            |it: Entries| (ReadResponse::KvGet(it.entries.into_iter().flatten().next()), it.meta),
        ),
        Q::KvList(it) => read.call(
            "KVS.List",
            |options| KeyRequest { key: it.prefix, options },
            |it: Entries| (ReadResponse::KvList(it.entries.unwrap_or_default()), it.meta),
        ),
        Q::KvKeys(it) => read.call(
            "KVS.ListKeys",
            |options| KeyListRequest { prefix: it.prefix, separator: it.separator, options },
            |it: Keys| (ReadResponse::KvKeys(it.keys.unwrap_or_default()), it.meta),
        ),
        Q::KvListPage(_) => return Err(server.unsupported("pages of keys")),
        Q::TxnRead(it) => {
            let ops = it.ops.into_iter().map(|op| Op::from(&TxnOp::Kv(op))).collect();
            read.call(
                "Txn.Read",
                |options| TxnRequest { ops, options },
                |it: TxnResponse| {
                    let meta = it.meta;
                    (ReadResponse::TxnRead(writes::key_outcome(it)), meta)
                },
            )
        }
        Q::CatalogTxnRead(it) => {
            let ops = it.ops.iter().map(Op::from).collect();
            read.call(
                "Txn.Read",
                |options| TxnRequest { ops, options },
                |it: TxnResponse| {
                    let meta = it.meta;
                    (ReadResponse::CatalogTxnRead(writes::outcome(it)), meta)
                },
            )
        }
        Q::SessionInfo(it) => {
            let options = read.options.clone();
            let request = SessionIdRequest { id: it.id, legacy_id: it.id, options };
            Box::pin(sessions(read, "Session.Get", request, |found| {
                let status = |session| SessionStatus { session, expires_in: None };
                ReadResponse::SessionInfo(found.into_iter().next().map(status))
            }))
        }
        Q::SessionList(_) => Box::pin(sessions(
            read,
            "Session.List",
            read.options.clone(),
            ReadResponse::SessionList,
        )),
        Q::SessionNode(it) => {
            let options = read.options.clone();
            let request = NodeRequest { node: it.node, options, ..NodeRequest::default() };
            Box::pin(sessions(read, "Session.NodeSessions", request, ReadResponse::SessionNode))
        }
        Q::CatalogNodes(_) => catalog::nodes(read, ReadResponse::CatalogNodes),
        Q::CatalogServices(_) => catalog::services(read),
        Q::CatalogService(it) => catalog::service(read, it),
        Q::CatalogNode(it) => catalog::node(read, it.node, ReadResponse::CatalogNode),
        Q::HealthNode(it) => catalog::node_checks(read, it.node),
        Q::HealthChecks(it) => {
            catalog::checks(read, model::CheckList::Service(it), None, ReadResponse::HealthChecks)
        }
        Q::HealthState(it) => {
            catalog::checks(read, model::CheckList::State(it), None, ReadResponse::HealthState)
        }
        Q::MatchingChecks(it) => {
            catalog::checks(read, it.list, Some(it.node_meta), ReadResponse::MatchingChecks)
        }
        Q::HealthService(it) => catalog::health(read, it),
        Q::MatchingServices(it) => catalog::matching_services(read, it),
        Q::NodeLookup(it) => {
            catalog::node(read, it.node, |found| ReadResponse::NodeLookup(found.map(|it| it.node)))
        }
        Q::AddressLookup(it) => catalog::address(read, it),
        Q::ReverseLookup(it) => Box::pin(catalog::reverse(read, it)),
        Q::ServiceLookup(it) => catalog::endpoints(read, it),
        Q::CoordinateNodes(_) => catalog::coordinates(read, None),
        Q::CoordinateLookup(it) => catalog::coordinates(read, Some(it.nodes)),
        Q::QueryGet(it) => Box::pin(query::get(read, it)),
        Q::QueryList(_) => query::list(read),
        Q::QueryExecute(it) => Box::pin(query::execute(read, it)),
        Q::QueryExecuteRemote(it) => query::execute_remote(read, it),
        Q::QueryExplain(it) => Box::pin(query::explain(read, it)),
        Q::AclObjects(_) => Box::pin(replication::objects(read)),
        Q::AclInfo(it) => acl::legacy_token(read, it.id),
        Q::AclList(_) => acl::legacy_tokens(read),
        Q::TokenGet(it) => acl::token(read, it.0),
        Q::TokenSelf(it) => acl::own_token(read, &it.0.0),
        Q::TokenLinks(it) => Box::pin(tokens::links(read, it.0.0)),
        Q::TokenList(_) => acl::tokens(read),
        Q::PolicyGet(it) => Box::pin(acl::policy(read, it.0)),
        Q::PolicyList(_) => Box::pin(acl::policies(read)),
        Q::RoleGet(it) => acl::role(read, it.0),
        Q::RoleList(_) => acl::roles(read),
        Q::AuthMethodGet(it) => acl::auth_method(read, it.0),
        Q::AuthMethodList(_) => acl::auth_methods(read),
        Q::BindingRuleGet(it) => acl::binding_rule(read, it.0),
        Q::BindingRuleList(it) => acl::binding_rules(read, it.0),
        Q::CatalogUsage(_) | Q::KvUsage(_) => return Err(server.unsupported("usage reports")),
        Q::KvChanges(_) => return Err(server.unsupported("replicas of keys")),
        Q::ServiceSummaries(_) | Q::NodeSummaries(_) | Q::FailingChecks(_) | Q::KeySummaries(_) => {
            return Err(server.unsupported("summaries of the catalog and the keys"));
        }
        Q::HealthServices(_) | Q::HealthRows(_) => {
            return Err(server.unsupported("reports of the health of all services"));
        }
        Q::HistoryChanges(_)
        | Q::HistoryKeyCount(_)
        | Q::HistoryKv(_)
        | Q::HistoryStatus(_)
        | Q::HistoryExport(_) => {
            return Err(server.unsupported("reads of history"));
        }
        Q::ListChanges(_) | Q::ListPage(_) => return Err(server.unsupported("subscriptions")),
    };
    call.await
}

async fn sessions(
    read: &Read<'_>,
    method: &'static str,
    request: impl Value,
    wrap: fn(Vec<Arc<Session>>) -> ReadResponse,
) -> ReadResult {
    let (found, meta) = read
        .fetch(
            method,
            |_| request,
            |it: Sessions| {
                let meta = it.meta;
                (session_rows(it), meta)
            },
        )
        .await?;
    Ok(WithMeta { response: wrap(found?), meta })
}

pub(super) fn session_rows(response: Sessions) -> Result<Vec<Arc<Session>>, CallError> {
    let rows = response.sessions.into_iter().flatten().map(|it| it.try_into().map(Arc::new));
    rows.collect::<Result<_, Error>>().map_err(errors::invalid_response)
}
