//! The protobuf request with which a HashiCorp client subscribes to a service.
#![no_main]

use netrpc::streaming::SubscribeRequest;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(request) = SubscribeRequest::decode(bytes) {
        // Field 15, a number.
        let extended = [bytes, &[0x78, 1]].concat();
        assert_eq!(SubscribeRequest::decode(&extended), Ok(request), "unknown fields are skipped");
    }
});
