//! Prepared queries that find nothing in their own datacenter are executed in others.

use std::collections::BTreeSet;

use model::{
    ExecuteOptions, ExplainedQuery, QueryExecute, QueryExecuteRemote, QueryExplain, QueryResult,
    QueryService, ReadRequest, ReadResponse, Text,
};
use rpc::{Hop, ReadOptions, ServerError, WithMeta};
use store::{Read, WatchSet};

use crate::core::Core;
use crate::read;

/// Tries a prepared query's failover datacenters if its local result is empty.
pub(crate) async fn fail_over(
    core: &Core,
    request: &ReadRequest,
    options: &ReadOptions,
    response: &mut ReadResponse,
) {
    if let (ReadRequest::QueryExecute(execute), ReadResponse::QueryExecute(Ok(executed))) =
        (request, response)
        && executed.instances.is_empty()
    {
        // Boxed so that this rare path does not enlarge the future of every read.
        Box::pin(execute_remotely(core, execute, options, executed)).await;
    }
}

async fn execute_remotely(
    core: &Core,
    execute: &QueryExecute,
    options: &ReadOptions,
    executed: &mut QueryResult,
) {
    let query = execute.query.clone();
    let view = core.state.view();
    let explained = (QueryExplain { query }).read(&view, &mut WatchSet::disabled()).response;
    drop(view);
    let Ok(ExplainedQuery(query)) = explained else {
        return;
    };
    let datacenters = failover_order(&nearest_datacenters(core), &query.service);
    let token = match &query.token {
        token if token.is_empty() => &options.token,
        token => token,
    };
    try_each(datacenters, executed, |datacenter| {
        let request = QueryExecuteRemote {
            service: query.service.clone(),
            dns_ttl: query.dns_ttl.clone(),
            options: ExecuteOptions { datacenter: datacenter.clone(), ..execute.options.clone() },
        };
        let options = ReadOptions { token: token.clone(), datacenter, ..options.clone() };
        // The read pipeline routes the request to that datacenter.
        async move { read::read(core, Hop::First, &request.into(), &options).await }
    })
    .await;
}

/// Returns the other known datacenters, nearest first. Ties and unknown distances sort by name.
///
/// The list is empty without WAN gossip.
fn nearest_datacenters(_core: &Core) -> Vec<Text> {
    Vec::new()
}

/// Returns the datacenters to try: the `NearestN` closest, then the named ones. Duplicates and
/// unknown datacenters are skipped.
fn failover_order(nearest: &[Text], service: &QueryService) -> Vec<Text> {
    let near = usize::try_from(service.nearest_n).unwrap_or(0);
    let mut planned: Vec<Text> = nearest.iter().take(near).cloned().collect();
    let mut seen: BTreeSet<Text> = planned.iter().cloned().collect();
    let known: BTreeSet<&Text> = nearest.iter().collect();
    for named in service.datacenters.iter().flatten() {
        if !known.contains(named) {
            tracing::debug!("skipping unknown datacenter {named:?} in prepared query");
        } else if seen.insert(named.clone()) {
            planned.push(named.clone());
        }
    }
    planned
}

