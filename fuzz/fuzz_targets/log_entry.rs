//! A command in a Raft log entry.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    match protocol::log::decode(bytes) {
        Ok(entry) => {
            // The input may not be canonical, so compare the second and the third encoding.
            let encode = |entry: &_| protocol::log::encode(entry).expect("a decoded entry encodes");
            let written = encode(&entry);
            let again = protocol::log::decode(&written).expect("the encoded value decodes");
            assert_eq!(encode(&again), written);
        }
        Err(error) => {
            let _ = error.to_string();
        }
    }
});
