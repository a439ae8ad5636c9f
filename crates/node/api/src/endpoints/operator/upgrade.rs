//! `/v1/operator/upgrade`: where an upgrade stands, and its last step.

use bodies::upgrade::UpgradeStatus;
use http_server::Response;
use model::upgrade::Finish;
use model::{Command, operation};

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::operator::operate;
use crate::error::cluster_error;
use crate::json::Serialized;

/// Returns where the upgrade stands.
pub(crate) fn status(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    Ok(operate(&call, operation::Upgrade, move |status| {
        json(&Serialized(UpgradeStatus::from(&*status)), pretty)
    }))
}

/// Finishes the upgrade, unless it is finished.
pub(crate) fn finish(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (cluster, options, pretty) =
        (call.api.cluster.clone(), call.write_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let result = cluster.write(Command::FinishUpgrade(Finish::default()), options).await;
        result.map(|_| json(&true, pretty)).map_err(|error| cluster_error(&error))
    }))
}
