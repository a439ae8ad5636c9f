//! The HTTP client for all clouds: TLS with ring and the system's authorities, idle timeouts, and limits for response sizes.

mod pages;

use std::cell::Cell;
use std::error::Error as StdError;
use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cloud::proxy::Proxies;
use futures::future::{BoxFuture, poll_fn};
use futures::stream::{self, BoxStream, Stream, StreamExt};
use http::header::{CONTENT_LENGTH, DATE};
use http::{HeaderValue, Method};
use hyper::body::{Body, Frame};
use locks::Mutex;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use tokio::time::{Instant, timeout_at};

use crate::errors::{UserMessage, is_untrusted};
use crate::{StoreError, Timeouts};

/// The size of the chunks in which a request body is sent. Progress is measured in chunks.
const CHUNK_SIZE: usize = 64 << 10;

/// The maximum size of a response that isn't an object: a page of a listing, an error, a token.
const RESPONSE_SIZE_MAX: usize = 8 << 20;

tokio::task_local! {
    /// Replaces [`Timeouts::response`] during one attempt. Not all calls of the library can pass a value to their request.
    static PATIENCE: Duration;

    /// Receives the header `Date` of each response, which the library doesn't pass on.
    static LAST_DATE: Cell<Option<SystemTime>>;
}

/// Runs a call of the library, and also returns the time at which the store has sent its last response.
pub(super) async fn with_date<F: Future>(call: F) -> (F::Output, Option<SystemTime>) {
    LAST_DATE.scope(Cell::new(None), async { (call.await, LAST_DATE.with(Cell::get)) }).await
}

fn parse_date(headers: &http::HeaderMap) -> Option<SystemTime> {
    let text = headers.get(DATE)?.as_bytes();
    jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?.try_into().ok()
}

/// Runs a call of the library, during whose small requests the store may be silent for so long.
pub(super) fn with_patience<F: Future>(
    patience: Duration,
    call: F,
) -> impl Future<Output = F::Output> {
    PATIENCE.scope(patience, call)
}

/// Completes a request of the library.
pub(super) type Adapter = dyn Fn(&mut HttpRequest) -> Result<(), HttpError> + Send + Sync;

/// Creates the HTTP client of a store.
#[derive(Clone, Default)]
pub(super) struct Connector {
    pub(super) timeouts: Timeouts,
    /// A file with further certificate authorities.
    pub(super) ca_bundle: Option<PathBuf>,
    pub(super) adapter: Option<Arc<Adapter>>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let is_http = options
            .get_config_value(&object_store::ClientConfigKey::AllowHttp)
            .is_some_and(|value| value == "true");
        let client = self.client(!is_http);
        client.map_err(|source| object_store::Error::Generic { store: "HTTP", source })
    }
}

/// Permits unencrypted HTTP only if the configured endpoint is an `http://` URL.
pub(super) fn options(endpoint: &str) -> ClientOptions {
    ClientOptions::new().with_allow_http(endpoint.starts_with("http://"))
}

/// Parses an endpoint. The default scheme is HTTPS.
pub(super) fn parse_endpoint(text: &str) -> Result<reqwest::Url, StoreError> {
    let scheme = if text.contains("://") { "" } else { "https://" };
    match reqwest::Url::parse(&format!("{scheme}{text}")) {
        Ok(url) if matches!(url.scheme(), "http" | "https") && url.has_host() => Ok(url),
        _ => Err(StoreError::Settings(format!(
            "invalid endpoint {text:?}: expected https://host or http://host:port"
        ))),
    }
}

/// Returns an endpoint with its scheme, and without a slash at the end.
pub(super) fn full_endpoint(text: &str) -> Result<String, StoreError> {
    Ok(parse_endpoint(text)?.as_str().trim_end_matches('/').to_owned())
}

impl Connector {
    fn client(&self, https_only: bool) -> Result<HttpClient, Box<dyn StdError + Send + Sync>> {
        let proxies = Proxies::for_clouds();
        let builder =
            cloud::http::client_builder(cloud::http::tls_config(self.ca_bundle.as_deref())?)
                .https_only(https_only)
                .connect_timeout(self.timeouts.idle.min(Duration::from_secs(10)));
        let client = proxies.configure(builder).build()?;
        Ok(HttpClient::new(IdleTimeoutClient { client, proxies, settings: self.clone() }))
    }
}

/// An HTTP client with an idle timeout: a request fails if the store neither accepts nor sends bytes for too long.
/// Slow connections don't time out as long as there is progress.
#[derive(Debug)]
struct IdleTimeoutClient {
    client: reqwest::Client,
    proxies: Proxies,
    settings: Connector,
}

