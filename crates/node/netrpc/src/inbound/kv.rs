//! The methods of `KVS`.

use model::{Command, CommandResponse, Error, KvEntry, KvGet, KvKeys, KvList, KvVerb};
use rpc::WithMeta;

use super::call::{Call, Reply};
use crate::codec::kv::{Entries, KeyListRequest, KeyRequest, Keys, KvRequest};
use crate::codec::{encode, non_empty};

/// The bytes of a value that count as a row. A list with more than 256 KiB of values is then a long response.
const BYTES_PER_ROW: usize = 2 << 10;

pub(super) async fn apply(call: Call<'_>, request: KvRequest) -> Reply {
    let op = request.entry.into_op(&request.verb)?;
    if !op.verb.is_write() {
        return Err(Error::Invalid(format!("Invalid KVS operation '{}'", request.verb)));
    }
    if op.key.is_empty() && op.verb != KvVerb::DeleteTree {
        return Err(Error::invalid("Must provide key"));
    }
    let response = call.write(Command::Kv(op), request.options).await?;
    Ok(encode(&(response == CommandResponse::Applied(true))))
}

pub(super) async fn get(call: Call<'_>, KeyRequest { key, options }: KeyRequest) -> Reply {
    let WithMeta { response, meta } = call.read(KvGet { key }, &options).await?;
    Ok(encode(&Entries { entries: response.map(|entry| vec![entry]), meta }))
}

pub(super) async fn list(call: Call<'_>, KeyRequest { key, options }: KeyRequest) -> Reply {
    let WithMeta { response, meta } = call.read(KvList { prefix: key }, &options).await?;
    // The first values of a list decide, since a longer one leaves the event loop anyway.
    let rows = response.len() + response.iter().take(1024).map(weight).sum::<usize>();
    call.respond(rows, move || Entries { entries: non_empty(response), meta }).await
}

/// Returns how many further rows the value of an entry counts for.
pub(super) fn weight(entry: &KvEntry) -> usize {
    entry.value().len() / BYTES_PER_ROW
}

pub(super) async fn keys(call: Call<'_>, request: KeyListRequest) -> Reply {
    let KeyListRequest { prefix, separator, options } = request;
    let WithMeta { response, meta } = call.read(KvKeys { prefix, separator }, &options).await?;
    // A key is far smaller than a row.
    call.respond(response.len() / 32, move || Keys { keys: non_empty(response), meta }).await
}
