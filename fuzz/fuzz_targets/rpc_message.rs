//! Requests and responses between members, which reach most types of the compact encoding.
#![no_main]

use model::Error;
use model::subscription::{Rows, Splice};
use protocol::handshake::{self, Hello};
use protocol::{Call, FeatureLevel, Reply, Response, ServerError, SnapshotRequest};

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
        handshake::welcome(bytes, protocol::FeatureLevel::NEWEST),
        Hello::FIRST.outcome(bytes),
        SnapshotRequest::decode(bytes),
    );
    let splice = [Splice { at: 0, removed: 0, inserted: bytes.into() }];
    let lists =
        [Rows::Instances(Vec::new()), Rows::Entries(Vec::new()), Rows::Services(Vec::new())];
    for mut rows in lists {
        let _ = protocol::subscription::apply(&mut rows, &splice);
    }
    // A member must be able to forward what it accepts, in either format.
    let levels = [FeatureLevel::Four, FeatureLevel::Five];
    for (from, to) in levels.into_iter().flat_map(|from| levels.map(|to| (from.format(), to))) {
        match Call::decode(bytes, from) {
            Ok((call, _)) => {
                let written = call.encode(to).expect("a decoded call encodes");
                Call::decode(&written, to.format()).expect("the encoded call decodes");
            }
            Err(error) => drop(error.to_string()),
        }
        if let Ok(result) = Reply::<Response>::decode(bytes, from) {
            let is_deep = matches!(&result, Err(ServerError::Failed(it)) if hops(it) > HOPS_MAX);
            let mut written = Vec::new();
            let reply = Reply::new(result, to.format());
            reply.write(Some(&mut written), usize::MAX).expect("a decoded reply encodes");
            if let Err(error) = Reply::<Response>::decode(&written, to.format()) {
                assert!(is_deep, "the reply doesn't decode: {error}");
            }
        }
    }
});
