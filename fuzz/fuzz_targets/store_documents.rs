//! A store's owner records, the notes of its snapshots, and the names of its objects.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    backup::read_store_document(bytes);
});
