//! The methods of `ACL` for auth methods, binding rules and logins.

use model::{
    AclOp, AuthMethodGet, AuthMethodList, BindingRule, BindingRuleGet, BindingRuleList, Login,
    operation,
};
use rpc::WithMeta;

use super::acl::{delete, write};
use super::call::{Call, Reply};
use crate::codec::acl::Token;
use crate::codec::acl_login::{
    LoginRequest, Method, MethodRequest, MethodResponse, MethodSetRequest, Methods, Rule,
    RuleListRequest, RuleRequest, RuleResponse, RuleSetRequest, Rules,
};
use crate::codec::{QueryOptions, WriteRequest, encode};

pub(super) async fn set_method(call: Call<'_>, request: MethodSetRequest) -> Reply {
    write(
        call,
        AclOp::AuthMethodSet { method: request.method.into(), is_update: false },
        request.options,
    )
    .await
}

pub(super) async fn delete_method(call: Call<'_>, request: MethodRequest) -> Reply {
    delete(call, AclOp::AuthMethodDelete(request.name), request.options).await
}

pub(super) async fn method(
    call: Call<'_>,
    MethodRequest { name, options }: MethodRequest,
) -> Reply {
    let WithMeta { response, meta } = call.read(AuthMethodGet(name), &options).await?;
    Ok(encode(&MethodResponse { method: response.as_deref().map(Method::from), meta }))
}

pub(super) async fn methods(call: Call<'_>, options: QueryOptions) -> Reply {
    let WithMeta { response, meta } = call.read(AuthMethodList, &options).await?;
    call.respond(response.len(), move || {
        let stubs =
            response.iter().map(|row| Method { config: Default::default(), ..(&**row).into() });
        Methods { methods: stubs.collect(), meta }
    })
    .await
}

pub(super) async fn set_rule(call: Call<'_>, request: RuleSetRequest) -> Reply {
    let row = BindingRule::from(request.rule);
    let op =
        if row.id.is_nil() { AclOp::BindingRuleCreate(row) } else { AclOp::BindingRuleUpdate(row) };
    write(call, op, request.options).await
}

pub(super) async fn delete_rule(call: Call<'_>, request: RuleRequest) -> Reply {
    delete(call, AclOp::BindingRuleDelete(request.id), request.options).await
}

pub(super) async fn rule(call: Call<'_>, RuleRequest { id, options }: RuleRequest) -> Reply {
    let WithMeta { response, meta } = call.read(BindingRuleGet(id), &options).await?;
    Ok(encode(&RuleResponse { rule: response.as_deref().map(Rule::from), meta }))
}

pub(super) async fn rules(call: Call<'_>, request: RuleListRequest) -> Reply {
    let WithMeta { response, meta } =
        call.read(BindingRuleList(request.method), &request.options).await?;
    call.respond(response.len(), move || Rules {
        rules: response.iter().map(|row| (&**row).into()).collect(),
        meta,
    })
    .await
}

pub(super) async fn login(call: Call<'_>, LoginRequest { auth, options }: LoginRequest) -> Reply {
    let login = Login::from(auth);
    let token = call.operate(operation::Login(Box::new(login)), &options).await?;
    Ok(encode(&Token::from(&*token)))
}

pub(super) async fn logout(call: Call<'_>, options: WriteRequest) -> Reply {
    call.operate(operation::Logout, &options).await?;
    Ok(encode(&true))
}
