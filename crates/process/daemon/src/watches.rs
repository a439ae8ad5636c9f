//! Runs the watches defined in the agent's configuration.
//!
//! Watches query the agent's own HTTP API like any other client. Tokens and datacenters are therefore
//! handled as for every request, and a manual query sees what a watch sees.
//!
//! A reload restarts all watches. A running handler may finish, and the new watch with the same
//! subject and handler waits for it, and continues after its last event.
//! Shutdown kills running handlers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use client::{AclNotice, AclNotices, Address, Client, JsonChange, JsonWatch, Tls, Webhook};
use config::{Handler, Listener, Settings, WatchDefinition};
use locks::watch;
use runtime::tasks::spawn_until;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use self::program::Program;

mod program;

/// The largest response that a watch holds in memory. A larger one is an error and is retried.
const VALUE_SIZE_MAX: u64 = 512 << 20;

/// The timeout for connecting to the agent's own listener.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Watches that are ready to start.
#[derive(Default)]
pub(super) struct Prepared(Vec<PreparedWatch>);

struct PreparedWatch {
    definition: WatchDefinition,
    watch: JsonWatch,
    invoker: Invoker,
    /// What ACLs hide from this watch alone.
    notices: AclNotices,
}

/// The running watches.
#[derive(Default)]
pub(super) struct Watches {
    /// Cancels all watches immediately.
    stop: watch::Sender<bool>,
    /// Stops the current watches once their running handlers have finished.
    retire: watch::Sender<bool>,
    run_locks: Vec<(WatchDefinition, RunLock)>,
    tasks: Vec<JoinHandle<()>>,
}

/// A lock that a watch holds while it runs, so that its successor after a reload waits for it.
/// The successor finds the watch in it.
type RunLock = Arc<Mutex<Option<JsonWatch>>>;

/// Invokes a watch's handler.
enum Invoker {
    Program(Program),
    Http { webhook: Webhook, label: String },
}

impl Prepared {
    /// Builds the client and the handlers for `definitions`, using the listeners of `running`.
    ///
    /// # Errors
    /// If HTTP and HTTPS are both disabled, or an HTTP client cannot be built.
    pub(super) fn new(
        definitions: &[WatchDefinition],
        running: &Settings,
        tls_config: &tls::Config,
    ) -> anyhow::Result<Self> {
        if definitions.is_empty() {
            return Ok(Self::default());
        }
        let (address, tls) = local_endpoint(running, tls_config)
            .context("watches need this agent's HTTP API, which is disabled")?;
        let client = Client::new(client::Config {
            address,
            tls,
            connect_timeout: CONNECT_TIMEOUT,
            answer_size_max: VALUE_SIZE_MAX,
            ..client::Config::default()
        })?;
        let shell = std::env::var("SHELL").ok().filter(|shell| !shell.is_empty());
        let shell = shell.unwrap_or_else(|| "/bin/sh".to_owned());
        let prepare = |definition: &WatchDefinition| {
            let invoker = match &definition.handler {
                Handler::Shell(line) => Invoker::Program(Program::shell(&shell, line)),
                Handler::Args(args) => Invoker::Program(Program::args(args)),
                Handler::Http(config) => Invoker::Http {
                    webhook: Webhook::new((**config).clone())?,
                    label: config.to_string(),
                },
            };
            let notices = AclNotices::default();
            let client = client.clone().with_acl_notices(notices.clone());
            anyhow::Ok(PreparedWatch {
                notices,
                definition: definition.clone(),
                watch: JsonWatch::new(client, definition.plan.clone()),
                invoker,
            })
        };
        let prepared: Result<_, _> = definitions.iter().map(prepare).collect();
        prepared.map(Self)
    }
}

impl Watches {
    /// Replaces the running watches. Each new one first invokes its handler with the current value, or with new events.
    pub(super) fn start(&mut self, prepared: Prepared) {
        self.retire.send_replace(true);
        let mut previous = std::mem::take(&mut self.run_locks);
        self.tasks.retain(|task| !task.is_finished());
        let (retire, retired) = watch::channel(false);
        self.retire = retire;
        for PreparedWatch { definition, watch, invoker, notices } in prepared.0 {
            let report = acl_reporter(&definition.plan);
            let predecessor = previous.iter().position(|(old, _)| {
                old.handler == definition.handler && old.plan.has_subject_of(&definition.plan)
            });
            let run_lock =
                predecessor.map_or_else(RunLock::default, |at| previous.swap_remove(at).1);
            self.run_locks.push((definition, Arc::clone(&run_lock)));
            let work = run_watch(watch, invoker, run_lock, retired.clone());
            let work = async move { notices.reporting(report, work).await };
            self.tasks.push(spawn_until(&self.stop.subscribe(), work));
        }
    }

    /// Stops all watches and kills their running handlers.
    pub(super) async fn stop(&mut self) {
        self.stop.send_replace(true);
        for task in self.tasks.drain(..) {
            if task.await.is_err() {
                tracing::error!("a watch panicked");
            }
        }
    }
}

