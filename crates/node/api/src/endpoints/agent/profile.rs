//! `/v1/agent/profile`: where the agent's CPU time goes, and the labels that attribute it to requests.

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream};
use gocompat::GoDuration;
use http_server::{Response, ResponseBody, StatusCode};
use model::Access;
use scheduler::profile::{Origin, Recording, RequestLabel};

use crate::call::blocking::is_blocking;
use crate::call::{Call, Handler, ResponseFuture};
use crate::error::bad_request;

const SAMPLE_DEFAULT: Duration = Duration::from_secs(1);
const SAMPLE_MAX: Duration = Duration::from_secs(5 * 60);

pub(crate) fn profile(call: Call<'_>) -> Result<ResponseFuture, Response> {
    let duration = sample_duration(&call)?.unwrap_or(SAMPLE_DEFAULT);
    Ok(call.with_agent_access(Access::Read, async move {
        let recording = record(duration).await.ok_or_else(|| {
            let text = "Too many profiles are being recorded; try again later";
            Response::text(StatusCode::TOO_MANY_REQUESTS, text)
        })?;
        Ok(Response::text(StatusCode::OK, recording.folded()))
    }))
}

/// Parses `?sample`.
pub(crate) fn sample_duration(call: &Call<'_>) -> Result<Option<Duration>, Response> {
    sample_duration_within(call, SAMPLE_MAX, "5m")
}

/// Parses `?sample`, up to `max`. An error names that as `max_text`.
pub(crate) fn sample_duration_within(
    call: &Call<'_>,
    max: Duration,
    max_text: &str,
) -> Result<Option<Duration>, Response> {
    let Some(text) = call.query.non_empty("sample").map(String::from_utf8_lossy) else {
        return Ok(None);
    };
    let nanos = GoDuration::parse(&text).ok().and_then(|it| u64::try_from(it.0).ok());
    let duration = nanos.map(Duration::from_nanos).filter(|it| *it <= max);
    duration
        .map(Some)
        .ok_or_else(|| bad_request(format!("Invalid sample {text:?}: expected 0s to {max_text}")))
}

/// Returns a recording of this length; `None` if there are too many.
pub(crate) async fn record(duration: Duration) -> Option<Recording> {
    let recording = Recording::start()?;
    tokio::time::sleep(duration).await;
    Some(recording)
}

/// Calls a handler so that its time, and that of its streamed body, counts for the endpoint and the client.
#[cold]
pub(crate) fn call_labeled(
    call: Call<'_>,
    (method, path): (&str, &'static str),
    handler: Handler,
) -> Result<ResponseFuture, Response> {
    let peer = call.request.peer().map(|it| it.ip().to_canonical().to_string());
    let own = call.api.config.own_caller;
    let origin = Origin {
        client: peer.unwrap_or_else(|| own.unwrap_or("unix socket").to_owned()),
        watch: (is_blocking(call.request) && own.is_none())
            .then(|| (path, call.path_param.to_vec())),
    };
    let label = RequestLabel::new(format!("{method} {path}"), origin);
    let _scope = label.enter();
    Ok(match handler(call)? {
        ResponseFuture::Ready(response) => label_body(response, label).into(),
        ResponseFuture::Pending(response) => {
            let response = label.clone().attach(response);
            ResponseFuture::Pending(response.map(|it| label_body(it, label)).boxed())
        }
    })
}

fn label_body(mut response: Response, label: RequestLabel) -> Response {
    if let ResponseBody::Stream(mut chunks) = response.body {
        let labeled = stream::poll_fn(move |cx| {
            let _scope = label.enter();
            chunks.poll_next_unpin(cx)
        });
        response.body = ResponseBody::Stream(labeled.boxed());
    }
    response
}