impl HttpService for IdleTimeoutClient {
    fn call<'here, 'call>(
        &'here self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'here: 'call,
    {
        Box::pin(self.send(request))
    }
}

impl IdleTimeoutClient {
    async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let Connector { timeouts, ref adapter, .. } = self.settings;
        adapter.iter().try_for_each(|adapt| adapt(&mut request))?;
        let (parts, body) = request.into_parts();
        let url: reqwest::Url = parts.uri.to_string().parse().map_err(unsent)?;
        self.proxies.select(&url).map_err(unsent)?;
        // With a SAS token, a request for an object has a query too.
        let is_listing = pages::is_listing(parts.uri.query().unwrap_or_default());
        let mut pairs = parts.uri.query().unwrap_or_default().split('&');
        let is_of_versions = pairs.any(|pair| matches!(pair, "versions=" | "versioning="));
        let is_object = parts.method == Method::GET && !is_listing && !is_of_versions;
        let silence = silence_max(&parts.method, parts.uri.query().unwrap_or_default(), timeouts);
        let chunks_sent = Arc::new(AtomicU64::new(0));
        let mut request = reqwest::Request::new(parts.method, url);
        *request.headers_mut() = parts.headers;
        // A streamed body has no length of its own, and clouds reject requests without one.
        let length = body.content_length();
        if length > 0 {
            (request.headers_mut()).insert(CONTENT_LENGTH, HeaderValue::from(length));
        }
        *request.body_mut() = Some(match body.as_bytes() {
            Some(bytes) if bytes.len() <= CHUNK_SIZE => bytes.clone().into(),
            _ => reqwest::Body::wrap_stream(request_chunks(body, Arc::clone(&chunks_sent)).await?),
        });
        let answer = self.client.execute(request);
        let is_small = length <= CHUNK_SIZE && silence == timeouts.idle;
        let patience = PATIENCE.try_with(|it| *it).unwrap_or(timeouts.response);
        let silence = if is_small { patience.min(silence) } else { silence };
        // A small body is taken at once, which is no sign of life.
        let chunks_sent = if is_small { Arc::default() } else { chunks_sent };
        let answer = with_idle_timeout(answer, &chunks_sent, silence)
            .await
            .map_err(|silent| HttpError::new(HttpErrorKind::Timeout, silent))?
            .map_err(|error| self.blame_ca_bundle(http_error(error)))?;
        let _ = LAST_DATE.try_with(|date| date.set(parse_date(answer.headers())));
        let is_object = is_object && answer.status().is_success();
        let answer: http::Response<reqwest::Body> = answer.into();
        let (parts, body) = answer.into_parts();
        let body = ResponseBody {
            pieces: Mutex::new(response_chunks(body, silence)),
            left: (!is_object).then_some(RESPONSE_SIZE_MAX),
        };
        let mut body = HttpResponseBody::new(body);
        if is_listing && parts.status.is_success() {
            body = pages::checked(&body.bytes().await?)?.into();
        }
        Ok(HttpResponse::from_parts(parts, body))
    }

    /// Replaces the error about an untrusted store by its likely cause, if the file of further authorities is unusable.
    fn blame_ca_bundle(&self, error: HttpError) -> HttpError {
        let file = self.settings.ca_bundle.as_deref().filter(|_| is_untrusted(&error.to_string()));
        let Some(Err(why)) = file.map(cloud::http::read_ca_bundle) else { return error };
        let message = format!("the store's certificate isn't trusted; {why}");
        HttpError::new(error.kind(), UserMessage(message))
    }
}

/// Returns how long a store may be silent during a request.
fn silence_max(method: &Method, query: &str, timeouts: Timeouts) -> Duration {
    if method == Method::POST && query.contains("uploadId=") {
        // Completing a multipart upload takes minutes, and not every store sends data in the meantime.
        timeouts.idle.max(timeouts.part)
    } else if query.split('&').any(|pair| matches!(pair, "comp=blocklist" | "comp=batch")) {
        // Azure may work on them for 60 s and 120 s:
        // <https://learn.microsoft.com/rest/api/storageservices/setting-timeouts-for-blob-service-operations>.
        timeouts.idle.max(timeouts.request)
    } else {
        timeouts.idle
    }
}

/// Waits for a response with an idle timeout. While the request body is being sent, each chunk restarts the timeout.
pub(super) async fn with_idle_timeout<T>(
    answer: impl Future<Output = T>,
    chunks_sent: &AtomicU64,
    idle_timeout: Duration,
) -> Result<T, IdleTimeout> {
    tokio::pin!(answer);
    let mut taken_before = 0;
    loop {
        if let Ok(answer) = timeout_at(Instant::now() + idle_timeout, &mut answer).await {
            return Ok(answer);
        }
        let taken_now = chunks_sent.load(Ordering::Relaxed);
        if taken_now == taken_before {
            return Err(IdleTimeout(idle_timeout));
        }
        taken_before = taken_now;
    }
}

/// Returns the pieces of a request body, which is in memory.
pub(super) async fn pieces(body: HttpRequestBody) -> Result<Vec<Bytes>, HttpError> {
    let (mut body, mut pieces) = (Box::pin(body), Vec::new());
    while let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await {
        pieces.extend(frame?.into_data());
    }
    Ok(pieces)
}

