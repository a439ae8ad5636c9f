//! Tests of the source and the trace that accompany a request.

use rpc::{Envelope, Hop, Source, forward, with_source};
use spans::SpanContext;

use crate::member::{Listening, get, pool, put};

#[tokio::test]
async fn the_context_of_a_request_reaches_the_server() {
    let (listening, pool) = (Listening::start().await, pool());
    let client = Source::UnixSocket("a.dc1".into());
    let oversized = Source::UnixSocket("a".repeat(513).into());
    let member = Source::Address([127, 0, 0, 1].into());
    let span = SpanContext { trace_id: [1; 16], span_id: [2; 8] };
    let write = || put("k", Vec::new());
    for (request, sent, source) in [
        (write(), &client, Some(&client)),
        (write(), &oversized, Some(&member)),
        (get("k", 0), &client, Some(&client)),
    ] {
        let call = async { forward(&pool, &listening.server, Hop::First, request).await };
        with_source(sent.clone(), span.scope(|| call)).await.unwrap();
        let received = listening.member.0.envelope.lock().clone();
        let (source, trace) = (source.cloned(), Some(span));
        assert_eq!(received, Envelope { source, trace });
    }
}
