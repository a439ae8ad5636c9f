//! Reads of lists. Requests that get the same list from a subscription share one response.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use http_server::{HeaderValue, Response, ResponseBody, StatusCode};
use locks::Mutex;
use model::{Error, Text, TypedRead};
use rpc::{CacheControl, Cluster, List, ListBody, Listed, ReadOptions, Subscribed, WithMeta};
use scheduler::Priority;
use tokio::sync::OnceCell;

use crate::call::{Call, json_body, json_rows, with_meta};
use crate::error::internal_error;
use crate::json::{self, Envelope};

/// The parameters that have no effect on how a list is shown.
const NEUTRAL_PARAMETERS: [&[u8]; 9] = [
    b"index",
    b"wait",
    b"token",
    b"dc",
    b"stale",
    b"consistent",
    b"leader",
    b"max_stale",
    b"cached",
];

/// The most responses that are kept with one list.
const VARIANTS_MAX: usize = 4;

/// The longest list whose pointers are copied on the caller's thread.
const INLINE_ROWS_MAX: usize = 1024;

/// A response that can be sent many times.
struct Rendered {
    status: StatusCode,
    content_type: Option<HeaderValue>,
    chunks: Arc<[Bytes]>,
}

/// The responses with one list, by the parameters that affect them.
type Variants = Mutex<Vec<(Vec<u8>, Arc<OnceCell<Rendered>>)>>;

/// What the read of a list needs of its request.
pub(crate) struct ListRead<C> {
    cluster: Cluster,
    cache: Option<CacheControl>,
    /// Whether it is for the agent's datacenter, which has one subscription whether or not requests name it.
    is_local: bool,
    /// The parameters that affect the response; `None` if it is never shared.
    variant: Option<Vec<u8>>,
    with_consistency: Option<C>,
}

impl<C: FnOnce(Response) -> Response> ListRead<C> {
    /// Reads a list and renders it with `show`, whose result must depend only on the list, the route and the parameters.
    ///
    /// It may set no header but the content type. `fail` makes the response to an error.
    pub(crate) async fn respond<
        Q: TypedRead<Response: 'static> + 'static,
        F: Future<Output = Result<Response, Response>>,
    >(
        self,
        (request, mut options): (Q, ReadOptions),
        fail: fn(&Error) -> Response,
        show: impl FnOnce(ListBody<Q::Response>) -> F,
    ) -> Result<Response, Response> {
        if self.is_local {
            options.datacenter = Text::default();
        }
        let listed = self.cluster.read_list(request, options, self.cache).await;
        // Boxed, so that rendering doesn't enlarge the future of each waiting query.
        let (mut response, meta, is_cached) = match listed.map_err(|error| fail(&error))? {
            Listed::Own(WithMeta { response, meta }) => {
                (Box::pin(show(response)).await?, meta, false)
            }
            Listed::Subscribed(found) => {
                let (meta, is_cached) = (found.meta, found.is_cached);
                let place = self.variant.and_then(|variant| place_of(&found.list, variant));
                if let Some(rendered) = place.as_deref().and_then(OnceCell::get) {
                    (rendered.response(), meta, is_cached)
                } else {
                    (Box::pin(share::<Q, F>(found, place, fail, show)).await?, meta, is_cached)
                }
            }
        };
        if let Some(with_consistency) = self.with_consistency {
            response = with_consistency(response);
        }
        if is_cached {
            response.set_header("X-Cache", "HIT");
            response.set_header("Age", 0);
        }
        Ok(with_meta(response, &meta))
    }
}

