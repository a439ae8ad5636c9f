//! Reads lists that servers send in pages: whole, or as their reader takes them.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use model::pages::{HeldList, ListPage, Page};
use model::subscription::ListQuery;
use model::{Error, ReadRequest, ReadResponse, Text};
use scheduler::{DropInBackground, Priority, offload};
use tokio::time::Instant;

use crate::remote::unexpected_response;
use crate::{Backend, ReadOptions, WithMeta};

/// The pages of a list that are requested ahead, about 1 MiB. A list with no more is never streamed.
const WINDOW: u32 = 16;

/// The most pages of a list that is read whole because the agent keeps a copy of it, about 4 MiB.
const COPIED_PAGES_MAX: u32 = 64;

/// The pages that are decoded together.
const PART_PAGES: usize = 4;

/// How often a list is read in pages. The last attempt asks for it whole, which depends on no server after its response.
const PAGED_ATTEMPTS: usize = 2;

/// A response, whose list may be on its way.
pub(crate) enum Received {
    Whole(ReadResponse),
    Paged(Box<Paged>),
}

/// A response without its rows, and their pages.
pub(crate) struct Paged {
    head: ReadResponse,
    pages: BoxStream<'static, Result<Text, Error>>,
}

/// Reads state, and returns the whole response.
pub(crate) async fn read_whole(
    backend: &Arc<dyn Backend>,
    request: ReadRequest,
    options: ReadOptions,
) -> Result<WithMeta<ReadResponse>, Error> {
    let WithMeta { response, meta } = read(backend, request, options, u32::MAX).await?;
    Ok(WithMeta { response: response.into_whole().await?, meta })
}

/// Reads state, and leaves the pages of a long list to the caller.
pub(crate) fn read_streaming(
    backend: &Arc<dyn Backend>,
    request: ReadRequest,
    options: ReadOptions,
    is_copied: bool,
) -> impl Future<Output = Result<WithMeta<Received>, Error>> {
    read(backend, request, options, if is_copied { COPIED_PAGES_MAX } else { WINDOW })
}

/// Collects a list of up to `pages_max` pages, and starts over if one fails.
async fn read(
    backend: &Arc<dyn Backend>,
    request: ReadRequest,
    options: ReadOptions,
    pages_max: u32,
) -> Result<WithMeta<Received>, Error> {
    let (started, mut attempts) = (Instant::now(), 0);
    loop {
        let wait = match attempts {
            0 => options.wait,
            _ => options.wait.saturating_sub(started.elapsed()).max(Duration::from_millis(1)),
        };
        let attempt =
            ReadOptions { wait, accepts_pages: attempts < PAGED_ATTEMPTS, ..options.clone() };
        let WithMeta { response, meta } = backend.read(request.clone(), attempt).await?;
        let ReadResponse::ListPage(Page { rows, head, rest }) = response else {
            return Ok(WithMeta { response: Received::Whole(response), meta });
        };
        let mut head = *head.ok_or_else(unexpected_response)?;
        let Some(list) = rest else {
            append(&mut head, &[rows])?;
            return Ok(WithMeta { response: Received::Whole(head), meta });
        };
        let pages = stream::iter([Ok(rows)]).chain(Rest::new(backend, list, &options).pages());
        let response = Received::Paged(Box::new(Paged { head, pages: pages.boxed() }));
        if list.pages > pages_max {
            return Ok(WithMeta { response, meta });
        }
        // Boxed, so that the futures of blocking queries don't grow.
        match Box::pin(response.into_whole()).await {
            Err(_) if attempts < PAGED_ATTEMPTS => attempts += 1,
            whole => return Ok(WithMeta { response: Received::Whole(whole?), meta }),
        }
    }
}

fn append(response: &mut ReadResponse, pages: &[Text]) -> Result<(), Error> {
    let appended = pages.iter().try_for_each(|rows| protocol::pages::append(response, rows));
    appended.map_err(|error| Error::Internal(format!("cannot decode a page of a list: {error}")))
}

impl Received {
    async fn into_whole(self) -> Result<ReadResponse, Error> {
        match self {
            Self::Whole(response) => Ok(response),
            Self::Paged(paged) => Box::pin(paged.collect()).await,
        }
    }
}

impl Paged {
    /// Returns the response with all rows.
    pub(crate) async fn collect(self) -> Result<ReadResponse, Error> {
        let mut parts = self.pages.try_chunks(PART_PAGES).map_err(|error| error.1);
        let mut whole = DropInBackground::new(Some(self.head));
        while let Some(pages) = parts.try_next().await? {
            let work =
                move || whole.iter_mut().try_for_each(|it| append(it, &pages)).map(|()| whole);
            whole = offload(Priority::Low, work).await?;
        }
        whole.take().ok_or_else(unexpected_response)
    }

    /// Returns responses to `query`, each with the next rows.
    pub(crate) fn parts(self, query: ListQuery) -> BoxStream<'static, Result<ReadResponse, Error>> {
        let parts = self.pages.try_chunks(PART_PAGES).map_err(|error| error.1);
        let decode = move |pages: Vec<Text>| {
            let empty = query.response(query.no_rows());
            offload(Priority::Low, move || {
                let mut part = empty.ok_or_else(unexpected_response)?;
                append(&mut part, &pages).map(|()| part)
            })
        };
        parts.and_then(decode).boxed()
    }
}

/// The pages after the first. Dropping it before their end frees the list at its server.
struct Rest {
    backend: Arc<dyn Backend>,
    list: HeldList,
    /// Those of the read, so that the requests take the same way.
    options: ReadOptions,
    requested: u32,
}

impl Rest {
    fn new(backend: &Arc<dyn Backend>, list: HeldList, options: &ReadOptions) -> Self {
        let options = ReadOptions { index: 0, wait: Duration::ZERO, ..options.clone() };
        Self { backend: Arc::clone(backend), list, options, requested: 1 }
    }

    fn request(&self, number: Option<u32>) -> impl Future<Output = Result<Text, Error>> + use<> {
        let page =
            self.backend.read(ListPage { list: self.list, number }.into(), self.options.clone());
        async move {
            match page.await?.response {
                ReadResponse::ListPage(page) => Ok(page.rows),
                _ => Err(unexpected_response()),
            }
        }
    }

    fn pages(self) -> BoxStream<'static, Result<Text, Error>> {
        stream::iter(self).buffered(WINDOW as usize).boxed()
    }
}

impl Iterator for Rest {
    type Item = futures::future::BoxFuture<'static, Result<Text, Error>>;

    fn next(&mut self) -> Option<Self::Item> {
        let number = Some(self.requested).filter(|number| *number < self.list.pages)?;
        self.requested += 1;
        Some(Box::pin(self.request(Some(number))))
    }
}

impl Drop for Rest {
    fn drop(&mut self) {
        // Without a runtime, as on a background thread, the list expires at its server.
        if self.requested < self.list.pages
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.request(None));
        }
    }
}
