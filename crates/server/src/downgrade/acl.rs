//! Unenforced policies for members before release 0.3.0.
//!
//! Resolved tokens allow the same as here. Policies lose the field, so an older replica enforces them, which never grants more.

use std::sync::Arc;

use model::{
    AclLink, AclObject, AclOp, AclPolicy, AclWritten, Command, CommandResponse, Error,
    FeatureLevel, Grant, OperationResponse, PolicyGet, ReadRequest, ReadResponse, Uuid,
};
use rpc::{Hop, ReadOptions, Response, ServerError, WriteOptions};

use crate::core::Core;
use crate::read;

pub(super) fn strip(response: &mut Response) {
    match response {
        Response::Read(read) => match &mut read.response {
            ReadResponse::PolicyGet(Some(policy)) => enforce(policy),
            ReadResponse::PolicyList(policies) => policies.iter_mut().for_each(enforce),
            ReadResponse::AclObjects(objects) => enforce_all(objects),
            _ => {}
        },
        Response::Write(CommandResponse::Acl(AclWritten::Policy(policy))) => enforce(policy),
        Response::Operate(OperationResponse::Policy(resolved)) => {
            resolved.grant =
                std::mem::replace(&mut resolved.grant, Grant::Unknown).without_reports();
        }
        _ => {}
    }
}

/// Marks all policies among these objects as enforced.
pub(crate) fn enforce_all(objects: &mut [AclObject]) {
    for object in objects {
        if let AclObject::Policy(policy) = object {
            enforce(policy);
        }
    }
}

fn enforce(policy: &mut Arc<AclPolicy>) {
    if policy.enforce.is_some() {
        Arc::make_mut(policy).enforce = None;
    }
}

/// Refuses an older member's update of an unenforced policy. That member drops `"Enforce": true`, and would report success.
///
/// The policy is read as a client would read it, because this server's copy may lag, lack the field or be missing.
pub(crate) async fn check_update(
    core: &Core,
    hop: Hop,
    command: &Command,
    options: &WriteOptions,
    sender: FeatureLevel,
) -> Result<(), ServerError> {
    if sender < FeatureLevel::Four
        && let Command::Acl(op) = command
        && let AclOp::PolicyUpdate(policy) = &**op
        // Boxed so that it doesn't enlarge the futures of other writes.
        && Box::pin(is_unenforced(core, hop, policy.id, options)).await?
    {
        return Err(ServerError::Failed(Error::invalid(
            "this policy can only be updated through agents and servers of release 0.3.0 or later",
        )));
    }
    Ok(())
}

async fn is_unenforced(
    core: &Core,
    hop: Hop,
    id: Uuid,
    options: &WriteOptions,
) -> Result<bool, ServerError> {
    let WriteOptions { token, datacenter } = options.clone();
    let options = ReadOptions { token, datacenter, ..ReadOptions::default() };
    let request: ReadRequest = PolicyGet(AclLink::by_id(id)).into();
    match read::read(core, hop, &request, &options).await.map(|it| it.response) {
        Ok(ReadResponse::PolicyGet(Some(policy))) => Ok(!policy.is_enforced()),
        Ok(_) => Ok(false),
        // The update is denied too, and its error names the permission that it needs.
        Err(ServerError::Failed(error))
            if matches!(error.kind(), Error::PermissionDeniedBecause(_)) =>
        {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
