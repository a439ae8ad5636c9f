//! Reads of lists, which a subscription may answer.

use model::subscription::ListQuery;
use model::{Error, TypedRead};
use tokio::time::Instant;

use super::typed;
use crate::{CacheControl, Cluster, Consistency, ReadOptions, Subscribed, WithMeta};

/// The result of [`Cluster::read_list`].
#[derive(Debug)]
pub enum Listed<R> {
    /// A response to this read alone.
    Own(WithMeta<R>),
    /// A list that the agent keeps.
    Subscribed(Subscribed),
}

impl<R> Listed<R> {
    /// Returns the response of a request of type `Q`.
    ///
    /// # Errors
    /// If the list is that of another request.
    pub fn into_own<Q: TypedRead<Response = R>>(self) -> Result<WithMeta<R>, Error> {
        match self {
            Self::Own(result) => Ok(result),
            Self::Subscribed(Subscribed { list, meta, .. }) => {
                typed::<Q>(WithMeta { response: list.response(), meta })
            }
        }
    }
}

impl Cluster {
    /// Like [`Self::read`], but the agent subscribes to a [`ListQuery`] that is watched or repeated, and shares the result.
    ///
    /// With `cache` it answers from what it has, without asking a server.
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
                match Box::pin(self.read_subscribed(&query, &mut options, cache)).await {
                    Some(result) => return result.map(Listed::Subscribed),
                    None => query.into(),
                }
            }
            Ok(query) => query.into(),
            Err(request) => request,
        };
        typed::<Q>(self.read_any(request, options).await?).map(Listed::Own)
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