/// Returns a function that logs what ACLs hide from a watch, whose handler would take that for an empty result.
fn acl_reporter(plan: &client::Plan) -> impl Fn(AclNotice) + Send + use<> {
    const REMEDY: &str = r#"set "token" in the watch's definition, or let the agent's default token read what it watches"#;
    let name = format!("{} {}", plan.name(), plan.subject()).trim_end().to_owned();
    move |notice| {
        let (cause, remedy) = match notice {
            AclNotice::NoToken => ("has no token, and ACLs deny or hide its results", REMEDY),
            AclNotice::EmptyWithoutToken => ("has no token, so ACLs may hide its results", REMEDY),
            _ => (
                "gets only the results that its ACL token may read",
                "grant it more if the handler needs all",
            ),
        };
        tracing::warn!(target: "consul.watch", "Watch ({name}) {cause}: {remedy}");
    }
}

/// Invokes the handler for each change. Changes that occur while it runs are coalesced into one.
async fn run_watch(
    mut watch: JsonWatch,
    invoker: Invoker,
    run_lock: RunLock,
    mut retired: watch::Receiver<bool>,
) {
    let mut running = tokio::select! {
        biased;
        _ = retired.wait_for(|retired| *retired) => return,
        run_lock = run_lock.lock() => run_lock,
    };
    if let Some(predecessor) = running.as_mut() {
        watch.continue_after(predecessor);
    }
    let watch = running.insert(watch);
    loop {
        let next = tokio::select! {
            biased;
            _ = retired.wait_for(|retired| *retired) => return,
            next = watch.next() => next,
        };
        match next {
            Ok(change) => invoker.invoke(change).await,
            // Consul 0.7.1's log prefix for watches.
            Err(failure) => tracing::warn!(target: "consul.watch", "{failure}"),
        }
    }
}

impl Invoker {
    async fn invoke(&self, change: JsonChange) {
        let index = change.index();
        let json = change.json() + "\n";
        // A handler may run for long, and the tree of a large value takes much memory.
        drop(change);
        match self {
            Self::Program(program) => match program.run(index, json).await {
                Ok(outcome) => {
                    self.log_output(&String::from_utf8_lossy(&outcome.output));
                    if let Some(failure) = outcome.failure {
                        self.log_failure(&failure);
                    }
                }
                Err(error) => self.log_failure(&error),
            },
            Self::Http { webhook, .. } => match webhook.send(index, json).await {
                Ok(response) => self.log_output(&response),
                Err(error) => self.log_failure(&error),
            },
        }
    }

    fn label(&self) -> &str {
        match self {
            Self::Program(program) => program.label(),
            Self::Http { label, .. } => label,
        }
    }

    fn log_output(&self, output: &str) {
        let label = self.label();
        tracing::debug!(target: "agent", "watch handler '{label}' output: {output}");
    }

    fn log_failure(&self, error: &dyn std::fmt::Display) {
        let label = self.label();
        tracing::error!(target: "agent", "Failed to invoke watch handler '{label}': {error}");
    }
}

/// Returns the agent's own HTTP address, or its HTTPS address if HTTP is disabled.
fn local_endpoint(settings: &Settings, tls_config: &tls::Config) -> Option<(Address, Tls)> {
    let address_of = |listener: &Listener| match listener {
        Listener::Tcp(address) => Address::Http(connect_address(*address).to_string()),
        Listener::Unix(path) => Address::Unix(path.clone()),
    };
    if let Some(listener) = settings.network.http.first() {
        return Some((address_of(listener), Tls::default()));
    }
    let address = address_of(settings.network.https.first()?).with_tls();
    let tls = Tls {
        cert_file: tls_config.for_https().cert_file.clone(),
        key_file: tls_config.for_https().key_file.clone(),
        // Only this agent can listen on its own address, and its certificate is issued for its
        // external names.
        skip_verification: true,
        ..Tls::default()
    };
    Some((address, tls))
}

/// Returns the address at which a local listener is reached: loopback for a wildcard address.
fn connect_address(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{Host, decode, settings::validate};

    #[test]
    fn uses_the_enabled_listener() {
        let cases = [
            ("{}", Some(Address::Http("127.0.0.1:8500".to_owned()))),
            (
                r#"{"client_addr": "0.0.0.0", "ports": {"http": 80, "https": 81}}"#,
                Some(Address::Http("127.0.0.1:80".to_owned())),
            ),
            (r#"{"client_addr": "::"}"#, Some(Address::Http("[::1]:8500".to_owned()))),
            (r#"{"client_addr": "10.0.0.1"}"#, Some(Address::Http("10.0.0.1:8500".to_owned()))),
            (r#"{"addresses": {"http": "unix:///c.sock"}}"#, Some(Address::Unix("/c.sock".into()))),
            (
                r#"{"ports": {"http": -1, "https": 81}, "cert_file": "/c", "key_file": "/k"}"#,
                Some(Address::Https("127.0.0.1:81".to_owned())),
            ),
            (r#"{"ports": {"http": -1}}"#, None),
        ];
        for (text, expected) in cases {
            let host = Host { name: "host".to_owned(), ..Host::default() };
            let settings = validate(&decode(text.as_bytes()).unwrap(), true, &host).unwrap();
            let endpoint = local_endpoint(&settings, &settings.tls);
            assert_eq!(endpoint.map(|(address, _)| address), expected, "{text}");
        }
    }
}
