//! The configuration of the API.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent::SharedToken;
use bodies::agent::Finding;
use bodies::recovery::{RecoveryPlan, RecoveryRequest};
use bodies::summary::StatusReport;
use futures::future::BoxFuture;
use model::Text;

use crate::restrictions::Restrictions;

/// The configuration of the API. [`http_server::Config`] has the limits of connections.
#[derive(Clone)]
pub struct Config {
    /// The datacenter that is authoritative for ACLs. If it is empty, ACLs are disabled and `/v1/acl/` responds 401.
    /// Default: empty.
    pub acl_datacenter: Text,
    /// The ACL token for requests without one. Default: empty.
    pub acl_token: SharedToken,
    /// Headers of every response under `/v1/`, including errors, in this order. Default: none.
    ///
    /// Names are sent in `Title-Case`, as in Consul 0.7.1. Headers that describe the body, such as `Content-Type`, are
    /// ignored.
    pub response_headers: Vec<(String, String)>,
    /// Whether to indent JSON even without `?pretty`. Default: no.
    pub pretty: bool,
    /// Whether coordinates are disabled, so that `/v1/coordinate/` responds 401. Default: no.
    pub disable_coordinates: bool,
    /// Whether nodes of other datacenters have their WAN address in responses. Default: no.
    pub translate_wan_addrs: bool,
    /// The files of the web console. Default: none, so `/ui/` responds 404.
    pub ui: Option<UiFiles>,
    /// Acts on `/v1/agent/takeover`. Default: none, as on a client agent.
    pub handover: Option<Arc<dyn crate::Handover>>,
    /// The source of `/v1/agent/doctor`. Default: none, so it responds 501.
    pub diagnose: Option<Diagnose>,
    /// The source of `/v1/internal/ui/status`. Default: none, so it responds 501.
    pub report_status: Option<ReportStatus>,
    /// Acts on `/v1/agent/takeover/trial`. Default: none, as on a client agent.
    pub try_connection: Option<TryConnection>,
    /// The part of the agent that makes all calls. The doctor then reports none of them as a watch. Default: none.
    pub own_caller: Option<&'static str>,
    /// The source of `/v1/agent/ready`. Default: none, so the agent is never ready.
    pub readiness: Option<Readiness>,
    /// Acts on `/v1/operator/generation/keep`. Default: none, as on a client agent.
    pub keep_generation: Option<KeepGeneration>,
    /// Checks the token of `/v1/operator/recovery`. Default: none, as on a client agent.
    pub authorize_recovery: Option<AuthorizeRecovery>,
    /// Acts on `/v1/operator/recovery`. Default: none, as on an agent that is no server or has no data directory.
    pub recover: Option<Recover>,
    /// Maximum size of a JSON body, in bytes. Default: 2 MiB, enough for the largest valid transaction.
    pub json_bytes_max: usize,
    /// Maximum size of a key's value, in bytes. Default: 512 KiB.
    pub value_bytes_max: usize,
    /// Maximum size of a transaction's body, in bytes; a lower one than that of a value has no effect.
    ///
    /// Default: none. The body may then have 512 KiB, or more if its values together are no larger than one value.
    pub txn_bytes_max: Option<usize>,
    /// Requests that are forbidden. Default: none.
    pub restrictions: Restrictions,
    /// How stale reads of the catalog may be if they name no consistency mode. Default: the leader answers them.
    pub discovery_max_stale: Option<Duration>,
    /// Whether `?cached` has an effect. Default: true.
    pub use_cache: bool,
    /// Maximum total size of the request bodies in memory, in bytes. Those up to 16 KiB have as much again. Further bodies
    /// are read when others are done. Default: 256 MiB.
    pub bodies_bytes_max: u32,
    /// How long a blocking query without `?wait` waits. Default: 5 minutes.
    pub wait_default: Duration,
    /// Maximum duration of a blocking query. A longer `?wait` is reduced to it. Default: 10 minutes.
    pub wait_max: Duration,
    /// The seed of the random numbers that spread the ends of blocking queries and select service instances. Default: 0.
    pub seed: u64,
    /// Records the spans of requests. Default: none.
    pub tracer: Option<spans::Tracer>,
}

/// Returns the findings. The argument is the token with which to read the catalog.
pub type Diagnose = Arc<dyn Fn(Text) -> BoxFuture<'static, Vec<Finding>> + Send + Sync>;

/// Returns what `consul status` says to a token, or why nothing can be read.
pub type ReportStatus =
    Arc<dyn Fn(Text) -> BoxFuture<'static, Result<StatusReport, String>> + Send + Sync>;

/// Makes a connection, and closes it again.
pub type TryConnection = Arc<
    dyn Fn(crate::Trial) -> BoxFuture<'static, Result<(), Box<dyn std::error::Error + Send + Sync>>>
        + Send
        + Sync,
>;

/// Succeeds if the agent is ready, or returns the reason why not.
pub type Readiness = Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Keeps the generation with this id. Returns the servers of the other ones, or the text of the refusal.
pub type KeepGeneration =
    Arc<dyn Fn(String) -> BoxFuture<'static, Result<Vec<String>, String>> + Send + Sync>;

/// Succeeds if the token may recover the cluster. It must not need a leader.
pub type AuthorizeRecovery =
    Arc<dyn Fn(Text) -> BoxFuture<'static, Result<(), model::Error>> + Send + Sync>;

/// Returns the plan of a recovery, and starts it if the request names it. An error is the text of the refusal.
pub type Recover =
    Arc<dyn Fn(RecoveryRequest) -> BoxFuture<'static, Result<RecoveryPlan, String>> + Send + Sync>;

/// The source of the files below `/ui/`.
#[derive(Debug, Clone)]
pub enum UiFiles {
    /// Files in the program.
    Embedded {
        /// A text that changes when any file does.
        digest: &'static str,
        /// Returns the gzip-compressed file with a relative path.
        find: fn(&str) -> Option<&'static [u8]>,
    },
    /// A directory, which is read for each request.
    Directory(PathBuf),
}

impl fmt::Debug for Config {
    /// Omits the token, since debug output may be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("acl_datacenter", &self.acl_datacenter)
            .field("response_headers", &self.response_headers)
            .field("pretty", &self.pretty)
            .field("disable_coordinates", &self.disable_coordinates)
            .field("translate_wan_addrs", &self.translate_wan_addrs)
            .field("json_bytes_max", &self.json_bytes_max)
            .field("wait_default", &self.wait_default)
            .field("wait_max", &self.wait_max)
            .finish_non_exhaustive()
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            acl_datacenter: Text::default(),
            acl_token: SharedToken::default(),
            response_headers: Vec::new(),
            pretty: false,
            disable_coordinates: false,
            translate_wan_addrs: false,
            ui: None,
            handover: None,
            diagnose: None,
            report_status: None,
            try_connection: None,
            own_caller: None,
            readiness: None,
            keep_generation: None,
            authorize_recovery: None,
            recover: None,
            value_bytes_max: model::VALUE_MAX,
            txn_bytes_max: None,
            restrictions: Restrictions::default(),
            discovery_max_stale: None,
            use_cache: true,
            json_bytes_max: 2 * 1024 * 1024,
            bodies_bytes_max: 256 * 1024 * 1024,
            wait_default: Duration::from_secs(5 * 60),
            wait_max: Duration::from_secs(10 * 60),
            seed: 0,
            tracer: None,
        }
    }
}
