//! Removes from a response what the member that asked for it can't decode.

use model::FeatureLevel;
use rpc::Response;

pub(crate) mod acl;
mod catalog;
mod query;

/// Returns the response for a member of this level.
pub(crate) async fn for_level(mut response: Response, level: FeatureLevel) -> Response {
    if level < FeatureLevel::Four {
        acl::strip(&mut response);
        query::strip(&mut response).await;
    }
    if level >= FeatureLevel::Three {
        return response;
    }
    if let Response::Read(read) = &mut response {
        read.meta.is_filtered = false;
    }
    catalog::strip(&mut response).await;
    response
}
