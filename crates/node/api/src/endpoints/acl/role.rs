//! `/v1/acl/role` and `/v1/acl/roles`.

use http_server::Response;
use model::{AclOp, AclRole, RoleGet, RoleList};

use super::requests::{self, id_parameter, parse_id, path_link, same_id};
use super::selectors;
use crate::call::{Call, ResponseFuture, decode_body, json_list};
use crate::json::Decode;

/// Replaces the role with the id in the path, or creates one.
pub(crate) fn put(call: Call<'_>) -> Result<ResponseFuture, Response> {
    if call.path_param.is_empty() {
        return Ok(requests::write(call, |body| {
            decode_body(body, AclRole::read).map(AclOp::RoleCreate)
        }));
    }
    let id = parse_id(call.path_param, "role")?;
    Ok(requests::write(call, move |body| {
        let role = decode_body(body, AclRole::read)?;
        Ok(AclOp::RoleUpdate(AclRole { id: same_id(id, role.id)?, ..role }))
    }))
}

/// Deletes a role.
pub(crate) fn delete(call: Call<'_>) -> Result<ResponseFuture, Response> {
    requests::delete(&call, AclOp::RoleDelete, "role")
}

/// Returns a role by id or name.
pub(crate) fn get(call: Call<'_>) -> Result<ResponseFuture, Response> {
    requests::read_one(&call, RoleGet(path_link(&call, "role")?), "role")
}

/// Lists all roles, or those with `?policy`.
pub(crate) fn list(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let policy = id_parameter(call.query.non_empty("policy"), "policy")?;
    requests::read_list(&call, RoleList, selectors::role, move |mut roles, pretty| {
        roles.retain(|role| model::has_link(&role.privileges.policies, policy));
        json_list(roles, pretty)
    })
}
