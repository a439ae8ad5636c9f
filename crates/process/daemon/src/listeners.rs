//! The HTTP, HTTPS and DNS listeners. They are bound early during startup and served at its end.

mod http_threads;

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use config::Settings;
use config::settings::NetworkConfig;
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, select_all};
use http_server::{Listener, UnixSocketOptions};
use locks::watch;
use platform::sockets::Families;
use runtime::tasks::until;
use tls::Tls;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use self::http_threads::HttpThreads;
use crate::components::Components;

/// Sockets that are bound but not served yet.
pub(super) struct Listeners {
    http: Vec<Listener>,
    dns: Vec<dns::Listener>,
    dns_runtime: Handle,
}

/// The running HTTP and DNS servers.
pub(super) struct Servers {
    /// Serves HTTP on the main thread while it is polled.
    pub(super) http: LocalBoxFuture<'static, io::Result<()>>,
    pub(super) http_threads: HttpThreads,
    pub(super) dns: Option<JoinHandle<()>>,
}

impl Listeners {
    pub(super) fn bind(
        network: &NetworkConfig,
        tls: &Tls,
        dns_runtime: Handle,
    ) -> anyhow::Result<Self> {
        let http = bind_http(network, tls)?;
        let entered = dns_runtime.enter();
        let mut dns = Vec::new();
        for address in &network.dns {
            dns.extend(bind_port("DNS", *address, network, dns::Listener::bind_on)?);
        }
        drop(entered);
        Ok(Self { http, dns, dns_runtime })
    }

    /// Starts the servers. They run until `components.stop` is set.
    pub(super) fn serve(
        self,
        dns: &watch::Sender<dns::Config>,
        components: &Components,
        cores: usize,
    ) -> Servers {
        let stopped = components.stop.subscribe();
        let server = Arc::clone(&components.http);
        let http_threads = HttpThreads::start(&server, &self.http, &stopped, cores);
        let serve_dns = |listener: dns::Listener| {
            let token = components.tokens.shared(agent::TokenKind::Dns);
            let cluster = components.node.cluster.clone();
            listener.serve_reloading(
                dns.subscribe(),
                Arc::new(move || token.get()),
                cluster,
                until(&stopped),
            )
        };
        let dns: Vec<_> = self.dns.into_iter().map(serve_dns).collect();
        // The task ends with its first listener, so that the main loop notices a failure.
        let dns = (!dns.is_empty()).then(|| self.dns_runtime.spawn(select_all(dns).map(drop)));
        let http = Box::pin(async move {
            scheduler::profile::label("http;accept", server.serve(self.http, until(&stopped))).await
        });
        Servers { http, http_threads, dns }
    }
}

/// Returns the settings of the DNS listeners, which must not forward to each other.
pub(super) fn dns_config(settings: &Settings) -> dns::Config {
    let mut config = dns::Config { seed: rand::random(), ..settings.dns.clone() };
    for own in config.recursors.extract_if(.., |recursor| settings.network.dns.contains(recursor)) {
        tracing::warn!("ignoring recursor {own}: it is the DNS address of this agent");
    }
    config
}

fn bind_http(network: &NetworkConfig, tls: &Tls) -> anyhow::Result<Vec<Listener>> {
    let options = UnixSocketOptions {
        user: network.unix_sockets.user,
        group: network.unix_sockets.group,
        mode: network.unix_sockets.mode,
    };
    let unix = |path: &Path| {
        Listener::unix(path, &options)
            .with_context(|| format!("listening for HTTP on {}", path.display()))
    };
    let mut listeners = Vec::new();
    for listener in &network.http {
        match listener {
            config::Listener::Tcp(address) => {
                let bind = |address, families| Listener::bind(address, families, None);
                listeners.extend(bind_port("HTTP", *address, network, bind)?);
            }
            config::Listener::Unix(path) => listeners.push(unix(path)?),
        }
    }
    for listener in &network.https {
        match listener {
            config::Listener::Tcp(address) => {
                let acceptor =
                    tls.https_acceptor().context("HTTPS needs cert_file and key_file")?;
                let bind =
                    |address, families| Listener::bind(address, families, Some(acceptor.clone()));
                listeners.extend(bind_port("HTTPS", *address, network, bind)?);
            }
            config::Listener::Unix(path) => anyhow::bail!(
                "HTTPS can't be served on the unix socket {}; use addresses.http for it",
                path.display()
            ),
        }
    }
    Ok(listeners)
}

/// Binds an address, and beside `0.0.0.0` also `::1`, if this machine permits that.
fn bind_port<T>(
    protocol: &str,
    address: SocketAddr,
    network: &NetworkConfig,
    bind: impl Fn(SocketAddr, Families) -> io::Result<T>,
) -> anyhow::Result<Vec<T>> {
    let first = bind(address, network.families(address))
        .with_context(|| format!("listening for {protocol} on {address}"))?;
    let mut listeners = vec![first];
    if let Some(loopback) = network.ipv6_loopback(address) {
        match bind(loopback, Families::Own) {
            Ok(listener) => listeners.push(listener),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tracing::warn!("not listening for {protocol} on {loopback}, which is in use");
            }
            Err(error) => tracing::debug!("not listening for {protocol} on {loopback}: {error}"),
        }
    }
    Ok(listeners)
}
