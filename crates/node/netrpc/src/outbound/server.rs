//! Typed calls to one HashiCorp server.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::{ReadResponse, Text};
use rpc::{CallError, Meta, ServerAddress, WithMeta};
use scheduler::Priority;

use super::{Shared, errors};
use crate::codec::{self, QueryOptions, Value, WriteRequest};

/// How long a server may take to respond, in addition to the wait of a blocking query.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A server adds up to this fraction of the wait to it.
const JITTER_DIVISOR: u32 = 16;

/// The largest response that is decoded on the event loop.
const INLINE_SIZE_MAX: usize = 64 << 10;

pub(super) type ReadResult = Result<WithMeta<ReadResponse>, CallError>;

pub(super) type Reading<'a> = BoxFuture<'a, ReadResult>;

pub(super) struct Server {
    pub(super) shared: Arc<Shared>,
    pub(super) address: ServerAddress,
}

impl Server {
    /// Servers before 1.8 don't take an empty name for their own.
    fn name_datacenter(&self, datacenter: &mut Text) {
        if datacenter.is_empty() {
            *datacenter = self.address.datacenter.as_str().into();
        }
    }

    pub(super) fn query_options(&self, options: impl Into<QueryOptions>) -> QueryOptions {
        let mut options = options.into();
        self.name_datacenter(&mut options.datacenter);
        options
    }

    pub(super) fn write_options(&self, options: impl Into<WriteRequest>) -> WriteRequest {
        let mut options = options.into();
        self.name_datacenter(&mut options.datacenter);
        options
    }

    pub(super) fn unsupported(&self, feature: &str) -> CallError {
        errors::unsupported(&self.address, feature)
    }

    async fn exchange(
        &self,
        method: &'static str,
        body: Vec<u8>,
        wait: Duration,
    ) -> Result<Bytes, CallError> {
        let limit = RESPONSE_TIMEOUT.saturating_add(wait).saturating_add(wait / JITTER_DIVISOR);
        let call = self.shared.pool.call(&self.address, method, body.into());
        let answer = tokio::time::timeout(limit, call).await.map_err(|_| {
            CallError::outcome_unknown(format!("{} did not respond in time", self.address.node))
        })??;
        answer.map_err(|text| errors::from_text(&self.address, &text))
    }

    /// Makes a call, and converts its response. The request is encoded at once.
    fn convert<R: Value, T: Send + 'static>(
        &self,
        method: &'static str,
        request: &impl Value,
        wait: Duration,
        convert: impl FnOnce(R) -> T + Send + 'static,
    ) -> BoxFuture<'_, Result<T, CallError>> {
        let request = codec::encode(request);
        Box::pin(async move {
            let body = self.exchange(method, request, wait).await?;
            let is_long = body.len() > INLINE_SIZE_MAX;
            let decode = move || codec::decode(&body).map(convert);
            let decoded =
                if is_long { scheduler::offload(Priority::Low, decode).await } else { decode() };
            decoded.map_err(errors::invalid_response)
        })
    }

    /// Makes a call that doesn't block.
    pub(super) async fn call<R: Value + Send + 'static>(
        &self,
        method: &'static str,
        request: &(impl Value + Sync),
    ) -> Result<R, CallError> {
        self.convert(method, request, Duration::ZERO, |response| response).await
    }

    /// Makes a call whose response says nothing.
    pub(super) async fn send(
        &self,
        method: &'static str,
        request: &(impl Value + Sync),
    ) -> Result<(), CallError> {
        self.exchange(method, codec::encode(request), Duration::ZERO).await.map(drop)
    }
}

/// A read with its options, which may make it a blocking query.
pub(super) struct Read<'a> {
    pub(super) server: &'a Server,
    pub(super) options: QueryOptions,
}

impl Read<'_> {
    /// Makes the call whose request `build` returns for the options, and converts its response.
    pub(super) fn fetch<Q: Value, R: Value, T: Send + 'static>(
        &self,
        method: &'static str,
        build: impl FnOnce(QueryOptions) -> Q,
        convert: impl FnOnce(R) -> T + Send + 'static,
    ) -> BoxFuture<'_, Result<T, CallError>> {
        let wait = if self.options.index > 0 { self.options.wait } else { Duration::ZERO };
        self.server.convert(method, &build(self.options.clone()), wait, convert)
    }

    /// Like [`Self::fetch`], for a call that answers the read by itself.
    pub(super) fn call<Q: Value, R: Value>(
        &self,
        method: &'static str,
        build: impl FnOnce(QueryOptions) -> Q,
        convert: impl FnOnce(R) -> (ReadResponse, Meta) + Send + 'static,
    ) -> Reading<'_> {
        self.fetch(method, build, |found| {
            let (response, meta) = convert(found);
            WithMeta { response, meta }
        })
    }
}
