//! The request for a server's report, and its response.
//!
//! They travel on a Raft connection, which needs neither a leader nor a token, and whose peers are fully trusted anyway.

use bytes::Bytes;
use doctor::facts::{Observed, Report};
use model::FeatureLevel;

/// The whole request. A Raft message begins with its version, which is never 0.
pub(super) const REQUEST: &[u8] = b"\0report";

/// The level from which servers answer it.
pub(super) const LEVEL: FeatureLevel = FeatureLevel::Three;

const RESPONSE_BYTES_MAX: usize = 128 << 10;

pub(super) fn encode(report: &Report) -> Bytes {
    serde_json::to_vec(report).expect("a report has no maps").into()
}

pub(super) fn decode(bytes: &[u8]) -> Observed<Report> {
    if bytes.len() > RESPONSE_BYTES_MAX {
        return Err("its report is too large".to_owned());
    }
    serde_json::from_slice(bytes).map_err(|error| format!("its report is invalid: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A response of release 0.2.0.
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

    #[test]
    fn the_request_is_no_raft_message() {
        assert!(!consensus::decode_message(REQUEST));
    }
}
