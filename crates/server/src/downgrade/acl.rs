//! Unenforced policies for members before release 0.3.0.
//!
//! Resolved tokens allow the same as here. Policies lose the field, so an older replica enforces them, which never grants more.

use std::sync::Arc;

use model::{
    AclObject, AclOp, AclPolicy, AclWritten, Command, CommandResponse, Error, FeatureLevel, Grant,
    OperationResponse, ReadResponse,
};
use rpc::Response;

use crate::acl::is_unenforced;
use crate::core::Core;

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
                std::mem::replace(&mut resolved.grant, Grant::Unknown).without_dry_run();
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
pub(crate) fn check_update(
    core: &Core,
    command: &Command,
    sender: FeatureLevel,
) -> Result<(), Error> {
    if sender < FeatureLevel::Four
        && let Command::Acl(op) = command
        && let AclOp::PolicyUpdate(policy) = &**op
        && is_unenforced(core, policy.id)
    {
        return Err(Error::invalid(
            "this policy can only be updated through agents and servers of release 0.3.0 or later",
        ));
    }
    Ok(())
}
