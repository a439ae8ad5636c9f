//! `Internal.EventFire`.

use model::{Error, NewEvent, Operation, UserEvent};
use rpc::Meta;

use super::call::{Call, Reply};
use crate::codec::event::EventFireRequest;
use crate::codec::{decode, encode, non_empty};

pub(super) async fn fire(call: Call<'_>, request: EventFireRequest) -> Reply {
    let EventFireRequest { name, payload, options } = request;
    if payload.len() > rpc::event::SIZE_MAX {
        let limit = rpc::event::SIZE_MAX;
        return Err(Error::Invalid(format!("user event exceeds limit of {limit} bytes")));
    }
    let UserEvent { id, payload, filters, .. } =
        decode(&payload).map_err(|it| Error::Invalid(format!("invalid event: {it}")))?;
    let event = NewEvent { name, payload, filters, id: non_empty(id) };
    call.operate(Operation::FireEvent(Box::new(event)), &options).await?;
    Ok(encode(&Meta::default()))
}
