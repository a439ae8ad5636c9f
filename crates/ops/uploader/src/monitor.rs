//! Calls a URL after each success, so that a monitor elsewhere notices silence, also that of the whole cluster.

use std::fmt;
use std::time::Duration;

use cloud::http::{client_builder, no_tls, root_cause, tls_config};
use cloud::proxy::Proxies;
use reqwest::Url;
use tokio::time::{Instant, sleep_until};

use super::health::SharedHealth;

/// The timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The time between two calls while a continuous backup is up to date. A call for each upload would be too many.
const INTERVAL: Duration = Duration::from_secs(60);

/// The URL of a dead man's switch. It is never shown, since its path is usually the secret.
#[derive(Clone)]
pub struct MonitorUrl(reqwest::Client, Url);

/// The URL of a monitor can't be used.
#[derive(Debug, thiserror::Error)]
pub enum InvalidMonitorUrl {
    /// It is no HTTP URL.
    #[error("expected a URL that begins with http:// or https://")]
    Url,
    /// TLS can't be set up.
    #[error("cannot set up TLS; are the system's certificate authorities installed?")]
    Tls,
}

impl fmt::Debug for MonitorUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MonitorUrl")
    }
}

impl MonitorUrl {
    /// Prepares the calls of a URL; `None` for an empty one.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn parse(url: &str) -> Result<Option<Self>, InvalidMonitorUrl> {
        if url.is_empty() {
            return Ok(None);
        }
        let url = Url::parse(url).ok().filter(|it| matches!(it.scheme(), "http" | "https"));
        let url = url.ok_or(InvalidMonitorUrl::Url)?;
        let tls = if url.scheme() == "https" { tls_config(None) } else { no_tls() };
        let builder = client_builder(tls.map_err(|_| InvalidMonitorUrl::Tls)?);
        let builder = builder.connect_timeout(TIMEOUT).timeout(TIMEOUT).pool_max_idle_per_host(0);
        let client = Proxies::for_clouds().configure(builder).build();
        Ok(Some(Self(client.map_err(|_| InvalidMonitorUrl::Tls)?, url)))
    }

    /// Calls the URL once. A failure is only logged: the monitor raises the alarm.
    pub(super) async fn call(&self) {
        match self.0.get(self.1.clone()).send().await.map(|it| it.status().as_u16()) {
            Ok(200..400) => {}
            Ok(status) => tracing::warn!("The heartbeat URL answers with status {status}"),
            Err(error) => tracing::warn!("Cannot call the heartbeat URL: {}", root_cause(&error)),
        }
    }
}

/// Makes a call after each snapshot, and periodically for a continuous backup, but none while anything is wrong.
pub(super) async fn run<F: Future<Output = ()>>(
    health: &SharedHealth,
    is_continuous: bool,
    call: impl Fn() -> F,
) -> ! {
    let (mut announced, mut due) = (0, Instant::now());
    loop {
        let (known, changed) = health.watch();
        let is_periodic = is_continuous && known.is_healthy();
        if (known.is_healthy() && known.saved > announced) || (is_periodic && due <= Instant::now())
        {
            (announced, due) = (known.saved, Instant::now() + INTERVAL);
            call().await;
            continue;
        }
        tokio::select! {
            biased;
            () = changed => {}
            () = sleep_until(due), if is_periodic => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::time::sleep;

    use super::*;
    use crate::health::{ChangesHealth, SnapshotHealth};

    #[tokio::test(start_paused = true)]
    async fn it_is_silent_while_anything_is_wrong() {
        let (health, calls) = (SharedHealth::default(), Cell::new(0));
        let calls_within = async |seconds| {
            sleep(Duration::from_secs(seconds)).await;
            calls.take()
        };
        let steps = async {
            assert_eq!(calls_within(100).await, 0, "a standby");
            health.begin(model::backup::Role::Starting, 1);
            health.found(0, SnapshotHealth { id: Some(Some(1)), alarm: None, contents: None });
            assert_eq!(calls_within(150).await, 3);
            let alarms = vec![model::backup::Problem::LostWrites];
            health.set_changes(vec![ChangesHealth {
                alarms,
                is_restorable: true,
                ..ChangesHealth::default()
            }]);
            assert_eq!(calls_within(600).await, 0);
            health.set_changes(vec![ChangesHealth {
                is_restorable: true,
                ..ChangesHealth::default()
            }]);
            assert_eq!(calls_within(1).await, 1);
            health.found(
                0,
                SnapshotHealth {
                    id: None,
                    alarm: Some(model::backup::Problem::NoSnapshot),
                    contents: None,
                },
            );
            assert_eq!(calls_within(600).await, 0);
        };
        tokio::select! {
            () = steps => {}
            never = run(&health, true, || async { calls.set(calls.get() + 1) }) => match never {},
        }
    }

    #[test]
    fn an_invalid_url_is_not_repeated() {
        let error = MonitorUrl::parse("secret:x").unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}
