//! Several datacenters behind a router. [`cluster::wan`] describes the transcripts.

use std::path::Path;

use cluster::wan::{run_transcript, transcript_of_page};

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// Defines a test for each transcript.
macro_rules! transcripts {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            run_transcript(&read(concat!("tests/it/datacenters/", stringify!($name), ".txt")));
        }
    )*};
}

transcripts!(joining, refusals, addresses, encryption, requests, commands, faults);
transcripts!(queries, distances, tokens, token_replica, copied_keys);

#[test]
fn the_commands_of_the_manual_work() {
    run_transcript(&transcript_of_page(&read("../../docs/reference/datacenters.md")));
}
