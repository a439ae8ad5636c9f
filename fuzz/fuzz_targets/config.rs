//! A configuration file: decoding, validation and the comparison for a reload.
#![no_main]

use std::net::Ipv4Addr;

use daemon::config::host::{Host, Interface};
use daemon::config::{decode, reload, settings};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // A host with a name and one private address, so that only the input can fail validation.
    let host = Host {
        name: "n1".to_owned(),
        interfaces: vec![Interface {
            name: "eth0".to_owned(),
            address: Ipv4Addr::new(10, 0, 0, 1).into(),
        }],
    };
    let validated =
        (decode(bytes).ok()).and_then(|document| settings::validate(&document, true, &host).ok());
    if let Some(validated) = validated {
        reload::differences(&validated, &validated);
    }
});
