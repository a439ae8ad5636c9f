//! Long regular expressions, alone and in a filter. Compiling or refusing one must take little time and memory.
#![no_main]

use fuzz::{amplify, bounded};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let expression = amplify(bytes, 64 << 10);
    bounded("compiling", || drop(gocompat::re2::compile(&expression)));
    let condition = [b"Service.Service matches `", &amplify(bytes, 1024)[..], b"`"].concat();
    let filter = vec![condition; 16].join(&b" or "[..]);
    bounded("a filter", || api::evaluate_filter(&filter));
});
