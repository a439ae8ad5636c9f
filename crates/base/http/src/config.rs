//! The limits of the HTTP server.

use std::time::Duration;

/// The limits of the HTTP server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Maximum number of open connections, over all listeners and threads of the server. Further
    /// ones use the reserves, where blocking queries get `503 Service Unavailable`. Default: 16,384.
    pub connections_max: usize,
    /// Maximum number of open connections from one IP address. Further ones get `429 Too Many Requests`. Default: no limit.
    pub client_connections_max: Option<usize>,
    /// Whether that limit applies to loopback, from which all programs of this machine come. Default: yes.
    pub limits_loopback: bool,
    /// Number of open file descriptors of the process from which new connections use the reserves. Default: no limit.
    pub descriptors_max: usize,
    /// Number of connections in each of the [reserves](Self::RESERVES). Default: 32.
    pub reserve_size: usize,
    /// Maximum memory of all HTTP/2 streams, in bytes. Each counts 4 KiB, its head, and up to 256 KiB of its body.
    /// Further ones get `503 Service Unavailable`. With [`client_connections_max`](Self::client_connections_max), those
    /// beyond a quarter from one IP address get `429 Too Many Requests`. Default: 512 MiB.
    pub stream_bytes_max: usize,
    /// Maximum size of the request line and the headers, in bytes. Larger requests get `431 Request
    /// Header Fields Too Large`, and the connection is closed. Default: 64 KiB.
    pub head_bytes_max: usize,
    /// Time limit from the first byte of a request to the end of its headers. After it the
    /// connection is closed. Default: 10 s.
    pub head_timeout: Duration,
    /// Time limit for the next bytes of a body that the handler reads. After it the handler gets
    /// [`BodyError::TimedOut`](crate::BodyError::TimedOut). Default: 60 s.
    pub body_timeout: Duration,
    /// Time limit for a client to accept the next bytes of its response. After it the connection is
    /// closed, because a streamed response keeps an old version of the state in memory. Default: 30 s.
    pub write_timeout: Duration,
    /// The same for a [download](crate::Response::into_download). Default: 5 min.
    pub download_timeout: Duration,
    /// Time after which a connection without a request is closed. Default: 10 min.
    pub idle_timeout: Duration,
    /// Time for running requests to complete at shutdown. After it they are aborted. Default: 5 s.
    pub shutdown_timeout: Duration,
}

impl Config {
    /// Returns the limit on the connections of an address.
    pub fn limit_of(&self, client: std::net::IpAddr) -> Option<usize> {
        let is_counted = self.limits_loopback || !client.to_canonical().is_loopback();
        self.client_connections_max.filter(|_| is_counted)
    }

    /// The number of reserves: for short requests, for those from this machine, and for responding 503.
    pub const RESERVES: usize = 3;
}

impl Default for Config {
    fn default() -> Self {
        Self {
            connections_max: 16_384,
            client_connections_max: None,
            limits_loopback: true,
            descriptors_max: usize::MAX,
            reserve_size: 32,
            stream_bytes_max: 512 << 20,
            head_bytes_max: 64 << 10,
            head_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(60),
            download_timeout: Duration::from_secs(300),
            write_timeout: Duration::from_secs(30),
            idle_timeout: Duration::from_secs(600),
            shutdown_timeout: Duration::from_secs(5),
        }
    }
}
