//! The server's two entry points: in-process calls and RPCs from other members. Both use the same
//! pipelines.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::takeover::Phase;
use model::{
    Command, CommandResponse, Error, Operation, OperationResponse, ReadRequest, ReadResponse,
};
use protocol::ServerCall;
use rpc::{
    Backend, ByteStream, Consistency, Hop, OperateOptions, ReadOptions, Request, Response,
    RestoreOptions, RestoreSummary, RpcHandler, SaveOptions, ServerError, SnapshotStream, WithMeta,
    WriteOptions, client_metrics,
};

use super::core::Core;
use super::counted::{Counted, Description};
use super::{gate, operate, read, save, write};
use crate::backups;
use crate::leadership::route::caller_error;
use crate::{access, generation, restore};

/// Serves in-process requests.
pub(crate) struct LocalBackend(pub(crate) Arc<Core>);

impl LocalBackend {
    /// Counts a request, and returns the server for it.
    fn begin(&self) -> Arc<Core> {
        client_metrics::count_request();
        Arc::clone(&self.0)
    }
}

impl Backend for LocalBackend {
    /// A list that this server reads from its own state needs no subscription.
    fn subscribes(&self, options: &ReadOptions) -> bool {
        !self.reads_own_state(options)
    }

    fn reads_own_state(&self, options: &ReadOptions) -> bool {
        let Core { local, leadership, .. } = &*self.0;
        let is_own = options.consistency == Consistency::Stale || leadership.leads();
        is_own && local.serves(&options.datacenter)
    }

    fn read(
        &self,
        request: ReadRequest,
        options: ReadOptions,
    ) -> BoxFuture<'static, Result<WithMeta<ReadResponse>, Error>> {
        let core = self.begin();
        let counted =
            Counted::new(&core, Hop::First, || Description::of_read(&request, &options.token));
        counted.run(Box::pin(async move {
            let result = read::read_in_process(&core, &request, &options).await;
            result.map_err(caller_error)
        }))
    }

    fn write(
        &self,
        command: Command,
        options: WriteOptions,
    ) -> BoxFuture<'static, Result<CommandResponse, Error>> {
        let core = self.begin();
        let counted =
            Counted::new(&core, Hop::First, || Description::of_write(&command, &options.token));
        counted.run(Box::pin(async move {
            if gate::delays(&core.local, &options.datacenter, |phase| phase.accepts(&command)) {
                Box::pin(gate::wait(&core.local)).await;
            }
            let reply = write::write(&core, Hop::First, command, options).await;
            reply.map_err(caller_error).inspect_err(client_metrics::count_if_exceeded)
        }))
    }

    fn save(&self, options: SaveOptions) -> BoxFuture<'static, Result<SnapshotStream, Error>> {
        let core = self.begin();
        let counted = Counted::new(&core, Hop::First, || Description::of_save(&options));
        counted.run(Box::pin(async move {
            let save = save::save(&core, Hop::First, options).await;
            save.map_err(caller_error)
        }))
    }

    fn restore(
        &self,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, Error>> {
        let core = self.begin();
        let counted = Counted::new(&core, Hop::First, || Description::of_restore(&options));
        counted.run(Box::pin(async move {
            let restored = restore_logged(&core, Hop::First, options, archive).await;
            restored.map_err(caller_error)
        }))
    }

    fn operate(
        &self,
        operation: Operation,
        options: OperateOptions,
    ) -> BoxFuture<'static, Result<OperationResponse, Error>> {
        let core = self.begin();
        let counted = Counted::new(&core, Hop::First, || {
            Description::of_operation(&operation, &options.token)
        });
        counted.run(Box::pin(async move {
            if gate::delays(&core.local, &options.datacenter, |phase| {
                gate::executes(phase, &operation)
            }) {
                Box::pin(gate::wait(&core.local)).await;
            }
            let is_anonymous_lookup = options.token.is_empty()
                && core.local.serves(&options.datacenter)
                && matches!(operation, Operation::ResolveToken | Operation::ResolveRules(_));
            match operate::operate(&core, Hop::First, operation, options).await {
                // `consul join` and `consul members` must work on a server that has no cluster yet.
                Err(ServerError::NotLeader) if is_anonymous_lookup => {
                    Ok(OperationResponse::Policy(Box::new(access::default_grant(&core.local))))
                }
                outcome => outcome.map_err(caller_error),
            }
        }))
    }
}

/// Restores a snapshot, and logs a denial.
async fn restore_logged(
    core: &Core,
    hop: Hop,
    options: RestoreOptions,
    archive: ByteStream,
) -> Result<RestoreSummary, ServerError> {
    let (token, source) = (options.token.clone(), options.source.clone());
    let restored = restore::restore(&core.restorer, hop, options, archive).await;
    core.acls.log_denial_from(|| source, "Restore", &token, &restored);
    restored
}

