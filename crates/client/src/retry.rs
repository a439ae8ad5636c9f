//! When to repeat a request that was refused with 429 and `Retry-After`. Such a request has changed nothing.

use std::time::Duration;

use reqwest::StatusCode;
use reqwest::header::RETRY_AFTER;

use crate::Response;

/// The default time for retries. It ends before a lock's calls time out, so that they report the refusal.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the delay that a refusal asks for, at least a second. Without the header, 429 is a health status.
pub(crate) fn retry_delay(response: &Response) -> Option<Duration> {
    if response.status() != StatusCode::TOO_MANY_REQUESTS {
        return None;
    }
    let seconds: u32 = response.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds.max(1).into()))
}

#[cfg(test)]
mod tests {
    use futures::future::BoxFuture;
    use tokio::time::Instant;

    use super::*;
    use crate::{Client, Config, NewSession, Pieces, Request, Session, Transport, WriteOptions};

    /// Refuses all requests until this time, with this `Retry-After`.
    #[derive(Debug)]
    struct Refusing(Instant, &'static str);

    impl Transport for Refusing {
        fn send(&self, _: Request) -> BoxFuture<'_, std::io::Result<Response>> {
            let status = if Instant::now() < self.0 { 429 } else { 200 };
            let body = Pieces::new(futures::stream::iter([Ok(r#"{"ID":"a"}"#.into())]));
            let response = http::Response::builder().status(status).header(RETRY_AFTER, self.1);
            Box::pin(std::future::ready(Ok(response.body(body).unwrap())))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn refusals_are_retried_until_the_timeout_and_do_not_shorten_a_session() {
        let session = NewSession { ttl: Some(Duration::from_secs(10)), ..NewSession::default() };
        for (refused_for, header, expected) in [
            (14, "3", (Some(true), 15)),
            (1, "0", (Some(true), 1)),
            (60, "3", (None, 18)),
            (1, "21", (None, 0)),
            (1, "", (None, 0)),
        ] {
            let started = Instant::now();
            let agent = Refusing(started + Duration::from_secs(refused_for), header);
            let client = Client::with_transport(agent, Config::default()).unwrap();
            let opened = Session::open(&client, &session, &WriteOptions::default()).await;
            let is_alive = opened.ok().map(|session| session.is_alive());
            assert_eq!((is_alive, started.elapsed().as_secs()), expected, "{header}");
        }
    }
}
