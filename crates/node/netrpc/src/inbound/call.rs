//! What all methods share: decoding, the options of requests, and encoding.

use std::time::Duration;

use bytes::Bytes;
use model::{Command, CommandResponse, Error, Text, TypedOperation, TypedRead};
use rpc::{Cluster, OperateOptions, ReadOptions, WithMeta, WriteOptions};
use scheduler::{Priority, backlog};

use super::{Config, Methods};
use crate::codec::{QueryOptions, Value, WriteRequest, decode, encode};
use crate::{Caller, HashicorpRelease};

/// The longest request that is decoded on the event loop, in bytes.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// The most rows that are converted and encoded on the event loop.
const INLINE_ROWS_MAX: usize = 128;

/// The encoded response of a method.
pub(super) type Reply = Result<Vec<u8>, Error>;

/// The context of one call.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) methods: &'a Methods,
    pub(super) caller: &'a Caller,
    pub(super) release: HashicorpRelease,
}

impl<'a> Call<'a> {
    pub(super) fn cluster(self) -> &'a Cluster {
        &self.methods.cluster
    }

    pub(super) fn config(self) -> &'a Config {
        &self.methods.config
    }

    /// Returns the name of the datacenter that a request is for.
    pub(super) fn datacenter(self, named: &Text) -> Text {
        if named.is_empty() { &self.config().datacenter } else { named }.clone()
    }

    /// Applies the default, the maximum and the jitter to the wait of a blocking query.
    pub(super) fn wait(self, options: &QueryOptions) -> Duration {
        let Config { wait_default, wait_max, .. } = *self.config();
        let wait = if options.wait.is_zero() { wait_default } else { options.wait.min(wait_max) };
        if options.index == 0 { Duration::ZERO } else { wait + (wait / 16).mul_f64(rand::random()) }
    }

    pub(super) fn read_options(self, options: &QueryOptions) -> ReadOptions {
        ReadOptions {
            token: options.token.clone(),
            datacenter: options.datacenter.clone(),
            consistency: options.consistency(),
            index: options.index,
            wait: self.wait(options),
            accepts_pages: false,
            criteria: None,
        }
    }

    pub(super) fn read<Q: TypedRead>(
        self,
        request: Q,
        options: &QueryOptions,
    ) -> impl Future<Output = Result<WithMeta<Q::Response>, Error>> + use<'a, Q> {
        self.cluster().read(request, self.read_options(options))
    }

    pub(super) fn write(
        self,
        command: Command,
        WriteRequest { datacenter, token }: WriteRequest,
    ) -> impl Future<Output = Result<CommandResponse, Error>> {
        self.cluster().write(command, WriteOptions { token, datacenter })
    }

    pub(super) fn operate<O: TypedOperation>(
        self,
        operation: O,
        options: impl Into<OperateOptions>,
    ) -> impl Future<Output = Result<O::Response, Error>> {
        self.cluster().operate(operation, options.into())
    }

    /// Makes and encodes a response of about this many rows; off the event loop if they are many.
    pub(super) async fn respond<R: Value>(
        self,
        rows: usize,
        response: impl FnOnce() -> R + Send + 'static,
    ) -> Reply {
        let work = move || encode(&response());
        if rows <= INLINE_ROWS_MAX {
            return Ok(work());
        }
        // The rows are shared with the state, and their encoding is not. So they wait while the connection takes nothing.
        let encoding = async {
            let _rows = backlog::hold(rows);
            let _permit = self.caller.room.enter().await;
            scheduler::offload(Priority::Low, work).await
        };
        Ok(Box::pin(encoding).await)
    }
}

/// Decodes a request; off the event loop if it is long.
pub(super) async fn decode_request<Q: Value + Send + 'static>(body: Bytes) -> Result<Q, Error> {
    let is_long = body.len() > INLINE_BYTES_MAX;
    let work = move || decode(&body).map_err(|it| Error::Invalid(format!("invalid request: {it}")));
    if is_long { Box::pin(scheduler::offload(Priority::Normal, work)).await } else { work() }
}

/// Encodes the response to a write that returns an id, or nothing.
pub(super) fn id_reply(response: CommandResponse) -> Vec<u8> {
    encode(&if let CommandResponse::Id(id) = response { id } else { Text::default() })
}

/// Returns the error for a response that doesn't belong to its request.
pub(super) fn unexpected() -> Error {
    Error::Internal("unexpected response type from the server".to_owned())
}

/// Refuses a request about a peer, which would otherwise be answered with this cluster's own rows.
pub(super) fn refuse_peer(peer: &Text) -> Result<(), Error> {
    if peer.is_empty() {
        Ok(())
    } else {
        Err(Error::invalid("these servers have no cluster peering"))
    }
}
