//! RPC frames from another member, their reassembly into messages, and the requests in them.
#![no_main]

use protocol::Call;
use rpc::frame::{self, Assembler, ByteBudget, Kind};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let budget = ByteBudget::new(1 << 20);
    let mut assembler = Assembler::new(1 << 18, budget.clone());
    let mut rest = bytes;
    loop {
        match frame::decode(rest) {
            Err(error) => {
                let _ = error.to_string();
                break;
            }
            Ok(None) => break,
            Ok(Some((frame, size))) => {
                let mut again = Vec::new();
                frame::append(&mut again, frame);
                assert_eq!(again, rest[..size], "a round trip preserves the bytes");
                let result = match frame.kind {
                    Kind::RequestPart | Kind::ResponsePart => {
                        assembler.add_part(frame.id, frame.payload)
                    }
                    _ => assembler.finish(frame.id, frame.payload).map(|message| {
                        let _ = Call::decode(&message);
                    }),
                };
                if result.is_err() {
                    break;
                }
                rest = &rest[size..];
            }
        }
    }
    drop(assembler);
    assert_eq!(budget.taken(), 0, "the whole budget is released");
});
