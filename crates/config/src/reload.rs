//! Classifies configuration changes into those that a reload applies and those that need a restart.

use super::{Settings, settings};

/// The difference between the configuration in effect and a new one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The changes that a reload applies, in this order.
    pub live: Vec<Live>,
    /// The keys whose new values take effect only after a restart.
    pub restart: Vec<&'static str>,
}

impl Changes {
    /// Records a change that a reload applies.
    pub(super) fn live_if(&mut self, part: Live, changed: bool) {
        if changed {
            self.live.push(part);
        }
    }

    /// Records a change that needs a restart.
    pub(super) fn restart_if(&mut self, key: &'static str, changed: bool) {
        if changed {
            self.restart.push(key);
        }
    }

    /// Like [`Self::restart_if`], for a key whose default derives from the keys in `sources`.
    ///
    /// The key is omitted if a recorded change of a source explains the difference.
    pub(super) fn restart_if_derived(
        &mut self,
        key: &'static str,
        changed: bool,
        sources: &[&str],
    ) {
        let is_explained = sources.iter().any(|source| self.restart.contains(source));
        self.restart_if(key, changed && !is_explained);
    }
}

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
}

/// Compares two validated configurations.
pub fn differences(old: &Settings, new: &Settings) -> Changes {
    let mut changes = Changes::default();
    settings::compare(old, new, &mut changes);
    changes.live.sort();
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