/// Converts a refusal by the phase into the error after which members of all releases try another server.
fn member_error(error: ServerError) -> ServerError {
    match error {
        ServerError::Failed(Error::NotServing(_)) => ServerError::NotLeader,
        other => other,
    }
}

/// Records that a member's read or write was answered.
fn note_answer(core: &Core, hop: Hop) {
    core.local.gate.note_answer(&|| matches!(hop, Hop::First | Hop::Direct));
}

/// Returns whether an operation would tell an agent that its token doesn't exist, while the tokens have yet to arrive.
fn resolves_too_early(core: &Core, hop: Hop, operation: &Operation) -> bool {
    core.local.gate.phase() == Phase::Awaiting
        && hop != Hop::Forwarded
        && matches!(operation, Operation::ResolveToken | Operation::ResolveRules(_))
}

/// Serves RPCs from other members.
pub(crate) struct MemberHandler(pub(crate) Arc<Core>);

impl RpcHandler for MemberHandler {
    fn handle(
        &self,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>> {
        let core = Arc::clone(&self.0);
        // Before the hop of an agent's direct call becomes that of a forwarded one.
        let counted = Counted::new(&core, hop, || Description::of_call(&request));
        let hop = match core.datacenters.admit(hop, request.datacenter()) {
            Ok(hop) => hop,
            Err(error) => return Box::pin(std::future::ready(Err(error))),
        };
        let is_idempotent = request.is_idempotent();
        counted.run(match request {
            Request::Read(request, options) => Box::pin(async move {
                let WithMeta { mut response, meta } =
                    read::read(&core, hop, &request, &options).await.map_err(member_error)?;
                note_answer(&core, hop);
                // Requests for pages go to the datacenter of the read.
                if options.accepts_pages && core.local.serves(&options.datacenter) {
                    response = core.lists.divide(&core.local, response).await;
                }
                Ok(Response::Read(WithMeta { response, meta }))
            }),
            Request::Write(command, options) => Box::pin(async move {
                let _running = core.stopping.admit()?;
                let reply =
                    write::write(&core, hop, command, options).await.map_err(member_error)?;
                note_answer(&core, hop);
                Ok(Response::Write(reply))
            }),
            Request::Operate(operation, options) => Box::pin(async move {
                let _running = (!is_idempotent).then(|| core.stopping.admit()).transpose()?;
                if resolves_too_early(&core, hop, &operation) {
                    return Err(ServerError::NotLeader);
                }
                let response = operate::operate(&core, hop, operation, options).await;
                response.map(Response::Operate).map_err(member_error)
            }),
            Request::Ping => Box::pin(std::future::ready(Ok(Response::Ping))),
        })
    }

    fn save(
        &self,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>> {
        let core = Arc::clone(&self.0);
        let counted = Counted::new(&core, hop, || Description::of_save(&options));
        counted.run(Box::pin(async move {
            let hop = core.datacenters.admit(hop, &options.datacenter)?;
            save::save(&core, hop, options).await
        }))
    }

    fn restore(
        &self,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>> {
        let core = Arc::clone(&self.0);
        let counted = Counted::new(&core, hop, || Description::of_restore(&options));
        counted.run(Box::pin(async move {
            let hop = core.datacenters.admit(hop, &options.datacenter)?;
            restore_logged(&core, hop, options, archive).await
        }))
    }

    fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes> {
        let core = Arc::clone(&self.0);
        match ServerCall::of(&message) {
            Some(ServerCall::Generation) => {
                let statement =
                    generation::answer(&core.local, &core.leadership, &core.generations, &message);
                Box::pin(std::future::ready(statement))
            }
            Some(ServerCall::StoreTrial) => {
                Box::pin(async move { backups::trial::answer(&core.backups, &message).await })
            }
            Some(ServerCall::StoreTests) => {
                Box::pin(async move { backups::store_tests::answer(&core.backups, &message).await })
            }
            Some(ServerCall::History) => Box::pin(async move {
                // A wrong state makes wrong records.
                if core.local.is_quarantined() {
                    return Bytes::new();
                }
                core.local.journal.answer(&message).await
            }),
            // The process around this server answers these, since they are about the whole agent.
            Some(ServerCall::Report | ServerCall::Recovery) => {
                Box::pin(std::future::ready(Bytes::new()))
            }
            None if core.local.too_old.has_sent(&message) => {
                Box::pin(std::future::ready(Bytes::new()))
            }
            None => Box::pin(async move { core.local.consensus.handle(message).await }),
        }
    }
}
