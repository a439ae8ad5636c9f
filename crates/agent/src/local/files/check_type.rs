//! The definition of a check in its file: the field `ChkType`.

use std::collections::BTreeMap;
use std::time::Duration;

use gocompat::GoDuration;
use serde::{Deserialize, Serialize};

use crate::definition::{
    Alias, CheckDefinition, CheckFields, CheckKind, HttpRequest, Script, Status, TlsOptions,
};

/// The TTL of the kinds that releases before 0.2.0 lack. After a downgrade such a check is an expired
/// TTL check. Without it the file would be invalid, and the service healthy for lack of a check.
const EXPIRED_TTL: i64 = -1;

/// Durations are in nanoseconds. Fields that 0.7.1 lacks are written only if they are set.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct KindShape {
    script: String,
    #[serde(skip_serializing_if = "is_unset")]
    args: Vec<String>,
    #[serde(rename = "HTTP")]
    http: String,
    #[serde(rename = "TCP")]
    tcp: String,
    interval: i64,
    #[serde(rename = "DockerContainerID")]
    docker_container_id: String,
    shell: String,
    #[serde(rename = "TLSSkipVerify")]
    tls_skip_verify: bool,
    timeout: i64,
    #[serde(rename = "TTL")]
    ttl: i64,
    deregister_critical_service_after: i64,
    status: String,
    notes: String,
    #[serde(skip_serializing_if = "is_unset")]
    success_before_passing: u32,
    #[serde(skip_serializing_if = "is_unset")]
    failures_before_critical: u32,
    #[serde(skip_serializing_if = "is_unset")]
    failures_before_warning: u32,
    #[serde(skip_serializing_if = "is_unset")]
    output_max_size: u32,
    #[serde(skip_serializing_if = "is_unset")]
    method: String,
    #[serde(skip_serializing_if = "is_unset")]
    header: Option<BTreeMap<String, Vec<String>>>,
    #[serde(skip_serializing_if = "is_unset")]
    body: String,
    #[serde(skip_serializing_if = "is_unset")]
    disable_redirects: bool,
    #[serde(rename = "TLSServerName", skip_serializing_if = "is_unset")]
    tls_server_name: String,
    #[serde(rename = "TCPUseTLS", skip_serializing_if = "is_unset")]
    tcp_use_tls: bool,
    #[serde(rename = "UDP", skip_serializing_if = "is_unset")]
    udp: String,
    #[serde(rename = "GRPC", skip_serializing_if = "is_unset")]
    grpc: String,
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "is_unset")]
    grpc_use_tls: bool,
    #[serde(rename = "H2PING", skip_serializing_if = "is_unset")]
    h2ping: String,
    #[serde(rename = "H2PingUseTLS", skip_serializing_if = "is_unset")]
    h2ping_use_tls: Option<bool>,
    #[serde(skip_serializing_if = "is_unset")]
    alias_node: String,
    #[serde(skip_serializing_if = "is_unset")]
    alias_service: String,
}

fn is_unset<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<&CheckKind> for KindShape {
    fn from(kind: &CheckKind) -> Self {
        let mut shape = Self::default();
        if let Some(timing) = kind.timing() {
            shape.interval = explicit_nanoseconds(timing.interval);
            shape.timeout = nanoseconds(timing.timeout);
        }
        if let Some(TlsOptions { skip_verify, server_name }) = kind.tls().cloned() {
            (shape.tls_skip_verify, shape.tls_server_name) = (skip_verify, server_name);
        }
        let (uses_tls, ttl) = (kind.tls().is_some(), EXPIRED_TTL);
        match kind.clone() {
            CheckKind::Ttl(ttl) => Self { ttl: explicit_nanoseconds(ttl), ..shape },
            CheckKind::Script { script, .. } => shape.with_script(script),
            CheckKind::Docker { container, shell, script, .. } => {
                Self { docker_container_id: container, shell, ..shape.with_script(script) }
            }
            CheckKind::Http { url, request, .. } => {
                let HttpRequest { method, header, body, disable_redirects } = *request;
                let header = (!header.is_empty()).then_some(header);
                Self { http: url, method, header, body, disable_redirects, ..shape }
            }
            CheckKind::Tcp { address, .. } => Self { tcp: address, tcp_use_tls: uses_tls, ..shape },
            CheckKind::Udp { address, .. } => Self { udp: address, ttl, ..shape },
            CheckKind::Grpc { target, .. } => {
                Self { grpc: target, grpc_use_tls: uses_tls, ttl, ..shape }
            }
            CheckKind::H2Ping { address, .. } => {
                Self { h2ping: address, h2ping_use_tls: Some(uses_tls), ttl, ..shape }
            }
            CheckKind::Alias(Alias { node, service }) => {
                let (alias_node, alias_service) = (node.to_string(), service.to_string());
                Self { alias_node, alias_service, ttl, ..shape }
            }
        }
    }
}

impl KindShape {
    /// Converts a definition; `None` for a check with a fixed status.
    pub(super) fn of(definition: &CheckDefinition) -> Option<Self> {
        definition.kind.as_ref().map(|kind| Self {
            deregister_critical_service_after: nanoseconds(definition.deregister_after),
            status: definition.status.map_or_else(String::new, |status| status.name().to_owned()),
            notes: definition.notes.to_string(),
            success_before_passing: definition.success_before_passing,
            failures_before_critical: definition.failures_before_critical,
            failures_before_warning: definition.failures_before_warning,
            output_max_size: definition.output_max_size,
            ..Self::from(kind)
        })
    }

    /// Completes a definition that has its ids, name, notes and token.
    pub(super) fn complete(self, definition: CheckDefinition) -> Result<CheckDefinition, String> {
        Ok(CheckDefinition {
            status: Status::from_name(self.status.as_bytes()),
            deregister_after: GoDuration(self.deregister_critical_service_after).to_std(),
            success_before_passing: self.success_before_passing,
            failures_before_critical: self.failures_before_critical,
            failures_before_warning: self.failures_before_warning,
            output_max_size: self.output_max_size,
            kind: Some(self.into_fields().kind().ok_or("incomplete check definition")?),
            ..definition
        })
    }

    fn into_fields(self) -> CheckFields {
        let Self { script, args, method, header, body, disable_redirects, .. } = self;
        let header = header.unwrap_or_default();
        CheckFields {
            ttl: GoDuration(self.ttl),
            interval: GoDuration(self.interval),
            timeout: GoDuration(self.timeout),
            script: Some(if args.is_empty() { Script::Shell(script) } else { Script::Args(args) }),
            http: self.http,
            request: HttpRequest { method, header, body, disable_redirects },
            tls_skip_verify: self.tls_skip_verify,
            tls_server_name: self.tls_server_name,
            tcp: self.tcp,
            tcp_use_tls: self.tcp_use_tls,
            udp: self.udp,
            grpc: self.grpc,
            grpc_use_tls: self.grpc_use_tls,
            h2ping: self.h2ping,
            h2ping_use_tls: self.h2ping_use_tls,
            alias: Alias { node: self.alias_node.into(), service: self.alias_service.into() },
            docker_container: self.docker_container_id,
            shell: self.shell,
        }
    }

    fn with_script(self, script: Script) -> Self {
        match script {
            Script::Shell(script) => Self { script, ..self },
            Script::Args(args) => Self { args, ..self },
        }
    }
}

/// Converts a configured duration. Zero, which results from negative durations, becomes -1, because
/// 0 would mean that none is set.
fn explicit_nanoseconds(span: Duration) -> i64 {
    match nanoseconds(span) {
        0 => -1,
        span => span,
    }
}

fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
