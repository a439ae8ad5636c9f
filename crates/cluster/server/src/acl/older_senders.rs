//! Access control for members of older releases: their updates of policies, and their denials.

use model::{
    AclLink, AclOp, Command, Error, Operation, PolicyGet, ReadRequest, ReadResponse, Uuid,
};
use protocol::FeatureLevel;
use rpc::{Hop, ReadOptions, ServerError, WriteOptions};

use crate::core::Core;
use crate::read;

/// Words the denial of an operation for its sender. Older members leave the original's text for the keyring to the server.
pub(crate) fn word_denial(operation: &Operation, error: Error) -> Error {
    match operation {
        Operation::Keyring(verb) | Operation::PoolKeyring { verb, .. }
            if rpc::sender_level() < FeatureLevel::Six =>
        {
            verb.original_denial(error)
        }
        _ => error,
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
) -> Result<(), ServerError> {
    if let Command::Acl(op) = command
        && let AclOp::PolicyUpdate(policy) = &**op
        && rpc::sender_level() < FeatureLevel::Four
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
    let WriteOptions { token, datacenter, .. } = options.clone();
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
