//! `/v1/health/metrics`: the health of the catalog for Prometheus, as the series of `consul_exporter`.
//!
//! The response is streamed. Each family of series is read page by page as the scraper takes it, so the memory of a
//! scrape doesn't grow with the catalog.

use std::time::Duration;

use agent::Agent;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use gocompat::strconv::parse_bool;
use http_server::{Response, StatusCode};
use model::{Error, HealthRow, HealthRowKind, HealthRows, KvList, Text, operation};
use rpc::{Cluster, Consistency, OperateOptions, ReadOptions, WithMeta};
use scheduler::Priority;
use tokio::time::timeout;

use super::unattended;
use crate::call::{Call, ResponseFuture, mark_filtered};
use crate::endpoints::agent::metrics::PROMETHEUS_CONTENT_TYPE;
use crate::error::{bad_request, cluster_error};

mod series;

use series::Family;

/// The most `?meta` parameters, which is the most pairs of metadata that a service has.
const META_KEYS_MAX: usize = 64;

/// How long a scrape waits for a leader that may just have failed.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// Parts of the response.
type Chunks = BoxStream<'static, Result<Bytes, Error>>;

/// One request for the metrics.
#[derive(Clone)]
struct Scrape {
    cluster: Cluster,
    options: ReadOptions,
}

/// Returns the series for what the token may read.
pub(crate) fn metrics(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let families = families(&call)?;
    let mut options = ReadOptions { index: 0, ..call.read_options()? };
    // As with the exporter, any server answers, so that the series outlast the leader.
    if options.consistency == Consistency::Default && !call.query.is_on("leader") {
        options.consistency = Consistency::Stale;
    }
    let scrape = Scrape { cluster: call.read_cluster(), options };
    // The agent's gossip pools say nothing about another datacenter.
    let agent = &call.api.agent;
    let agent = (call.datacenter_name() == agent.datacenter()).then(|| agent.clone());
    let prefix = call.query.get("kv").map(|it| Text::from(it.strip_prefix(b"/").unwrap_or(it)));
    Ok(ResponseFuture::new(async move {
        let response =
            Response::new(StatusCode::OK).with_header("Content-Type", PROMETHEUS_CONTENT_TYPE);
        let (first, is_filtered) = match scrape.totals().await {
            Ok(found) => found,
            Err(error) if is_refusal(&error) => {
                return Err(cluster_error(&error));
            }
            Err(error) => return Ok(response.with_body(series::up(Some(&error)))),
        };
        let mut parts: Vec<Chunks> = vec![stream::iter([Ok(first)]).boxed()];
        parts.extend(agent.map(|agent| scrape.clone().members(agent)));
        parts.extend(families.into_iter().map(|(it, kind)| scrape.clone().pages(it, kind)));
        parts.extend(prefix.map(|prefix| scrape.keys(prefix)));
        let chunks = end_with_up(stream::iter(parts).flatten().boxed());
        Ok(mark_filtered(response.with_stream(chunks), is_filtered))
    }))
}

/// Returns the requested families, each with the rows that it is made of.
fn families(call: &Call<'_>) -> Result<Vec<(Family, HealthRowKind)>, Response> {
    if call.query.non_empty("filter").is_some() || !call.node_meta().is_empty() {
        return Err(bad_request(
            "Metrics take neither ?filter nor ?node-meta; select series with the token's rules",
        ));
    }
    let with_instances = match call.query.non_empty("instances") {
        None => true,
        Some(value) => (str::from_utf8(value).ok().and_then(parse_bool))
            .ok_or_else(|| bad_request("Invalid value for ?instances: expected true or false"))?,
    };
    let meta_keys: Vec<Text> = call.query.all("meta").map(Text::from).collect();
    if meta_keys.len() > META_KEYS_MAX {
        return Err(bad_request(format!("Cannot specify ?meta more than {META_KEYS_MAX} times")));
    }
    let mut families = vec![
        (Family::ServiceInstances, HealthRowKind::Services),
        (Family::NodeStatus, HealthRowKind::NodeChecks),
    ];
    if with_instances {
        let instances = HealthRowKind::Instances { meta_keys: Vec::new() };
        families.extend([
            (Family::InstanceHealthy, instances.clone()),
            (Family::Tag, instances),
            (Family::ServiceStatus, HealthRowKind::ServiceChecks),
            (Family::CheckName, HealthRowKind::ServiceChecks),
        ]);
    }
    if !meta_keys.is_empty() {
        if !with_instances {
            return Err(bad_request("Cannot specify ?meta with ?instances=false"));
        }
        families.push((Family::Meta, HealthRowKind::Instances { meta_keys }));
    }
    Ok(families)
}