/// Returns the error of a request that can't be sent, and isn't retried.
pub(super) fn unsent(reason: impl StdError + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, ErrorChain(reason))
}

/// Splits a request body into chunks, and counts those that were sent.
async fn request_chunks(
    body: HttpRequestBody,
    chunks_sent: Arc<AtomicU64>,
) -> Result<impl Stream<Item = Result<Bytes, HttpError>> + Send + 'static, HttpError> {
    let pieces = pieces(body).await?.into_iter().flat_map(|mut part| {
        std::iter::from_fn(move || {
            let size = part.len().min(CHUNK_SIZE);
            (size > 0).then(|| part.split_to(size))
        })
    });
    Ok(stream::iter(pieces.map(move |piece| {
        chunks_sent.fetch_add(1, Ordering::Relaxed);
        Ok(piece)
    })))
}

/// Returns a response body that fails after an idle timeout.
fn response_chunks(
    body: reqwest::Body,
    silence: Duration,
) -> BoxStream<'static, Result<Bytes, HttpError>> {
    let state = Some(Box::pin(body));
    stream::unfold(state, move |body| async move {
        let mut body = body?;
        let frame = poll_fn(|context| body.as_mut().poll_frame(context));
        match timeout_at(Instant::now() + silence, frame).await {
            Ok(None) => None,
            // Trailers are ignored.
            Ok(Some(Ok(frame))) => Some((Ok(frame.into_data().unwrap_or_default()), Some(body))),
            Ok(Some(Err(reason))) => Some((Err(http_error(reason)), None)),
            Err(_) => {
                let silent = HttpError::new(HttpErrorKind::Timeout, IdleTimeout(silence));
                Some((Err(silent), None))
            }
        }
    })
    // The stream may be polled again after its end.
    .fuse()
    .boxed()
}

/// A response body without a size hint, so that the library doesn't allocate memory for a length that was only announced.
struct ResponseBody {
    /// The mutex is never locked; it makes the stream `Sync`, as bodies must be.
    pieces: Mutex<BoxStream<'static, Result<Bytes, HttpError>>>,
    /// The remaining number of bytes; unlimited for objects.
    left: Option<usize>,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let pieces = self.pieces.get_mut();
        let piece = match pieces.poll_next_unpin(context) {
            Poll::Ready(Some(Ok(piece))) => piece,
            Poll::Ready(Some(Err(reason))) => return Poll::Ready(Some(Err(reason))),
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Pending => return Poll::Pending,
        };
        if let Some(left) = &mut self.left {
            match left.checked_sub(piece.len()) {
                Some(rest) => *left = rest,
                None => {
                    let reason = HttpError::new(HttpErrorKind::Decode, ResponseTooLarge);
                    return Poll::Ready(Some(Err(reason)));
                }
            }
        }
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }
}

/// Converts an error, whose kind decides whether the request is retried.
fn http_error(reason: reqwest::Error) -> HttpError {
    let kind = if reason.is_timeout() {
        HttpErrorKind::Timeout
    } else if reason.is_connect() {
        HttpErrorKind::Connect
    } else {
        HttpErrorKind::Interrupted
    };
    HttpError::new(kind, ErrorChain(reason.without_url()))
}

/// An error that is displayed with its causes in one line.
#[derive(Debug)]
struct ErrorChain<E>(E);

impl<E: StdError + 'static> fmt::Display for ErrorChain<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&super::errors::error_chain(&self.0))
    }
}

impl<E: StdError + 'static> StdError for ErrorChain<E> {}

#[derive(Debug, thiserror::Error)]
#[error("the store sent no data for {0:?}")]
pub(super) struct IdleTimeout(Duration);

#[derive(Debug, thiserror::Error)]
#[error("the store's response is too large")]
struct ResponseTooLarge;

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[test]
    fn azure_has_more_time_than_its_own_limits() {
        let seconds =
            |method: Method, query| silence_max(&method, query, Timeouts::default()).as_secs();
        assert!(seconds(Method::PUT, "comp=blocklist&sig=x") > 60);
        assert!(seconds(Method::POST, "restype=container&comp=batch") > 120);
        assert_eq!(seconds(Method::PUT, "comp=block&blockid=1"), 60);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_peers_time_out_and_slow_peers_do_not() {
        let silence = Duration::from_secs(60);
        let begun = Instant::now();
        let taken = AtomicU64::new(0);
        let slow = async {
            for _ in 0..20 {
                sleep(Duration::from_secs(50)).await;
                taken.fetch_add(1, Ordering::Relaxed);
            }
            "done"
        };
        assert_eq!(with_idle_timeout(slow, &taken, silence).await.unwrap(), "done");
        assert_eq!(begun.elapsed().as_secs(), 1000);

        let begun = Instant::now();
        let taken = AtomicU64::new(0);
        let stuck = async {
            sleep(Duration::from_secs(50)).await;
            taken.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<()>().await;
        };
        assert!(with_idle_timeout(stuck, &taken, silence).await.is_err());
        assert!(begun.elapsed() <= 2 * silence);
    }
}
