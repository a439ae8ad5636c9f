//! `ACL.Authorize`, which the web interface of HashiCorp's agents needs to show another datacenter.

use model::Error;

use super::call::{Call, Reply};
use crate::codec::acl_authorize::{Action, AuthorizeRequest};
use crate::codec::encode;

pub(super) async fn authorize(call: Call<'_>, request: AuthorizeRequest) -> Reply {
    let AuthorizeRequest { mut actions, options } = request;
    acl::check_question_count(actions.len()).map_err(Error::Invalid)?;
    let (config, datacenter) = (call.config(), call.datacenter(&options.datacenter));
    let token = if datacenter == config.datacenter {
        call.cluster().resolve_token(options.token).await?
    } else {
        let acl_datacenter = config.acl_datacenter.clone();
        call.cluster().resolve_token_in(options.token, datacenter, acl_datacenter).await?
    };
    let permissions = token.grant.permissions(true)?;
    for Action { resource, segment, access, is_allowed } in &mut actions {
        *is_allowed =
            acl::is_allowed(&permissions, resource, segment, access).map_err(Error::Invalid)?;
    }
    Ok(encode(&actions))
}
