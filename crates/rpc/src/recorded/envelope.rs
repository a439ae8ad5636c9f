//! Requests with an envelope.

use std::net::Ipv6Addr;

use spans::SpanContext;
use testkit::each_variant;
use wire::compact;

use super::{Messages, encoded};
use crate::envelope::RequestMessage;
use crate::{Envelope, Hop, Request, Source};

fn ping(envelope: Envelope) -> RequestMessage {
    RequestMessage { hop: Hop::First, request: Request::Ping, envelope }
}

fn envelope() -> Envelope {
    let trace = SpanContext { trace_id: [1; 16], span_id: [2; 8] };
    Envelope { source: Some(Source::UnixSocket("a.dc1".into())), trace: Some(trace) }
}

pub(super) fn parts() -> Messages {
    let sources = [
        Source::Address([192, 0, 2, 1].into()),
        Source::Loopback("a.dc1".into(), Ipv6Addr::LOCALHOST.into()),
        Source::UnixSocket("a.dc1".into()),
    ];
    let sources = encoded(each_variant!(Source { Address, Loopback, UnixSocket } of sources));
    [sources, encoded(vec![("Envelope".to_owned(), ping(envelope()))])].concat()
}

#[test]
fn older_servers_decode_a_request_only_without_an_envelope() {
    let released = compact::to_vec(&(Hop::First, Request::Ping)).unwrap();
    assert_eq!(compact::to_vec(&ping(Envelope::default())).unwrap(), released);
    let bytes = compact::to_vec(&ping(envelope())).unwrap();
    assert!(compact::from_slice::<(Hop, Request)>(&bytes).is_err());
}
