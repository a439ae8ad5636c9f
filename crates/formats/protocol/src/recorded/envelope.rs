//! What accompanies a request.

use std::net::Ipv6Addr;

use testkit::each_variant;

use super::{Messages, encoded};
use crate::{Call, Hop, Request, Source, SpanIds};

pub(super) fn parts() -> Messages {
    let sources = [
        Source::Address([192, 0, 2, 1].into()),
        Source::Loopback("a.dc1".into(), Ipv6Addr::LOCALHOST.into()),
        Source::UnixSocket("a.dc1".into()),
    ];
    let sources = encoded(each_variant!(Source { Address, Loopback, UnixSocket } of sources));

    let source = Some(Source::UnixSocket("a.dc1".into()));
    let trace = Some(SpanIds { trace_id: [1; 16], span_id: [2; 8] });
    let call = Call { source, trace, ..Call::new(Hop::First, Request::Ping) };
    let hops = [Hop::First, Hop::Forwarded, Hop::Wan, Hop::Direct];
    let hops = encoded(each_variant!(Hop { First, Forwarded, Wan, Direct } of hops));
    [sources, encoded(vec![("Envelope".to_owned(), call)]), hops].concat()
}
