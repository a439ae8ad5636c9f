//! The proof of the gossip key on connections for the log.

use bytes::Bytes;
use rpc::{Hop, KeyProof, Listener, ListenerConfig, Pool, Request, RpcClient as _};

use crate::member::{Listening, pool};

/// Returns the proof of a ring of one-byte keys whose first is the primary one; `None` for an empty ring.
fn proof(keys: &'static [u8], is_required: bool) -> Option<KeyProof> {
    let (primary, tag) = (*keys.first()?, |key, message: &[u8]| [&[key], message].concat());
    let proof = KeyProof::new(
        move |message| tag(primary, message),
        move |message, given| keys.iter().any(|key| tag(*key, message) == given),
    );
    if is_required {
        proof.require();
    }
    Some(proof)
}

async fn listen(proof: Option<KeyProof>) -> Listening {
    let listener = Listener::bind("127.0.0.1:0".parse().unwrap(), ListenerConfig::default());
    Listening::serve(listener.await.unwrap().with_proof(proof), None)
}

async fn is_answered(pool: &Pool, listening: &Listening) -> bool {
    pool.send_raft_message(listening.server.address, "s1", Bytes::from_static(b"beat"))
        .await
        .is_ok()
}

#[tokio::test]
async fn the_log_needs_the_key_on_the_side_that_requires_it() {
    let none: (&[u8], bool) = (b"", false);
    for (caller, listener, expected) in [
        ((&b"a"[..], true), (&b"a"[..], true), true),
        // During a rotation.
        ((b"ba", true), (b"ab", true), true),
        // A server that has yet to learn of the finished upgrade.
        ((b"a", false), (b"a", true), true),
        ((b"a", true), (b"a", false), true),
        // Before the upgrade is finished, or while the cluster gets its first key.
        ((b"a", false), none, true),
        (none, (b"a", false), true),
        // Strangers.
        (none, (b"a", true), false),
        ((b"b", false), (b"a", true), false),
        ((b"a", true), none, false),
        ((b"a", true), (b"ba", false), false),
    ] {
        let listening = listen(proof(listener.0, listener.1)).await;
        let pool = pool().with_proof(proof(caller.0, caller.1));
        assert_eq!(is_answered(&pool, &listening).await, expected, "{caller:?} {listener:?}");
        // Requests have their tokens, and come from other datacenters too.
        pool.call(&listening.server, Hop::First, Request::Ping).await.unwrap();
    }
}

#[tokio::test]
async fn an_open_connection_without_the_proof_ends_when_that_is_required() {
    let own = proof(b"a", false).unwrap();
    let listening = listen(Some(own.clone())).await;
    let (stranger, peer) = (pool(), pool().with_proof(proof(b"a", false)));
    assert!(is_answered(&stranger, &listening).await && is_answered(&peer, &listening).await);
    own.require();
    assert!(!is_answered(&stranger, &listening).await);
    assert!(is_answered(&peer, &listening).await);
}