/// Returns whether the request is at fault, and not the state of the cluster, which `consul_up` reports.
fn is_refusal(error: &Error) -> bool {
    matches!(
        error.kind(),
        Error::PermissionDenied
            | Error::PermissionDeniedBecause(_)
            | Error::AclNotFound
            | Error::Unsupported(_)
    )
}

/// Appends `consul_up`. The first error ends the series and sets it to 0, since the status has been sent by then.
fn end_with_up(chunks: Chunks) -> BoxStream<'static, Result<Bytes, !>> {
    let chunks = chunks.try_filter(|chunk| std::future::ready(!chunk.is_empty())).boxed();
    let ended = stream::unfold(Some(chunks), |chunks| async move {
        let mut chunks = chunks?;
        Some(match chunks.next().await {
            Some(Ok(chunk)) => (Ok(chunk), Some(chunks)),
            Some(Err(error)) => (Ok(series::up(Some(&error))), None),
            None => (Ok(series::up(None)), None),
        })
    });
    ended.boxed()
}

impl Scrape {
    /// Returns the series of the whole datacenter, and whether ACLs hide a node or a service.
    async fn totals(&self) -> Result<(Bytes, bool), Error> {
        let request = HealthRows { kind: HealthRowKind::Totals, after: None };
        let WithMeta { response, meta } = self.cluster.read(request, self.options.clone()).await?;
        let [HealthRow::Totals { nodes, services }] = response.rows[..] else {
            return Err(Error::Internal("the server has sent no totals of the catalog".to_owned()));
        };
        let datacenter = self.options.datacenter.clone();
        let options = OperateOptions { datacenter, ..OperateOptions::default() };
        let peers = self.cluster.operate(operation::Peers, options).await?;
        // The rows may come from another server than the peers, and are outdated if it knows no leader.
        let has_leader = meta.known_leader && !peers.leader.is_empty();
        let chunk = series::totals(peers.servers.len(), has_leader, nodes, services);
        // Only the leader knows the runners. Without its response the series are missing, and not 0.
        let mut chunk = Vec::from(chunk);
        if has_leader {
            let asked = timeout(LEADER_TIMEOUT, unattended::all(&self.cluster, &self.options));
            if let Ok(Ok(checks)) = asked.await {
                chunk.extend_from_slice(&series::unattended(&checks));
            }
        }
        Ok((chunk.into(), response.is_filtered))
    }

    /// Streams a family, a page at a time.
    fn pages(self, family: Family, kind: HealthRowKind) -> Chunks {
        let first = HealthRows { kind, after: None };
        let pages = stream::try_unfold((self, first), move |(scrape, request)| async move {
            let found = scrape.cluster.read(request.clone(), scrape.options.clone()).await?;
            let rows = found.response.rows;
            let Some(last) = rows.last() else { return Ok::<_, Error>(None) };
            let is_first = request.after.is_none();
            let next = HealthRows { after: Some(last.position()), ..request };
            let encode = move || series::page(family, &rows, is_first);
            Ok(Some((scheduler::offload(Priority::Low, encode).await, (scrape, next))))
        });
        pages.boxed()
    }

    fn members(self, agent: Agent) -> Chunks {
        let chunk = async move {
            let authorization = agent.acl().resolve(&self.options.token).await?;
            let encode = move || series::members(agent.membership(), &authorization);
            Ok(scheduler::offload(Priority::Low, encode).await)
        };
        stream::once(chunk).boxed()
    }

    fn keys(self, prefix: Text) -> Chunks {
        let chunk = async move {
            let entries = self.cluster.read(KvList { prefix }, self.options).await?.response;
            Ok(scheduler::offload(Priority::Low, move || series::keys(&entries)).await)
        };
        stream::once(chunk).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_error_ends_the_series_with_its_reason() {
        let chunks = [Ok("a 1\n".into()), Ok(Bytes::new()), Err(Error::NoServers), Ok("b".into())];
        let sent: Vec<_> = end_with_up(stream::iter(chunks).boxed()).try_collect().await.unwrap();
        let [first, last] = &sent[..] else { panic!("{sent:?}") };
        assert_eq!(first, "a 1\n");
        assert!(last.starts_with(b"# Incomplete: No known Consul servers\n"), "{last:?}");
        assert!(last.ends_with(b"\nconsul_up 0\n"), "{last:?}");
    }
}
