//! A configuration file: decoding, validation and the comparison for a reload.
#![no_main]

use std::net::Ipv4Addr;

use config::host::{Host, Interface};
use config::{Format, decode_as, reload, settings};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // A host with a name and one private address, so that only the input can fail validation.
    let host = Host {
        name: "n1".to_owned(),
        interfaces: vec![Interface::new("eth0", Ipv4Addr::new(10, 0, 0, 1).into())],
    };
    // Input that begins with a brace is read as JSON.
    let validated = (decode_as(bytes, Format::Hcl).ok())
        .and_then(|document| settings::validate(&document, true, &host).ok());
    if let Some(validated) = validated {
        reload::differences(&validated, &validated);
    }
});
