//! `/v1/acl/binding-rule` and `/v1/acl/binding-rules`.

use http_server::Response;
use model::{AclOp, BindingRule, BindingRuleGet, BindingRuleList, Text};

use super::body::read_variables;
use super::requests::{self, parse_id, same_id};
use super::rows::write_variables;
use crate::call::{Call, ResponseFuture, decode_body, json_list};
use crate::endpoints::catalog::fields::refuse_unknown;
use crate::json::{Decode, ignore, table};

const KIND: &str = "binding rule";

/// Replaces the rule with the id in the path, or creates one.
pub(crate) fn put(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = (!call.path_param.is_empty()).then(|| parse_id(call.path_param, KIND)).transpose()?;
    Ok(requests::write(call, move |body| {
        let rule = decode_body(body, BindingRule::read)?;
        Ok(match id {
            Some(id) => AclOp::BindingRuleUpdate(BindingRule { id: same_id(id, rule.id)?, ..rule }),
            None => AclOp::BindingRuleCreate(rule),
        })
    }))
}

/// Deletes a rule.
pub(crate) fn delete(call: Call<'_>) -> Result<ResponseFuture, Response> {
    requests::delete(&call, AclOp::BindingRuleDelete, KIND)
}

/// Returns a rule.
pub(crate) fn get(call: Call<'_>) -> Result<ResponseFuture, Response> {
    requests::read_one(&call, BindingRuleGet(parse_id(call.path_param, KIND)?), KIND)
}

/// Lists all rules, or those of `?authmethod`.
pub(crate) fn list(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let method = Text::from(call.query.get("authmethod").unwrap_or_default());
    requests::read(&call, BindingRuleList(method), json_list)
}

table!(Encode, Decode for BindingRule {
    id = "ID",
    description = "Description",
    auth_method = "AuthMethod",
    selector = "Selector",
    bind_type = "BindType",
    bind_name = "BindName",
    bind_variable = "BindVars" read(read_variables) write(write_variables),
    create_index = "CreateIndex" read(ignore),
    modify_index = "ModifyIndex" read(ignore),
    _ => refuse_unknown,
});
