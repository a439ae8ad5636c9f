//! The frames that a HashiCorp agent sends to either side of a yamux session.
#![no_main]

use netrpc::yamux::{Event, Session, Side};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for side in [Side::Server, Side::Client] {
        let mut session = Session::new(side);
        session.open();
        session.next_batch(1);
        let (mut received, mut sent) = (0, 0);
        'frames: for mut input in bytes.chunks(29) {
            loop {
                match session.receive(&mut input) {
                    Ok(Some(Event::Data(id, [0, ..]))) => session.close(id),
                    Ok(Some(Event::Data(id, data))) => {
                        received += data.len();
                        session.send(id, data.to_vec().into());
                    }
                    Ok(Some(Event::Closed(id))) => assert!(!session.has_output(id)),
                    Ok(None) => break,
                    Err(_) => break 'frames,
                }
            }
            sent += session.next_batch(64).0.len();
        }
        assert!(received <= bytes.len());
        assert!(sent <= 4 * bytes.len(), "the output grows no faster than the input");
    }
});
