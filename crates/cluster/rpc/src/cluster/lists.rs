//! Reads of lists, which a subscription may answer.

use futures::stream::{BoxStream, StreamExt as _};
use model::subscription::ListQuery;
use model::{Error, ReadRequest, ReadResponse, TypedRead};
use tokio::time::Instant;

use super::{NEVER_WRITTEN, is_paged, typed};
use crate::pages::{self, Paged, Received};
use crate::remote::unexpected_response;
use crate::{CacheControl, Cluster, Consistency, Meta, ReadOptions, Subscribed, WithMeta};

/// The result of [`Cluster::read_list`].
#[derive(Debug)]
pub enum Listed<R> {
    /// A response to this read alone.
    Own(WithMeta<ListBody<R>>),
    /// A list that the agent keeps.
    Subscribed(Subscribed),
}

/// The rows of a response of type `R`.
#[derive(Debug)]
pub enum ListBody<R> {
    /// All of them.
    Whole(R),
    /// A long list that a server still holds.
    Streamed(Box<ListStream<R>>),
}

/// A list that arrives as its reader takes it.
pub struct ListStream<R> {
    query: ListQuery,
    paged: Paged,
    unwrap: fn(ReadResponse) -> Option<R>,
}

impl<R> std::fmt::Debug for ListStream<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ListStream").field("query", &self.query).finish_non_exhaustive()
    }
}

impl<R: 'static> ListStream<R> {
    /// Returns consecutive parts of the list. After an error the others are of no use.
    pub fn parts(self) -> BoxStream<'static, Result<R, Error>> {
        let Self { query, paged, unwrap } = self;
        paged.parts(query).map(move |part| unwrap(part?).ok_or_else(unexpected_response)).boxed()
    }
}

impl<R> ListBody<R> {
    /// Returns all rows.
    ///
    /// # Errors
    /// If the rest of a long list doesn't arrive.
    pub async fn whole(self) -> Result<R, Error> {
        match self {
            Self::Whole(rows) => Ok(rows),
            Self::Streamed(list) => {
                (list.unwrap)(Box::pin(list.paged.collect()).await?).ok_or_else(unexpected_response)
            }
        }
    }
}

impl<R> Listed<R> {
    /// Returns the whole response of a request of type `Q`.
    ///
    /// # Errors
    /// If the list is that of another request, or its rest doesn't arrive.
    pub async fn into_own<Q: TypedRead<Response = R>>(self) -> Result<WithMeta<R>, Error> {
        match self {
            Self::Own(WithMeta { response, meta }) => {
                Ok(WithMeta { response: response.whole().await?, meta })
            }
            Self::Subscribed(found) => found.copy::<Q>(),
        }
    }
}

impl Subscribed {
    /// Returns the response of a request of type `Q`, with copies of the pointers to the rows.
    ///
    /// # Errors
    /// If the list is that of another request.
    pub fn copy<Q: TypedRead>(&self) -> Result<WithMeta<Q::Response>, Error> {
        typed::<Q>(WithMeta { response: self.list.response(), meta: self.meta })
    }
}

impl Cluster {
    /// Like [`Self::read`], but the agent subscribes to a [`ListQuery`] that is watched or repeated, and shares the result.
    ///
    /// With `cache` it answers from what it has, without asking a server. Any other long list is streamed.
    ///
    /// # Errors
    /// The servers' errors.
    pub async fn read_list<Q: TypedRead>(
        &self,
        request: Q,
        mut options: ReadOptions,
        cache: Option<CacheControl>,
    ) -> Result<Listed<Q::Response>, Error> {
        let request = match ListQuery::try_from(request.into()) {
            Ok(query) if self.backend.subscribes(&options) => {
                // Boxed, so that the futures of other reads don't grow.
                if let Some(result) =
                    Box::pin(self.read_subscribed(&query, &mut options, cache)).await
                {
                    return result.map(Listed::Subscribed);
                }
                match Box::pin(self.read_streamed::<Q>(&query, &mut options)).await {
                    Some(result) => return result.map(Listed::Own),
                    None => query.into(),
                }
            }
            Ok(query) => query.into(),
            Err(request) => request,
        };
        let WithMeta { response, meta } = typed::<Q>(self.read_any(request, options).await?)?;
        Ok(Listed::Own(WithMeta { response: ListBody::Whole(response), meta }))
    }

    async fn read_streamed<Q: TypedRead>(
        &self,
        query: &ListQuery,
        options: &mut ReadOptions,
    ) -> Option<Result<WithMeta<ListBody<Q::Response>>, Error>> {
        let received = self.read_pages(query.clone().into(), options).await?;
        Some(received.and_then(|WithMeta { response, meta }| {
            let response = match response {
                Received::Whole(rows) => {
                    ListBody::Whole(Q::from_response(rows).ok_or_else(unexpected_response)?)
                }
                Received::Paged(paged) => {
                    let (query, unwrap) = (query.clone(), Q::from_response);
                    ListBody::Streamed(Box::new(ListStream { query, paged: *paged, unwrap }))
                }
            };
            let index = meta.index.max(NEVER_WRITTEN);
            Ok(WithMeta { response, meta: Meta { index, ..meta } })
        }))
    }

    /// Reads a list in pages. Where there are none it returns `None`, and leaves the options for the rest of the read.
    async fn read_pages(
        &self,
        request: ReadRequest,
        options: &mut ReadOptions,
    ) -> Option<Result<WithMeta<Received>, Error>> {
        while is_paged(&*self.backend, &request, options) {
            let started = Instant::now();
            match pages::read_streaming(&self.backend, request.clone(), options.clone()).await {
                Ok(found) if self.is_too_stale(options.consistency, &found.meta) => {
                    options.consistency = Consistency::Default;
                    options.wait = options.wait.saturating_sub(started.elapsed());
                }
                Ok(found) => return Some(Ok(found)),
                Err(error) => {
                    self.subscriptions.note_error(&options.token, &options.datacenter, &error);
                    return Some(Err(error));
                }
            }
        }
        None
    }

    /// Reads a list from its subscription. Without one it returns `None`, and leaves the options for the rest of the read.
    pub async fn read_subscribed(
        &self,
        query: &ListQuery,
        options: &mut ReadOptions,
        mut cache: Option<CacheControl>,
    ) -> Option<Result<Subscribed, Error>> {
        loop {
            if !self.backend.subscribes(options) {
                return None;
            }
            let started = Instant::now();
            let result = self.subscriptions.read(query, options, cache).await;
            options.wait = options.wait.saturating_sub(started.elapsed());
            match result {
                Some(Ok(found)) if self.is_too_stale(options.consistency, &found.meta) => {
                    (options.consistency, cache) = (Consistency::Default, None);
                }
                result => return result,
            }
        }
    }
}
