//! Reads of lists, which a subscription may answer.

use futures::stream::{BoxStream, StreamExt as _};
use model::subscription::ListQuery;
use model::{Error, ReadRequest, ReadResponse, TypedRead};
use tokio::time::Instant;

use super::outage::{Form, with_exclusion};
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

/// A response of any type, in the form in which it has arrived.
pub(super) enum Fetched {
    Whole(WithMeta<ReadResponse>),
    Paged(ListQuery, Box<Paged>, Meta),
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
        options: ReadOptions,
        cache: Option<CacheControl>,
    ) -> Result<Listed<Q::Response>, Error> {
        let request = request.into();
        let fetched = match self.copies_for(&request, &options) {
            Some(copies) => self.read_or_copy(copies, request, options, Form::List(cache)).await?,
            None => {
                let exclusion = self.exclusion(&request, &options);
                let result = self.fetch_list(request, options, cache, false).await;
                result.map_err(|error| with_exclusion(error, exclusion))?
            }
        };
        match fetched {
            Fetched::Subscribed(found) => Ok(Listed::Subscribed(found)),
            Fetched::Whole(found) => {
                let WithMeta { response, meta } = typed::<Q>(found)?;
                Ok(Listed::Own(WithMeta { response: ListBody::Whole(response), meta }))
            }
            Fetched::Paged(query, paged, meta) => {
                let stream = ListStream { query, paged: *paged, unwrap: Q::from_response };
                let meta = Meta { index: meta.index.max(NEVER_WRITTEN), ..meta };
                Ok(Listed::Own(WithMeta { response: ListBody::Streamed(Box::new(stream)), meta }))
            }
        }
    }

    /// Gets a list from its subscription or from the servers. `is_copied` says that the agent keeps a copy of it.
    pub(super) async fn fetch_list(
        &self,
        request: ReadRequest,
        mut options: ReadOptions,
        cache: Option<CacheControl>,
        is_copied: bool,
    ) -> Result<Fetched, Error> {
        let request = match ListQuery::try_from(request) {
            Ok(query) if self.backend.subscribes(&options) => {
                // Boxed, so that the futures of other reads don't grow.
                let subscribed = self.fetch_subscribed(&query, &mut options, cache, is_copied);
                if let Some(result) = Box::pin(subscribed).await {
                    return result.map(Fetched::Subscribed);
                }
                match Box::pin(self.fetch_pages(&query, &mut options, is_copied)).await {
                    Some(result) => return result,
                    None => query.into(),
                }
            }
            Ok(query) => query.into(),
            Err(request) => request,
        };
        self.read_servers(request, options).await.map(Fetched::Whole)
    }

    /// Reads a list in pages. Where there are none it returns `None`, and leaves the options for the rest of the read.
    async fn fetch_pages(
        &self,
        query: &ListQuery,
        options: &mut ReadOptions,
        is_copied: bool,
    ) -> Option<Result<Fetched, Error>> {
        let request = ReadRequest::from(query.clone());
        while is_paged(&*self.backend, &request, options) {
            let started = Instant::now();
            let read =
                pages::read_streaming(&self.backend, request.clone(), options.clone(), is_copied);
            let result = read.await;
            if result.is_ok() {
                self.note_served(&options.token, &options.datacenter);
            }
            match result {
                Ok(found) if self.is_too_stale(options.consistency, &found.meta) => {
                    options.consistency = Consistency::Default;
                    options.wait = options.wait.saturating_sub(started.elapsed());
                }
                Ok(WithMeta { response: Received::Whole(response), meta }) => {
                    return Some(Ok(Fetched::Whole(WithMeta { response, meta })));
                }
                Ok(WithMeta { response: Received::Paged(paged), meta }) => {
                    return Some(Ok(Fetched::Paged(query.clone(), paged, meta)));
                }
                Err(error) => {
                    self.subscriptions.note_error(&options.token, &options.datacenter, &error);
                    return Some(Err(error));
                }
            }
        }
        None
    }

    /// Reads a list from its subscription. Without one it returns `None`, and leaves the options for the rest of the read.
    pub(super) async fn fetch_subscribed(
        &self,
        query: &ListQuery,
        options: &mut ReadOptions,
        mut cache: Option<CacheControl>,
        is_copied: bool,
    ) -> Option<Result<Subscribed, Error>> {
        loop {
            if !self.backend.subscribes(options) {
                return None;
            }
            let started = Instant::now();
            let result = self.subscriptions.read(query, options, cache, is_copied).await;
            options.wait = options.wait.saturating_sub(started.elapsed());
            // The subscription of a copied list tells the copies of its token.
            if !is_copied && matches!(result, Some(Ok(_))) {
                self.note_served(&options.token, &options.datacenter);
            }
            match result {
                Some(Ok(found)) if self.is_too_stale(options.consistency, &found.meta) => {
                    (options.consistency, cache) = (Consistency::Default, None);
                }
                result => return result,
            }
        }
    }
}
