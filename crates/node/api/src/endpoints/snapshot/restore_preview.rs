//! `/v1/snapshot/compare`: what a restore would change, in the JSON of `consul snapshot restore -dry-run`.

use http_server::Response;
use model::RestoreChanges;
use rpc::{RestoreOptions, RestoreSummary};
use scheduler::{Priority, offload};

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::snapshot::{optional_part, restore_options, upload};
use crate::error::internal_error;
use crate::json::{Encode, object, table};

/// Compares the snapshot in the body, or a part of it, with the state of the cluster.
///
/// This has its own path, because HashiCorp's agents would ignore a parameter and restore the snapshot.
pub(crate) fn compare(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let part = optional_part(&call)?;
    let options = RestoreOptions { dry_run: true, ..restore_options(&call, part)? };
    let (cluster, pretty) = (call.api.cluster.clone(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let mut summary = upload(&cluster, options, call.body).await?;
        let Some(changes) = summary.preview.take() else {
            return Err(internal_error("a server sent a response of the wrong type"));
        };
        Ok(offload(Priority::Low, move || json(&Preview(changes, summary), pretty)).await)
    }))
}

struct Preview(Vec<RestoreChanges>, RestoreSummary);

impl Encode for Preview {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Same", &self.0.iter().all(RestoreChanges::is_empty));
            if let Some(why) = &self.1.objection {
                o.field("Objection", why.as_str());
            }
            if !self.1.deleted_tokens.is_empty() {
                o.field("DeletedTokens", &self.1.deleted_tokens);
            }
            crate::endpoints::history::restores::write_session_keys(self.1.session_keys, o);
            for changes in &self.0 {
                let mut name = changes.kind.clone().into_bytes();
                if let Some(first) = name.first_mut() {
                    first.make_ascii_uppercase();
                }
                o.entry(&name, changes);
            }
        });
    }
}

table!(Encode for RestoreChanges {
    added.names = "Added",
    added.count = "AddedCount",
    changed.names = "Changed",
    changed.count = "ChangedCount",
    removed.names = "Removed",
    removed.count = "RemovedCount",
    same = "SameCount",
});
