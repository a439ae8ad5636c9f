//! Asks the servers what the name of a node, a service or a prepared query stands for.

use model::{
    Error, ExecuteOptions, NodeLookup, QueryExecute, QueryInstances, QuerySource, ResultDetail,
    ServiceLookup, Text,
};

use super::Resolver;
use super::reads::Scope;
use crate::answer::{self, Query};
use crate::found::Found;
use crate::lookup::Lookup;

impl Resolver {
    /// Returns what a name stands for; `None` if it doesn't exist, or has no healthy instance.
    pub(super) async fn find(
        &self,
        query: Query<'_>,
        lookup: &Lookup,
        scope: Scope<'_>,
    ) -> Result<Option<Found>, Error> {
        match self.look_up(query, lookup, scope).await {
            // A resolver that asks label by label (RFC 9156) has to get past such a name to those that have copies.
            Err(error) if self.allow_stale && rpc::copies::is_outage(&error) => {
                if !Box::pin(self.leads_to_other_names(lookup, scope)).await {
                    return Err(error);
                }
                scope.note_stale();
                Ok(Some(Found::EmptyNonTerminal))
            }
            result => result,
        }
    }

    /// Whether a name is known to have names below it, without a server.
    async fn leads_to_other_names(&self, lookup: &Lookup, scope: Scope<'_>) -> bool {
        match lookup {
            Lookup::Node { name, .. } => {
                self.nodes(scope).await.is_some_and(|it| it.has_below(name))
            }
            Lookup::Service { name, tag: None, .. } => name.starts_with(b"_"),
            Lookup::PreparedQuery { name, .. } => ends_with_protocol(name),
            _ => false,
        }
    }

    async fn look_up(
        &self,
        query: Query<'_>,
        lookup: &Lookup,
        scope: Scope<'_>,
    ) -> Result<Option<Found>, Error> {
        let has_names_below = match lookup {
            Lookup::Node { name, .. } => {
                if let Some(node) = self.read_node(NodeLookup { node: name.clone() }, scope).await?
                {
                    return Ok(Some(Found::Node(node)));
                }
                self.nodes(scope).await.is_some_and(|it| it.has_below(name))
            }
            Lookup::Service { name, tag, port, .. } => {
                let request = ServiceLookup {
                    service: name.clone(),
                    tag: tag.clone(),
                    only_passing: self.only_passing,
                    record_type: answer::service_record_type(query.record_type),
                    prefer_wan: self.source(scope.datacenter).prefer_wan,
                    limit: self.limit(query),
                    seed: self.next_seed(),
                    port: port.clone(),
                };
                let instances = self.read_service(request, scope).await?;
                if instances.has_healthy {
                    return Ok(Some(Found::Service(instances)));
                }
                match (tag, instances.has_names_below) {
                    // `_tcp`, above `_web._tcp`.
                    (None, _) => name.starts_with(b"_"),
                    (Some(_), Some(known)) => known,
                    (Some(tag), None) => self.has_longer_tag(name, tag, scope).await,
                }
            }
            Lookup::PreparedQuery { name, .. } => {
                let request = self.query_request(query, name, scope);
                match self.read(request, scope).await? {
                    Err(Error::NotFound(_)) => {
                        ends_with_protocol(name) || self.has_longer_query(name, scope).await
                    }
                    Err(error) => return Err(error),
                    Ok(result) => match &result.instances {
                        QueryInstances::Endpoints(it) if it.has_healthy => {
                            return Ok(Some(Found::Query(result)));
                        }
                        QueryInstances::Endpoints(it) => {
                            it.has_names_below.is_some_and(|it| it || ends_with_protocol(name))
                        }
                        QueryInstances::Full(_) => {
                            return Err(Error::invalid("a server sent instances for endpoints"));
                        }
                    },
                }
            }
            Lookup::Apex
            | Lookup::Address(_)
            | Lookup::Reverse(_)
            | Lookup::ReverseNetwork(_)
            | Lookup::EmptyNonTerminal { .. }
            | Lookup::NoSuchName
            | Lookup::External => false,
        };
        Ok(has_names_below.then_some(Found::EmptyNonTerminal))
    }

    fn query_request(&self, query: Query<'_>, name: &Text, scope: Scope<'_>) -> QueryExecute {
        let options = ExecuteOptions {
            datacenter: self.source(scope.datacenter).datacenter.clone(),
            source: QuerySource { client: Some(query.client), ..self.source.clone() },
            // In prepared queries, 0 means no limit.
            limit: self.limit(query).max(1),
            detail: ResultDetail::Endpoints {
                record_type: answer::service_record_type(query.record_type),
                translate_wan: self.zone.translate_wan_addrs,
                reports_miss: true,
            },
            seed: self.next_seed(),
        };
        QueryExecute { query: name.clone(), options }
    }
}

/// Whether the name of a query ends with a label such as `_tcp`, which is above `_<query>._tcp`.
fn ends_with_protocol(name: &[u8]) -> bool {
    name.rsplit(|byte| *byte == b'.').next().is_some_and(|it| it.starts_with(b"_"))
}