/// Queries each datacenter until one has instances, counting failovers and skipping errors.
async fn try_each<A>(
    datacenters: Vec<Text>,
    executed: &mut QueryResult,
    mut ask: impl FnMut(Text) -> A,
) where
    A: Future<Output = Result<WithMeta<ReadResponse>, ServerError>>,
{
    for datacenter in datacenters {
        executed.failovers += 1;
        let failovers = executed.failovers;
        match ask(datacenter.clone()).await {
            Ok(WithMeta { response: ReadResponse::QueryExecuteRemote(Ok(found)), .. }) => {
                *executed = QueryResult { failovers, ..found }
            }
            Ok(_) => tracing::warn!("{datacenter} could not execute a prepared query"),
            Err(error) => {
                tracing::warn!("a prepared query could not be executed in {datacenter}: {error}")
            }
        }
        if !executed.instances.is_empty() {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{Error, QueryInstances, ServiceEndpoints};
    use rpc::Meta;

    use super::*;

    fn texts(words: &str) -> Vec<Text> {
        words.split_whitespace().map(Text::from).collect()
    }

    #[test]
    fn nearest_come_first_without_duplicates() {
        for (nearest, nearest_n, named, expected) in [
            ("", 0, "", ""),
            ("", 3, "dc2 dc3", ""),
            ("dc2 dc3", 0, "", ""),
            ("dc2 dc3 dc4", 2, "", "dc2 dc3"),
            ("dc2 dc3 dc4", 9, "", "dc2 dc3 dc4"),
            ("dc2 dc3 dc4", 0, "dc4 dc2", "dc4 dc2"),
            ("dc2 dc3 dc4", 1, "dc4 dc2 dc3", "dc2 dc4 dc3"),
            ("dc2 dc3 dc4", 0, "dc4 dc9 dc4 dc2", "dc4 dc2"),
            ("dc2 dc3", -1, "dc3", "dc3"),
            ("dc2", i64::MAX, "dc2", "dc2"),
        ] {
            let service = QueryService {
                nearest_n,
                datacenters: Some(texts(named)),
                ..QueryService::default()
            };
            let planned = failover_order(&texts(nearest), &service);
            assert_eq!(planned, texts(expected), "{nearest_n} of {nearest:?}, then {named:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn order_contains_only_known_datacenters(
            nearest in proptest::collection::btree_set("[a-e]", 0..5),
            nearest_n in -2_i64..7,
            named in proptest::collection::vec("[a-g]", 0..8),
        ) {
            let nearest: Vec<Text> = nearest.into_iter().map(Text::from).collect();
            let named: Vec<Text> = named.into_iter().map(Text::from).collect();
            let service = QueryService { nearest_n, datacenters: Some(named.clone()), ..QueryService::default() };
            let planned = failover_order(&nearest, &service);
            let once: BTreeSet<&Text> = planned.iter().collect();
            proptest::prop_assert_eq!(once.len(), planned.len());
            proptest::prop_assert!(planned.iter().all(|it| nearest.contains(it)));
            let first = usize::try_from(nearest_n).unwrap_or(0).min(nearest.len());
            proptest::prop_assert_eq!(&planned[..first], &nearest[..first]);
            let wanted = named.iter().filter(|it| nearest.contains(it));
            for it in wanted {
                proptest::prop_assert!(planned.contains(it));
            }
        }
    }

    fn executed(datacenter: &str, has_healthy: bool) -> QueryResult {
        QueryResult {
            service: Text::from("web"),
            dns_ttl: Text::default(),
            datacenter: Text::from(datacenter),
            failovers: 0,
            instances: QueryInstances::Endpoints(ServiceEndpoints {
                has_healthy,
                endpoints: Vec::new(),
            }),
        }
    }

    #[tokio::test]
    async fn failover_stops_at_the_first_result() {
        // Lower case: no instances. `x`: unreachable. Upper case: has instances.
        for (datacenters, answered, failovers) in [
            ("", "here", 0),
            ("a", "a", 1),
            ("x", "here", 1),
            ("a x", "a", 2),
            ("A b", "A", 1),
            ("a x B C", "B", 3),
        ] {
            let mut found = executed("here", false);
            try_each(texts(datacenters), &mut found, async |datacenter| {
                let name = datacenter.to_str_lossy();
                if name == "x" {
                    return Err(ServerError::Failed(Error::NoPath));
                }
                let has_healthy = name.chars().all(char::is_uppercase);
                Ok(WithMeta {
                    response: ReadResponse::QueryExecuteRemote(Ok(executed(&name, has_healthy))),
                    meta: Meta::default(),
                })
            })
            .await;
            assert_eq!(found.datacenter, answered, "{datacenters}");
            assert_eq!(found.failovers, failovers, "{datacenters}");
        }
    }
}
