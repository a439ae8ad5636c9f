//! Requests and responses between members, which reach most types of the compact encoding.
#![no_main]

use model::Error;
use model::subscription::{Rows, Splice};
use protocol::{Call, FeatureLevel, Reply, Response, ServerError, SnapshotRequest, handshake};

/// The most hops of an error that must be readable after it was forwarded. A real error has a few.
///
/// Each hop nests the error by one level, and so does format 2. So an error at the decoder's limit of depth can't be
/// forwarded, whatever that limit is; its receiver reports that it can't decode the reply.
const HOPS_MAX: usize = 100;

fn hops(error: &Error) -> usize {
    match error {
        Error::Remote(inner) => 1 + hops(inner),
        _ => 0,
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = (
        handshake::welcome(bytes, FeatureLevel::NEWEST),
        handshake::level_of_server(bytes),
        SnapshotRequest::decode(bytes),
    );
    let splice = [Splice { at: 0, removed: 0, inserted: bytes.into() }];
    let lists =
        [Rows::Instances(Vec::new()), Rows::Entries(Vec::new()), Rows::Services(Vec::new())];
    for mut rows in lists {
        let _ = protocol::subscription::apply(&mut rows, &splice);
    }
    // A member must be able to forward what it accepts.
    match Call::decode(bytes) {
        Ok(call) => {
            let written = call.encode().expect("a decoded call encodes");
            Call::decode(&written).expect("the encoded call decodes");
        }
        Err(error) => drop(error.to_string()),
    }
    if let Ok(result) = Reply::<Response>::decode(bytes) {
        let is_deep = matches!(&result, Err(ServerError::Failed(it)) if hops(it) > HOPS_MAX);
        let mut written = Vec::new();
        Reply::new(result).write(Some(&mut written), usize::MAX).expect("a decoded reply encodes");
        if let Err(error) = Reply::<Response>::decode(&written) {
            assert!(is_deep, "the reply doesn't decode: {error}");
        }
    }
});
