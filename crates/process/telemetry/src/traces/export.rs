//! Batches spans and sends them, with the retries that the OTLP specification asks for.

use std::time::Duration;

use client::WebhookResponse;
use locks::watch;
use serde_json::Value;
use spans::SpanData;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::otlp;

/// The most spans in one request.
const BATCH_MAX: usize = 512;

/// How long the first span of a batch waits for others.
const BATCH_DELAY: Duration = Duration::from_millis(500);

/// The mean delays between the attempts for one batch, in seconds.
const BACKOFF: [f64; 4] = [1.0, 2.0, 4.0, 8.0];

/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

/// How long the remaining spans may delay the agent's exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The least time between two warnings about lost spans.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The collector's response, or why there is none.
type Posted = Result<WebhookResponse, String>;

/// The spans of a batch that the collector has not accepted.
#[derive(Debug)]
struct Loss {
    count: u64,
    /// The label of the metric.
    reason: &'static str,
    message: String,
}

/// Exports spans until `stopped` is set and the queue is flushed.
pub(super) async fn run(
    mut spans: mpsc::Receiver<SpanData>,
    resource: &Value,
    post: impl AsyncFn(String) -> Posted,
    stopped: watch::Receiver<bool>,
) {
    let export = async {
        let mut next_warning = Instant::now();
        while let Some(batch) = next_batch(&mut spans, &stopped).await {
            let mut exported = batch.len() as u64;
            let sent = send(&post, otlp::request(resource, &batch), exported).await;
            if let Err(Loss { count, reason, message }) = sent {
                exported -= count;
                metrics::counter!("consul.traces.dropped", "reason" => reason).increment(count);
                if Instant::now() >= next_warning {
                    next_warning = Instant::now() + WARNING_INTERVAL;
                    tracing::warn!("cannot export {count} spans: {message}");
                }
            }
            metrics::counter!("consul.traces.exported").increment(exported);
        }
    };
    let too_late = async {
        until(&stopped).await;
        sleep(FLUSH_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        () = export => {}
        () = too_late => tracing::warn!("dropping the last spans: the collector did not accept them in time"),
    }
}

async fn until(stopped: &watch::Receiver<bool>) {
    // A dropped sender also means stop.
    let _ = stopped.clone().wait_for(|stop| *stop).await;
}

/// Waits for a batch. Returns `None` once the queue is empty after the stop.
async fn next_batch(
    spans: &mut mpsc::Receiver<SpanData>,
    stopped: &watch::Receiver<bool>,
) -> Option<Vec<SpanData>> {
    let first = tokio::select! {
        biased;
        () = until(stopped) => spans.try_recv().ok()?,
        first = spans.recv() => first?,
    };
    if spans.len() < BATCH_MAX {
        // Not waiting on the queue, so that requests don't have to wake this thread for each span.
        let _ = timeout(BATCH_DELAY, until(stopped)).await;
    }
    let others = std::iter::from_fn(|| spans.try_recv().ok());
    Some(std::iter::once(first).chain(others).take(BATCH_MAX).collect())
}

/// Sends a request with `count` spans, and repeats it after transient failures.
async fn send(post: &impl AsyncFn(String) -> Posted, body: String, count: u64) -> Result<(), Loss> {
    let mut backoff = BACKOFF.into_iter();
    loop {
        let (message, retry_after) = match post(body.clone()).await {
            Ok(WebhookResponse { status: status @ (429 | 502..=504), retry_after, .. }) => {
                (format!("the collector responded {status}"), retry_after)
            }
            Ok(response) => return check_accepted(&response, count),
            Err(message) => (message, None),
        };
        let seconds = backoff.next().ok_or(Loss { count, reason: "unavailable", message })?;
        let delay = Duration::from_secs_f64(seconds * rand::random_range(0.8..1.2));
        let requested = retry_after.as_deref().and_then(parse_retry_after).unwrap_or_default();
        sleep(requested.clamp(delay, RETRY_AFTER_MAX)).await;
    }
}

/// Evaluates a final response. The body of an error is not shown, because it may quote credentials.
fn check_accepted(response: &WebhookResponse, count: u64) -> Result<(), Loss> {
    let (count, message) = match (response.status, otlp::rejection(&response.body)) {
        (200..300, None) => return Ok(()),
        (200..300, Some((rejected, why))) => {
            (rejected.min(count), format!("the collector rejected them: {why}"))
        }
        (status, _) => {
            (count, format!("the collector responded {status}; check the endpoint and the headers"))
        }
    };
    Err(Loss { count, reason: "rejected", message })
}

/// Parses seconds or a date (RFC 9110, section 10.2.3).
fn parse_retry_after(value: &str) -> Option<Duration> {
    let until_date =
        || httpdate::parse_http_date(value).ok()?.duration_since(std::time::SystemTime::now()).ok();
    value.parse().ok().map(Duration::from_secs).or_else(until_date)
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    fn response(status: u16, retry_after: Option<&str>, body: &str) -> Posted {
        Ok(WebhookResponse {
            status,
            retry_after: retry_after.map(str::to_owned),
            body: body.to_owned(),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn only_transient_failures_are_retried() {
        let status = |status| response(status, None, "");
        let partial = response(200, None, r#"{"partialSuccess":{"rejectedSpans":"3"}}"#);
        let far = Some("Fri, 31 Dec 9999 23:59:59 GMT");
        for (script, expected, seconds) in [
            (vec![response(200, None, r#"{"partialSuccess":{}}"#)], None, 0..=0),
            (vec![partial], Some((3, "rejected")), 0..=0),
            (vec![status(400)], Some((10, "rejected")), 0..=0),
            (vec![status(500)], Some((10, "rejected")), 0..=0),
            (vec![Err("refused".to_owned()), status(502), status(200)], None, 2..=3),
            (vec![response(429, Some("30"), ""), status(200)], None, 30..=30),
            (vec![response(503, far, ""), status(200)], None, 300..=300),
            (vec![status(504); 5], Some((10, "unavailable")), 12..=18),
        ] {
            let (attempts, started) = (Cell::new(0), Instant::now());
            let post = async |_| script[attempts.replace(attempts.get() + 1)].clone();
            let loss = send(&post, String::new(), 10).await.err().map(|it| (it.count, it.reason));
            assert_eq!((loss, attempts.get()), (expected, script.len()), "{script:?}");
            assert!(seconds.contains(&started.elapsed().as_secs()), "{script:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_queue_is_flushed_in_batches_for_a_bounded_time() {
        for (posted, expected, duration) in [
            (response(200, None, ""), &[512, 88][..], Duration::ZERO),
            (response(503, Some("60"), ""), &[512], FLUSH_TIMEOUT),
        ] {
            let (queue, spans) = mpsc::channel(600);
            while queue.try_send(SpanData::default()).is_ok() {}
            let (sizes, started) = (RefCell::new(Vec::new()), Instant::now());
            let post = async |body: String| {
                sizes.borrow_mut().push(body.matches("traceId").count());
                posted.clone()
            };
            run(spans, &Value::Null, post, watch::channel(true).1).await;
            assert_eq!((&sizes.take()[..], started.elapsed()), (expected, duration));
        }
    }
}
