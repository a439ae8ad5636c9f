//! `/v1/operator/limits`: the budgets and the load of the lanes.

use std::collections::BTreeMap;

use http_server::Response;
use model::{Command, Lane, LaneUsage, SourceUsage, operation};

use crate::call::{Call, ResponseFuture, collect_json, json};
use crate::endpoints::operator::operate;
use crate::error::{bad_request, cluster_error};
use crate::json::{DecodeError, Encode, Reader, decode, object, table};

/// Returns the budget and the load of each lane.
pub(crate) fn limits(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let pretty = call.pretty();
    Ok(operate(&call, operation::Limits, move |lanes| json(&Limits(lanes), pretty)))
}

/// Changes the budgets of the lanes that the body names.
pub(crate) fn set_limits(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (api, options, pretty) = (call.api.clone(), call.write_options(), call.pretty());
    Ok(ResponseFuture::new(async move {
        let limits = decode_limits(&collect_json(&api, call.body).await?)
            .map_err(|cause| bad_request(format!("Error parsing limits: {cause}")))?;
        let result = api.cluster.write(Command::LimitsSet(limits), options).await;
        result.map_err(|error| cluster_error(&error))?;
        Ok(json(&true, pretty))
    }))
}

/// Decodes budgets. An unknown field is an error, because a misspelled lane would stay unlimited.
pub(crate) fn decode_limits(body: &[u8]) -> Result<Vec<(Lane, u64)>, DecodeError> {
    let unknown = || DecodeError::Value("expected Sessions, Health, Catalog or Keys".to_owned());
    let mut limits = BTreeMap::new();
    let field = |reader: &mut Reader<'_>, name: &[u8]| {
        let lane = Lane::with_budget(name).ok_or_else(unknown)?;
        // Truncating 0.5 would remove the budget.
        limits.extend(reader.limit()?.map(|limit| (lane, limit)));
        Ok(())
    };
    decode(body, |reader| reader.object(field))?;
    Ok(limits.into_iter().collect())
}

struct Limits(Vec<LaneUsage>);

impl Encode for Limits {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Lanes", &self.0);
        });
    }
}

impl Encode for LaneUsage {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Name", self.lane.name())
                .field("Limit", &self.limit)
                .field("Rate", &self.rate)
                .field("Writes", &self.writes)
                .field("Refused", &self.refused)
                .field("InFlight", &self.in_flight)
                .field("Waiting", &self.waiting)
                .field("Sources", &self.sources);
        });
    }
}

table!(Encode for SourceUsage {
    address = "Address",
    rate = "Rate",
    bytes = "Bytes",
    refused = "Refused",
    waiting = "Waiting",
});
