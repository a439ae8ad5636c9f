//! `/v1/acl/policy` and `/v1/acl/policies`.

use http_server::Response;
use model::{AclOp, AclPolicy, PolicyGet, PolicyList};
use scheduler::Priority;

use super::requests::{self, parse_id, path_link, same_id};
use super::rows::encode_listed_policy;
use super::selectors;
use crate::call::{Call, ResponseFuture, decode_body, json_rows, with_meta};
use crate::error::acl_error;
use crate::json::{Decode, Envelope};

/// The most bytes of rules in a list that are hashed on the event loop.
const INLINE_BYTES_MAX: usize = 128 << 10;

/// Replaces the policy with the id in the path, or creates one.
pub(crate) fn put(call: Call<'_>) -> Result<ResponseFuture, Response> {
    if call.path_param.is_empty() {
        return Ok(requests::write(call, |body| {
            let policy = decode_body(body, AclPolicy::read)?;
            // `true` is the default, which isn't stored.
            Ok(AclOp::PolicyCreate(AclPolicy {
                enforce: policy.enforce.filter(|it| !it),
                ..policy
            }))
        }));
    }
    let id = parse_id(call.path_param, "policy")?;
    Ok(requests::write(call, move |body| {
        let policy = decode_body(body, AclPolicy::read)?;
        Ok(AclOp::PolicyUpdate(AclPolicy { id: same_id(id, policy.id)?, ..policy }))
    }))
}

/// Deletes a policy.
pub(crate) fn delete(call: Call<'_>) -> Result<ResponseFuture, Response> {
    requests::delete(&call, AclOp::PolicyDelete, "policy")
}

/// Returns a policy by id or name.
pub(crate) fn get(call: Call<'_>) -> Result<ResponseFuture, Response> {
    requests::read_one(&call, PolicyGet(path_link(&call, "policy")?), "policy")
}

/// Lists the policies without their rules.
pub(crate) fn list(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let (options, pretty) = (call.read_options()?, call.pretty());
    let list = call.read_selected(PolicyList, options, selectors::policy, acl_error);
    Ok(ResponseFuture::new(async move {
        let list = list.await?;
        // The hashes cover the rules, so even a short response can take long.
        let size: usize = list.response.iter().map(|policy| policy.rules.len()).sum();
        let encode = move || {
            json_rows(
                Envelope::array(),
                list.response,
                |it, out| encode_listed_policy(&it, out),
                pretty,
            )
        };
        let response = if size <= INLINE_BYTES_MAX {
            encode()
        } else {
            scheduler::offload(Priority::Low, encode).await
        };
        Ok(with_meta(response, &list.meta))
    }))
}
