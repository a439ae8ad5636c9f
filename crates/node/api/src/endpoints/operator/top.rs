//! `/v1/operator/top`: who loads the servers.

use bodies::top::Top;
use http_server::Response;
use model::operation::{self, top};

use crate::call::{Call, ResponseFuture, json};
use crate::endpoints::agent::profile::sample_duration_within;
use crate::endpoints::operator::operate;
use crate::json::Serialized;

/// Samples all servers.
pub(crate) fn sample(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let max_text = format!("{}s", top::DURATION_MAX.as_secs());
    let duration = sample_duration_within(&call, top::DURATION_MAX, &max_text)?;
    let duration = duration.unwrap_or(top::DURATION_DEFAULT);
    let (request, pretty) = (top::Request { duration, is_part: false }, call.pretty());
    Ok(operate(&call, operation::Top(request), move |sample| {
        json(&Serialized(Top::from(&*sample)), pretty)
    }))
}
