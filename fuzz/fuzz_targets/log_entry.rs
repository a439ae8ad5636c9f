//! A command in a Raft log entry.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    match wire::compact::from_slice::<model::LogEntry>(bytes) {
        Ok(entry) => {
            // The input may not be canonical, so compare values instead of bytes.
            let written = wire::compact::to_vec(&entry).expect("a decoded entry encodes");
            let again: model::LogEntry =
                wire::compact::from_slice(&written).expect("the encoded value decodes");
            assert_eq!(format!("{again:?}"), format!("{entry:?}"));
        }
        Err(error) => {
            let _ = error.to_string();
        }
    }
});
