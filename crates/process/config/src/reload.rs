//! Classifies configuration changes into those that a reload applies and those that need a restart.

use super::keys::KEYS;
use super::{Settings, settings};

/// The difference between the configuration in effect and a new one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The changes that a reload applies, in this order.
    pub live: Vec<Live>,
    /// The keys whose new values take effect only after a restart.
    pub restart: Vec<&'static str>,
}

/// When a change of a key takes effect.
#[derive(Debug, Clone, Copy)]
pub enum Reload {
    /// A reload applies it, with this part of the configuration.
    Live(Live),
    /// It needs a restart of the agent.
    Restart {
        /// The name in the log, if it is not the key's path.
        name: Option<&'static str>,
        /// Whether the key has different effects in two configurations.
        differs: fn(&Settings, &Settings) -> bool,
        /// All keys that the default derives from, also indirectly. A change of one of them explains a difference.
        unless: &'static [&'static str],
    },
    /// It decides the same setting as this other key, under whose name a change is reported.
    Like(&'static str),
    /// A reload of the snapshot agent applies it, by ending the current work and starting anew.
    Rebuild,
    /// The snapshot agent reads it only when its process starts.
    Startup,
}

/// Builds a [`Reload::Restart`] that compares these fields of [`Settings`].
macro_rules! restart {
    ($($name:literal:)? $($($field:ident).+),+ $(; unless $($source:literal),+)?) => {
        $crate::reload::Reload::Restart {
            name: [$($name)?].first().copied(),
            differs: |old, new| $(old.$($field).+ != new.$($field).+)||+,
            unless: &[$($($source),+)?],
        }
    };
}
pub(crate) use restart;

/// A part of the configuration that can change while the agent runs.
///
/// Every reload rereads the TLS files, since their content changes more often than their paths. They appear here only
/// if a path has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Live {
    /// `log_level`.
    LogLevel,
    /// `node_meta`.
    NodeMeta,
    /// `services` and `checks`.
    Definitions,
    /// `watches`.
    Watches,
    /// `dns_config` and `recursors`.
    Dns,
    /// `ca_file`, `cert_file`, `key_file`.
    TlsFiles,
    /// `leave_on_terminate`.
    LeaveOnTerminate,
    /// `skip_leave_on_interrupt`.
    SkipLeaveOnInterrupt,
    /// `http_api_response_headers`.
    ResponseHeaders,
    /// `acl.tokens`, except `initial_management`.
    AclTokens,
    /// `history.max_age` and `history.max_bytes`.
    HistoryLimits,
    /// `limits.max_state_bytes`.
    MaxStateBytes,
}

impl Live {
    fn differs(self, old: &Settings, new: &Settings) -> bool {
        match self {
            Self::LogLevel => old.process.log_level != new.process.log_level,
            Self::NodeMeta => old.node.meta != new.node.meta,
            Self::Definitions => old.local.definitions != new.local.definitions,
            Self::Watches => old.watches != new.watches,
            Self::Dns => old.reloaded_dns(new) != old.dns,
            Self::TlsFiles => settings::tls_files_differ(old, new),
            Self::LeaveOnTerminate => {
                old.process.leave_on_terminate != new.process.leave_on_terminate
            }
            Self::SkipLeaveOnInterrupt => {
                old.process.skip_leave_on_interrupt != new.process.skip_leave_on_interrupt
            }
            Self::ResponseHeaders => old.api.response_headers != new.api.response_headers,
            Self::AclTokens => old.acl.with_tokens_of(&new.acl) != old.acl,
            Self::MaxStateBytes => old.server.max_state_bytes != new.server.max_state_bytes,
            Self::HistoryLimits => old.server.history.limits != new.server.history.limits,
        }
    }
}

/// Compares two validated configurations, as the keys declare.
pub fn differences(old: &Settings, new: &Settings) -> Changes {
    let (mut changes, mut changed) = (Changes::default(), Vec::new());
    for key in KEYS.iter() {
        match key.reload {
            Some(Reload::Live(part)) if part.differs(old, new) => changes.live.push(part),
            Some(Reload::Restart { name, differs, unless }) if differs(old, new) => {
                changed.push((name.unwrap_or(key.path), unless));
            }
            _ => {}
        }
    }
    changes.live.sort();
    changes.live.dedup();
    // A key derives from fewer keys than those that derive from it, so it comes before them.
    changed.sort_by_key(|(_, sources)| sources.len());
    for (name, sources) in changed {
        if !changes.restart.iter().any(|it| *it == name || sources.contains(it)) {
            changes.restart.push(name);
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::super::host::{Host, Interface};
    use super::super::settings::validate;
    use super::super::{decode, merge};
    use super::*;

    fn settings(text: &str) -> Settings {
        let host = Host {
            name: "host".to_owned(),
            interfaces: vec![Interface::new("eth0", "10.0.0.1".parse().unwrap())],
        };
        let mut document = decode(br#"{"server": true, "data_dir": "/nonexistent/c"}"#).unwrap();
        merge::merge(&mut document, decode(text.as_bytes()).unwrap());
        validate(&document, false, &host).unwrap()
    }

    #[test]
    fn nothing_changed() {
        let same = differences(&settings("{}"), &settings(r#"{"datacenter": "DC1"}"#));
        assert_eq!(same, Changes::default());
    }

    #[test]
    fn separates_live_changes_from_those_that_need_a_restart() {
        let new = settings(
            r#"{"log_level": "warn", "node_meta": {"a": "b"}, "key_file": "/k", "leave_on_terminate": true,
                "skip_leave_on_interrupt": false, "http_api_response_headers": {"A": "b"},
                "datacenter": "dc2", "ports": {"serf_lan": 9301, "http": -1}, "advertise_addrs": {"rpc": "1.1.1.1:1"}}"#,
        );
        let changes = differences(&settings("{}"), &new);
        assert_eq!(
            changes.live,
            [
                Live::LogLevel,
                Live::NodeMeta,
                Live::TlsFiles,
                Live::LeaveOnTerminate,
                Live::SkipLeaveOnInterrupt,
                Live::ResponseHeaders
            ]
        );
        // Socket addresses derived from a changed port are not reported.
        assert_eq!(
            changes.restart,
            ["datacenter", "ports.http", "ports.serf_lan", "advertise_addrs.rpc"]
        );
        assert_eq!(differences(&new, &new), Changes::default());
        // Neither are addresses derived from a changed address.
        let moved = differences(&settings("{}"), &settings(r#"{"bind_addr": "10.0.0.2"}"#));
        assert_eq!(moved.restart, ["bind_addr"]);
        let advertised = settings(r#"{"advertise_addr": "10.0.0.2"}"#);
        assert_eq!(differences(&settings("{}"), &advertised).restart, ["advertise_addr"]);
    }
}
