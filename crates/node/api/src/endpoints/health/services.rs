//! `/v1/health/services`: the numbers of instances of all services by health.

use filter::values::{integer, text, texts};
use http_server::Response;
use model::{
    Error, HealthServices, ServiceHealth, ServiceSummaries, ServiceSummary, Summary, Text,
};
use rpc::{Cluster, ReadOptions, WithMeta};
use scheduler::Priority;

use crate::call::{Call, ResponseFuture, json_list, mark_filtered, read_error, with_meta};
use crate::error::bad_request;
use crate::gzip;
use crate::json::{Embedded, Encode, Serialized};

/// The most rows, tags and nodes that are encoded on the event loop.
const INLINE_ROWS_MAX: usize = 512;

/// A row of the response.
struct Row {
    health: ServiceHealth,
    /// `None` without `?nodes`.
    nodes: Option<Nodes>,
}

/// The nodes of a service, as in [`ServiceSummary`].
struct Nodes {
    all: Vec<Text>,
    failing: Vec<Text>,
}

/// Returns all services with their health.
pub(crate) fn services(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = call.read_options()?;
    let (request, with_nodes) =
        (HealthServices { node_meta: call.node_meta() }, call.query.is_on("nodes"));
    if with_nodes && !request.node_meta.is_empty() {
        return Err(bad_request("Cannot specify ?nodes with ?node-meta"));
    }
    let (cluster, selection, pretty) =
        (call.read_cluster(), call.selection(selectors), call.pretty());
    let with_consistency = call.consistency_header(&options);
    // The console's list is long, and its browser may be behind a proxy or a tunnel on this host.
    let compresses = with_nodes && gzip::is_accepted(call.request);
    Ok(ResponseFuture::new(async move {
        let filter = selection.compile().await?;
        let WithMeta { response: summary, meta } =
            read(&cluster, request, with_nodes, options).await.map_err(|it| read_error(&it))?;
        let rows = filter.apply(summary.rows).await?;
        let length = |row: &Row| {
            1 + row.health.tags.len() + row.nodes.as_ref().map_or(0, |nodes| nodes.all.len())
        };
        let response = if rows.iter().map(length).sum::<usize>() > INLINE_ROWS_MAX {
            scheduler::offload(Priority::Low, move || json_list(rows, pretty)).await
        } else {
            json_list(rows, pretty)
        };
        let response =
            mark_filtered(with_meta(with_consistency(response), &meta), summary.is_filtered);
        Ok(if compresses {
            gzip::compress(response.with_header("Vary", "Accept-Encoding"))
        } else {
            response
        })
    }))
}

/// Reads the rows. The summary, which visits every instance, has the nodes.
async fn read(
    cluster: &Cluster,
    request: HealthServices,
    with_nodes: bool,
    options: ReadOptions,
) -> Result<WithMeta<Summary<Row>>, Error> {
    if !with_nodes {
        let found = cluster.read(request, options).await?;
        return Ok(to_rows(found, |health| Row { health, nodes: None }));
    }
    Ok(to_rows(cluster.read(ServiceSummaries, options).await?, |summary| {
        let ServiceSummary { name, nodes, tags, instances, failing_check, failing_nodes, .. } =
            summary;
        Row {
            health: ServiceHealth { name, tags, instances, failing_check },
            nodes: with_nodes.then_some(Nodes { all: nodes, failing: failing_nodes }),
        }
    }))
}

fn to_rows<T>(found: WithMeta<Summary<T>>, row: impl Fn(T) -> Row) -> WithMeta<Summary<Row>> {
    let Summary { rows, total, is_filtered } = found.response;
    let response = Summary { rows: rows.into_iter().map(row).collect(), total, is_filtered };
    WithMeta { response, meta: found.meta }
}

fn selectors(condition: filter::Condition<'_>) -> filter::Compiled<Row> {
    fn count(number: usize) -> i64 {
        i64::try_from(number).unwrap_or(i64::MAX)
    }
    filter::fields!(condition, |row: &Row| {
        "Name" => field(text, &row.health.name),
        "Tags" => field(texts, row.health.tags.as_slice()),
        "InstanceCount" => computed(integer, count(row.health.instances.total())),
        "InstancesHealthy" => computed(integer, count(row.health.instances.healthy())),
        "InstancesPassing" => computed(integer, count(row.health.instances.passing)),
        "InstancesWarning" => computed(integer, count(row.health.instances.warning)),
        "InstancesCritical" => computed(integer, count(row.health.instances.critical)),
    })
}

impl Encode for Row {
    fn encode(&self, out: &mut Vec<u8>) {
        let failing_check = self.health.failing_check.as_ref().map(Embedded);
        let mut body = bodies::health::ServiceHealth::new(&self.health, failing_check);
        if let Some(nodes) = &self.nodes {
            body.set_nodes(&nodes.all, &nodes.failing);
        }
        Serialized(body).encode(out);
    }
}
