//! `/v1/acl/binding-rule` and `/v1/acl/binding-rules`.

use http_server::Response;
use model::{AclOp, BindingRule, BindingRuleGet, BindingRuleList, Text};

use super::body::{read_id, read_object, read_text, read_variables};
use super::requests::{self, parse_id, same_id};
use crate::call::{Call, ResponseFuture, decode_body, json_list};
use crate::endpoints::catalog::fields::skip_or_refuse;
use crate::json::{DecodeError, Encode, Reader, object};

const KIND: &str = "binding rule";

/// Replaces the rule with the id in the path, or creates one.
pub(crate) fn put(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let id = (!call.path_param.is_empty()).then(|| parse_id(call.path_param, KIND)).transpose()?;
    Ok(requests::write(call, move |body| {
        let rule = decode_body(body, read_rule)?;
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

pub(super) fn read_rule(reader: &mut Reader<'_>) -> Result<BindingRule, DecodeError> {
    read_object(reader, |reader, name, rule: &mut BindingRule| match name {
        b"id" => read_id(reader, &mut rule.id),
        b"description" => read_text(reader, &mut rule.description),
        b"authmethod" => read_text(reader, &mut rule.auth_method),
        b"selector" => read_text(reader, &mut rule.selector),
        b"bindtype" => read_text(reader, &mut rule.bind_type),
        b"bindname" => read_text(reader, &mut rule.bind_name),
        b"bindvars" => read_variables(reader).map(|it| rule.bind_variable = it),
        _ => skip_or_refuse(reader, name),
    })
}

impl Encode for BindingRule {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("ID", &self.id).field("Description", &self.description);
            o.field("AuthMethod", &self.auth_method).field("Selector", &self.selector);
            o.field("BindType", &self.bind_type).field("BindName", &self.bind_name);
            if !self.bind_variable.is_empty() {
                o.object("BindVars", |o| {
                    o.field("Name", &self.bind_variable);
                });
            }
            o.field("CreateIndex", &self.create_index).field("ModifyIndex", &self.modify_index);
        });
    }
}
