//! The methods of `Session`.

use std::sync::Arc;

use model::{Command, Error, SessionInfo, SessionList, SessionNode, TypedRead, Uuid, operation};
use rpc::{Meta, OperateOptions, WithMeta};

use super::call::{Call, Reply, id_reply};
use crate::HashicorpRelease;
use crate::codec::catalog::NodeRequest;
use crate::codec::session::{Session, SessionIdRequest, SessionRequest, Sessions};
use crate::codec::{QueryOptions, non_empty};

pub(super) async fn apply(call: Call<'_>, request: SessionRequest) -> Reply {
    let command = match request.verb.as_bytes() {
        b"create" => {
            let mut session = model::Session::try_from(request.session)?;
            session.service_checks = None;
            if call.release == HashicorpRelease::Before1_0 {
                session.merge_lists();
            }
            Command::SessionCreate(Box::new(session))
        }
        b"destroy" if request.session.id.is_nil() => return Err(Error::invalid("Must provide ID")),
        b"destroy" => Command::SessionDestroy(request.session.id),
        _ => return Err(Error::Invalid(format!("Invalid session operation {:?}", request.verb))),
    };
    call.write(command, request.options).await.map(id_reply)
}

fn id(request: &SessionIdRequest) -> Uuid {
    non_empty(request.id).unwrap_or(request.legacy_id)
}

pub(super) async fn get(call: Call<'_>, request: SessionIdRequest) -> Reply {
    let WithMeta { response, meta } =
        call.read(SessionInfo { id: id(&request) }, &request.options).await?;
    reply(call, Vec::from_iter(response.map(|it| it.session)), meta).await
}

pub(super) async fn renew(call: Call<'_>, request: SessionIdRequest) -> Reply {
    // Only the leader has the timers.
    let options = OperateOptions { stale: false, ..(&request.options).into() };
    let session = call.operate(operation::SessionRenew(id(&request)), options).await?;
    let index = session.as_ref().map_or(0, |it| it.modify_index);
    reply(call, Vec::from_iter(session), Meta { index, known_leader: true, ..Meta::default() })
        .await
}

pub(super) async fn list(call: Call<'_>, options: QueryOptions) -> Reply {
    read(call, SessionList, &options).await
}

pub(super) async fn of_node(call: Call<'_>, request: NodeRequest) -> Reply {
    read(call, SessionNode { node: request.node }, &request.options).await
}

async fn read(
    call: Call<'_>,
    request: impl TypedRead<Response = Vec<Arc<model::Session>>>,
    options: &QueryOptions,
) -> Reply {
    let selection = call.selection(filter::session::session, options).await?;
    let WithMeta { response, meta } = call.read_selected(request, selection, options).await?;
    reply(call, response, meta).await
}

async fn reply(call: Call<'_>, rows: Vec<Arc<model::Session>>, meta: Meta) -> Reply {
    let release = call.release;
    call.respond(rows.len(), move || Sessions {
        sessions: non_empty(rows.iter().map(|row| Session::new(row, release)).collect()),
        meta,
    })
    .await
}
