//! The request for a server's report, and its response.
//!
//! They travel on a Raft connection, which needs neither a leader nor a token, and whose peers are fully trusted anyway.

use bytes::Bytes;
use doctor::Finding;
use doctor::facts::{Agent, Observed, Peer, Report, Server};
use protocol::ServerCall;

const RESPONSE_BYTES_MAX: usize = 128 << 10;

/// Encodes the request. It names its sender, whose ports the server probes.
pub(super) fn request(sender: &str) -> Bytes {
    ServerCall::Report.with_text(sender).into()
}

/// Returns the name in a request, which may be empty; `None` for other messages.
pub(super) fn requester(message: &[u8]) -> Option<&str> {
    std::str::from_utf8(ServerCall::Report.body(message)?).ok()
}

pub(super) fn encode(report: &Report) -> Bytes {
    serde_json::to_vec(report).expect("a report has no maps").into()
}

pub(super) fn decode(bytes: &[u8]) -> Observed<Report> {
    if bytes.len() > RESPONSE_BYTES_MAX {
        return Err("its report is too large".to_owned());
    }
    serde_json::from_slice(bytes).map_err(|error| format!("its report is invalid: {error}"))
}

/// Decodes each line as a request and as a server's report, and applies the rules; for fuzzing.
#[doc(hidden)]
pub fn diagnose_report(bytes: &[u8]) -> Vec<Finding> {
    let server = |line: &[u8]| {
        let report = decode(line);
        let Report { node, raft, .. } = report.clone().unwrap_or_default();
        let address = requester(line).unwrap_or_default().to_owned();
        Server {
            peer: Peer { id: raft.as_ref().map_or(0, |raft| raft.id), name: node, address },
            expect: Some(3),
            voting: None,
            membership: raft.map(|raft| raft.membership).ok_or_else(String::new),
            report,
            recovery: None,
            round_trip_ms: (0, 1),
        }
    };
    doctor::diagnose_agent(&Agent {
        hashicorp: Default::default(),
        takeover: Err(String::new()),
        upgrade: None,
        generations: Vec::new(),
        uses_no_server: false,
        copies: doctor::facts::Copies::default(),
        gets_no_reports: false,
        client: None,
        security: Default::default(),
        joining: Default::default(),
        servers: bytes.split(|byte| *byte == b'\n').take(5).map(server).collect(),
        catalog: Err(String::new()),
        load: Err(String::new()),
        traffic: None,
        lanes: Ok(Vec::new()),
        capacity: None,
        backup: Err(String::new()),
        acl_replication: None,
        absent_datacenters: Vec::new(),
        absent_agents: Vec::new(),
        states: Ok(Vec::new()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A response without the optional fields.
    const RECORDED: &str = concat!(
        r#"{"node":"a","collected_ms":[1,2],"raft":{"id":7,"membership":{"is_leader":false,"#,
        r#""voters":[{"id":7,"name":"a","address":"10.0.0.1:8300"}],"learners":[8]},"term":3,"#,
        r#""voted_for":7,"follows":"b","last_entry":[3,9],"stalled_ms":0,"tail_lost":false},"#,
        r#""probes":[{"to":"b","port":"Rpc","address":"10.0.0.2:8300","error":null},"#,
        r#"{"to":"b","port":"Gossip","address":"10.0.0.2:8301","error":"refused"}],"#,
        r#""host":{"disk":{"Ok":{"free_bytes":5,"sync_us":{"Err":"full"}}},"tls":{"Ok":{"errors":[],"#,
        r#""warnings":[],"certificates":[{"name":"c","lifetime":2,"remaining":1}]}}}}"#,
    );

    #[test]
    fn the_recorded_response_keeps_its_format() {
        assert_eq!(encode(&decode(RECORDED.as_bytes()).unwrap()), RECORDED);
    }

    /// A response with optional fields.
    const RECORDED_WITH_PINGS: &str = concat!(
        r#"{"node":"b","collected_ms":[1,2],"raft":null,"probes":[],"host":{"disk":null,"tls":null},"#,
        r#""pings":[{"to":"a","port":"GossipUdp","address":"10.0.0.1:8301","error":"lost"}],"#,
        r#""clients":{"alive":9,"probes":[]},"#,
        r#""remote_servers":[{"datacenter":"dc2","has_leader":true,"probes":[]}]}"#,
    );

    #[test]
    fn reports_of_several_agents_are_judged_together() {
        assert_eq!(encode(&decode(RECORDED_WITH_PINGS.as_bytes()).unwrap()), RECORDED_WITH_PINGS);
        let findings = diagnose_report(format!("{RECORDED}\n{RECORDED_WITH_PINGS}").as_bytes());
        for text in ["a has 0 MiB free", "b cannot reach the UDP gossip port of a", "dc2 responds"]
        {
            assert!(
                findings.iter().any(|finding| finding.message.contains(text)),
                "{text}: {findings:#?}"
            );
        }
    }

    #[test]
    fn a_request_names_its_sender() {
        assert_eq!(request("c"), "\0reportc");
        assert_eq!([requester(b"\0report"), requester(b"\0reportc")], [Some(""), Some("c")]);
    }

    #[test]
    fn the_request_is_no_raft_message() {
        assert!(!consensus::decode_message(ServerCall::Report.prefix()));
    }
}
