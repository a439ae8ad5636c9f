//! Tests of the source and the trace that accompany a request.

use model::FeatureLevel::{Four, Three, Two};
use rpc::{Envelope, Hop, Source, call_with_level};
use spans::SpanContext;

use crate::member::{Listening, get, pool, put};

#[tokio::test]
async fn the_context_of_a_request_reaches_servers_that_decode_it() {
    let (listening, pool) = (Listening::start().await, pool());
    let client = Source::UnixSocket("a.dc1".into());
    let oversized = Source::UnixSocket("a".repeat(513).into());
    let member = Source::Address([127, 0, 0, 1].into());
    let span = SpanContext { trace_id: [1; 16], span_id: [2; 8] };
    let write = || put("k", Vec::new());
    for (level, request, sent, source, trace) in [
        (Some(Four), write(), &client, Some(&client), Some(span)),
        (None, write(), &client, Some(&client), Some(span)),
        (Some(Four), write(), &oversized, Some(&member), Some(span)),
        (Some(Four), get("k", 0), &client, None, Some(span)),
        (Some(Three), write(), &client, Some(&member), None),
        (Some(Two), write(), &client, Some(&member), None),
    ] {
        let call = async {
            call_with_level(&pool, &listening.server, level, Hop::First, request, write).await
        };
        sent.clone().scope(span.scope(|| call)).await.unwrap();
        let received = listening.member.0.envelope.lock().unwrap().clone();
        assert_eq!(received, Envelope { source: source.cloned(), trace });
    }
}
