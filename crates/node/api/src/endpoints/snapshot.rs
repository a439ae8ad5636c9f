//! `/v1/snapshot`: saves and restores snapshots. Archives are streamed and never held in memory as a whole.

use bodies::snapshot::{DeletedToken, RestoreReport, Skipped};
use futures::StreamExt;
use http_server::{Body, Response, StatusCode};
use model::{PartParams, RestorePart};
use rpc::{
    ByteSender, Cluster, RestoreOptions, RestoreSummary, SaveOptions, SnapshotHistory, StreamError,
    byte_stream,
};

use crate::call::options::parse_u64;
use crate::call::{Call, ResponseFuture, json, with_meta};
use crate::error::{bad_request, cluster_error, internal_error};
use crate::json::Serialized;

mod parameters;
pub(crate) mod restore_preview;

/// Takes a snapshot and streams its archive.
pub(crate) fn save(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let options = SaveOptions {
        token: call.token(),
        datacenter: call.datacenter(),
        stale: call.query.is_on("stale"),
        source: None,
    };
    let cluster = call.api.cluster.clone();
    Ok(ResponseFuture::new(async move {
        let save = cluster.save(options).await.map_err(|error| cluster_error(&error))?;
        let chunks = futures::stream::unfold(save.archive, |mut archive| async move {
            archive.next().await.map(|chunk| (chunk, archive))
        });
        let mut response = Response::new(StatusCode::OK)
            .with_header("Content-Type", "application/x-gzip")
            .with_stream(chunks.boxed())
            .into_download();
        if let Some(SnapshotHistory { cursor, origin }) = save.history {
            response.set_header("X-Consul-Timeline", cursor.timeline.to_string());
            response.set_header("X-Consul-Timeline-Origin", origin.name());
            response.set_header("X-Consul-History-Cursor", cursor.to_string());
        }
        Ok(with_meta(response, &save.meta))
    }))
}

/// The parameters that select a part of a snapshot.
const PART_PARAMETERS: [&str; 5] = ["only", "skip", "kv-prefix", "into-prefix", "mode"];

/// Replaces the state of the cluster by the snapshot in the body.
pub(crate) fn restore(call: Call<'_>) -> Result<ResponseFuture, Response> {
    if let Some(name) = PART_PARAMETERS.into_iter().find(|name| call.query.has(name)) {
        // Consul 0.7.1 ignores these parameters and restores everything. Rejecting them here keeps users from relying on
        // this path for a part.
        return Err(bad_request(format!(
            "{name} is a parameter of /v1/snapshot/part; this path restores everything"
        )));
    }
    restore_archive(call, None, false)
}

/// Restores a part of the snapshot in the body.
///
/// This has its own path, which HashiCorp's agents reject. With a parameter of [`restore`] they would restore
/// everything.
pub(crate) fn restore_part(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let part = part(&call)?;
    restore_archive(call, Some(part), false)
}

/// Restores the snapshot in the body, or a part of it, without the tokens that the cluster doesn't have.
///
/// This has its own path, because HashiCorp's agents would ignore a parameter and revive the tokens.
pub(crate) fn restore_keeping_deleted_tokens(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let part = optional_part(&call)?;
    restore_archive(call, part, true)
}

/// Parses the [`PART_PARAMETERS`], if the request has any.
pub(crate) fn optional_part(call: &Call<'_>) -> Result<Option<RestorePart>, Response> {
    let is_partial = PART_PARAMETERS.into_iter().any(|name| call.query.has(name));
    is_partial.then(|| part(call)).transpose()
}

/// Parses the [`PART_PARAMETERS`].
fn part(call: &Call<'_>) -> Result<RestorePart, Response> {
    let prefixes: Vec<&[u8]> = call.query.all("kv-prefix").collect();
    let part = RestorePart::parse(PartParams {
        only: call.query.get("only"),
        skip: call.query.get("skip"),
        kv_prefixes: &prefixes,
        into_prefix: call.query.get("into-prefix"),
        mode: call.query.get("mode"),
    });
    part.map_err(|error| bad_request(error.to_string()))
}

fn restore_archive(
    call: Call<'_>,
    part: Option<RestorePart>,
    keeps_deleted_tokens: bool,
) -> Result<ResponseFuture, Response> {
    let options = RestoreOptions { keeps_deleted_tokens, ..restore_options(&call, part)? };
    if keeps_deleted_tokens && options.revives_deleted_tokens {
        return Err(bad_request("this path excludes ?revive-deleted-tokens"));
    }
    // The response to a partial restore has a body, which confirms that only a part was restored.
    let has_body = options.part.is_some() || keeps_deleted_tokens;
    let (cluster, pretty) = (call.api.cluster.clone(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let restored = upload(&cluster, options, call.body).await?;
        if !has_body && restored == RestoreSummary::default() {
            return Ok(Response::new(StatusCode::OK));
        }
        Ok(json(&Serialized(report(restored)), pretty))
    }))
}

/// Returns the options of a restore.
pub(crate) fn restore_options(
    call: &Call<'_>,
    part: Option<RestorePart>,
) -> Result<RestoreOptions, Response> {
    if call.query.is_on("stale") {
        return Err(internal_error("stale not allowed for restore"));
    }
    parameters::check(&call.query)?;
    let (token, datacenter) = (call.token(), call.datacenter());
    let source = rpc::current_source();
    let invalid = || bad_request("takeover must be the ModifyIndex of /v1/operator/takeover");
    let takeover =
        call.query.get("takeover").map(|text| parse_u64(text).ok_or_else(invalid)).transpose()?;
    let foreign = parameters::is_on(call.query.get("foreign"));
    let revives_deleted_tokens = parameters::is_on(call.query.get("revive-deleted-tokens"));
    Ok(RestoreOptions {
        token,
        datacenter,
        part,
        source,
        takeover,
        foreign,
        no_undo: parameters::is_on(call.query.get("no-undo")),
        revives_deleted_tokens,
        ..RestoreOptions::default()
    })
}

/// Streams the archive in the body to the servers.
pub(crate) async fn upload(
    cluster: &Cluster,
    options: RestoreOptions,
    body: Body,
) -> Result<RestoreSummary, Response> {
    let (sender, archive) = byte_stream();
    let restore = std::pin::pin!(cluster.restore(options, archive));
    let pump = std::pin::pin!(forward_body(body, sender));
    // The restore determines the response. It can fail before the whole body is read, or complete long after.
    let outcome = match futures::future::select(restore, pump).await {
        futures::future::Either::Left((outcome, _)) => outcome,
        futures::future::Either::Right(((), restore)) => restore.await,
    };
    outcome.map_err(|error| cluster_error(&error))
}

/// Returns the body of the response to a restore.
fn report(summary: RestoreSummary) -> RestoreReport {
    let skipped = summary.skipped.into_iter().map(|(r#type, count)| Skipped { r#type, count });
    RestoreReport {
        skipped: skipped.collect(),
        deleted_tokens: summary.deleted_tokens.iter().map(DeletedToken::from).collect(),
        warnings: summary.warnings,
        ..summary.restored.as_ref().map(RestoreReport::from).unwrap_or_default()
    }
}

/// Forwards the request body to the restore until either of them ends.
pub(crate) async fn forward_body(mut body: Body, archive: ByteSender) {
    while let Some(chunk) = body.next().await {
        let chunk = chunk.map_err(|error| StreamError(error.to_string()));
        let is_broken = chunk.is_err();
        if !archive.send(chunk).await || is_broken {
            return;
        }
    }
}
