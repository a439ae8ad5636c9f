//! `/v1/snapshot/compare`: what a restore would change, in the JSON of `consul snapshot restore -dry-run`.

use bodies::snapshot::RestoreReview;
use http_server::Response;
use rpc::{RestoreOptions, RestoreSummary};
use scheduler::{Priority, offload};

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::snapshot::{optional_part, restore_options, upload};
use crate::error::internal_error;
use crate::json::Serialized;

/// Compares the snapshot in the body, or a part of it, with the state of the cluster.
///
/// This has its own path, because HashiCorp's agents would ignore a parameter and restore the snapshot.
pub(crate) fn compare(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let part = optional_part(&call)?;
    let options = RestoreOptions { dry_run: true, ..restore_options(&call, part)? };
    let (cluster, pretty) = (call.api.cluster.clone(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let RestoreSummary { preview, objection, deleted_tokens, session_keys, .. } =
            upload(&cluster, options, call.body).await?;
        let Some(changes) = preview else {
            return Err(internal_error("a server sent a response of the wrong type"));
        };
        let review = RestoreReview::new(changes, objection, &deleted_tokens, session_keys);
        Ok(offload(Priority::Low, move || json(&Serialized(review), pretty)).await)
    }))
}
