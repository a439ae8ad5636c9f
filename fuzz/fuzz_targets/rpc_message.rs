//! Requests and responses between members, which reach most types of the compact encoding.
#![no_main]

use model::subscription::{Rows, Splice};
use protocol::handshake::{self, Hello};
use protocol::{Call, FeatureLevel, Reply, Response, SnapshotRequest};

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
            let mut written = Vec::new();
            let reply = Reply::new(result, to.format());
            reply.write(Some(&mut written), usize::MAX).expect("a decoded reply encodes");
            let _ = Reply::<Response>::decode(&written, to.format()).expect("the reply decodes");
        }
    }
});