impl Call<'_> {
    /// Prepares the read of a list.
    pub(crate) fn list_read(
        &self,
        options: &ReadOptions,
    ) -> ListRead<impl FnOnce(Response) -> Response + Send + use<>> {
        ListRead {
            cluster: self.read_cluster(),
            cache: self.cache_control(),
            is_local: *options.datacenter == *self.api.agent.datacenter().as_bytes(),
            // Coordinates change while the list stays.
            variant: self.query.non_empty("near").is_none().then(|| self.variant()),
            with_consistency: self.is_discovery().then(|| self.consistency_header(options)),
        }
    }

    /// Returns the parameters that may affect the response, without ambiguity.
    fn variant(&self) -> Vec<u8> {
        let mut variant = Vec::new();
        for (name, value) in
            self.query.iter().filter(|(name, _)| !NEUTRAL_PARAMETERS.contains(name))
        {
            for part in [name, value] {
                variant.extend(part.len().to_le_bytes().iter().chain(part));
            }
        }
        variant
    }
}

/// Returns a response with an array, whose rows `encode` appends to a buffer.
pub(crate) fn json_array<T: Send + 'static>(
    list: ListBody<Vec<T>>,
    encode: impl Fn(T, &mut Vec<u8>) + Send + Sync + 'static,
    pretty: bool,
) -> Response {
    match list {
        ListBody::Whole(rows) => json_rows(Envelope::array(), rows, encode, pretty),
        ListBody::Streamed(list) => {
            json_body(json::parts_body(logged(list.parts()), encode, pretty))
        }
    }
}

/// Logs why the parts of a streamed list break off, since its client can't be told.
pub(super) fn logged<R: 'static>(
    parts: BoxStream<'static, Result<R, Error>>,
) -> BoxStream<'static, Result<R, String>> {
    let report = |error: Error| {
        tracing::warn!("aborting the response with a long list: {error}");
        error.to_string()
    };
    parts.map_err(report).boxed()
}

/// Returns the response with a subscribed list, and renders it unless another request has.
async fn share<
    Q: TypedRead<Response: 'static> + 'static,
    F: Future<Output = Result<Response, Response>>,
>(
    found: Subscribed,
    place: Option<Arc<OnceCell<Rendered>>>,
    fail: fn(&Error) -> Response,
    show: impl FnOnce(ListBody<Q::Response>) -> F,
) -> Result<Response, Response> {
    let render = async {
        let is_long = found.list.rows.count() > INLINE_ROWS_MAX;
        let copy = move || found.copy::<Q>();
        let copy = if is_long { scheduler::offload(Priority::Low, copy).await } else { copy() };
        show(ListBody::Whole(copy.map_err(|error| fail(&error))?.response)).await
    };
    let Some(place) = place else { return render.await };
    Ok(place.get_or_try_init(|| async { Rendered::of(render.await?).await }).await?.response())
}

/// Returns the place for a response with a list; `None` if the list has too many others.
fn place_of(list: &List, variant: Vec<u8>) -> Option<Arc<OnceCell<Rendered>>> {
    let variants =
        list.derived.get_or_init(|| Box::<Variants>::default()).downcast_ref::<Variants>()?;
    let mut variants = variants.lock();
    if let Some((_, place)) = variants.iter().find(|(known, _)| *known == variant) {
        return Some(Arc::clone(place));
    }
    (variants.len() < VARIANTS_MAX).then(|| {
        let place = Arc::default();
        variants.push((variant, Arc::clone(&place)));
        place
    })
}

impl Rendered {
    async fn of(response: Response) -> Result<Self, Response> {
        let (status, content_type) = (response.status, response.header("Content-Type").cloned());
        let chunks = match response.body {
            ResponseBody::Full(bytes) => vec![bytes],
            ResponseBody::Stream(chunks) => {
                chunks.try_collect().await.map_err(|error| internal_error(error.to_string()))?
            }
        };
        Ok(Self { status, content_type, chunks: chunks.into() })
    }

    fn response(&self) -> Response {
        let mut response = Response::new(self.status);
        if let Some(content_type) = &self.content_type {
            response.set_header("Content-Type", content_type.clone());
        }
        response.body = if let [bytes] = &*self.chunks {
            ResponseBody::Full(bytes.clone())
        } else {
            let chunks = Arc::clone(&self.chunks);
            ResponseBody::Stream(
                stream::iter(0..chunks.len()).map(move |at| Ok(chunks[at].clone())).boxed(),
            )
        };
        response
    }
}
