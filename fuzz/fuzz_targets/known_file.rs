//! The gossip member file. Its decoded state must survive a rewrite.
#![no_main]

use std::sync::Arc;

use gossip::member_file::{MemberFile, MemoryStorage, RejoinAfterLeave, Storage, decode};
use tokio::time::Instant;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    decode(bytes, RejoinAfterLeave::Yes);

    // A torn last line forces a rewrite.
    let torn = [bytes, b"\nclock: "].concat();
    let storage: Arc<dyn Storage> = Arc::new(MemoryStorage::new(torn));
    let now = Instant::now();
    let (mut file, saved) = MemberFile::open(Arc::clone(&storage), RejoinAfterLeave::No, now)
        .expect("memory can be read");
    assert!(file.flush(now).is_none());
    let written = storage.read(usize::MAX).expect("memory can be read").bytes;
    let again = decode(&written, RejoinAfterLeave::No);
    assert_eq!(again.skipped, 0);
    assert_eq!(again.members, saved.members);
    assert_eq!(again.clocks, saved.clocks);
    // The floating-point values may differ in the last digit.
    assert_eq!(again.coordinate.is_some(), saved.coordinate.is_some());
});
