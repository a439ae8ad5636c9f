//! What accompanies a request.

use std::net::Ipv6Addr;

use testkit::each_variant;

use super::{Messages, encoded, only};
use crate::format1::call::{Hop, Message};
use crate::{Call, FeatureLevel, Format, Request, Source, SpanIds};

pub(super) fn parts() -> Messages {
    let sources = [
        Source::Address([192, 0, 2, 1].into()),
        Source::Loopback("a.dc1".into(), Ipv6Addr::LOCALHOST.into()),
        Source::UnixSocket("a.dc1".into()),
    ];
    let sources = encoded(each_variant!(Source { Address, Loopback, UnixSocket } of sources));

    let source = Some(Source::UnixSocket("a.dc1".into()));
    let trace = Some(SpanIds { trace_id: [1; 16], span_id: [2; 8] });
    let (request, envelope) =
        (std::borrow::Cow::Owned(Request::Ping), Some((source.clone(), trace)));
    let first =
        encoded(vec![("Envelope".to_owned(), Message { hop: Hop::First, request, envelope })]);
    let call = Call { source, trace, ..Call::new(crate::Hop::First, Request::Ping) };
    let second = encoded(vec![("Envelope".to_owned(), call)]);

    [sources, only(Format::One, first), only(Format::Two, second), hops()].concat()
}

fn hops() -> Messages {
    let level = FeatureLevel::Three;
    let hops = [
        Hop::First,
        Hop::Forwarded,
        Hop::Wan,
        Hop::FirstFrom(level),
        Hop::ForwardedFrom(level),
        Hop::WanFrom(FeatureLevel::Four),
    ];
    let first =
        each_variant!(Hop { First, Forwarded, Wan, FirstFrom, ForwardedFrom, WanFrom } of hops);
    let second = {
        use crate::Hop;
        each_variant!(Hop { First, Forwarded, Wan, Direct } of [Hop::First, Hop::Forwarded, Hop::Wan, Hop::Direct])
    };
    [only(Format::One, encoded(first)), only(Format::Two, encoded(second))].concat()
}
